//! Keeps the alerts of one Alertmanager equal to those of the state. It needs no stored position:
//! active alerts are sent again and again, and end by themselves if Muster does not send them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_proto::muster::log::v1::{DeliveryResult, ReceiverRecord, RecordDeliveries};
use serde_json::Value;
use tokio::time::Instant;

use super::delivery_batch::with_jitter;
use super::{Target, record_deliveries};
use crate::context::ServerContext;
use crate::fleet::notifications::alerts::{self, Alert, Labels, VALID_SECONDS};
use crate::fleet::notifications::sender::{SendError, wall_clock};
use crate::runtime::supervisor;
use crate::state::notifications::name_of;
use crate::state::{LogTime, State};

const TICK: Duration = Duration::from_secs(2);
/// Between two requests with the same active alert.
const RESEND_INTERVAL: Duration = Duration::from_mins(1);
/// Alerts in one request.
const ALERTS_PER_REQUEST: usize = 500;
/// Delays after failed requests; the last one repeats.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_secs(5), Duration::from_secs(30), RESEND_INTERVAL];

pub(super) struct AlertmanagerTask {
    server: &'static ServerContext,
    target: Target,
    /// Alerts that this Alertmanager has received.
    sent: BTreeMap<Labels, SentAlert>,
    failures: usize,
    /// After a failure.
    next_attempt: Instant,
}

#[derive(Clone, Copy, Debug)]
struct SentAlert {
    at: Instant,
    since: LogTime,
}

impl AlertmanagerTask {
    pub(super) fn new(server: &'static ServerContext, target: Target) -> AlertmanagerTask {
        let (sent, next_attempt) = (BTreeMap::new(), Instant::now());
        AlertmanagerTask { server, target, sent, failures: 0, next_attempt }
    }

    /// Returns when the receiver was removed.
    pub(super) async fn run(mut self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let state = self.server.reader.local();
            let Some(receiver) = self.target.receiver(&state).map(Arc::clone) else { return };
            if Instant::now() < self.next_attempt {
                continue;
            }
            let result = self.update(state, &receiver).await;
            if let Some(result) = result {
                self.finish(&receiver, result).await;
            }
        }
    }

    /// Sends what has changed or is due. None if there is nothing to send.
    async fn update(
        &mut self,
        state: State,
        receiver: &Arc<ReceiverRecord>,
    ) -> Option<Result<(), SendError>> {
        let (now, settings) = (self.server.now(), receiver.settings.clone()?);
        // A large fleet may have many alerts.
        let active = supervisor::blocking(move || alerts::active(&state, &settings, now));
        let active = active.await;
        let changes = self.changes(&active);
        let mut result = None;
        for part in changes.chunks(ALERTS_PER_REQUEST) {
            let now = wall_clock();
            let body: Vec<Value> = part
                .iter()
                .map(|(labels, since)| match active.get(labels) {
                    Some(alert) => alert.to_json(labels, now),
                    None => alerts::resolved(labels, *since, now),
                })
                .collect();
            let sent =
                self.server.notifications.send_alerts(receiver, &self.target.url, &body).await;
            self.target.count(&sent);
            let is_final = matches!(sent, Err(SendError::Unavailable(_) | SendError::Gone));
            result = Some(sent);
            if is_final {
                break;
            }
            // Rejected alerts, too: a repetition does not help.
            for (labels, since) in part {
                if active.contains_key(labels) {
                    let sent = SentAlert { at: Instant::now(), since: *since };
                    self.sent.insert(labels.clone(), sent);
                } else {
                    self.sent.remove(labels);
                }
            }
        }
        result
    }

    /// New alerts, those that are due again, and those that have ended.
    fn changes(&mut self, active: &BTreeMap<Labels, Alert>) -> Vec<(Labels, LogTime)> {
        let valid = Duration::from_secs(VALID_SECONDS);
        self.sent.retain(|labels, sent| active.contains_key(labels) || sent.at.elapsed() < valid);
        let due = active.iter().filter(|(labels, _)| {
            self.sent.get(*labels).is_none_or(|sent| sent.at.elapsed() >= RESEND_INTERVAL)
        });
        let ended = self.sent.iter().filter(|(labels, _)| !active.contains_key(*labels));
        let due = due.map(|(labels, alert)| (labels.clone(), alert.since));
        due.chain(ended.map(|(labels, sent)| (labels.clone(), sent.since))).collect()
    }

    /// Schedules the next attempt, and records the result if it has changed.
    async fn finish(&mut self, receiver: &ReceiverRecord, result: Result<(), SendError>) {
        if matches!(result, Err(SendError::Unavailable(_) | SendError::Gone)) {
            let delay = RETRY_DELAYS.get(self.failures).copied().unwrap_or(RESEND_INTERVAL);
            self.next_attempt = Instant::now() + with_jitter(delay);
            self.failures += 1;
        } else {
            self.failures = 0;
        }
        let error = result.as_ref().err().map(SendError::text).unwrap_or_default();
        if self.target.is_known_result(receiver, error) {
            return;
        }
        let record = RecordDeliveries {
            name: name_of(receiver).to_owned(),
            id: receiver.id,
            result: Some(DeliveryResult {
                url: self.target.url.clone(),
                time_us: 0,
                error: error.to_owned(),
            }),
            ..RecordDeliveries::default()
        };
        record_deliveries(self.server, record).await;
    }
}
