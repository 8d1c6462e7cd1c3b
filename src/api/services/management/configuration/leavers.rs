//! Takes released addresses out of the files, so that an unchanged file gives nothing to their next owners.

use std::collections::BTreeMap;

use muster_log::ChangeOffboarding;
use muster_state::State;
use muster_state::people::offboarding::files::{Meaning, ROLE_BINDINGS, policy_entry, policy_of};
use muster_views::configuration::{Kind, Policy, RoleBinding};

/// What the files have said before a section was corrected.
#[derive(Default)]
pub(super) struct Corrections {
    pub(super) shortfalls: Vec<String>,
    /// They record which entries still name an earlier owner.
    pub(super) commands: Vec<ChangeOffboarding>,
}

impl Corrections {
    /// The principal that stands for `name`; none for a leaver.
    fn correct(&mut self, state: &State, entry: &str, title: &str, name: &str) -> Option<String> {
        let (result, fate, remedy) =
            match state.people().meaning_in_file(entry, name, &self.commands) {
                Meaning::Itself => return Some(name.to_owned()),
                Meaning::Leaver => {
                    (None, "is left out".to_owned(), "apply the files once without it")
                }
                Meaning::Moved(present) => {
                    let fate = format!("is replaced by {present}");
                    (Some(present), fate, "write the new address")
                }
            };
        self.shortfalls
            .push(format!("{title}: {name} {fate}, because that address was released: {remedy}"));
        result
    }
}

pub(super) fn correct_policies(
    state: &State,
    policies: &mut BTreeMap<String, Policy>,
    prunes: bool,
) -> Corrections {
    let named: BTreeMap<String, Vec<String>> = policies
        .iter()
        .map(|(name, policy)| (policy_entry(name), policy.principals.clone()))
        .collect();
    let stored = state.management().policies().iter().map(|it| &it.definition);
    let has_all = stored.filter(|it| it.is_declared).all(|it| policies.contains_key(&it.name));
    // Other files may have an entry that these lack, unless these have all that files declare.
    let is_gone = |entry: &str| {
        policy_of(entry).is_some() && (named.contains_key(entry) || prunes || has_all)
    };
    let commands = state.people().changes_for_files(&named, is_gone);

    let mut corrections = Corrections { commands, ..Corrections::default() };
    policies.retain(|name, policy| {
        let entry = policy_entry(name);
        let title = Policy::title(name);
        let given = std::mem::take(&mut policy.principals);
        policy
            .principals
            .extend(given.iter().filter_map(|it| corrections.correct(state, &entry, &title, it)));
        // A policy that the file itself leaves empty gets its error later.
        given.is_empty() || !policy.principals.is_empty()
    });
    corrections
}

pub(super) fn correct_role_bindings(
    state: &State,
    bindings: &mut BTreeMap<String, RoleBinding>,
    prunes: bool,
) -> Corrections {
    let holders = bindings.iter().filter(|(_, roles)| !roles.0.is_empty());
    let named = BTreeMap::from([(
        ROLE_BINDINGS.to_owned(),
        holders.map(|(name, _)| name.clone()).collect(),
    )]);
    let prefix = RoleBinding::declaration_key("");
    let declared = state.management().declared().iter().filter_map(|key| key.strip_prefix(&prefix));
    let mut with_roles =
        declared.filter(|name| state.management().offboardings().get(name).is_none());
    let has_all = with_roles.all(|name| bindings.contains_key(name));
    let commands = state
        .people()
        .changes_for_files(&named, |entry| entry == ROLE_BINDINGS && (prunes || has_all));

    let mut corrections = Corrections { commands, ..Corrections::default() };
    for (name, roles) in std::mem::take(bindings) {
        if roles.0.is_empty() {
            bindings.entry(name).or_default();
        } else if let Some(holder) =
            corrections.correct(state, ROLE_BINDINGS, RoleBinding::SECTION, &name)
        {
            bindings.entry(holder).or_default().0.extend(roles.0);
        }
    }
    corrections
}
