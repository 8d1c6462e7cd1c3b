//! Records the starts and ends of a maintenance by ID. Such a maintenance follows the rules of a
//! window, but is stored in the attributes of each of its clusters. So there is no limit on the
//! number of its clusters, or on the number of names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{FleetEvent, FleetEventKind};

use crate::audit::command_records::sanitized;
use crate::fleet::Fleet;
use crate::monitoring::attributes::Attributes;
use crate::time::DurationExt as _;
use crate::{LogTime, limits};

impl Attributes {
    /// The end of a maintenance whose start is recorded, and whose end is not yet.
    pub(crate) fn unfinished_maintenance(&self) -> Option<LogTime> {
        (self.maintenance_since != LogTime::NEVER).then_some(self.maintenance_until)
    }

    fn has_same_maintenance(&self, other: &Attributes) -> bool {
        self.maintenance_since == other.maintenance_since
            && self.maintenance_name == other.maintenance_name
    }
}

impl Fleet {
    /// Records which maintenance starts or ends. Must be called before the clusters get the
    /// `changed` attributes, which all have the same maintenance or none.
    pub(crate) fn record_maintenance(
        &mut self,
        changed: &[(&str, Arc<Attributes>)],
        principal: &str,
    ) {
        let mut ended = BTreeMap::<String, BTreeSet<&str>>::new();
        let mut started = BTreeSet::new();
        for (id, new) in changed {
            let old = self.get(id).and_then(|cluster| cluster.attributes.as_deref());
            if let Some(old) = old
                && old.unfinished_maintenance().is_some()
                && !old.has_same_maintenance(new)
            {
                ended.entry(old.maintenance_name.clone()).or_default().insert(id);
            }
            if new.unfinished_maintenance().is_some() {
                started.insert(*id);
            }
        }

        let event = |kind: FleetEventKind, name: &str| FleetEvent {
            kind: kind.into(),
            subject: name.to_owned(),
            principal: principal.to_owned(),
            ..FleetEvent::default()
        };
        for (name, ids) in ended {
            let end = event(FleetEventKind::MaintenanceEnded, &name);
            self.monitoring.record_event(FleetEvent { previous: ids_text(ids), ..end });
        }
        if !started.is_empty()
            && let Some((_, new)) = changed.first()
        {
            self.monitoring.record_event(FleetEvent {
                current: ids_text(started),
                reason: new.maintenance_reason.clone(),
                duration_us: (new.maintenance_until - self.monitoring.now()).to_micros(),
                ..event(FleetEventKind::MaintenanceStarted, &new.maintenance_name)
            });
        }
    }

    /// Ends the maintenance of each of these clusters if its time is over.
    pub(crate) fn end_maintenance_by_id(&mut self, ids: &[String], now: LogTime) {
        let mut changed = Vec::new();
        for id in ids {
            if let Some(old) = self.get(id).and_then(|cluster| cluster.attributes.as_deref())
                && old.unfinished_maintenance().is_some_and(|end| end <= now)
            {
                let new = Attributes { maintenance_since: LogTime::NEVER, ..old.clone() };
                changed.push((id.as_str(), Arc::new(new)));
            }
        }

        self.record_maintenance(&changed, "");
        for (id, attributes) in changed {
            self.modify(id, |cluster| cluster.attributes = Some(attributes));
        }
    }
}

/// Lists the IDs, within the size limit that the list of a window has.
fn ids_text(ids: BTreeSet<&str>) -> String {
    sanitized(&Vec::from_iter(ids).join(", "), limits::SELECTOR_BYTES_MAX)
}
