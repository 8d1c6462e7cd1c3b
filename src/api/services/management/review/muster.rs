//! What Muster itself adds to the access review: its own roles, and the members of groups.

use std::collections::BTreeMap;

use muster_proto::v1::{AccessFacts, ClusterRobot};
use muster_state::auth::principal::{GROUP_PREFIX, ROBOT_PREFIX};
use muster_state::auth::user_name::UserName;

use super::super::View;
use super::filter::RowFilter;

/// The report that an agent would send about Muster.
pub(super) fn facts(view: &View<'_>) -> AccessFacts {
    AccessFacts { robots: robots(view), ..view.state.own_access_report() }
}

fn robots(view: &View<'_>) -> Vec<ClusterRobot> {
    let mut robots: BTreeMap<&str, ClusterRobot> = BTreeMap::new();
    for (_, token) in view.search.scan(view.state.auth().tokens().by_subject_prefix(ROBOT_PREFIX)) {
        if token.is_expired(view.now) {
            continue;
        }
        let robot = robots.entry(&token.subject).or_default();
        robot.principal = token.subject.to_string();
        match token.expires.to_proto() {
            Some(expiry) => robot.last_expiry = robot.last_expiry.max(expiry.seconds),
            None => robot.tokens_without_expiry += 1,
        }
    }
    robots.into_values().collect()
}

/// The groups that users would get with their next login, according to their accounts.
pub(super) struct KnownMembers<'a> {
    by_group: BTreeMap<&'a str, Vec<UserName>>,
    /// The present address for each case-folded principal with which nobody signs in any more.
    pub(super) moved: BTreeMap<String, &'a str>,
}

impl<'a> KnownMembers<'a> {
    pub(super) fn new(view: &View<'a>, filter: &RowFilter) -> KnownMembers<'a> {
        let accounts = view.search.scan(view.state.identity().sign_ins().accounts.iter());
        let former = view.state.accounts().former_addresses();
        let moved =
            former.map(|(old, new)| (UserName::folded(UserName::of_address(old).principal()), new));
        let known = KnownMembers::among(view, accounts, |principal| {
            filter.names_group() || filter.admits_principal(principal)
        });
        KnownMembers { moved: moved.collect(), ..known }
    }

    pub(super) fn of_user(view: &View<'a>, user: &str) -> KnownMembers<'a> {
        let accounts = view.state.accounts().accounts_named(UserName::without_prefix(user));
        KnownMembers::among(view, accounts.into_iter(), |principal| principal == user)
    }

    fn among(
        view: &View<'a>,
        accounts: impl Iterator<Item = &'a muster_log::Account>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> KnownMembers<'a> {
        let mut by_group: BTreeMap<&str, Vec<UserName>> = BTreeMap::new();
        for account in accounts {
            let Some(user) = view.state.next_login_of(account) else { continue };
            if is_wanted(user.principal()) {
                for group in &account.groups {
                    by_group.entry(group).or_default().push(user.clone());
                }
            }
        }
        KnownMembers { by_group, moved: BTreeMap::new() }
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = String> {
        self.by_group.keys().map(|name| format!("{GROUP_PREFIX}{name}"))
    }

    /// Empty unless `principal` is a group.
    pub(super) fn of(&self, principal: &str) -> &[UserName] {
        let members = principal.strip_prefix(GROUP_PREFIX).and_then(|it| self.by_group.get(it));
        members.map_or(&[], Vec::as_slice)
    }
}
