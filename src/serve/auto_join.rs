//! Decides whether a replica with an empty data folder creates the group or joins it, so that all
//! replicas can have the same settings, as the pods of a `StatefulSet` do.
//!
//! Initial members create a group only if all of them have empty folders; if one belongs to a group,
//! the others join it. A single initial member has no peer to ask. It creates a group only if nothing
//! accepts connections at the address of the group.

use std::time::Duration;

use muster_cluster::bootstrap::{BootstrapError, BootstrapRejection, BootstrappedReplica};
use muster_cluster::folder::DataFolder;
use muster_cluster::net::PeerTls;
use muster_proto::muster::v1::JoinRequest;
use tokio::net::TcpListener;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{ServeError, join, startup};
use crate::api::AutoJoinKey;
use crate::config::{Config, JoinOptions};
use crate::net::dial::{self, DialError, TrustedCertificates};
use crate::secrets::entropy;

/// Also delays the first start of a single replica.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn create_or_join(
    config: &Config,
    options: &JoinOptions,
    folder: &mut DataFolder,
    listener: &TcpListener,
    tls: Option<PeerTls>,
) -> Result<BootstrappedReplica, ServeError> {
    let is_initial = config.initial_cluster.iter().any(|member| member.name == config.name);
    let is_alone = is_initial && config.initial_cluster.len() == 1;
    // A folder with a record is reserved for the group of that record.
    if (is_initial && !is_alone) || folder.bootstrap_record().is_some() {
        match startup::create_group(config, folder, listener, tls.clone()).await {
            Err(ServeError::Bootstrap(BootstrapError::Rejected(
                BootstrapRejection::DiskLost { peer, group, .. },
            ))) => tracing::info!(peer, %group, "the group exists already, joining with a new id"),
            created => return created,
        }
    }
    let request = signed_request(config, options);
    let mut logged = String::new();
    loop {
        let response = match connect(config, options).await? {
            Ok(channel) => join::send_join_request(channel, &request).await,
            Err(DialError::TimedOut { .. }) if is_alone && logged.is_empty() => {
                return startup::create_group(config, folder, listener, tls).await;
            }
            Err(error) => Err(Status::unavailable(error.to_string())),
        };
        match response {
            Ok(response) => return join::initialize_folder(folder, &response),
            Err(error) if error.code() == Code::InvalidArgument => {
                return Err(ServeError::JoinRejected(error.message().to_owned()));
            }
            // Another member may accept the request: settings and releases differ during an upgrade.
            Err(error) => {
                let reason = describe(&error);
                if reason != logged {
                    let address = &options.address;
                    tracing::warn!(%address, reason, "join request not accepted yet, retrying");
                    logged = reason;
                }
            }
        }
        tokio::time::sleep(join::RETRY_DELAY).await;
    }
}

fn signed_request(config: &Config, options: &JoinOptions) -> JoinRequest {
    let nonce = entropy::uuid();
    let request = JoinRequest { nonce, ..join::join_request(config, "") };
    JoinRequest { token: AutoJoinKey::new(options.token.expose()).token(&request), ..request }
}

/// Also trusts a member that has the same certificate as this replica: a certificate for clients
/// often lacks the internal address, and comes without its CA. The file is read for each attempt, as
/// it may be renewed.
async fn connect(
    config: &Config,
    options: &JoinOptions,
) -> Result<Result<Channel, DialError>, ServeError> {
    let dial = async |roots| dial::connect(&options.address, &roots, CONNECT_TIMEOUT, |_| ()).await;
    let own = config.api_tls.as_ref().map(|files| TrustedCertificates::read_pinned(&files.cert));
    let Some(Ok(own)) = own else { return Ok(dial(join::trusted_certificates(options)?).await) };
    Ok(match dial(own).await {
        // The first error is kept, as it shows that something listens at the address.
        Err(untrusted @ DialError::Untrusted { .. }) => {
            dial(join::trusted_certificates(options)?).await.map_err(|_| untrusted)
        }
        dialled => dialled,
    })
}

fn describe(error: &Status) -> String {
    if error.code() == Code::PermissionDenied {
        "the member has another --auto-join-token-file, or none".to_owned()
    } else {
        format!("{:?}: {}", error.code(), error.message())
    }
}
