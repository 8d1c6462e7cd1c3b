//! Creating and changing a silence.

use std::collections::BTreeSet;

use muster_log::Rejection;
use muster_state::LogTime;
use muster_state::fleet::silence::{Silence, Target, Times};
use muster_state::monitoring::silences::lookup::Reference;
use muster_state::rejection::invalid;

use super::{Change, Length, Sender, SilencePlan, has_own, part_for, require};

pub const RECURRING_NAME: &str = "a recurring maintenance already has this name; use another name, or delete that maintenance first";

/// What a request gives to a silence. `None` keeps a setting.
#[derive(Debug)]
pub struct Edit {
    pub name: String,
    /// Whether the silence must exist.
    pub is_update: bool,
    pub version: Option<String>,
    pub target: Option<Target>,
    pub added: Vec<String>,
    pub removed: Vec<String>,
    pub start: Option<LogTime>,
    pub length: Length,
    /// An empty expression removes the schedule.
    pub cron: Option<String>,
    pub time_zone: Option<String>,
    pub reason: Option<String>,
    pub is_maintenance: Option<bool>,
}

impl Edit {
    /// `named` are the stored entries that go by the name.
    pub fn plan(&self, named: &[Silence], sender: Sender<'_>) -> Result<SilencePlan, Rejection> {
        if !self.is_update {
            return self.create(named, sender);
        }
        let mut plan = SilencePlan::default();
        let entries = self.meant(named, sender.name)?;
        let Some(longest) = entries.iter().max_by_key(|it| it.lasts_until()) else {
            return Ok(plan);
        };

        if !longest.is_immediate() {
            let new = self.with_target(self.apply_to(longest, sender.now)?)?;
            plan.replace(longest.clone(), new, sender.now);
        } else if self.needs_planning() {
            let ids = entries.iter().flat_map(|it| it.ids().to_vec()).collect();
            let new = self.with_target(self.apply_to(&longest.for_clusters(ids), sender.now)?)?;
            plan = store(self.beside_colleague(new, named, sender.name), entries, sender.now);
        } else {
            plan = self.update_immediate(&entries, longest, sender.now)?;
        }
        Ok(plan)
    }

    /// The entries that an update changes.
    pub fn meant(&self, named: &[Silence], caller: &str) -> Result<Vec<Silence>, Rejection> {
        if let Some(version) = &self.version {
            return require(&self.name, named, Reference::Version(version), caller);
        }
        let mut candidates = named.to_vec();
        if self.needs_planning() || self.edits_list() {
            candidates.retain(|it| !it.name.is_empty());
        }
        let suits_planned = self.needs_planning() || self.cron.is_some();
        require(&self.name, &candidates, Reference::Change { suits_planned }, caller)
    }

    /// Whether the request has something that an immediate silence cannot have.
    pub(super) fn needs_planning(&self) -> bool {
        matches!(self.target, Some(Target::Selector(_)))
            || self.start.is_some()
            || self.cron.as_ref().is_some_and(|cron| !cron.is_empty())
    }

    fn edits_list(&self) -> bool {
        !self.added.is_empty() || !self.removed.is_empty()
    }

    fn chosen_ids(&self) -> BTreeSet<&String> {
        match &self.target {
            Some(Target::Clusters(ids)) => ids.iter().collect(),
            Some(Target::Selector(_)) | None => BTreeSet::new(),
        }
    }

    fn create(&self, named: &[Silence], sender: Sender<'_>) -> Result<SilencePlan, Rejection> {
        let now = sender.now;
        let replaced = self.replaced_entries(named, sender.name);
        let mut end = now;
        if matches!(self.length, Length::LongerBy(_)) && self.start.is_none() && self.cron.is_none()
        {
            let running = replaced.iter().filter(|it| it.is_running(now));
            end = running.filter_map(Silence::end).fold(now, LogTime::max);
        }
        let empty = Silence {
            is_declared: false,
            name: self.name.clone(),
            author: sender.name.to_owned(),
            reason: String::new(),
            is_maintenance: true,
            target: Target::Clusters(Vec::new()),
            times: Times::Immediate { start: now, end: Some(end) },
        };

        let mut new = self.with_target(self.apply_to(&empty, now)?)?;
        if let Some(old) = replaced.iter().find(|it| it.recurs()) {
            if !new.recurs() {
                return Err(invalid("name", RECURRING_NAME));
            }
            new = super::kept_occurrence(old, new, now);
        }
        Ok(store(self.beside_colleague(new, named, sender.name), replaced, now))
    }

    /// Whether the caller means a colleague's silence: they have chosen its name, and have none of
    /// that name themselves. The ID of the only cluster is a default, and no choice.
    fn names_colleagues(&self, named: &[Silence], caller: &str) -> bool {
        let is_default_name = self.chosen_ids().into_iter().eq([&self.name]);
        !is_default_name && !has_own(named, caller)
    }

    /// Only one planned silence can have a name. If a colleague's has it and is not meant, the `new`
    /// one gets the name of its author as a suffix.
    fn beside_colleague(&self, new: Silence, named: &[Silence], caller: &str) -> Silence {
        let is_taken = named.iter().any(|it| !it.is_immediate() && !it.may_belong_to(caller));
        if new.is_immediate() || !is_taken || self.names_colleagues(named, caller) {
            return new;
        }
        let author = caller.split_once(':').map_or(caller, |(_, name)| name);
        Silence { name: format!("{}-{author}", new.name), ..new }
    }

    /// An immediate silence replaces only what its own clusters store, so that a script can start
    /// it for one cluster after the other.
    fn replaced_entries(&self, named: &[Silence], caller: &str) -> Vec<Silence> {
        let takes_over = self.needs_planning() && self.names_colleagues(named, caller);
        let same_name = named.iter().filter(|it| it.name == self.name);
        let same_name = same_name.filter(|it| it.may_belong_to(caller) || takes_over);
        if self.needs_planning() {
            return same_name.cloned().collect();
        }
        let ids = self.chosen_ids();
        let immediate = same_name.filter(|it| it.is_immediate());
        immediate.filter_map(|it| part_for(it, |id| ids.contains(id))).collect()
    }

    /// Each cluster keeps its own end and reason, unless the request changes them. A further
    /// cluster gets those of the `longest` entry.
    fn update_immediate(
        &self,
        entries: &[Silence],
        longest: &Silence,
        now: LogTime,
    ) -> Result<SilencePlan, Rejection> {
        let members: BTreeSet<&String> = entries.iter().flat_map(Silence::ids).collect();
        let remaining = self.edited_list(members.clone())?;
        let chosen = self.chosen_ids();
        let is_changed =
            |id: &String| remaining.contains(id) && (chosen.is_empty() || chosen.contains(id));

        let mut plan = SilencePlan::default();
        for entry in entries {
            if let Some(old) = part_for(entry, is_changed) {
                let new = self.apply_to(&old, now)?;
                if new != old || !self.edits_list() {
                    plan.replace(old, new, now);
                }
            }
            if let Some(old) = part_for(entry, |id| !remaining.contains(id)) {
                plan.end(old, None);
            }
        }

        let added = remaining.union(&chosen).filter(|id| !members.contains(*id));
        let added: Vec<String> = added.map(|id| (*id).clone()).collect();
        if !added.is_empty() {
            plan.store(self.apply_to(&longest.for_clusters(added), now)?);
        }
        Ok(plan)
    }

    /// The silence with all settings of the request except for its target.
    fn apply_to(&self, old: &Silence, now: LogTime) -> Result<Silence, Rejection> {
        let mut new = self.with_times(old, now)?;
        new.reason = self.reason.clone().unwrap_or(new.reason);
        new.is_maintenance = self.is_maintenance.unwrap_or(new.is_maintenance);
        if !new.has_name_of(old) {
            // Without a name, it would replace the cluster's other silence that has none.
            new.name.clone_from(&self.name);
        }
        Ok(new)
    }

    fn with_target(&self, silence: Silence) -> Result<Silence, Rejection> {
        let target = match self.target.as_ref().unwrap_or(&silence.target) {
            Target::Clusters(ids) => {
                let ids = self.edited_list(ids.iter().collect())?;
                Target::Clusters(ids.into_iter().cloned().collect())
            }
            Target::Selector(_) if self.edits_list() => {
                let problem = "the silence has a selector, and no list to add to or to remove from";
                return Err(invalid("clusters", problem));
            }
            Target::Selector(selector) => Target::Selector(selector.clone()),
        };
        Ok(Silence { target, ..silence })
    }

    fn edited_list<'a>(
        &'a self,
        mut ids: BTreeSet<&'a String>,
    ) -> Result<BTreeSet<&'a String>, Rejection> {
        if self.removed.iter().any(|id| !ids.contains(id)) {
            return Err(invalid("clusters", "one that should be removed is not in the silence"));
        }
        ids.extend(&self.added);
        for id in &self.removed {
            ids.remove(id);
        }
        if ids.is_empty() {
            return Err(invalid("clusters", "none would remain; end the silence instead"));
        }
        Ok(ids)
    }
}

fn store(new: Silence, replaced: Vec<Silence>, now: LogTime) -> SilencePlan {
    let mut plan = SilencePlan::default();
    for old in replaced {
        // The new silence overwrites only an old one that is stored in the same place.
        if old.is_immediate() && !new.is_immediate() {
            plan.changes.push(Change { old: Some(old.clone()), new: None });
        }
        plan.supersede(old, &new, now);
    }
    plan.store(new);
    plan
}
