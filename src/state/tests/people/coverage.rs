//! A directory follows the users that clusters report, and lists whose access it would not end.

use muster_log::command::Kind;
use muster_log::{Absence, AddReportedUsers, ChangeScimResource, Finding, MemberChanges, ScimKind};
use muster_state::directory::coverage::Protocol;
use muster_state::directory::reported::reported_id;
use muster_state::directory::scim::GroupNames;
use muster_state::level;

use super::scim::{active, inactive};
use super::site::{Login, Site};

impl Site {
    /// Does what the leader does for the reported users whom the directory has.
    pub(super) fn add_reported(&mut self, is_known: impl Fn(&str) -> bool) {
        let mut users = self.state().users_without_account("ldap", &self.reported());
        users.retain(|user| is_known(&user.address));
        let command = AddReportedUsers { connector_id: "ldap".to_owned(), users };
        assert_eq!(self.apply(Kind::AddReportedUsers(command)), "done");
    }

    /// Each as `KIND: SUBJECTS`.
    pub(super) fn gaps(&self, protocol: &Protocol) -> Vec<String> {
        let state = self.state();
        let gaps = state.directory_gaps("ldap", protocol, &self.reported(), state.time());
        gaps.iter().map(|gap| format!("{:?}: {}", gap.kind, gap.subjects.join(", "))).collect()
    }
}

fn of_reported(address: &str, absence: Absence) -> Finding {
    Finding { user_id: reported_id(address), absence: absence.into(), ..Finding::default() }
}

#[test]
fn only_positive_evidence_removes_a_user_without_an_account() {
    let mut site = Site::new(level::NEWEST);
    let tokens = ["ann@x", "bob@x", "guest@y"].map(|email| site.enter_without_muster(email, &[]));
    site.add_reported(|address| address.ends_with("@x"));
    assert_eq!(site.gaps(&Protocol::Ldap), ["UnknownUsers: guest@y"]);

    site.find(vec![
        of_reported("ann@x", Absence::Disabled),
        of_reported("bob@x", Absence::NotFound),
    ]);
    assert_eq!(tokens.map(|token| site.groups_at_cluster(&token).is_some()), [false, true, true]);
    assert_eq!(site.gaps(&Protocol::Ldap), ["UnknownUsers: bob@x, guest@y"]);

    site.run("user-lock user:guest@y");
    site.enter(Login { connector: "other", ..Login::ldap("bob", "bob@x") }).unwrap();
    site.find(vec![of_reported("ann@x", Absence::None)]);
    site.enter(Login::ldap("ann", "ann@x")).unwrap();
    assert_eq!(site.gaps(&Protocol::Ldap), [""; 0]);
    assert!(site.state().accounts_at("ldap").all(|account| !account.is_reported));

    let unknown = AddReportedUsers { connector_id: "gone".to_owned(), users: Vec::new() };
    assert_ne!(site.apply(Kind::AddReportedUsers(unknown)), "done");
}

#[test]
fn scim_ends_the_tokens_of_users_without_an_account() {
    let mut site = Site::new(level::NEWEST);
    let emails = ["early@x", "deleted@x", "demoted@x", "stays@x"];
    let tokens = emails.map(|email| site.enter_without_muster(email, &["co/data".to_owned()]));
    site.put_user(1, inactive(emails[0]));
    for (id, email) in (2..).zip(&emails[1..]) {
        site.put_user(id, active(email));
    }
    site.put_group("data", vec![3, 4]);

    site.add_reported(|_| true);
    site.send(ChangeScimResource { id: 2, ..ChangeScimResource::default() });
    site.put_group("data", vec![4]);
    assert_eq!(tokens.map(|it| site.groups_at_cluster(&it).is_some()), [false, false, false, true]);
    assert!(site.enter(Login::ldap("demoted", "demoted@x")).is_some());
}

#[test]
fn a_group_with_roles_is_a_gap_until_scim_can_end_it() {
    let mut site = Site::new(level::NEWEST);
    site.run("bind group:/data/ops fleetViewer");
    let groups = &["/data/ops".to_owned(), "roleless".to_owned()];
    let ann = site.enter(Login { groups, ..Login::ldap("ann", "ann@x") }).unwrap();
    site.enter(Login { groups, ..Login::ldap("nested", "nested@x") }).unwrap();
    site.put_user(1, active("ann"));
    site.put_user(2, active("nested"));
    site.put_group("ops", vec![1]);
    assert_eq!(site.gaps(&Protocol::Scim(GroupNames::default())), ["UnmatchedGroups: /data/ops"]);

    let login_names = vec![("OPS".to_owned(), "/data/ops".to_owned())];
    let names = GroupNames { login_names, ..GroupNames::default() };
    assert_eq!(site.gaps(&Protocol::Scim(names)), ["UnlistedMembers: nested@x in /data/ops"]);

    site.send(ChangeScimResource {
        id: 100,
        kind: ScimKind::Group.into(),
        content: Some(active("ops")),
        members: Some(MemberChanges { removed: vec![1], ..MemberChanges::default() }),
        login_names: vec!["/data/ops".to_owned()],
        ..ChangeScimResource::default()
    });
    assert_eq!(site.groups_of(&ann).unwrap(), ["roleless"]);
}

#[test]
fn a_refusal_is_a_gap_until_the_next_accepted_request_and_so_is_a_long_silence() {
    let mut site = Site::new(level::NEWEST);
    let scim = Protocol::Scim(GroupNames::default());
    site.send(ChangeScimResource { is_refused: true, ..ChangeScimResource::default() });
    assert_eq!(site.gaps(&scim), ["ScimRefused: "]);
    site.send(ChangeScimResource::default());
    assert_eq!(site.gaps(&scim), [""; 0]);

    site.replica.now += 31 * 24 * 60 * 60;
    site.remove_due();
    assert_eq!(site.gaps(&scim), ["ProviderSilent: "]);
}

#[test]
fn a_reported_leaver_does_not_pass_for_the_next_owner_of_the_address() {
    let mut site = Site::new(level::NEWEST);
    site.enter_without_muster("ann@x", &[]);
    site.add_reported(|_| true);
    site.find(vec![of_reported("ann@x", Absence::Disabled)]);
    for _ in 0..2 {
        assert_eq!(site.enter(Login::ldap("ann", "ann@x")), None);
    }

    site.run("user-unlock user:ann@x");
    assert_eq!(site.gaps(&Protocol::Ldap), ["UnlockedLeavers: ann@x"]);
}
