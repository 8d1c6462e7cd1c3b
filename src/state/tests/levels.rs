//! Behaviour that depends on the feature level, tested at both levels.

use expect_test::{Expect, expect};
use muster_state::{LogTime, State, level, limits, secret};

use super::{ScriptReplica, command};

const OLD_LEVEL: u32 = level::OLDEST;
const NEW_LEVEL: u32 = 2;

/// License and auth are activated, and `r` is the token of a robot without roles.
const SECURED: &str = "
    at=1 activate code=a expires=100000
    add localhost grpc://localhost:1653 es secret=s
    activate-enterprise localhost/s
    auth-on root
    robot r token=r as=root
";

fn replica_after(level: u32, script: &str) -> ScriptReplica {
    let mut replica = ScriptReplica::at_level(level);
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    replica
}

/// Runs a script and compares its output; then saves and loads the state.
fn check(level: u32, script: &str, expected: &Expect) {
    let mut replica = ScriptReplica::at_level(level);
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    let output: Vec<String> = lines.map(|line| replica.run_line(line)).collect();
    expected.assert_eq(&format!("{}\n", output.join("\n")));
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

fn records_after(replica: &ScriptReplica, known: usize) -> Vec<String> {
    let records = replica.state.audit().iter().skip(known);
    let shown = records.map(|it| {
        format!("{} {} {} {} {}", it.principal, it.rpc, it.resource, it.refusal, it.count)
    });
    shown.collect()
}

fn count_records(level: u32, line: impl Fn(usize) -> String) -> usize {
    let mut replica = replica_after(level, SECURED);
    let before = replica.state.audit().len();
    for number in 0..1000 {
        replica.run_line(&line(number));
    }
    replica.state.audit().len() - before
}

#[test]
fn commands_without_effect_are_aggregated() {
    let lines: [fn(usize) -> String; 5] = [
        |number| format!("revoke none{number} as=r"),
        |_| "delete none as=root".to_owned(),
        |_| "bind robot:x licenseAdmin as=root".to_owned(),
        |_| "groups robot:x g as=root".to_owned(),
        |_| "activate code=a expires=100000 as=root".to_owned(),
    ];
    for line in lines {
        assert_eq!(count_records(OLD_LEVEL, line), 1000, "{}", line(0));
        assert!(count_records(NEW_LEVEL, line) <= 2, "{}", line(0));
    }
}

#[test]
fn aggregated_commands_are_recorded_when_the_window_ends() {
    let mut replica = replica_after(NEW_LEVEL, SECURED);
    let known = replica.state.audit().len();
    for token in ["x", "y", "z"] {
        replica.run_line(&format!("revoke {token} as=r"));
    }
    replica.run_line("at=400 heartbeat c1/s");
    assert_eq!(
        records_after(&replica, known),
        ["robot:r RevokeToken no known token  1", "robot:r RevokeToken no known token  2"]
    );
}

#[test]
fn unprivileged_commands_are_aggregated_beyond_a_limit() {
    // A user logs in and revokes the token.
    let session = |replica: &mut ScriptReplica, number: usize| {
        replica.run_line(&format!("user user:a token=u{number} ttl=60 as=internal"));
        replica.run_line(&format!("revoke u{number} as=u{number}"));
    };
    for (level, least, most) in [(OLD_LEVEL, 2000, 2000), (NEW_LEVEL, 16, 20)] {
        let mut replica = replica_after(level, SECURED);
        let before = replica.state.audit().len();
        for number in 0..1000 {
            session(&mut replica, number);
        }
        let records = replica.state.audit().len() - before;
        assert!((least..=most).contains(&records), "{records}");
        // The first login of another user is recorded.
        replica.run_line("user user:b token=b ttl=60 as=internal");
        assert_eq!(replica.state.audit().len() - before, records + 1);
        // So is the same user in the next window.
        replica.run_line("at=1000 heartbeat c1/s");
        let before = replica.state.audit().len();
        session(&mut replica, 1000);
        assert_eq!(replica.state.audit().len() - before, 2);
    }
}

#[test]
fn repeated_anonymous_reads_of_secrets_are_aggregated() {
    for (level, records) in [(OLD_LEVEL, 1000), (NEW_LEVEL, limits::AUDIT_UNPRIVILEGED_MAX + 1)] {
        let mut replica = ScriptReplica::at_level(level);
        for port in 0..1000 {
            replica.run_line(&format!("record-calls GetActivationCode peer=h:{port} as=internal"));
        }
        assert_eq!(replica.state.audit().len(), records);
    }
}

fn start_login(replica: &mut ScriptReplica, login: &str, address: &str) -> String {
    replica.run_line(&format!("login-start {login} address={address} as=internal"))
}

#[test]
fn new_login_replaces_the_oldest_of_the_busiest_address() {
    let mut replica = replica_after(NEW_LEVEL, SECURED);
    start_login(&mut replica, "person", "192.0.2.1");
    for number in 1..limits::LOGINS_MAX {
        replica.now = 2 + u64::from(number >= 100);
        start_login(&mut replica, &format!("l{number}"), &format!("10.0.0.{}", number % 20));
    }
    assert_eq!(replica.state.auth().logins().unfinished("192.0.2.1", LogTime::NEVER), 1);
    // A finished login is not replaced.
    replica.run_line("login-finish l20 user:a as=internal");
    assert_eq!(start_login(&mut replica, "more", "192.0.2.2"), "done");
    assert_eq!(replica.state.auth().logins().len(), limits::LOGINS_MAX);
    assert_eq!(replica.run_line("login l20"), "signed in user:a");
    assert_eq!(replica.run_line("login person"), "Started");
    assert_eq!(replica.run_line("login more"), "Started");
    let oldest = (1..100).map(|number| replica.run_line(&format!("login l{number}")));
    assert_eq!(oldest.filter(|shown| shown == "rejected: LOGIN_UNKNOWN").count(), 1);
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    assert_eq!(loaded.auth().logins().unfinished("10.0.0.2", LogTime::NEVER), 500);
}

#[test]
fn old_level_rejects_logins_beyond_the_limit() {
    let mut replica = replica_after(OLD_LEVEL, SECURED);
    for number in 0..limits::LOGINS_MAX {
        start_login(&mut replica, &format!("l{number}"), "10.0.0.1");
    }
    assert_eq!(
        start_login(&mut replica, "more", "192.0.2.1"),
        "rejected: TOO_MANY logins limit=10000"
    );
    assert_eq!(replica.state.auth().logins().unfinished("10.0.0.1", LogTime::NEVER), 0);
}

#[test]
fn successful_heartbeat_resolves_an_unknown_cluster() {
    for (level, strays) in [(OLD_LEVEL, vec!["gone", "late"]), (NEW_LEVEL, vec!["gone"])] {
        let replica = replica_after(
            level,
            "
            activate code=a expires=1000
            restore-state
            heartbeat late/s gone/s
            add late grpc://late secret=s
            heartbeat late/s
            ",
        );
        let known: Vec<_> = replica.state.unknown_clusters().iter().map(|(id, _)| id).collect();
        assert_eq!(known, strays);
    }
}

#[test]
fn own_registration_can_be_repeated() {
    let script = "
        activate code=a expires=1000
        add localhost grpc://localhost:1653 es generated secret=one
        add localhost grpc://localhost:1653 es generated secret=two
        activate-enterprise localhost/two
        add localhost grpc://localhost:1653 es generated secret=three
        add localhost grpc://localhost:1653 es generated secret=four
        heartbeat-self
        add localhost grpc://localhost:1653 es secret=chosen
        add localhost grpc://elsewhere:1653 es generated secret=five
        add localhost grpc://localhost:1653 es generated secret=six request=r
        add localhost grpc://localhost:1653 es generated secret=seven request=r
        activate-enterprise localhost/seven
        remove-all
        add localhost grpc://localhost:1653 es generated secret=six
        ";
    check(
        NEW_LEVEL,
        script,
        &expect![[r#"
            activated until=1000
            done
            done
            done
            done
            done
            ACTIVE
            rejected: CLUSTER_ID_TAKEN localhost
            rejected: CLUSTER_ID_TAKEN localhost
            done
            done
            done
            done
            rejected: LICENSE_NOT_ACTIVE NONE
        "#]],
    );
    assert_eq!(
        replica_after(OLD_LEVEL, "activate code=a expires=1000\nadd localhost grpc://localhost:1653 es generated secret=one")
            .run_line("add localhost grpc://localhost:1653 es generated secret=two"),
        "rejected: CLUSTER_ID_TAKEN localhost"
    );
}

#[test]
fn other_cluster_with_the_own_id_is_not_replaced() {
    let mut replica = replica_after(
        NEW_LEVEL,
        "activate code=a expires=1000
         add localhost grpc://member:1650 secret=one",
    );
    let refused = replica.run_line("add localhost grpc://localhost:1653 es generated secret=two");
    assert_eq!(refused, "rejected: CLUSTER_ID_TAKEN localhost");
}

const LICENSED: &str = "
    at=1 activate code=a expires=100000
    add localhost grpc://localhost:1653 es secret=s
    activate-enterprise localhost/s
    auth-on one generated
";

#[test]
fn repeated_activation_replaces_an_unused_root_token() {
    let mut replica = replica_after(NEW_LEVEL, LICENSED);
    let known = replica.state.audit().len();
    assert_eq!(replica.run_line("at=200 auth-on two generated"), "done");
    assert_eq!(replica.run_line("whoami as=one"), "rejected: TOKEN_UNKNOWN");
    assert_eq!(replica.run_line("whoami as=two"), "pach:root until=0");
    assert_eq!(records_after(&replica, known), ["anonymous ActivateAuth auth  1"]);
    let mut loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    // The time limit starts at the first activation.
    let late = LogTime::from_seconds(2 + limits::ACTIVATION_RETRY_TIME.as_secs());
    let reply = loaded.apply(&command("auth-on three generated"), 99, late);
    assert_eq!(super::format_reply(&reply), "rejected: AUTH_ALREADY_ACTIVATED");
}

#[test]
fn used_or_chosen_root_tokens_are_not_replaced() {
    let refused = "rejected: AUTH_ALREADY_ACTIVATED";
    for used in [
        "delete x as=one",
        "record-calls WhoAmI by=one as=internal",
        "rotate two as=internal",
        "user user:a token=u ttl=60 as=internal",
        "auth-config issuer=i as=internal",
    ] {
        let mut replica = replica_after(NEW_LEVEL, LICENSED);
        replica.run_line(used);
        assert_eq!(replica.run_line("auth-on three generated"), refused, "{used}");
    }
    let given = replica_after(NEW_LEVEL, &LICENSED.replace(" generated", ""))
        .run_line("auth-on two generated");
    assert_eq!(given, refused);
    assert_eq!(replica_after(OLD_LEVEL, LICENSED).run_line("auth-on two generated"), refused);
}

#[test]
fn client_creation_with_a_generated_secret_can_be_repeated() {
    let script = "
        client-create a generated name=A uris=http://a secret=one as=internal
        client-create a generated name=A uris=http://a secret=two as=internal
        client-create a generated name=A uris=http://b secret=two as=internal
        client-create a name=A uris=http://a secret=one as=internal
        ";
    check(
        NEW_LEVEL,
        script,
        &expect![[r#"
            created with b"one"
            created with b"one"
            rejected: IDENTITY_ID_TAKEN a
            rejected: IDENTITY_ID_TAKEN a
        "#]],
    );
    check(
        OLD_LEVEL,
        script,
        &expect![[r#"
            created with b"one"
            rejected: IDENTITY_ID_TAKEN a
            rejected: IDENTITY_ID_TAKEN a
            rejected: IDENTITY_ID_TAKEN a
        "#]],
    );
}

#[test]
fn audit_names_both_deployments_of_a_replaced_registration() {
    for (level, resource) in
        [(OLD_LEVEL, "cluster:c"), (NEW_LEVEL, "cluster:c, replaces deployment one by two")]
    {
        let replica = replica_after(
            level,
            "activate code=a expires=1000
             add c grpc://c secret=s deployment=one
             update c secret=t deployment=two
             update c secret=u deployment=two",
        );
        let resources: Vec<_> =
            replica.state.audit().iter().skip(2).map(|it| it.resource.clone()).collect();
        assert_eq!(resources, [resource, "cluster:c"]);
    }
}

#[test]
fn new_names_with_invisible_characters_are_rejected() {
    let script = "
        add c\u{202e}1 grpc://c secret=s as=root
        add c1 grpc://c\u{200b} secret=s as=root
        robot r\u{2066} token=t as=root
        bind robot:r\u{2066} licenseAdmin as=root
        members g\u{200b} add=user:a as=root
        connector-create a\u{feff} name=A config=c as=root
        client-create a name=A\u{ad} secret=s as=root
        ";
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let mut replica = replica_after(NEW_LEVEL, SECURED);
        let refused = replica.run_line(line);
        assert!(refused.starts_with("rejected: FIELD_HAS_CONTROL_CHARACTERS"), "{line}: {refused}");
        let record = replica.state.audit().iter().next_back().unwrap();
        assert!(!record.resource.chars().any(muster_text::escape::is_invisible), "{record:?}");
        let done = replica_after(OLD_LEVEL, SECURED).run_line(line);
        assert!(!done.starts_with("rejected"), "{line}: {done}");
    }
}

#[test]
fn existing_names_with_invisible_characters_stay_valid() {
    let mut replica = replica_after(OLD_LEVEL, SECURED);
    replica.run_line("robot x\u{200b} token=x as=root");
    replica.run_line("members g\u{200b} add=user:a as=root");
    replica.state.raise_level(NEW_LEVEL);
    for line in [
        "robot x\u{200b} token=y as=root",
        "bind robot:x\u{200b} licenseAdmin as=root",
        "members g\u{200b} add=user:b as=root",
    ] {
        assert!(!replica.run_line(line).starts_with("rejected"), "{line}");
    }
}

#[test]
fn the_role_for_viewers_needs_level_3() {
    let bind = |level| replica_after(level, SECURED).run_line("bind robot:r fleetViewer as=root");
    assert!(bind(2).starts_with("rejected: ROLE_UNKNOWN"), "{}", bind(2));
    assert_eq!(bind(3), "done");
}

#[test]
fn a_rotation_revokes_the_configured_root_token_from_level_6() {
    let is_revoked = |level, rotation: &str, token: &str| {
        let replica = replica_after(level, &format!("{SECURED}\n{rotation} as=root"));
        let loaded = State::from_records(replica.state.records()).unwrap();
        loaded.auth().tokens().is_revoked(&secret::token_digest(token))
    };
    assert!(is_revoked(5, "rotate new file=root", "root"));
    assert!(!is_revoked(5, "rotate new file=unused", "unused"));
    assert!(is_revoked(6, "rotate new file=unused", "unused"));
    assert!(!is_revoked(6, "rotate new file=new", "new"));
    assert!(!is_revoked(6, "rotate new file=r", "r"), "the file has the token of a robot");
}

#[test]
fn a_robot_token_has_its_creator_from_level_12() {
    for (level, creator) in [(11, None), (12, Some("pach:root"))] {
        let state = replica_after(level, SECURED).state;
        let loaded = State::from_records(state.records()).unwrap();
        let (_, token) = loaded.auth().tokens().by_subject_prefix("robot:").next().unwrap();
        assert_eq!(token.created_by.as_deref(), creator);
        assert_eq!(loaded.digest(), state.digest());
    }
}

#[test]
fn the_origin_of_policies_and_silences_is_stored_from_level_12() {
    for line in [
        "policy p for=group:g roles=repoReader declared=yes as=root",
        "maintenance m selector=team:hr end=500 declared=yes as=root",
    ] {
        let refused = replica_after(11, SECURED).run_line(line);
        assert!(refused.starts_with("rejected"), "{line}: {refused}");

        let mut replica = replica_after(12, SECURED);
        let done = replica.run_line(line);
        assert!(!done.starts_with("rejected"), "{line}: {done}");
        let loaded = State::from_records(replica.state.records()).unwrap();
        let policy = loaded.management().policies().get("p");
        let silence = loaded.monitoring().planned_silences().get("m");
        assert!(
            policy.is_some_and(|it| it.definition.is_declared)
                || silence.is_some_and(|it| it.silence.is_declared)
        );
    }
}
