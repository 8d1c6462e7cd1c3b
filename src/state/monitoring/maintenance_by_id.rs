//! The starts and ends of a maintenance by ID. It follows the rules of a window, but is stored with each
//! of its clusters, because neither their number nor that of the names is limited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{FleetEvent, FleetEventKind};

use super::attributes::Attributes;
use crate::audit::command_records::sanitized;
use crate::fleet::Fleet;
use crate::{LogTime, limits};

impl Attributes {
    /// The end of a maintenance whose start is recorded, and whose end is not yet.
    pub(super) fn unfinished_maintenance(&self) -> Option<LogTime> {
        (self.maintenance_since != LogTime::NEVER).then_some(self.maintenance_until)
    }
}

impl Fleet {
    /// Before clusters get these attributes, which all have the same maintenance or none.
    pub(super) fn record_maintenance(
        &mut self,
        changed: &[(&str, Arc<Attributes>)],
        principal: &str,
    ) {
        let mut ended = BTreeMap::<String, BTreeSet<&str>>::new();
        let mut started = BTreeSet::new();
        for (id, new) in changed {
            let old = self.get(id).and_then(|cluster| cluster.attributes.as_deref());
            let stops = |old: &&Attributes| {
                old.unfinished_maintenance().is_some()
                    && (old.maintenance_since, &old.maintenance_name)
                        != (new.maintenance_since, &new.maintenance_name)
            };
            if let Some(old) = old.filter(stops) {
                ended.entry(old.maintenance_name.clone()).or_default().insert(id);
            }
            started.extend(new.unfinished_maintenance().map(|_| *id));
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
                duration_us: new.maintenance_until.0.saturating_sub(self.monitoring.now().0),
                ..event(FleetEventKind::MaintenanceStarted, &new.maintenance_name)
            });
        }
    }

    /// Records the end for those of these clusters whose time is over.
    pub(super) fn end_maintenance_by_id(&mut self, ids: &[String], now: LogTime) {
        let over = ids.iter().filter_map(|id| {
            let old = self.get(id)?.attributes.as_deref()?;
            old.unfinished_maintenance().filter(|end| *end <= now)?;
            Some((
                id.as_str(),
                Arc::new(Attributes { maintenance_since: LogTime::NEVER, ..old.clone() }),
            ))
        });
        let over: Vec<_> = over.collect();
        self.record_maintenance(&over, "");
        for (id, attributes) in over {
            self.modify(id, |cluster| cluster.attributes = Some(attributes));
        }
    }
}

/// No longer than the list of a window.
fn ids_text(ids: BTreeSet<&str>) -> String {
    sanitized(&Vec::from_iter(ids).join(", "), limits::SELECTOR_BYTES_MAX)
}
