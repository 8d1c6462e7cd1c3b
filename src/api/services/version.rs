//! `versionpb_v2.API`: the Pachyderm version that this server is compatible with.

use std::fmt;

use muster_proto::versionpb_v2::{Version, api_server::Api};
use tonic::{Request, Response, Status};

/// A Pachyderm version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompatVersion {
    pub major: u32,
    pub minor: u32,
    pub micro: u32,
    /// The rest, such as `-rc.1`, with its separator.
    pub additional: String,
}

impl CompatVersion {
    pub fn to_message(&self) -> Version {
        Version {
            major: self.major,
            minor: self.minor,
            micro: self.micro,
            additional: self.additional.clone(),
            ..Version::default()
        }
    }
}

impl fmt::Display for CompatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}{}", self.major, self.minor, self.micro, self.additional)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct VersionService(pub(crate) CompatVersion);

#[tonic::async_trait]
impl Api for VersionService {
    async fn get_version(&self, _request: Request<()>) -> Result<Response<Version>, Status> {
        Ok(Response::new(self.0.to_message()))
    }
}
