//! Creating and changing a silence.

use std::collections::BTreeSet;

use muster_log::Rejection;
use muster_state::LogTime;
use muster_state::fleet::silence::{Silence, Target, Times};
use muster_state::rejection::invalid;

use super::{Change, Choice, Length, Sender, SilencePlan, part_for};

pub const RECURRING_NAME: &str =
    "a recurring silence already has this name; use another name, or delete that silence first";

/// What a request gives to a silence. `None` keeps a setting.
#[derive(Debug)]
pub struct Edit {
    pub name: String,
    /// Whether the silence must exist.
    pub is_update: bool,
    /// Which silence an update changes.
    pub choice: Choice,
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
            check_name_is_free(named, &new.author)?;
            plan = store(new, entries, sender.now);
        } else {
            plan = self.update_immediate(&entries, longest, sender.now)?;
        }
        Ok(plan)
    }

    /// The entries that an update changes.
    pub fn meant(&self, named: &[Silence], caller: &str) -> Result<Vec<Silence>, Rejection> {
        let mut entries = self.choice.find(&self.name, named, caller)?;

        // An author can have an immediate and a planned silence with one name.
        let suits_immediate = !self.needs_planning() && self.cron.is_none();
        prefer(&mut entries, |it| it.is_immediate() == suits_immediate);
        // One that was stored without a name only goes by the ID of its cluster.
        prefer(&mut entries, |it| !it.name.is_empty());
        Ok(entries)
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
        check_name_is_free(named, sender.name)?;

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
        Ok(store(new, replaced, now))
    }

    /// An immediate silence replaces only what its own clusters store, so that a script can start
    /// it for one cluster after the other.
    fn replaced_entries(&self, named: &[Silence], caller: &str) -> Vec<Silence> {
        let same_name = named.iter().filter(|it| it.name == self.name && it.may_belong_to(caller));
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
        new.name.clone_from(&self.name);

        let is_permanent = new.end().is_none();
        new.is_maintenance = self.is_maintenance.unwrap_or(new.is_maintenance && !is_permanent);
        if new.is_maintenance && is_permanent {
            return Err(invalid("end", "a maintenance needs one"));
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

/// Only one planned silence can have a name.
fn check_name_is_free(named: &[Silence], author: &str) -> Result<(), Rejection> {
    if named.iter().any(|it| !it.is_immediate() && !it.may_belong_to(author)) {
        return Err(invalid("name", "a colleague's planned silence has it; use another one"));
    }
    Ok(())
}

/// Keeps only the preferred entries, unless there are none.
fn prefer(entries: &mut Vec<Silence>, is_preferred: impl Fn(&Silence) -> bool) {
    if entries.iter().any(&is_preferred) {
        entries.retain(is_preferred);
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
