//! Decides whether a replica with an empty data folder creates the group or joins it, so that all
//! replicas can have the same settings, as the pods of a `StatefulSet` do.
//!
//! Initial members create a group only if all of them have empty folders; if one belongs to a group,
//! the others join it. A single initial member has no peer to ask. It creates a group only if nothing
//! accepts connections at the address of the group. No replica creates one while a group connects to it.
//!
//! If the group's address is unreachable, a replica with peer certificates joins through any running
//! initial member. Its client ports stay closed while it waits, so that clients try another replica.

use std::ops::ControlFlow;
use std::time::Duration;

use muster_api::AutoJoinKey;
use muster_base::net::address::Address;
use muster_base::net::dial;
use muster_base::net::dial::{DialError, TlsFailure, TrustedCertificates};
use muster_base::secrets::entropy;
use muster_cluster::bootstrap::{BootstrapError, BootstrapRejection, BootstrappedReplica};
use muster_cluster::folder::DataFolder;
use muster_cluster::offline::{BootstrapBlocker, EmptyReplica};
use muster_config::{ApiTlsFiles, Config, JoinOptions, Secret};
use muster_pachyderm::versionpb_v2::api_client::ApiClient as VersionClient;
use muster_proto::v1::{JoinRequest, JoinResponse, ReplicaStatus};
use muster_web::ops::Ops;
use prost::Message as _;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::new_group::{self, FirstStart, Origin};
use super::{ServeError, join};

/// Also delays the first start of a single replica.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The attempts to join a restored group must last while the peer loads its backup and admits other
/// replicas.
const RESTORED_ATTEMPTS: u32 = 60;

pub(super) async fn create_or_join(
    start: &mut FirstStart<'_>,
    options: &JoinOptions,
    folder: &mut DataFolder,
) -> Result<BootstrappedReplica, ServeError> {
    let config = start.config;
    if folder.bootstrap_record().is_some() {
        return start.complete_bootstrap(folder).await;
    }

    let request = signed_request(config, &options.token);
    let mut joiner =
        Joiner { config, options, ops: Some(start.ops), request, last_failure: String::new() };
    let is_initial_member = config.initial_cluster.iter().any(|member| member.name == config.name);
    if !is_initial_member {
        if config.initial_cluster.is_empty() && config.restore.is_some() {
            tracing::warn!("ignoring --restore: only replicas in --initial-cluster create a group");
        }
        loop {
            if let Some(response) = joiner.attempt(&options.address, Group::Expected).await? {
                return join::initialize_folder(folder, &response);
            }
            tokio::time::sleep(join::RETRY_DELAY).await;
        }
    }

    loop {
        let empty_replica = start.empty_replica()?;
        let listener = start.listener;
        let waited =
            empty_replica.respond_during(listener, wait(start, &empty_replica, &mut joiner));
        let origin = match Box::pin(waited).await? {
            ControlFlow::Break(response) => return join::initialize_folder(folder, &response),
            ControlFlow::Continue(origin) => origin,
        };

        match start.create(folder, origin).await {
            Err(ServeError::Bootstrap(BootstrapError::Rejected(
                BootstrapRejection::DiskLost { .. },
            ))) => (),
            created => return created,
        }
    }
}

/// Waits until this initial member has joined the group, or may create it. Peers are asked again
/// after each failure: a group may be stopping while its volumes are deleted.
async fn wait(
    start: &mut FirstStart<'_>,
    empty_replica: &EmptyReplica,
    joiner: &mut Joiner<'_>,
) -> Result<ControlFlow<JoinResponse, Origin>, ServeError> {
    let is_alone = start.config.initial_cluster.len() == 1;
    let configured = &joiner.options.address;
    let mut has_found_group = false;
    let mut has_explained = false;

    loop {
        if is_alone && let Some(response) = joiner.attempt(configured, Group::MayBeAbsent).await? {
            return Ok(ControlFlow::Break(response));
        }

        let may_create = !is_alone || !joiner.has_seen_group();
        if may_create {
            let member = match start.decide(empty_replica).await {
                Ok(origin) => return Ok(ControlFlow::Continue(origin)),
                Err(Some(BootstrapBlocker::Running(name))) => {
                    Some(joiner.address_for(empty_replica, &name).await?)
                }
                // Without TLS, the only member of a group does not listen for peers.
                Err(Some(BootstrapBlocker::Unconfirmed(_))) => {
                    let may_be_any_member = start.tls.is_none() && start.config.restore.is_some();
                    let serving = joiner.find_serving(may_be_any_member).await?;
                    if serving.is_none() && !has_explained {
                        has_explained = true;
                        tracing::info!(address = %configured, "no group answers at --auto-join: set it to the address of a running \
                             member");
                    }
                    serving
                }
                Err(Some(BootstrapBlocker::Claimed(_)) | None) => None,
            };

            if let Some(address) = member {
                if !has_found_group {
                    has_found_group = true;
                    tracing::info!(%address, "the group exists already, joining with a new id: if no member serves this address, change --auto-join (in Helm, group.joinAddress)");
                }
                if let Some(response) = joiner.attempt(&address, Group::Expected).await? {
                    return Ok(ControlFlow::Break(response));
                }
            }
        }
        new_group::pause().await;
    }
}

/// Asks until the group admits this replica under a new ID.
/// Only an initial member has an `empty_replica`.
pub(super) async fn request_new_id(
    config: &Config,
    options: &JoinOptions,
    empty_replica: Option<&EmptyReplica>,
) -> Result<JoinResponse, ServeError> {
    let request = signed_request(config, &options.token);
    // The probes keep showing why the data directory is rejected.
    let mut joiner = Joiner { config, options, ops: None, request, last_failure: String::new() };
    let mut peers = config.initial_cluster.iter().filter(|peer| peer.name != config.name).cycle();
    loop {
        let address = match empty_replica.zip(peers.next()) {
            Some((empty_replica, peer)) => joiner.address_for(empty_replica, &peer.name).await?,
            None => options.address.clone(),
        };
        if let Some(response) = joiner.attempt(&address, Group::Expected).await? {
            return Ok(response);
        }
        tokio::time::sleep(join::RETRY_DELAY).await;
    }
}

/// Joins the group of the initial member `name` with the bootstrap token, which that member accepts
/// only if it has restored the group. None if it has not.
pub(super) async fn join_restored(
    config: &Config,
    empty_replica: &EmptyReplica,
    name: &str,
) -> Option<JoinResponse> {
    let token = config.bootstrap_token.clone()?;
    if !config.initial_cluster.iter().any(|member| member.name == name) {
        return None;
    }
    let ca = config.api_tls.as_ref().and_then(ApiTlsFiles::ca);
    let request = signed_request(config, &token);

    for _ in 0..RESTORED_ATTEMPTS {
        tokio::time::sleep(join::RETRY_DELAY).await;
        let Some(address) = api_of_member(config, empty_replica, name).await else { continue };
        let options = JoinOptions { address, ca: ca.clone(), token: token.clone() };
        let Ok(channel) = connect(config, &options, &options.address).await.ok()? else { continue };
        match join::send_join_request(channel, &request).await {
            Ok(admission) => return Some(admission),
            Err(error) if error.code() == Code::PermissionDenied => return None,
            Err(error) => {
                tracing::warn!(reason = error.message(), "join request not accepted yet, retrying");
            }
        }
    }
    None
}

/// The host of a running initial member, with the port that it reports for its API.
async fn api_of_member(
    config: &Config,
    empty_replica: &EmptyReplica,
    name: &str,
) -> Option<Address> {
    let member = config.initial_cluster.iter().find(|member| member.name == name)?;
    let Ok(Address::Tcp { host, .. }) = member.address.parse() else { return None };
    let status = ReplicaStatus::decode(empty_replica.report_of(name).await?).ok()?;
    let port = u16::try_from(status.api_port).ok().filter(|port| *port != 0)?;
    Some(Address::Tcp { host, port, secured: config.api_tls.is_some() })
}

/// The port of `api` on the host of a peer address; none if that is the same host.
fn on_other_host(api: &Address, peer: &str) -> Option<Address> {
    let Address::Tcp { host: api_host, port, secured } = api else { return None };
    let Ok(Address::Tcp { host, .. }) = peer.parse() else { return None };
    (host != *api_host).then_some(Address::Tcp { host, port: *port, secured: *secured })
}

/// Whether a join request must find a group at its address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Group {
    Expected,
    /// A connection timeout is no failure, unless an earlier attempt has shown that a group exists.
    MayBeAbsent,
}

struct Joiner<'a> {
    config: &'a Config,
    options: &'a JoinOptions,
    ops: Option<&'a Ops>,
    request: JoinRequest,
    /// The reason of the last failure; empty as long as nothing has shown that a group exists.
    last_failure: String,
}

impl Joiner<'_> {
    fn has_seen_group(&self) -> bool {
        !self.last_failure.is_empty()
    }

    /// The address of the group, if a replica answers there. Any initial member may have restored the
    /// group, while the others have each other as that address. So `try_members` also tries their hosts.
    async fn find_serving(&self, try_members: bool) -> Result<Option<Address>, ServeError> {
        let mut addresses = vec![self.options.address.clone()];
        if try_members {
            let peers = self.config.initial_cluster.iter().filter(|it| it.name != self.config.name);
            addresses
                .extend(peers.filter_map(|it| on_other_host(&self.options.address, &it.address)));
        }
        for address in addresses {
            if self.is_serving(&address).await? {
                return Ok(Some(address));
            }
        }
        Ok(None)
    }

    async fn is_serving(&self, address: &Address) -> Result<bool, ServeError> {
        let Ok(channel) = connect(self.config, self.options, address).await? else {
            return Ok(false);
        };
        let version = timeout(PROBE_TIMEOUT, VersionClient::new(channel).get_version(())).await;
        Ok(matches!(version, Ok(Ok(_))))
    }

    /// Where to join the group of the initial member `name`. The address of the group can lead to a
    /// replica that waits, or to a proxy that is down, too.
    async fn address_for(
        &self,
        empty_replica: &EmptyReplica,
        name: &str,
    ) -> Result<Address, ServeError> {
        if !self.is_serving(&self.options.address).await?
            && let Some(member) = api_of_member(self.config, empty_replica, name).await
        {
            return Ok(member);
        }
        Ok(self.options.address.clone())
    }

    /// Sends one join request. Returns `None` if it was not accepted, but a retry may succeed.
    async fn attempt(
        &mut self,
        address: &Address,
        group: Group,
    ) -> Result<Option<JoinResponse>, ServeError> {
        let response = match connect(self.config, self.options, address).await? {
            Ok(channel) => join::send_join_request(channel, &self.request).await,
            Err(DialError::TimedOut { .. })
                if group == Group::MayBeAbsent && !self.has_seen_group() =>
            {
                return Ok(None);
            }
            Err(error) => Err(Status::unavailable(describe_dial(&error))),
        };

        match response {
            Ok(response) => Ok(Some(response)),
            Err(error) if error.code() == Code::InvalidArgument => {
                Err(ServeError::JoinRejected(error.message().to_owned()))
            }
            // Another member may accept the request: settings and releases differ during an upgrade.
            Err(error) => {
                let reason = describe(&error);
                if let Some(ops) = self.ops {
                    ops.set_start_status(format!("join request not accepted yet: {reason}"));
                }
                if reason != self.last_failure {
                    tracing::warn!(%address, reason, "join request not accepted yet, retrying");
                    self.last_failure = reason;
                }
                Ok(None)
            }
        }
    }
}

fn signed_request(config: &Config, secret: &Secret) -> JoinRequest {
    let nonce = entropy::uuid();
    let request = JoinRequest { nonce, ..join::join_request(config, "") };
    JoinRequest { token: AutoJoinKey::new(secret.expose()).token(&request), ..request }
}

/// Also trusts a member that has the same certificate as this replica: a certificate for clients
/// often lacks the internal address, and comes without its CA. The file is read for each attempt, as
/// it may be renewed.
async fn connect(
    config: &Config,
    options: &JoinOptions,
    address: &Address,
) -> Result<Result<Channel, DialError>, ServeError> {
    let dial = async |roots| dial::connect(address, &roots, CONNECT_TIMEOUT, |_| ()).await;
    let pinned = config.api_tls.as_ref().map(|files| TrustedCertificates::read_pinned(&files.cert));
    let Some(Ok(pinned)) = pinned else {
        return Ok(dial(join::trusted_certificates(options)?).await);
    };

    let unpinned = match dial(pinned).await {
        Err(unpinned @ DialError::Untrusted { .. }) => unpinned,
        dialled => return Ok(dialled),
    };
    Ok(match dial(join::trusted_certificates(options)?).await {
        Ok(channel) => Ok(channel),
        Err(untrusted @ DialError::Untrusted { .. }) => Err(untrusted),
        // Unlike a timeout, the first error shows that something listens at the address.
        Err(_) => Err(unpinned),
    })
}

fn describe_dial(error: &DialError) -> String {
    if let DialError::Untrusted {
        kind: TlsFailure::WrongName,
        address: Address::Tcp { host, .. },
        ..
    } = error
    {
        return format!(
            "{error}: add the host with `muster tls renew DIR --client-host {host}`, and install \
             the renewed certificate on that host"
        );
    }
    error.to_string()
}

fn describe(error: &Status) -> String {
    match error.code() {
        Code::PermissionDenied => {
            "the contacted member has a different --auto-join-token-file, or none".to_owned()
        }
        Code::Cancelled | Code::DeadlineExceeded => {
            "no response: --auto-join must point to a running member of a group with a leader"
                .to_owned()
        }
        _ => {
            format!("{:?}: {}", error.code(), error.message())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_group_is_also_searched_on_the_hosts_of_other_members() {
        let api: Address = "grpc://b.example:31650".parse().unwrap();
        assert_eq!(
            on_other_host(&api, "c.example:31659").unwrap().to_string(),
            "grpc://c.example:31650"
        );
        assert!(on_other_host(&api, "b.example:31659").is_none());
    }
}
