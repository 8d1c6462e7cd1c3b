//! The fields of `SetClusterAttributes` that start and end silences.

use muster_log::SetClusterAttributes;

use crate::fleet::Cluster;
use crate::fleet::attributes::Attributes;
use crate::fleet::silence::{Silence, Target, Times};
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
        let immediate = |name: &str, reason: &str, end, is_maintenance| Silence {
            is_declared: false,
            name: name.to_owned(),
            author: author.to_owned(),
            reason: reason.to_owned(),
            is_maintenance,
            target: Target::Clusters(Vec::new()),
            times: Times::Immediate { start: now, end },
        };
        match command.maintenance_until() {
            Some(end) if end > now => {
                let name = &command.maintenance_name;
                let new = immediate(name, &command.maintenance_reason, Some(end), true);
                attributes.store_silence(new, self.entry);
            }
            Some(_) => self.end_maintenance(attributes, author),
            None => (),
        }
        match command.muted {
            Some(true) => {
                let new = immediate("", &command.mute_reason, command.muted_until().known(), false);
                attributes.store_silence(new, self.entry);
            }
            Some(false) => attributes.silences.retain(|it| !it.is_muted_attribute()),
            None => (),
        }
        self.summarize_silences(cluster, attributes);
    }

    fn end_maintenance(self, attributes: &mut Attributes, caller: &str) {
        if !self.entry.has(Feature::OwnSilencesEnd) {
            return attributes.end_maintenance_at_level_9(caller, self.entry.time);
        }
        let mut running = attributes.silences.clone();
        running.retain(|it| it.is_maintenance && it.is_running(self.entry.time));
        let mut ended: Vec<&Silence> =
            running.iter().filter(|it| it.author == caller && it.end().is_some()).collect();
        if ended.is_empty() {
            // A script may have started its maintenance with another token.
            ended.extend(running.iter().max_by_key(|it| (it.may_belong_to(caller), it.start())));
        }
        attributes.silences.retain(|it| !ended.contains(&it));
    }
}
