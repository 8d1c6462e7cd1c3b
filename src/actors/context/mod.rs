//! What all handlers and actors of a replica share.

pub mod connector_cache;
pub mod connector_states;
pub mod console_sessions;
pub mod local_api;
pub mod mailbox;
pub(crate) mod notes;
pub mod public_address;

use std::fmt;
use std::time::Duration;

use muster_base::net::rate_limits::RateLimits;
use muster_base::runtime::supervisor::Supervisor;
use muster_base::secrets::data_key::DataKey;
use muster_config::Config;
use muster_identity::connectors::ConnectorOptions;
use muster_identity::oidc_client::RelyingParty;
use muster_notifications::NotificationSender;
use muster_replica::health::{Delays, SharedSettings, Votes};
use muster_replica::{Reader, Replica};
use muster_state::LogTime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::connector_states::ConnectorStates;
use self::console_sessions::LocalSessions;
use self::mailbox::Mailbox;
use crate::audit::Auditor;
use crate::backup::BackupActor;
use crate::directory::DirectoryActor;
use crate::directory::reported::ReportedCache;
use crate::heartbeat::HeartbeatActor;
use crate::identity::IdentityActor;
use crate::license::LicenseActor;
use crate::management::ManagementActor;
use crate::monitor::MonitorActor;
use crate::notifier::NotifierActor;
use crate::session::SessionActor;

/// A process has one context, which lives until the exit. So it is passed as `&'static`, and no
/// request has to count references.
pub struct ServerContext {
    pub license: Mailbox<LicenseActor>,
    pub session: Mailbox<SessionActor>,
    pub heartbeat: Mailbox<HeartbeatActor>,
    pub identity: Mailbox<IdentityActor>,
    pub directory: Mailbox<DirectoryActor>,
    pub auditor: Auditor,
    pub monitor: Mailbox<MonitorActor>,
    pub management: Mailbox<ManagementActor>,
    pub notifier: Mailbox<NotifierActor>,
    pub backup: Mailbox<BackupActor>,

    /// The settings at the start. A reload does not change them.
    pub config: Config,
    /// The least time without heartbeats before a cluster is LATE. The group uses the leader's
    /// value.
    pub heartbeat_grace: watch::Receiver<Duration>,
    /// This replica's values of the settings that the replicas compare with each other.
    pub shared_settings: watch::Receiver<SharedSettings>,
    pub replica: Replica,
    pub reader: Reader,
    pub limits: RateLimits,
    pub connectors: ConnectorOptions,
    pub connector_states: ConnectorStates,
    pub reported: ReportedCache,
    pub local_sessions: LocalSessions,
    /// `None` if the login pages are not served.
    pub login_port: Option<u16>,
    pub relying_party: RelyingParty,
    pub notifications: NotificationSender,
    /// Changes whenever a waiting agent may have something to fetch; `None` without a quorum.
    pub management_revision: watch::Sender<Option<u64>>,
    pub supervisor: Supervisor,
    /// Cancelled when the shutdown begins: timers stop, while requests are still served.
    pub stopping: CancellationToken,
}

impl ServerContext {
    /// The group's time, by which licenses and tokens expire.
    pub fn now(&self) -> LogTime {
        LogTime::from_micros(self.replica.time().0)
    }

    /// The instant for which a state of this `age` is shown. Without a quorum no heartbeat is
    /// stored, so at any later time every cluster would seem to be silent.
    pub fn time_of(&self, state: &muster_state::State, age: Option<Duration>) -> LogTime {
        state.time().max(self.now() - age.unwrap_or_default())
    }

    pub fn delays(&self) -> Delays {
        Delays::new(*self.heartbeat_grace.borrow())
            .with_connector_checks(self.config.connector_check_interval)
    }

    pub fn votes(&self) -> Votes {
        let own = self.shared_settings.borrow().clone();
        self.replica.votes(own)
    }

    pub fn data_key(&self) -> Option<&DataKey> {
        self.config.data_key.as_ref()
    }
}

impl fmt::Debug for ServerContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerContext")
    }
}
