//! When the facts of one scope have held.

use std::collections::BTreeMap;

use muster_log::{AccessChange, AccessFact, AccessFactKind as Kind};
use muster_state::LogTime;
use muster_state::management::history::ScopeHistory;
use muster_state::management::history::facts::about;

use super::spans::{NEVER, Spans};

#[derive(Default)]
pub(super) struct Timeline(BTreeMap<AccessFact, Spans>);

impl Timeline {
    /// `holding` are the facts that hold now.
    pub(super) fn new(
        history: &ScopeHistory,
        changes: impl Iterator<Item = AccessChange>,
        holding: impl Iterator<Item = AccessFact>,
    ) -> Timeline {
        let origin = |fact: &AccessFact| match fact.kind() {
            Kind::DirectRole | Kind::AgentRole | Kind::Member => {
                history.complete_from.max(history.reported_from)
            }
            _ => history.complete_from,
        };
        let mut all = BTreeMap::<AccessFact, Spans>::new();
        for AccessChange { time_us, begins, fact } in changes {
            let Some(fact) = fact else { continue };
            let origin = origin(&fact);
            all.entry(fact).or_default().change(LogTime::from_micros(time_us), begins, origin);
        }
        for fact in holding {
            let origin = origin(&fact);
            all.entry(fact).or_insert_with(|| Spans::since(origin));
        }
        Timeline(all)
    }

    pub(super) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (&AccessFact, &Spans)> {
        self.0.range(about(kind, "", "")..).take_while(move |(fact, _)| fact.kind() == kind)
    }

    pub(super) fn of_principal<'a>(
        &'a self,
        kind: Kind,
        principal: &'a str,
    ) -> impl Iterator<Item = (&'a AccessFact, &'a Spans)> {
        let later = self.0.range(about(kind, principal, "")..);
        later.take_while(move |(fact, _)| fact.kind() == kind && fact.principal == principal)
    }

    pub(super) fn get(&self, kind: Kind, principal: &str, name: &str) -> &Spans {
        self.0.get(&about(kind, principal, name)).unwrap_or(&NEVER)
    }

    /// The memberships of this kind, by group and user.
    pub(super) fn members(&self, kind: Kind) -> BTreeMap<&str, BTreeMap<&str, &Spans>> {
        let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (fact, spans) in self.of_kind(kind) {
            groups.entry(fact.name.as_str()).or_default().insert(fact.principal.as_str(), spans);
        }
        groups
    }
}
