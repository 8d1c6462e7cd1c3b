//! Following a directory, with OpenLDAP. The tests of the state have the rules.

use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::support::auth::root_cli;
use crate::support::cli::Cli;
use crate::support::ldap_server::LdapServer;
use crate::support::provider::{
    authorization_query, create_connector, sign_in_as, start_provider_with_flags,
};
use crate::support::replicas::Replicas;
use crate::support::wait;

pub(super) fn describe(admin: &Cli, connector: &str) -> Value {
    serde_json::from_str(&admin.ok(&["directory", "describe", connector, "-o", "json"])).unwrap()
}

/// Waits until the directory has removed exactly this, as `NAME: REASON`.
pub(super) fn wait_removed(admin: &Cli, connector: &str, expected: &[&str]) {
    let line = |removal: &Value| {
        let name = removal["address"].as_str().unwrap().trim_end_matches("@example.com");
        format!("{name}: {}", removal["reason"].as_str().unwrap())
    };
    wait::until(&format!("{expected:?}"), || {
        let directory = describe(admin, connector);
        let mut found: Vec<_> =
            directory["removed"]["listed"].as_array()?.iter().map(line).collect();
        found.sort();
        (found == expected).then_some(())
    });
}

fn dn(name: &str) -> String {
    format!("employeeNumber={name},ou=people,dc=example")
}

struct Company {
    ldap: LdapServer,
    replicas: Replicas,
}

impl Company {
    /// `ann` and the users `u0`, `u1` and so on have signed in.
    async fn start(size: usize, interval: &str, users: usize, settings: &Value) -> Option<Company> {
        let ldap = LdapServer::start()?;
        let flags = ["--heartbeat-grace=6s", "--connector-check-interval", interval];
        let replicas = start_provider_with_flags(size, &flags).await;
        let config = ldap.connector_config(settings).to_string();
        create_connector(&replicas.client(0), "co", "ldap", &config).await;

        let company = Company { ldap, replicas };
        assert!(company.signs_in("ann").await);
        for name in (0..users).map(|number| format!("u{number}")) {
            company.ldap.apply_ldif(&format!(
                "dn: {}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name}\nsn: {name}\n\
                 mail: {name}@example.com\nuserPassword: {name}'s secret\n",
                dn(&name)
            ));
            assert!(company.signs_in(&name).await);
        }
        Some(company)
    }

    async fn signs_in(&self, name: &str) -> bool {
        let query = authorization_query("app", "openid email groups", &[("connector_id", "co")]);
        let page = sign_in_as(&self.replicas, &query, (name, &format!("{name}'s secret"))).await;
        page.location.contains("code=")
    }

    fn delete(&self, dns: impl IntoIterator<Item = String>) {
        let mut ldif = String::new();
        for dn in dns {
            writeln!(ldif, "dn: {dn}\nchangetype: delete\n").unwrap();
        }
        self.ldap.apply_ldif(&ldif);
    }
}

#[tokio::test]
async fn the_next_leader_finishes_a_round() {
    let matcher = json!({"userAttr": "DN", "groupAttr": "member", "recursionGroupAttr": "member"});
    let settings = json!({"groupSearch": {"userMatchers": [matcher]}});
    let Some(mut company) = Company::start(3, "8s", 3, &settings).await else { return };
    let leader = wait::until("a leader", || {
        (0..3).find(|at| company.replicas.metric(*at, "muster_raft_is_leader") == Some(1))
    });
    let admin = root_cli(&company.replicas, (leader + 1) % 3);

    company.ldap.set_attribute("u2", "uid", "renamed");
    company.ldap.set_attribute("u2", "userPassword", "changed");
    company.ldap.set_attribute("u2", "mail", "u2@example.com\nmail: u1@example.com");
    company.delete([dn("u1"), "cn=top,ou=groups,dc=example".to_owned()]);
    company.ldap.set_attribute("u0", "pwdAccountLockedTime", "000001010000Z");

    // The leader locks the disabled user, and then waits for its second look at the deleted one.
    wait::until("the first lock", || admin.ok(&["user", "list-locks"]).find("u0@"));
    company.replicas.kill(leader);
    company.replicas.launch(leader);
    company.replicas.wait_ready();
    let nested = "ann: removed from the group top";
    let deleted = "u1: no longer found in the directory";
    wait_removed(&admin, "co", &[nested, "u0: disabled in the directory", deleted]);

    let user = admin.ok(&["user", "describe", "u1"]);
    assert!(user.contains("by connector:co") && user.contains("directory checked"), "{user}");
    assert!(admin.ok(&["audit", "list"]).contains("user:u1@example.com: no longer found"));

    company.ldap.set_attribute("u0", "pwdAccountLockedTime", "");
    company.ldap.set_attribute("u0", "mail", "married@example.com");
    let finds_new_address = || admin.run(&["user", "describe", "married@example.com"]).code == 0;
    wait::until("the new address", || finds_new_address().then_some(()));
    wait_removed(&admin, "co", &[nested, deleted]);
    assert!(company.signs_in("u0").await);
}

#[tokio::test]
async fn a_mass_removal_is_previewed_held_and_approved() {
    let Some(company) = Company::start(1, "1s", 11, &json!({})).await else { return };
    let admin = root_cli(&company.replicas, 0);
    company.delete((0..11).map(|number| dn(&format!("u{number}"))));
    assert_eq!(admin.ok(&["connector", "check", "co"]).matches("no longer found").count(), 11);

    let config =
        company.ldap.connector_config(&json!({"followDirectory": true, "maxRemovalPercent": 50}));
    let update = json!({"id": "co", "version": 1, "config": config});
    admin.ok_with(&["idp", "update-connector"], &update.to_string());
    wait::until("the incident", || {
        admin.ok(&["incident", "list"]).find("directory co waits for approval")
    });
    assert_eq!(describe(&admin, "co")["removed"]["total"], 0);

    assert!(admin.fails(&["directory", "approve", "co", "--held=0", "--yes"]).contains("changed"));
    let approve = |reason| ["directory", "approve", "co", "--yes", "--reason", reason];
    assert!(admin.fails(&approve("deleted")).contains("no removal with this reason"));
    assert!(admin.ok(&approve("not-found")).contains("u10@example.com"));
    wait::until("the locks", || (describe(&admin, "co")["removed"]["total"] == 11).then_some(()));
    assert!(company.signs_in("ann").await);
}

#[tokio::test]
async fn an_empty_search_is_an_incident_and_removes_nobody() {
    let Some(company) = Company::start(1, "1s", 0, &json!({})).await else { return };
    let admin = root_cli(&company.replicas, 0);

    for (version, search, error) in
        [(1, "userSearch", "any user"), (2, "groupSearch", "members of any group")]
    {
        let settings = json!({"followDirectory": true, search: {"filter": "(cn=mistyped)"}});
        let update = json!({"id": "co", "version": version, "config": company.ldap.connector_config(&settings)});
        admin.ok_with(&["idp", "update-connector", "--force"], &update.to_string());
        wait::until(error, || admin.ok(&["directory", "describe", "co"]).find(error));
    }
    wait::until("the incident", || {
        admin.ok(&["incident", "list"]).find("directory co keep their access")
    });
    assert_eq!(describe(&admin, "co")["removed"]["total"], 0);
}

#[tokio::test]
async fn a_leaver_is_removed_although_a_colleague_has_got_the_address() {
    let settings = json!({"followDirectory": true, "userSearch": {"idAttr": "entryUUID"}});
    let Some(company) = Company::start(1, "1s", 2, &settings).await else { return };

    company.ldap.set_attribute("u1", "mail", "u0@example.com");
    company.delete([dn("u0")]);
    wait_removed(&root_cli(&company.replicas, 0), "co", &["u0: no longer found in the directory"]);
    assert!(company.signs_in("u1").await);
}

#[tokio::test]
async fn a_role_for_a_name_that_nobody_can_be_is_refused() {
    let Some(company) = Company::start(1, "1s", 0, &json!({})).await else { return };
    let admin = root_cli(&company.replicas, 0);
    let run = |line: &str| admin.run(&line.split(' ').collect::<Vec<_>>());
    let set_addresses = |first: &str, second: &str| {
        company.ldap.set_attribute(
            "ann",
            "mail",
            &format!("{first}@example.com\nmail: {second}@example.com"),
        );
    };
    set_addresses("former", "x");
    assert!(company.signs_in("ann").await);
    for (first, second) in [("ann", "second"), ("second", "ann")] {
        set_addresses(first, second);
        assert!(company.signs_in("ann").await);
    }

    for (principal, right) in [
        ("user:Ann@example.com", "spells it user:ann@example.com"),
        ("user:ann", "login name of user:ann@example.com"),
        ("user:former@example.com", "former address of user:ann@example.com"),
        ("user:second@example.com", "second address of user:ann@example.com"),
        ("user:nobody", "e-mail addresses"),
        ("group:Inner", "spells it group:inner"),
        ("group:inner,outer", "group:inner and group:outer"),
    ] {
        let policy =
            format!("policy create p --all --role repoReader --principal {principal} --dry-run");
        for line in [policy, format!("auth set enterprise debugger {principal}")] {
            let refused = run(&line);
            assert!(refused.code == 2 && refused.err.contains(right), "{line}: {refused:?}");
            assert_eq!(run(&format!("{line} --force")).code, 0, "{line}");
        }
        let file = format!("role_bindings: {{'{principal}': [debugger, onCall]}}");
        assert!(admin.run_with(&["apply", "-f", "-"], &file).err.contains(right), "{file}");
        let doctor = run("doctor");
        assert!(doctor.out.contains(&format!("{principal} among the roles")), "{doctor:?}");
        let described = run("user describe ann").out;
        let mut lines = described.lines().filter(|line| line.contains("debugger"));
        let is_marked =
            |line: &str| line.contains("not in force") || line.contains("former address");
        assert!(lines.all(is_marked), "{described}");
        assert_eq!(run(&format!("auth set enterprise none {principal}")).code, 0);
    }

    let newcomer = run("auth set enterprise debugger user:new@example.com");
    assert!(newcomer.code == 0 && newcomer.err.contains("is unknown"), "{newcomer:?}");
    run("auth set enterprise onCall group:inner");
    run("auth set enterprise debugger user:ann@example.com");
    let missed = run("auth set enterprise none user:ann");
    assert!(missed.code == 7 && missed.err.contains("for user:ann@example.com"), "{missed:?}");
    let file = "role_bindings: {'user:Ann@example.com': []}";
    assert_eq!(admin.run_with(&["apply", "-f", "-"], file).code, 7);
    for malformed in ["user:ann@example.com ", "user:user:ann@example.com", "group:group:inner"] {
        assert_eq!(
            admin.run(&["auth", "set", "enterprise", "debugger", malformed]).code,
            2,
            "{malformed}"
        );
    }
    assert_eq!(run("policy create p --cluster typo --user a@b.c --role repoReader --yes").code, 2);
    let removed = run("auth set enterprise none user:ann@example.com").err;
    assert!(
        removed.contains("has lost debugger") && removed.contains("onCall through group:inner"),
        "{removed}"
    );
}

#[tokio::test]
async fn a_poll_sends_few_searches_and_still_finds_a_lost_group() {
    const USERS: usize = 30;
    let Some(company) = Company::start(1, "1s", USERS, &json!({})).await else { return };
    let members: String = (0..USERS)
        .map(|number| format!("member: {}\n", dn(&format!("u{number}"))))
        .collect::<Vec<_>>()
        .concat();
    let group = "dn: cn=crowd,ou=groups,dc=example";
    company.ldap.apply_ldif(&format!("{group}\nobjectClass: groupOfNames\ncn: crowd\n{members}"));
    for number in 0..USERS {
        assert!(company.signs_in(&format!("u{number}")).await);
    }

    let admin = root_cli(&company.replicas, 0);
    let checked = || {
        company
            .replicas
            .metric(0, "muster_directory_last_check_timestamp_seconds{connector=\"co\"}")
    };
    let wait_for_round = || {
        let before = checked();
        wait::until("a round", || (checked() > before).then_some(()));
    };
    wait::until_ok("a cheap round", async || {
        wait_for_round();
        let before = company.ldap.searches();
        wait_for_round();
        let count = company.ldap.searches() - before;
        (count < USERS / 2).then_some(()).ok_or(format!("{count} searches"))
    })
    .await;

    company.ldap.apply_ldif(&format!(
        "{group}\nchangetype: modify\ndelete: member\nmember: {}\n",
        dn("u7")
    ));
    wait::until("the lost group", || {
        let removals = describe(&admin, "co").to_string();
        (removals.contains("u7@") && !removals.contains("u8@")).then_some(())
    });
}
