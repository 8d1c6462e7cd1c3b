//! The version of Pachyderm that the server reports.

use std::fmt;

use muster_pachyderm::versionpb_v2::Version;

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
