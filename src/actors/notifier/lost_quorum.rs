//! Tells the receivers that the group has lost its quorum, and later that it has one again.
//!
//! There is no leader to do that, so every remaining replica may. They take turns in the order of
//! their names, and each tells only the receivers that no other has reached.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use futures::future::join_all;
use muster_log::ReceiverRecord;
use muster_notifications::message::{self, SendError};
use muster_notifications::quorum_alarm::QuorumAlarm;
use muster_state::notifications::{name_of, urls_of};
use muster_state::{LogTime, State};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::NotifierActor;
use crate::context::ServerContext;
use crate::context::notes::Note;

const NOTE: &str = "quorum-alarm.json";
/// An Alertmanager ends an alert that is not repeated.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);
const READ_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WatchQuorum;

#[derive(Default)]
pub(super) struct QuorumWatch {
    leaderless_since: Option<Instant>,
    /// `None` until the note was read.
    sent: Option<SentAlarm>,
    next_attempt: Option<Instant>,
    repeated_at: Option<Instant>,
}

/// It is stored, because an operator often restarts the replica that owes the resolution.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SentAlarm {
    since_us: u64,
    /// The IDs of the receivers that have got the alarm from this replica, and not yet its end.
    receivers: BTreeSet<u64>,
}

impl Handler<WatchQuorum> for NotifierActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: WatchQuorum, _: &mut Self::Context) -> Self::Result {
        let step = std::mem::take(&mut self.quorum).step(self.server);
        Box::pin(step.into_actor(self).map(|watch, this, _| this.quorum = watch))
    }
}

impl QuorumWatch {
    async fn step(mut self, server: &'static ServerContext) -> QuorumWatch {
        let now = Instant::now();
        let status = server.replica.group().status();
        let serves_elsewhere = server.replica.surroundings().map(|it| it.has_quorum_elsewhere());
        let has_quorum = status.leader.is_some() || serves_elsewhere == Some(true);
        if has_quorum || status.superseded {
            self.leaderless_since = None;
        } else {
            self.leaderless_since.get_or_insert(now);
        }
        if self.next_attempt.is_some_and(|at| now < at) {
            return self;
        }

        let note = Note::new(server, NOTE);
        let before = match self.sent.take() {
            Some(sent) => sent,
            None => note.read().await.unwrap_or_default(),
        };
        let mut sent = before.clone();
        if has_quorum && !sent.receivers.is_empty() {
            resolve(server, &mut sent).await;
            self.next_attempt = Some(Instant::now() + server.delays().retry());
        } else if serves_elsewhere == Some(false) && self.is_due(server, now) {
            self.raise(server, &mut sent).await;
            self.next_attempt = Some(Instant::now() + server.delays().retry());
        }

        if sent.receivers.is_empty() && !before.receivers.is_empty() {
            note.remove().await;
        } else if sent.receivers != before.receivers {
            note.write(&sent).await;
        }
        server.replica.set_alerted_receivers(sent.receivers.iter().copied().collect());
        self.sent = Some(sent);
        self
    }

    fn is_due(&self, server: &ServerContext, now: Instant) -> bool {
        let peers = server.replica.peers();
        let position =
            peers.iter().filter(|peer| peer.alerts_before(server.replica.name())).count();
        let delay = server.delays().quorum_alarm(position);
        self.leaderless_since.is_some_and(|since| now - since >= delay)
    }

    async fn raise(&mut self, server: &ServerContext, sent: &mut SentAlarm) {
        let state = server.reader.local();
        if sent.receivers.is_empty() {
            sent.since_us = state.time().0;
        }
        let alarm = QuorumAlarm::raised(server.replica.name(), LogTime(sent.since_us));
        let must_repeat = self.repeated_at.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL);
        if must_repeat {
            self.repeated_at = Some(Instant::now());
        }

        let peers = server.replica.peers();
        let mut deliveries = Vec::new();
        for receiver in state.receivers().iter() {
            let Some(message) = alarm.message_for(receiver, &state) else { continue };
            let is_due = if sent.receivers.contains(&receiver.id) {
                must_repeat && matches!(message, message::Message::Alerts(_))
            } else {
                !peers.iter().any(|peer| peer.has_alerted(receiver.id))
            };
            if is_due {
                deliveries.push(send(server, &state, receiver, message));
            }
        }

        for (receiver, result) in join_all(deliveries).await {
            if result.is_ok() && sent.receivers.insert(receiver.id) {
                tracing::error!(receiver = name_of(receiver), "reported the loss of the quorum");
            }
        }
    }
}

async fn resolve(server: &ServerContext, sent: &mut SentAlarm) {
    let current = server.reader.read_linearizable(Instant::now() + READ_TIMEOUT).await;
    let is_current = current.is_ok();
    let state = current.unwrap_or_else(|_| server.reader.local());
    let now = LogTime(server.replica.real_time().0);
    let alarm = QuorumAlarm::resolved(server.replica.name(), LogTime(sent.since_us), now);

    let alerted = state.receivers().iter().filter(|it| sent.receivers.contains(&it.id));
    let deliveries = alerted.filter_map(|receiver| {
        Some(send(server, &state, receiver, alarm.message_for(receiver, &state)?))
    });

    // A receiver that refuses the message would also refuse its repetition.
    let results = join_all(deliveries).await.into_iter();
    let failed = results.filter(|(_, result)| {
        matches!(result, Err(SendError::Unavailable(..) | SendError::Rejected(_)))
    });
    let failed: BTreeSet<u64> = failed.map(|(receiver, _)| receiver.id).collect();

    // After a restart, the state lacks the newest receivers until the replica has caught up.
    let may_be_unknown = |id: &u64| !is_current && state.receivers().iter().all(|it| it.id != *id);
    sent.receivers.retain(|id| failed.contains(id) || may_be_unknown(id));
}

/// Succeeds if any URL of the receiver accepts the message.
async fn send<'a>(
    server: &ServerContext,
    state: &State,
    receiver: &'a ReceiverRecord,
    message: message::Message,
) -> (&'a ReceiverRecord, Result<(), SendError>) {
    let sender = &server.notifications;
    let attempts = urls_of(receiver)
        .iter()
        .map(|url| sender.send(state, receiver, url, &message, async { true }));
    let result = join_all(attempts).await.into_iter().reduce(Result::or).unwrap_or(Ok(()));

    if let Err(error) = &result {
        let receiver = name_of(receiver);
        tracing::warn!(receiver, error = error.text(), "cannot send a message about the quorum");
    }
    (receiver, result)
}
