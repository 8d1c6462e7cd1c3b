//! `versionpb_v2.API`: the Pachyderm version that this server is compatible with.

use muster_config::CompatVersion;
use muster_pachyderm::versionpb_v2::Version;
use muster_pachyderm::versionpb_v2::api_server::Api;
use tonic::{Request, Response, Status};

#[derive(Clone, Debug)]
pub(crate) struct VersionService(pub(crate) CompatVersion);

impl Api for VersionService {
    async fn get_version(&self, _request: Request<()>) -> Result<Response<Version>, Status> {
        Ok(Response::new(self.0.to_message()))
    }
}
