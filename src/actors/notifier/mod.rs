//! The notifier actor owns the receivers of notifications, and the deliveries to them.
//!
//! Messages: the commands `SetReceiver`, `RemoveReceiver` and `RetryDeliveries`.
//! Timers: on the leader, it keeps one task running for each receiver and recipient, so that a slow one
//! delays no other. On all replicas, it probes the receivers that some replica cannot reach,
//! and reports a lost quorum.

mod delivery;
mod lost_quorum;
mod receiver_checks;
mod recoveries;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, Context, Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_base::runtime::supervisor::Policy;
use muster_cluster::group::RaftRole;
use muster_log::{Internal, ReceiverRecord};
use muster_replica::receiver_url;
use muster_replica::secret_counts::is_key_of_group;
use muster_state::notifications::{ENCRYPTED_URL_PREFIX, name_of, recipients_of, urls_of};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use self::delivery::{DeliveryTask, Target};
use self::lost_quorum::{QuorumWatch, WatchQuorum};
use self::receiver_checks::{CheckReceivers, ReceiverChecks};
use super::{ENTRY_TIMEOUT, own_call};
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor};

/// The time between two searches for new receivers.
const TICK: Duration = Duration::from_millis(500);

/// Concurrent connections to the mail server of one receiver. Microsoft 365 allows no more.
const CONNECTIONS_MAX: usize = 3;

pub struct NotifierActor {
    server: &'static ServerContext,
    /// The term in which this replica leads, once its state has the previous leader's deliveries.
    term: Option<u64>,
    deliveries: BTreeMap<Target, AbortOnDropHandle<()>>,
    checks: ReceiverChecks,
    quorum: QuorumWatch,
}

accept_commands!(NotifierActor, muster_state::owner::Notifier);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct UpdateDeliveries;

impl Actor for NotifierActor {
    type Context = Context<NotifierActor>;
}

impl ReplicaActor for NotifierActor {
    const NAME: &'static str = "notifier";

    fn start_timers(&self, context: &mut Self::Context) {
        if self.server.config.drill {
            return;
        }

        // The timers run on all replicas, because a former leader must stop its deliveries.
        self.server.notifier.every(TICK, On::AllReplicas, UpdateDeliveries, self.server, context);
        self.server.notifier.every(TICK, On::AllReplicas, CheckReceivers, self.server, context);
        self.server.notifier.every(TICK, On::AllReplicas, WatchQuorum, self.server, context);
    }
}

impl Handler<UpdateDeliveries> for NotifierActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: UpdateDeliveries, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let status = self.server.replica.group().status();
        let leader_term = (status.role == RaftRole::Leader).then_some(status.term);
        let has_term_changed = leader_term != self.term;
        if has_term_changed {
            self.deliveries.clear();
        }

        let prepare = async move {
            let term = leader_term?;
            if has_term_changed {
                // Without the previous leader's records, its messages would be sent again.
                server.reader.read_linearizable(Instant::now() + ENTRY_TIMEOUT).await.ok()?;
            }
            encrypt_plaintext_urls(server).await;
            Some(term)
        };
        Box::pin(prepare.into_actor(self).map(|term, this, _| {
            this.term = term;
            if let Some(term) = term {
                this.start_deliveries(term);
            }
        }))
    }
}

impl NotifierActor {
    pub fn new(server: &'static ServerContext) -> NotifierActor {
        NotifierActor {
            server,
            term: None,
            deliveries: BTreeMap::new(),
            checks: ReceiverChecks::default(),
            quorum: QuorumWatch::default(),
        }
    }

    /// Starts the tasks of new receivers. The tasks of removed receivers are aborted by dropping them.
    fn start_deliveries(&mut self, term: u64) {
        let server = self.server;
        let state = self.server.reader.local();
        let mut running = std::mem::take(&mut self.deliveries);
        for receiver in state.receivers().iter() {
            let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
            for recipient in recipients_of(receiver, &state) {
                let target =
                    Target { name: name_of(receiver).to_owned(), id: receiver.id, recipient, term };
                let alive = running.remove(&target).filter(|task| !task.is_finished());
                let task = alive.unwrap_or_else(|| {
                    spawn_delivery(server, target.clone(), Arc::clone(&connections))
                });
                self.deliveries.insert(target, task);
            }
        }
    }
}

/// Starts a delivery task that the supervisor may restart.
fn spawn_delivery(
    server: &'static ServerContext,
    target: Target,
    connections: Arc<Semaphore>,
) -> AbortOnDropHandle<()> {
    let start = move |delay| {
        let task = DeliveryTask::new(server, target.clone(), Arc::clone(&connections));
        deliver(server, task, delay)
    };
    let supervised = server.supervisor.supervise("delivery", Policy::Restartable, start);
    AbortOnDropHandle::new(tokio::spawn(supervised))
}

/// Returns when the receiver was removed, or the shutdown begins.
async fn deliver(server: &'static ServerContext, task: DeliveryTask, delay: Duration) {
    let run = async {
        tokio::time::sleep(delay).await;
        Box::pin(task.run()).await;
    };
    server.stopping.run_until_cancelled(run).await;
}

/// Encrypts the URLs that were stored without a data key or at a lower feature level.
async fn encrypt_plaintext_urls(server: &ServerContext) {
    let Some(key) = server.data_key() else { return };
    let state = server.reader.local();
    let has_plaintext = |receiver: &&Arc<ReceiverRecord>| {
        urls_of(receiver).iter().any(|url| !url.starts_with(ENCRYPTED_URL_PREFIX))
    };
    let due: Vec<_> = state.receivers().iter().filter(has_plaintext).collect();
    // With a wrong key, the URLs would become unreadable when the operator corrects the key.
    if due.is_empty() || !is_key_of_group(&state, key) {
        return;
    }

    for command in due.into_iter().filter_map(|it| receiver_url::reencrypt(it, key)) {
        let call = own_call(Internal::LicenseServer);
        let receiver = command.name.clone();
        if let Err(error) = server.proposer().execute(call, command).await {
            tracing::debug!(receiver, %error, "cannot encrypt the URLs of a receiver, retrying");
            return;
        }
        tracing::info!(receiver, "encrypted the URLs of a receiver");
    }
}
