//! Finds the settings in which a voter differs from the others.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::member::{MemberHealth, SharedSettings};
use super::votes::{self, is_variable};
use super::{Declared, Delays, HealthProblem, ProblemKind};

const BACKUP_SCHEDULE: &str = "backup-schedule";

#[derive(Default)]
pub(super) struct SettingsComparison {
    /// By the name of the voter. One that is down keeps its last settings.
    known: BTreeMap<String, SharedSettings>,
    last_change: Option<Instant>,
}

impl SettingsComparison {
    pub(super) fn problems(
        &mut self,
        own: &MemberHealth,
        members: &[MemberHealth],
        delays: Delays,
        now: Instant,
    ) -> Vec<HealthProblem> {
        self.update(members, now);
        let names = own.settings.iter().filter(|(name, value)| self.differs(name, **value));
        let (variables, names): (Vec<&str>, Vec<&str>) =
            names.map(|(name, _)| name.as_str()).partition(|name| is_variable(name));

        let mut problems = Vec::new();
        if !variables.is_empty() {
            let has_root_token = variables.contains(&Declared::RootToken.variable());
            let exception = if has_root_token { " (except for a new root token)" } else { "" };
            let text = format!(
                "these variables have no effect{exception}, because most voters have other values or none: {}; give all replicas the same values",
                variables.join(", ")
            );
            problems.push(HealthProblem::new(ProblemKind::VariablesDiffer, text));
        }
        if names.is_empty() || !own.is_voter {
            return problems;
        }

        let is_rolling = self.last_change.is_some_and(|at| now - at < delays.rolling_change());
        let kind =
            if is_rolling { ProblemKind::SettingsChanging } else { ProblemKind::SettingsDiffer };
        let text = format!(
            "these settings differ from those of other voters: {}; give all voters the same values",
            names.join(", ")
        );
        problems.push(HealthProblem::new(kind, text));
        if names.contains(&BACKUP_SCHEDULE) && own.settings.get(BACKUP_SCHEDULE) == Some(&0) {
            let text = "it would write no backups if it became the leader: set backup-schedule and \
                 backup-to";
            problems.push(HealthProblem::new(ProblemKind::BackupsUnscheduled, text));
        }
        problems
    }

    fn update(&mut self, members: &[MemberHealth], now: Instant) {
        let voters = members.iter().filter(|member| member.is_voter);
        self.known.retain(|name, _| voters.clone().any(|voter| voter.name == *name));
        for voter in voters.filter(|voter| voter.has_reported) {
            if self.known.get(&voter.name) != Some(&voter.settings) {
                self.known.insert(voter.name.clone(), voter.settings.clone());
                self.last_change = Some(now);
            }
        }
    }

    fn differs(&self, name: &str, own: u32) -> bool {
        if is_variable(name) {
            let values = self.known.values().filter_map(|settings| votes::value(settings, name));
            let (equal, others): (Vec<u32>, Vec<u32>) = values.partition(|value| *value == own);
            return !others.is_empty() && equal.len() <= others.len();
        }
        is_outvoted(own, self.known.values().filter_map(|settings| settings.get(name).copied()))
    }
}

/// Only voters that have set a value count. A setting is more often forgotten than added by mistake,
/// so a missing one never has the majority.
fn is_outvoted(own: u32, all: impl Iterator<Item = u32>) -> bool {
    let set: Vec<u32> = all.filter(|value| *value != 0).collect();
    let equal = set.iter().filter(|value| **value == own).count();
    !set.is_empty() && equal <= set.len() / 2
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The problems of the first voter, with these schedules at each minute.
    fn labels(steps: &[(u64, [u32; 3])]) -> Vec<&'static str> {
        let start = Instant::now();
        let mut comparison = SettingsComparison::default();
        let mut problems = Vec::new();
        for (minute, values) in steps {
            let mut members = ["a", "b", "c"].map(|name| MemberHealth::voter(name, &[]));
            for (member, value) in members.iter_mut().zip(values) {
                member.settings.insert(BACKUP_SCHEDULE.to_owned(), *value);
            }
            let delays = Delays::new(Duration::from_mins(1));
            let now = start + Duration::from_mins(*minute);
            problems = comparison.problems(&members[0], &members, delays, now);
        }
        problems.iter().map(|problem| problem.kind.label()).collect()
    }

    #[test]
    fn the_minority_differs_and_so_does_a_missing_setting() {
        for values in [[1, 1, 1], [0, 0, 0], [1, 1, 2], [1, 0, 0]] {
            assert!(labels(&[(0, values)]).is_empty(), "{values:?}");
        }
        assert_eq!(labels(&[(0, [1, 2, 3])]), ["settings_changing"]);
        assert_eq!(labels(&[(0, [0, 0, 1])]), ["settings_changing", "backups_unscheduled"]);
    }

    #[test]
    fn each_step_of_a_rolling_change_has_a_quarter_of_an_hour() {
        let steps = [(0, [1, 1, 2]), (14, [1, 2, 2]), (28, [1, 2, 2]), (29, [1, 2, 2])];
        assert_eq!(labels(&steps[..3]), ["settings_changing"]);
        assert_eq!(labels(&steps), ["settings_differ"]);
    }
}
