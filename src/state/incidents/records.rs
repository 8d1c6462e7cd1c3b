//! Converts incidents from and to the records of a snapshot.

use muster_log as log;

use super::{Incident, IncidentUpdate, ReceiverSet, UpdateProgress};
use crate::events::Event;
use crate::fleet::health::alarm::Trouble;

impl Incident {
    pub(super) fn load(record: log::Incident) -> Incident {
        Incident {
            id: record.id,
            kind: record.kind(),
            last_seen: record.last_seen(),
            calm_since: record.calm_since(),
            outage_start: record.outage_start(),
            subject: record.subject,
            region: record.region,
            address: record.address,
            labels: record.labels,
            reported_labels: record.reported_labels,
            updates: record.updates.into_iter().map(IncidentUpdate::load).collect(),
            merged: record.merged,
            has_single_alert: record.has_single_alert,
            troubles: record.troubles.iter().map(|name| Trouble::named(name)).collect(),
            latest_problem: record.latest_problem.map(Event::load),
        }
    }

    pub(super) fn into_record(self) -> log::Incident {
        let record = log::Incident {
            id: self.id,
            kind: self.kind.into(),
            subject: self.subject,
            region: self.region,
            address: self.address,
            labels: self.labels,
            reported_labels: self.reported_labels,
            updates: self.updates.into_iter().map(IncidentUpdate::into_record).collect(),
            merged: self.merged,
            has_single_alert: self.has_single_alert,
            troubles: self.troubles.iter().map(|trouble| trouble.name().to_owned()).collect(),
            latest_problem: self.latest_problem.as_ref().map(Event::record),
            ..log::Incident::default()
        };
        record
            .with_last_seen(self.last_seen)
            .with_calm_since(self.calm_since)
            .with_outage_start(self.outage_start)
    }
}

impl IncidentUpdate {
    fn load(record: log::IncidentUpdate) -> IncidentUpdate {
        let progress = |it: log::UpdateProgress| UpdateProgress {
            receiver: ReceiverSet(it.receiver),
            accepted: it.accepted,
            skipped: it.skipped,
            page: Some(it.page).filter(|page| !page.is_empty()),
        };
        IncidentUpdate {
            change: record.change(),
            event: record.event.map_or_default(Event::load),
            addressed: ReceiverSet(record.addressed),
            pending: ReceiverSet(record.pending),
            page: record.page,
            progress: record.progress.into_iter().map(progress).collect(),
            has_new_trouble: record.has_new_trouble,
            has_page_label: record.has_page_label,
            relapses: record.relapses,
        }
    }

    fn into_record(self) -> log::IncidentUpdate {
        let progress = |it: UpdateProgress| log::UpdateProgress {
            receiver: it.receiver.0,
            accepted: it.accepted,
            skipped: it.skipped,
            page: it.page.unwrap_or_default(),
        };
        log::IncidentUpdate {
            change: self.change.into(),
            event: Some(self.event.record()),
            addressed: self.addressed.0,
            pending: self.pending.0,
            page: self.page,
            progress: self.progress.into_iter().map(progress).collect(),
            has_new_trouble: self.has_new_trouble,
            has_page_label: self.has_page_label,
            relapses: self.relapses,
        }
    }
}
