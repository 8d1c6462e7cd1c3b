//! `admin_v2.API`: the first call of every client. It never fails and works without a leader.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_base::net::failover::{DISCOVER, Discovery};
use muster_config::CompatVersion;
use muster_identity::oidc_client::with_accessible_host;
use muster_pachyderm::admin_v2::api_server::Api;
use muster_pachyderm::admin_v2::{ClusterInfo, InspectClusterRequest, WebResource};
use muster_pachyderm::versionpb_v2::Version;
use muster_state::license::is_in_grace;
use muster_state::server_info::ServerInfo;
use muster_state::{LogTime, State};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// How long a client that looks for a replica waits to learn that this one has no quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct AdminService {
    pub(crate) server: &'static ServerContext,
}

impl AdminService {
    async fn discovery(&self) -> Discovery {
        let replica = &self.server.replica;
        let read = self.server.reader.read_linearizable(Instant::now() + QUORUM_TIMEOUT).await;
        let status = replica.group().status();
        Discovery {
            has_no_vote: !status.members.iter().any(|it| it.is_voter && it.member.id == status.me),
            group: replica.group_id().to_string(),
            name: replica.name().to_owned(),
            has_quorum: read.is_ok(),
            is_ready: replica.unready_reason().is_none(),
            replicas: replica.api_addresses(),
            issuer: self.server.reader.with_local(issuer_for_users),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }
}

fn issuer_for_users(state: &State) -> Option<String> {
    let issuer = &state.identity().config()?.issuer;
    let login = state.auth().configuration().filter(|login| login.issuer == *issuer);
    let host = login.map_or("", |login| &login.user_accessible_issuer_host);
    let url = with_accessible_host(issuer.parse().ok()?, host).ok()?;
    Some(url.as_str().trim_end_matches('/').to_owned())
}

impl Api for AdminService {
    async fn inspect_cluster(
        &self,
        request: Request<InspectClusterRequest>,
    ) -> Result<Response<ClusterInfo>, Status> {
        let state = self.server.reader.local();
        let server = state.server();
        let client = request.get_ref().client_version.as_ref();
        let mut response = Response::new(ClusterInfo {
            id: server.cluster_id.clone(),
            deployment_id: deployment_id(server),
            warnings_ok: true,
            warnings: version_warning(client, &self.server.config.compat_version)
                .into_iter()
                .chain(grace_warning(&state, self.server.now()))
                .collect(),
            // Empty: this server has no archives and no pipelines.
            web_resources: Some(WebResource::default()),
            ..ClusterInfo::default()
        });

        if request.metadata().contains_key(DISCOVER) {
            self.discovery().await.insert_into(response.metadata_mut());
        }
        Ok(response)
    }
}

/// The configured deployment ID, or else the cluster ID, which is also the same on all replicas and
/// never changes.
fn deployment_id(server: &ServerInfo) -> String {
    if server.deployment_id.is_empty() {
        server.cluster_id.clone()
    } else {
        server.deployment_id.clone()
    }
}

/// A warning during the grace period of an expired license, when everything still works.
fn grace_warning(state: &State, now: LogTime) -> Option<String> {
    let license = state.licensing().record().filter(|license| is_in_grace(license, now))?;
    let days = license.grace_days.unwrap_or(0);
    Some(format!(
        "WARNING: the enterprise license has expired and stays valid for a grace period of {days} \
         days after its expiry: renew it"
    ))
}

/// A warning about the client's version. Only a different major version is reported, because one
/// server serves clusters of many versions.
fn version_warning(client: Option<&Version>, own: &CompatVersion) -> Option<String> {
    let client = client?;
    let released = client.major != 0 || client.minor != 0 || client.micro != 0;
    (released && client.major != own.major).then(|| {
        format!(
            "WARNING: this server implements the API of Pachyderm {}.x, but the client has version \
             {}.{}.{}: use a client of version {}.x",
            own.major, client.major, client.minor, client.micro, own.major
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_warned(client: Option<(u32, u32)>) -> bool {
        let own = CompatVersion { major: 2, minor: 11, micro: 6, additional: String::new() };
        let client = client.map(|(major, minor)| Version { major, minor, ..Version::default() });
        version_warning(client.as_ref(), &own).is_some()
    }

    #[test]
    fn d81_d82_only_another_major_version_causes_a_warning() {
        assert!(!is_warned(None));
        assert!(!is_warned(Some((0, 0))));
        assert!(!is_warned(Some((2, 0))));
        assert!(!is_warned(Some((2, 12))));
        assert!(is_warned(Some((1, 13))));
        assert!(is_warned(Some((3, 0))));
    }
}
