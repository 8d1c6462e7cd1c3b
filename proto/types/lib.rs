//! The part of `muster.v1` that the layers below the API use: the protocol of agents, and the
//! settings of clients.

pub mod component;
pub mod heartbeat_metadata;
pub mod probe_details;
pub mod sync_report;

#[expect(clippy::pedantic, reason = "generated code")]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/muster.v1.rs"));
}

muster_proto_support::masked! {
    v1::SyncRequest { id, received, report, wait, group, access_request, wants_policies, installation } hides { secret }
    v1::SubmitAccessRequest { id, digest, index, is_last } hides { secret, facts }
    v1::SubmitSecretsRequest { id, rotation, client_id } hides { secret, cluster_secret, client_secret }
}
