//! Ending a silence.

use std::collections::BTreeSet;

use muster_log::Rejection;
use muster_state::LogTime;
use muster_state::fleet::silence::Silence;
use muster_state::rejection::invalid;

use super::{Choice, Sender, SilencePlan, part_for};

#[derive(Debug)]
pub struct Ending {
    pub name: String,
    pub choice: Choice,
    /// Empty for all clusters of the silence.
    pub clusters: BTreeSet<String>,
    pub deletes_schedule: bool,
}

impl Ending {
    /// `named` are the stored entries that go by the name. `of_cluster` returns the running
    /// silences of a cluster, in which the immediate ones list only that cluster.
    pub fn plan(
        &self,
        named: &[Silence],
        of_cluster: impl Fn(&str) -> Vec<Silence>,
        sender: Sender<'_>,
    ) -> Result<SilencePlan, Rejection> {
        let mut plan = SilencePlan::default();
        if self.clusters.is_empty() {
            for silence in self.choice.find(&self.name, named, sender.name)? {
                self.end_whole(&mut plan, silence, sender.now);
            }
            if plan.changes.is_empty() {
                return Err(invalid("silence", "it is not running, and can only be deleted"));
            }
            return Ok(plan);
        }

        let mut is_planned_meant = false;
        for id in &self.clusters {
            let mut running = of_cluster(id);
            running.retain(|it| {
                it.shown_name() == self.name && self.choice.has_author_of(it, sender.name)
            });
            let (immediate, planned): (Vec<_>, Vec<_>) =
                running.into_iter().partition(Silence::is_immediate);
            is_planned_meant |= immediate.is_empty() && !planned.is_empty();
            for silence in immediate {
                plan.end(silence, None);
            }
        }
        if is_planned_meant && let Some(planned) = named.iter().find(|it| !it.is_immediate()) {
            self.end_part(&mut plan, planned, sender.now)?;
        }
        Ok(plan)
    }

    fn end_whole(&self, plan: &mut SilencePlan, old: Silence, now: LogTime) {
        if !old.recurs() || self.deletes_schedule {
            plan.end(old, None);
        } else if !old.is_waiting() {
            let without_occurrence = old.between(now, now, now);
            plan.end(old, Some(without_occurrence));
        }
    }

    /// Takes the clusters out of a planned silence that is running.
    fn end_part(
        &self,
        plan: &mut SilencePlan,
        old: &Silence,
        now: LogTime,
    ) -> Result<(), Rejection> {
        let rest = part_for(old, |id| !self.clusters.contains(id));
        if old.selector().is_some() || (old.recurs() && rest.is_some()) {
            let problem = "a silence with a selector or a schedule ends only for all its clusters";
            return Err(invalid("clusters", problem));
        }
        match rest {
            Some(rest) => plan.end(old.clone(), Some(rest)),
            None => self.end_whole(plan, old.clone(), now),
        }
        Ok(())
    }
}
