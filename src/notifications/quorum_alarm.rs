//! The messages about a lost quorum. Nothing can be written then, so their incident is never stored,
//! and any remaining replica may send them.

use std::sync::Arc;

use muster_log::{
    FleetEventKind, IncidentChange, IncidentKind, ReceiverKind, ReceiverRecord, Severity,
};
use muster_state::events::{Details, Event};
use muster_state::incidents::{Incident, IncidentUpdate};
use muster_state::notifications::Route;
use muster_state::{LogTime, State};

use crate::message::{Message, Notice, PageAction};

pub struct QuorumAlarm {
    incident: Arc<Incident>,
}

impl QuorumAlarm {
    /// `since` is the time of the last entry before the loss, which gives the messages of all replicas
    /// the same ID.
    pub fn raised(replica: &str, since: LogTime) -> QuorumAlarm {
        QuorumAlarm::open(replica, since, false)
    }

    /// For a replica that cannot tell whether the others are down.
    pub fn cut_off(replica: &str, since: LogTime) -> QuorumAlarm {
        QuorumAlarm::open(replica, since, true)
    }

    fn open(replica: &str, since: LogTime, is_cut_off: bool) -> QuorumAlarm {
        let details = Details::QuorumLost { reporter: replica.to_owned(), is_cut_off };
        let event = Event { time: since, severity: Severity::Critical, ..Event::new(details) };
        let incident = Incident {
            kind: IncidentKind::Quorum,
            updates: vec![IncidentUpdate::new(IncidentChange::Opened, event)],
            ..Incident::default()
        };
        QuorumAlarm { incident: Arc::new(incident) }
    }

    pub fn resolved(replica: &str, since: LogTime, now: LogTime) -> QuorumAlarm {
        let event = Event::new(FleetEventKind::QuorumRestored).with_duration(now - since);
        let event = Event { time: now, severity: Severity::Info, ..event };
        let mut alarm = QuorumAlarm::raised(replica, since);
        Arc::make_mut(&mut alarm.incident)
            .updates
            .push(IncidentUpdate::new(IncidentChange::Resolved, event));
        alarm
    }

    /// For a receiver to which no replica is known to have sent the alert, as after all replicas were down. A
    /// person would look in vain for the alert that a resolution belongs to, and is told of the outage instead.
    pub fn report_for(&self, receiver: &ReceiverRecord, state: &State) -> Option<Message> {
        let message = self.message_for(receiver, state)?;
        let (Message::Digest(_), Some(end)) = (&message, self.incident.updates.last()) else {
            return Some(message);
        };
        let time = self.incident.opened();
        let outage = Event { time, severity: Severity::Warning, ..Event::clone(&end.event) };
        Some(Message::Digest(vec![Notice::Event(Arc::new(outage))]))
    }

    /// `None` if the receiver does not get critical incidents about Muster.
    pub fn message_for(&self, receiver: &ReceiverRecord, state: &State) -> Option<Message> {
        if receiver.disabled || !Route::of(receiver)?.matches(&self.incident, None) {
            return None;
        }

        let last = self.incident.updates.len() - 1;
        let notices = vec![Notice::Update(Arc::clone(&self.incident), last)];
        match receiver.settings.as_ref()?.kind() {
            ReceiverKind::Webhook => Some(Message::Events(notices)),
            ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => {
                Some(Message::Digest(notices))
            }
            ReceiverKind::Alertmanager => Some(Message::Alerts(vec![Arc::clone(&self.incident)])),
            ReceiverKind::Pagerduty => {
                let action = if last == 0 { PageAction::Trigger } else { PageAction::Resolve };
                // All replicas use this key, so the pager joins their messages.
                let mut key = format!("quorum-{}", state.server().cluster_id);
                if state.may_be_copy() {
                    key.push_str("-unconfirmed-restore");
                }
                Some(Message::Page { action, key, notices })
            }
            ReceiverKind::Watchdog | ReceiverKind::Unspecified => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use muster_log::ReceiverSettings;

    use super::*;

    fn receiver(kind: ReceiverKind, selector: &str) -> ReceiverRecord {
        let settings = ReceiverSettings {
            kind: kind.into(),
            min_severity: Severity::Critical.into(),
            selector: selector.to_owned(),
            ..ReceiverSettings::default()
        };
        ReceiverRecord { settings: Some(settings), ..ReceiverRecord::default() }
    }

    #[test]
    fn all_replicas_trigger_and_resolve_one_page() {
        let page = |alarm: QuorumAlarm| match alarm
            .message_for(&receiver(ReceiverKind::Pagerduty, ""), &State::default())
        {
            Some(Message::Page { action, key, .. }) => (action, key),
            other => panic!("{other:?}"),
        };
        let (action, key) = page(QuorumAlarm::raised("a", LogTime::from_micros(1)));
        assert_eq!(action, PageAction::Trigger);
        assert_eq!(page(QuorumAlarm::raised("b", LogTime::from_micros(2))), (action, key.clone()));
        let resolved = QuorumAlarm::resolved("b", LogTime::from_micros(2), LogTime::from_micros(3));
        assert_eq!(page(resolved), (PageAction::Resolve, key));
    }

    #[test]
    fn people_who_got_no_alert_are_told_when_the_outage_was() {
        let start = LogTime::from_seconds(3600);
        let end = LogTime::from_seconds(4200);
        let alarm = QuorumAlarm::resolved("a", start, end);
        let report = |kind| alarm.report_for(&receiver(kind, ""), &State::default());
        let Some(Message::Digest(notices)) = report(ReceiverKind::Slack) else { panic!() };
        assert_eq!(crate::text::overview(&notices), "[warning] Muster was unavailable");
        assert_eq!(
            crate::text::lines(&notices[0], None),
            [
                "[warning] Muster had no majority of its voters for 10m, and has one again",
                "Time: 1970-01-01T01:00:00Z"
            ]
        );
        let page = report(ReceiverKind::Pagerduty);
        assert!(matches!(page, Some(Message::Page { action: PageAction::Resolve, .. })));
    }

    #[test]
    fn a_watchdog_and_the_receiver_of_one_team_get_nothing() {
        let alarm = QuorumAlarm::raised("a", LogTime::from_micros(1));
        for receiver in
            [receiver(ReceiverKind::Watchdog, ""), receiver(ReceiverKind::Slack, "team=a")]
        {
            assert!(alarm.message_for(&receiver, &State::default()).is_none());
        }
    }
}
