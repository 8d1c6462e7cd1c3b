//! The fields of `SetClusterAttributes` with which clients of earlier releases start and end silences.

use muster_log::{SetClusterAttributes, Silence};

use super::immediate::silence_to_end;
use crate::fleet::Cluster;
use crate::level::Feature;
use crate::monitoring::Monitoring;
use crate::monitoring::attributes::Attributes;

impl Monitoring {
    /// Starts and ends the silences that the `command` of an `author` asks for.
    pub(crate) fn apply_silence_fields(
        &self,
        command: &SetClusterAttributes,
        author: &str,
        cluster: &Cluster,
        attributes: &mut Attributes,
    ) {
        if command.maintenance_until_us.is_none() && command.muted.is_none() {
            return;
        }
        if !self.has(Feature::IndependentSilences) {
            self.apply_silence_fields_at_level_8(command, attributes);
            return;
        }

        let now = self.now();
        let new = Silence {
            author: author.to_owned(),
            start_us: now.as_micros(),
            is_immediate: true,
            ..Silence::default()
        };
        match command.maintenance_until_us {
            Some(end_us) if end_us > now.as_micros() => {
                let name = command.maintenance_name.clone();
                let reason = command.maintenance_reason.clone();
                attributes.store_silence(Silence { name, end_us, reason, ..new.clone() }, now);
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
                    end_us: command.muted_until_us,
                    reason: command.mute_reason.clone(),
                    is_without_maintenance: true,
                    ..new
                };
                attributes.store_silence(mute, now);
            }
            Some(false) => attributes.silences.retain(|it| !it.is_mute()),
            None => (),
        }
        self.summarize_silences(cluster, attributes);
    }
}
