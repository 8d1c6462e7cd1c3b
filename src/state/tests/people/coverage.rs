//! Users without an account are signed out, and a directory lists whose access it would not end.

use muster_log::command::Kind;
use muster_log::{
    Absence, AddReportedUsers, ChangeScimResource, Finding, MemberChanges, ReportedUser,
    ScimContent, ScimKind, SignOutUsers,
};
use muster_state::auth::user_name::UserName;
use muster_state::directory::coverage::Protocol;
use muster_state::directory::reported_accounts::reported_id;
use muster_state::directory::scim::GroupNames;
use muster_state::level;
use muster_state::management::sign_outs::SignOutDelay;

use super::scim::{active, inactive};
use super::site::{ISSUER, Login, Site};

impl Site {
    /// Does what a leader of release 0.6.0 did for a user whom only a cluster knew.
    fn add_reported(&mut self, address: &str) {
        let users = vec![ReportedUser { address: address.to_owned(), groups: Vec::new() }];
        let command = AddReportedUsers { connector_id: "ldap".to_owned(), users };
        assert_eq!(self.apply(Kind::AddReportedUsers(command)), "done");
    }

    /// Each as `KIND: SUBJECTS`.
    pub(super) fn gaps(&self, protocol: &Protocol) -> Vec<String> {
        let state = self.state();
        let gaps =
            state.directory_view().directory_gaps("ldap", protocol, &self.reported(), state.time());
        gaps.iter().map(|gap| format!("{:?}: {}", gap.kind, gap.subjects.join(", "))).collect()
    }
}

fn of_reported(address: &str, absence: Absence) -> Finding {
    Finding { user_id: reported_id(address), absence: absence.into(), ..Finding::default() }
}

#[test]
fn a_user_without_an_account_is_signed_out_once() {
    let mut site = Site::new(level::NEWEST);
    let ann = site.enter_without_muster("ann@x", &[]);
    let bob = site.enter_without_muster("Bob@x", &[]);
    site.enter(Login { connector: "other", ..Login::ldap("bob", "bob@x") }).unwrap();

    let user = UserName::of_address("ann@x");
    let delay = |site: &Site| site.state().agents().sign_out_delay("payroll", &user);

    site.sign_out("http://another-provider");
    assert!(site.groups_at_cluster(&ann).is_some());
    assert_eq!(delay(&site), Some(SignOutDelay::OtherProvider));
    site.sign_out(ISSUER);
    assert_eq!(delay(&site), None);
    assert!(site.groups_at_cluster(&ann).is_none());
    assert!(site.groups_at_cluster(&bob).is_some());
    assert_eq!(site.gaps(&Protocol::Ldap), [""; 0]);

    site.enter_without_muster("ann@x", &[]);
    site.replace_agent();
    site.sign_out(ISSUER);
    assert!(site.groups_at_cluster(&ann).is_some());
}

#[test]
fn a_sign_out_is_outstanding_until_the_agent_has_confirmed_it() {
    let user = UserName::of_address("ann@x");
    for (level, delay) in
        [(6, SignOutDelay::UpgradePending), (level::NEWEST, SignOutDelay::Unconfirmed)]
    {
        let mut site = Site::new(level);
        site.enter_without_muster("ann@x", &[]);
        site.report(ISSUER);
        assert_eq!(site.state().agents().sign_out_delay("payroll", &user), Some(delay));

        let users = vec![user.principal().to_owned()];
        site.apply(Kind::SignOutUsers(SignOutUsers { cluster: "payroll".to_owned(), users }));
        assert_eq!(site.state().agents().sign_out_delay("payroll", &user), Some(delay));
    }
}

#[test]
fn the_sign_out_is_repeated_for_an_account_that_a_restore_has_lost() {
    let mut site = Site::new(level::NEWEST);
    site.enter_without_muster("ann@x", &[]);
    site.sign_out(ISSUER);
    let backup = site.state().clone();
    let token = site.enter(Login::ldap("ann", "ann@x")).unwrap();

    site.restore(backup);
    site.sign_out(ISSUER);
    assert!(site.groups_at_cluster(&token).is_none());
}

#[test]
fn a_lock_that_rests_on_an_address_yields_to_an_exact_id() {
    let mut site = Site::new(level::NEWEST);
    site.add_reported("ann@x");
    site.put_user(1, inactive("ann@x"));
    assert_eq!(site.state().directory_view().locks_by_address_only(), ["user:ann@x"]);

    site.put_user(2, ScimContent { external_id: "id-of-new".to_owned(), ..active("new") });
    assert!((0..2).any(|_| site.enter(Login::ldap("new", "ann@x")).is_some()));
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
    site.add_reported("ann@x");
    site.find(vec![of_reported("ann@x", Absence::Disabled)]);
    for _ in 0..2 {
        assert_eq!(site.enter(Login::ldap("ann", "ann@x")), None);
    }

    site.run("user-unlock user:ann@x");
    assert_eq!(site.gaps(&Protocol::Ldap), [""; 0]);
    assert!(site.state().directory_view().locks_by_address_only().is_empty());
}
