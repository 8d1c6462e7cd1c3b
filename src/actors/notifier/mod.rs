//! Notifies receivers about the fleet, on the leader. Each URL of a receiver has its own task, so
//! that a slow one delays nothing else.
//!
//! ```text
//! events ──► WebhookTask ─────────┐
//!                                 ├──► NotificationSender ──► receivers
//! state ───► AlertmanagerTask ────┘
//! ```
//!
//! The replicated position of a webhook is updated after its deliveries. After a change of the
//! leader, the last events may be sent again, with the same IDs.

mod alertmanager;
mod delivery_batch;
mod webhook;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_cluster::group::RaftRole;
use muster_proto::muster::log::v1::command::Kind;
use muster_proto::muster::log::v1::{Internal, ReceiverKind, ReceiverRecord, RecordDeliveries};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use self::alertmanager::AlertmanagerTask;
use self::webhook::WebhookTask;
use crate::fleet::notifications::sender::SendError;
use crate::fleet::notifications::{NotificationSender, receiver_url};
use crate::replica::Replica;
use crate::replica::call::{Call, CallError};
use crate::replica::proposer::Proposer;
use crate::replica::reader::Reader;
use crate::replica::secret_counts::is_key_of_group;
use crate::runtime::clock::Clock;
use crate::runtime::supervisor::Supervisor;
use crate::state::level::Feature;
use crate::state::notifications::{ENCRYPTED_URL_PREFIX, urls_of};
use crate::state::{LogTime, State};

/// Between two searches for new receivers.
const TICK: Duration = Duration::from_millis(500);
/// The timeout for one log entry.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Notifier {
    pub proposer: Proposer,
    pub reader: Reader,
    pub replica: Replica,
    /// The group's time.
    pub clock: Arc<dyn Clock>,
    pub sender: NotificationSender,
    /// Restarts the task of a URL after a panic.
    pub supervisor: Supervisor,
}

/// One URL of a receiver.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    /// The ID of the receiver.
    id: u64,
    name: String,
    /// In its stored form.
    url: String,
    kind: ReceiverKind,
}

impl Notifier {
    /// Runs while this replica is the leader; never returns.
    pub async fn run(self) -> ! {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut tasks: BTreeMap<Target, AbortOnDropHandle<()>> = BTreeMap::new();
        let mut leads_since = None;
        loop {
            ticks.tick().await;
            let status = self.replica.group().status();
            let term = (status.role == RaftRole::Leader).then_some(status.term);
            if term != leads_since {
                tasks.clear();
                leads_since = None;
                // The state must contain the deliveries of the previous leader.
                let deadline = Instant::now() + ENTRY_TIMEOUT;
                if term.is_none() || self.reader.read_linearizable(deadline).await.is_err() {
                    continue;
                }
                leads_since = term;
            }
            if term.is_none() {
                continue;
            }
            self.encrypt_plaintext_urls().await;
            let targets = self.reader.with_local(targets);
            tasks.retain(|target, task| targets.contains(target) && !task.is_finished());
            for target in targets {
                let start = |target: &Target| AbortOnDropHandle::new(self.start(target.clone()));
                if !tasks.contains_key(&target) {
                    tasks.insert(target.clone(), start(&target));
                }
            }
        }
    }

    /// Encrypts the URLs that were stored without a data key or at a lower feature level.
    async fn encrypt_plaintext_urls(&self) {
        let Some(key) = self.sender.data_key() else { return };
        let state = self.reader.local();
        let has_plaintext = |receiver: &&Arc<ReceiverRecord>| {
            urls_of(receiver).iter().any(|url| !url.starts_with(ENCRYPTED_URL_PREFIX))
        };
        let due: Vec<_> = state.receivers().iter().filter(has_plaintext).collect();
        // With a wrong key, the URLs would be lost when the operator corrects it.
        if due.is_empty()
            || !state.has(Feature::EncryptedReceiverUrls)
            || !is_key_of_group(&state, key)
        {
            return;
        }
        for command in due.into_iter().filter_map(|it| receiver_url::reencrypt(it, key)) {
            let call = Call::internal(Internal::LicenseServer, Instant::now() + ENTRY_TIMEOUT);
            let receiver = command.name.clone();
            if let Err(error) = self.proposer.execute(call, Kind::ReencryptReceiver(command)).await
            {
                tracing::debug!(receiver, %error, "cannot encrypt the URLs of a receiver, retrying");
                return;
            }
            tracing::info!(receiver, "encrypted the URLs of a receiver");
        }
    }

    fn start(&self, target: Target) -> tokio::task::JoinHandle<()> {
        let notifier = self.clone();
        tokio::spawn(async move {
            let deliver = || notifier.clone().deliver(target.clone());
            notifier.supervisor.restart_after_panics("delivery", deliver).await;
        })
    }

    async fn deliver(self, target: Target) {
        if target.kind == ReceiverKind::Webhook {
            WebhookTask::new(self, target).run().await;
        } else {
            AlertmanagerTask::new(self, target).run().await;
        }
    }

    fn now(&self) -> LogTime {
        LogTime(self.clock.now().0)
    }

    /// Records deliveries, with retries until this replica is not the leader any more. Returns the
    /// log index.
    async fn record(&self, record: RecordDeliveries) -> u64 {
        loop {
            let call = Call::internal(Internal::LicenseServer, Instant::now() + ENTRY_TIMEOUT);
            let kind = Kind::RecordDeliveries(record.clone());
            match self.proposer.propose(call, kind).await {
                Ok(reply) => return reply.index,
                // The receiver was removed.
                Err(CallError::Rejected(_)) => return 0,
                Err(error) => {
                    tracing::debug!(%error, "cannot record the deliveries of notifications");
                    tokio::time::sleep(RECORD_RETRY_DELAY).await;
                }
            }
        }
    }
}

/// All URLs of all receivers.
fn targets(state: &State) -> Vec<Target> {
    let receivers = state.receivers().iter().filter_map(|it| Some((it.id, it.settings.as_ref()?)));
    let targets = receivers.flat_map(|(id, settings)| {
        settings.urls.iter().map(move |url| Target {
            id,
            name: settings.name.clone(),
            url: url.clone(),
            kind: settings.kind(),
        })
    });
    targets.collect()
}

impl Target {
    /// None if the receiver was removed.
    fn receiver<'a>(&self, state: &'a State) -> Option<&'a Arc<ReceiverRecord>> {
        state.receivers().get(&self.name).filter(|receiver| receiver.id == self.id)
    }

    fn count(&self, sent: &Result<(), SendError>) {
        let kind = if self.kind == ReceiverKind::Webhook { "webhook" } else { "alertmanager" };
        let result = if sent.is_ok() { "ok" } else { "error" };
        metrics::counter!(
            "muster_notifications_total", "receiver_kind" => kind, "result" => result
        )
        .increment(1);
    }

    /// Whether the state has this result of the last attempt.
    fn is_known_result(&self, receiver: &ReceiverRecord, error: &str) -> bool {
        receiver.results.iter().any(|known| known.url == self.url && known.error == error)
    }
}
