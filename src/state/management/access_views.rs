//! Decodes parts of an access report. These messages have some fields of `AccessFacts`, with the same
//! numbers, so that the decoder skips the others.

use bytes::Bytes;
use muster_types::v1::{AccessFacts, ClusterMember, ClusterRobot, ResourceBinding};
use prost::Message;

#[derive(Message)]
pub(super) struct Outline {
    #[prost(message, repeated, tag = "1")]
    bindings: Vec<ResourceBinding>,
    #[prost(message, repeated, tag = "3")]
    robots: Vec<ClusterRobot>,
    #[prost(string, tag = "4")]
    pub(super) omission: String,
    #[prost(bool, tag = "5")]
    has_exact_groups: bool,
}

impl From<Outline> for AccessFacts {
    fn from(Outline { bindings, robots, omission, has_exact_groups }: Outline) -> AccessFacts {
        AccessFacts { bindings, members: Vec::new(), robots, omission, has_exact_groups }
    }
}

#[derive(Message)]
pub(super) struct Members {
    #[prost(message, repeated, tag = "2")]
    pub(super) members: Vec<MemberView>,
}

/// A `ClusterMember` whose names refer to the stored report.
#[derive(Message)]
pub struct MemberView {
    #[prost(bytes = "bytes", tag = "1")]
    principal: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    groups: Vec<Bytes>,
}

impl MemberView {
    pub fn name(&self) -> &str {
        text(&self.principal)
    }

    pub fn group_names(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().map(|group| text(group))
    }

    pub(super) fn to_member(&self) -> ClusterMember {
        ClusterMember {
            principal: self.name().to_owned(),
            groups: self.group_names().map(str::to_owned).collect(),
        }
    }
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}
