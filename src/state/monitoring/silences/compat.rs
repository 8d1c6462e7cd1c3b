//! The fields of `SetClusterAttributes` with which clients of earlier releases start and end silences.

use muster_log::{SetClusterAttributes, Silence};

use super::immediate::silence_to_end;
use crate::fleet::Cluster;
use crate::fleet::attributes::Attributes;
use crate::level::Feature;
use crate::monitoring::Evaluator;

impl Evaluator<'_> {
    /// Starts and ends the silences that the `command` of an `author` asks for.
    pub(crate) fn apply_silence_fields(
        self,
        command: &SetClusterAttributes,
        author: &str,
        cluster: &Cluster,
        attributes: &mut Attributes,
    ) {
        if command.maintenance_until().is_none() && command.muted.is_none() {
            return;
        }
        if !self.entry.has(Feature::IndependentSilences) {
            return self.apply_silence_fields_at_level_8(command, attributes);
        }

        let now = self.entry.time;
        let new = Silence { author: author.to_owned(), is_immediate: true, ..Silence::default() }
            .with_start(now);
        match command.maintenance_until() {
            Some(end) if end > now => {
                let name = command.maintenance_name.clone();
                let reason = command.maintenance_reason.clone();
                attributes
                    .store_silence(Silence { name, reason, ..new.clone() }.with_end(end), now);
            }
            Some(_) => {
                let running = attributes.silences.iter().filter(|it| it.is_running(now));
                let maintenances = running.filter(|it| it.is_maintenance());
                if let Some(ended) = silence_to_end(maintenances, author).cloned() {
                    attributes.silences.retain(|it| *it != ended);
                }
            }
            None => (),
        }
        match command.muted {
            Some(true) => {
                let mute = Silence {
                    reason: command.mute_reason.clone(),
                    is_without_maintenance: true,
                    ..new
                }
                .with_end(command.muted_until());
                attributes.store_silence(mute, now);
            }
            Some(false) => attributes.silences.retain(|it| !it.is_mute()),
            None => (),
        }
        self.summarize_silences(cluster, attributes);
    }
}
