//! Tells the receivers that the group has lost its quorum, and later that it has one again.
//!
//! There is no leader to do that, so every remaining replica may. They take turns in the order of
//! their names, and each tells only the receivers that no other has reached.
//!
//! The sender resolves its alert. It may be restarted or replaced before that, so the leader also
//! resolves the alert after each recovery that no sender has taken care of, see [`super::recoveries`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use futures::future::join_all;
use muster_log::ReceiverRecord;
use muster_notifications::message::{self, SendError};
use muster_notifications::quorum_alarm::QuorumAlarm;
use muster_replica::health::Reachability;
use muster_state::notifications::{name_of, urls_of};
use muster_state::{LogTime, State};
use tokio::time::Instant;

use super::NotifierActor;
use super::recoveries::Recoveries;
use crate::context::ServerContext;

/// An Alertmanager ends an alert that is not repeated.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);
/// For this time after a recovery, a sender tells the leader which receivers it takes care of.
const CLAIM_DURATION: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WatchQuorum;

#[derive(Default)]
pub(super) struct QuorumWatch {
    leaderless_since: Option<Instant>,
    /// When the outage began.
    since: LogTime,
    /// The IDs of the receivers that have got the alert from this replica during the current outage.
    alerted: BTreeSet<u64>,
    /// The receivers to which this replica owes the resolution.
    unresolved: BTreeSet<u64>,
    /// Those of them to which no replica is known to have sent the alert.
    unalerted: BTreeSet<u64>,
    /// The receivers whose resolution this replica has recently taken on, and when.
    claimed: BTreeMap<u64, Instant>,
    recoveries: Recoveries,
    next_attempt: Option<Instant>,
    repeated_at: Option<Instant>,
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
        let reachability = server.replica.reachability();
        let has_quorum = status.leader.is_some()
            || reachability.as_ref().is_some_and(Reachability::has_quorum_elsewhere);
        if has_quorum {
            self.leaderless_since = None;
        } else {
            self.leaderless_since.get_or_insert(now);
        }

        if has_quorum {
            self.take_on_resolutions(server, now);
        }
        if self.next_attempt.is_none_or(|at| now >= at) {
            if has_quorum && !self.unresolved.is_empty() {
                self.resolve(server).await;
                self.next_attempt = Some(Instant::now() + server.delays().retry());
            } else if let Some(reachability) = reachability
                && self.is_due(server, now)
            {
                self.raise(server, &reachability).await;
                self.next_attempt = Some(Instant::now() + server.delays().retry());
            }
        }

        // A claim from the previous outage must not keep a peer from sending the next alert.
        let published = if has_quorum {
            self.claimed.keys().copied().collect()
        } else {
            self.alerted.iter().copied().collect()
        };
        server.replica.set_alerted_receivers(published);
        self
    }

    fn take_on_resolutions(&mut self, server: &ServerContext, now: Instant) {
        self.claimed.retain(|_, at| now - *at < CLAIM_DURATION);
        let mut receivers = std::mem::take(&mut self.alerted);

        if let Some(recovery) = self.recoveries.take_new(server) {
            let peers = server.replica.peers();
            let is_claimed = |id: &u64| {
                self.claimed.contains_key(id) || peers.iter().any(|peer| peer.has_alerted(*id))
            };
            let unclaimed = recovery.receivers.into_iter().filter(|id| !is_claimed(id));
            self.unalerted = unclaimed.filter(|id| !receivers.contains(id)).collect();
            receivers.extend(&self.unalerted);
            self.since = recovery.outage_start;
        }
        self.claimed.extend(receivers.iter().map(|id| (*id, now)));
        self.unresolved.extend(receivers);
    }

    fn is_due(&self, server: &ServerContext, now: Instant) -> bool {
        let peers = server.replica.peers();
        let position =
            peers.iter().filter(|peer| peer.alerts_before(server.replica.name())).count();
        let delay = server.delays().quorum_alarm(position);
        self.leaderless_since.is_some_and(|since| now - since >= delay)
    }

    async fn raise(&mut self, server: &ServerContext, reachability: &Reachability) {
        let state = server.reader.local();
        if self.alerted.is_empty() {
            self.since = state.time();
            self.claimed.clear();
            self.unalerted.clear();
        }
        let alarm = if reachability.may_serve_without_this_replica() {
            QuorumAlarm::cut_off(server.replica.name(), self.since)
        } else {
            QuorumAlarm::raised(server.replica.name(), self.since)
        };
        let must_repeat = self.repeated_at.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL);
        if must_repeat {
            self.repeated_at = Some(Instant::now());
        }

        let peers = server.replica.peers();
        let mut deliveries = Vec::new();
        for receiver in state.receivers().iter() {
            let Some(message) = alarm.message_for(receiver, &state) else { continue };
            let is_due = if self.alerted.contains(&receiver.id) {
                must_repeat && matches!(message, message::Message::Alerts(_))
            } else {
                !peers.iter().any(|peer| peer.has_alerted(receiver.id))
            };
            if is_due {
                deliveries.push(send(server, &state, receiver, message));
            }
        }

        for (receiver, result) in join_all(deliveries).await {
            if result.is_ok() && self.alerted.insert(receiver.id) {
                tracing::error!(
                    receiver = name_of(receiver),
                    "sent a notification about the lost quorum"
                );
            }
        }
    }

    async fn resolve(&mut self, server: &ServerContext) {
        let state = server.reader.local();
        let now = LogTime::from_micros(server.replica.real_time().0);
        let alarm = QuorumAlarm::resolved(server.replica.name(), self.since, now);

        let alerted = state.receivers().iter().filter(|it| self.unresolved.contains(&it.id));
        let deliveries = alerted.filter_map(|receiver| {
            let message = if self.unalerted.contains(&receiver.id) {
                alarm.report_for(receiver, &state)
            } else {
                alarm.message_for(receiver, &state)
            };
            Some(send(server, &state, receiver, message?))
        });

        // A receiver that refuses the message would also refuse its repetition.
        let results = join_all(deliveries).await.into_iter();
        let failed = results.filter(|(_, result)| {
            matches!(result, Err(SendError::Unavailable(..) | SendError::Rejected(_)))
        });
        self.unresolved = failed.map(|(receiver, _)| receiver.id).collect();
    }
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
        tracing::warn!(
            receiver,
            error = error.text(),
            "cannot send a notification about the lost or restored quorum"
        );
    }
    (receiver, result)
}
