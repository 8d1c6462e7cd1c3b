//! Ending a silence.

use std::collections::BTreeSet;

use muster_log::Rejection;
use muster_state::LogTime;
use muster_state::fleet::silence::Silence;
use muster_state::monitoring::silences::lookup::{Reference, find_meant};
use muster_state::rejection::invalid;

use super::{Sender, SilencePlan, has_own, part_for, require};

/// A request with a name, with clusters, or with both.
#[derive(Debug)]
pub struct Ending {
    pub name: String,
    pub clusters: BTreeSet<String>,
    pub version: Option<String>,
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
        let immediate =
            |id: &str| of_cluster(id).into_iter().filter(Silence::is_immediate).collect::<Vec<_>>();
        let mut plan = SilencePlan::default();
        if self.clusters.is_empty() {
            let meant = match &self.version {
                Some(version) => {
                    require(&self.name, named, Reference::Version(version), sender.name)?
                }
                None => self.find_by_name(named, &immediate(&self.name), sender.name)?,
            };
            for silence in meant {
                self.end_whole(&mut plan, silence, sender.now);
            }
            if plan.changes.is_empty() {
                return Err(invalid("silence", "it is not running, and can only be deleted"));
            }
        } else if self.name.is_empty() {
            for id in &self.clusters {
                for silence in find_meant(&immediate(id), Reference::Cluster, sender.name) {
                    plan.end(silence.clone(), None);
                }
            }
        } else {
            let only_own = has_own(named, sender.name);
            let mut is_planned_meant = false;
            for id in &self.clusters {
                let mut running = of_cluster(id);
                running.retain(|it| it.shown_name() == self.name && it.end().is_some());
                running.retain(|it| it.may_belong_to(sender.name) || !only_own);
                match running.iter().find(|it| it.is_immediate()) {
                    Some(silence) => plan.end(silence.clone(), None),
                    None => is_planned_meant |= !running.is_empty(),
                }
            }
            if is_planned_meant && let Some(planned) = named.iter().find(|it| !it.is_immediate()) {
                self.end_part(&mut plan, planned, sender.now)?;
            }
        }
        Ok(plan)
    }

    /// The name can also be the ID of a cluster, which has the silences `of_cluster`. The caller's own
    /// silences come first, because that ID may be the default name of a colleague's silence.
    fn find_by_name(
        &self,
        named: &[Silence],
        of_cluster: &[Silence],
        caller: &str,
    ) -> Result<Vec<Silence>, Rejection> {
        let by_id = require(&self.name, of_cluster, Reference::ClusterAsName, caller);
        let Ok(by_name) = require(&self.name, named, Reference::End, caller) else { return by_id };
        match by_id {
            Ok(by_id) if has_own(&by_id, caller) && !has_own(&by_name, caller) => Ok(by_id),
            _ => Ok(by_name),
        }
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
