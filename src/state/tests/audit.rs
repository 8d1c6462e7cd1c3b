use std::fmt::Write as _;

use bytes::Bytes;
use expect_test::{Expect, expect};
use muster_log::record::Kind as Stored;
use muster_log::{AuditRecord, ConfigureAudit, Context, RecordCalls, ServedCall};
use muster_state::audit::chain::{ChainError, ChainLink};
use muster_state::snapshot::StateLoadError;
use muster_state::{State, limits};

use super::{ScriptLine, ScriptReplica};

impl ScriptLine<'_> {
    /// `from=PEER`: the command belongs to an API request.
    pub(super) fn context(&self) -> Option<Context> {
        let peer = self.values.get("from")?;
        Some(Context {
            rpc: format!("/{}", self.words[0]),
            peer: (*peer).to_owned(),
            request_id: self.text("id"),
        })
    }

    /// `record-calls METHOD by=TOKEN refusal=… count=… peer=…`
    pub(super) fn calls(&self) -> RecordCalls {
        let call = ServedCall {
            caller: Some(match self.values.get("by") {
                Some(token) => ScriptLine::parse(&format!("x as={token}")).caller(),
                None => ScriptLine::parse("x").caller(),
            }),
            context: Some(Context {
                rpc: format!("/{}", self.word(1)),
                peer: self.text("peer"),
                request_id: self.text("id"),
            }),
            resource: self.text("about"),
            refusal: self.text("refusal"),
            count: self.number("count").unwrap_or(1),
        };
        RecordCalls { calls: vec![call] }
    }

    pub(super) fn retention(&self) -> ConfigureAudit {
        ConfigureAudit {
            records: self.number("records").unwrap_or(0),
            seconds: self.number("seconds").unwrap_or(0),
        }
    }
}

fn replica_after(script: &str) -> ScriptReplica {
    let mut replica = ScriptReplica::default();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    replica
}

pub(super) fn verified(state: &State) -> Result<ChainLink, ChainError> {
    state.audit().iter().try_fold(state.audit().anchor(), |link, record| link.verify_next(&record))
}

fn format_record(record: &AuditRecord) -> String {
    let mut line = format!(
        "{} at={} {} {} on {}",
        record.sequence,
        record.time_us / 1_000_000,
        record.principal,
        record.rpc,
        record.resource
    );
    for (name, text) in
        [("from", &record.peer), ("error", &record.refusal), ("id", &record.request_id)]
    {
        if !text.is_empty() {
            let _ = write!(line, " {name}={text}");
        }
    }
    if record.count != 1 {
        let _ = write!(line, " times {}", record.count);
    }
    line
}

fn check(script: &str, expected: &Expect) {
    let replica = replica_after(script);
    assert_eq!(verified(&replica.state), Ok(replica.state.audit().last()));
    let lines: Vec<String> =
        replica.state.audit().iter().map(|record| format_record(&record)).collect();
    expected.assert_eq(&format!("{}\n", lines.join("\n")));
}

#[test]
fn each_command_has_one_audit_record() {
    check(
        "
        at=1 activate code=a expires=1000 from=10.0.0.1:5 id=i1
        add localhost grpc://localhost:1653 es secret=s from=10.0.0.1:6
        activate-enterprise localhost/s
        heartbeat localhost/s
        at=2 auth-on root
        robot r token=t ttl=60 as=root from=10.0.0.2:7 id=i2
        bind robot:r licenseAdmin as=root
        add c1 grpc://c1 secret=s as=t
        delete c1 as=t
        groups robot:r g1 as=root
        members g1 add=user:a remove=user:b as=root
        revoke t as=root
        rotate root2 as=root
        delete-expired as=root2
        delete-expired as=internal
        configure id=x as=internal
        login-start l as=internal
        at=3 auth-off as=root2
        ",
        &expect![[r#"
            1 at=1 anonymous /activate on license from=10.0.0.1:5 id=i1
            2 at=1 anonymous /add on cluster:localhost from=10.0.0.1:6
            3 at=1 anonymous ActivateEnterprise on enterprise
            4 at=2 anonymous ActivateAuth on auth
            5 at=2 pach:root /robot on token of robot:r (ID e3b98a4da31a127d) from=10.0.0.2:7 id=i2
            6 at=2 pach:root ModifyRoleBinding on CLUSTER: robot:r = [licenseAdmin]
            7 at=2 robot:r AddCluster on cluster:c1
            8 at=2 robot:r DeleteCluster on cluster:c1
            9 at=2 pach:root SetGroups on groups of robot:r: g1
            10 at=2 pach:root ModifyMembers on g1: +[user:a] -[user:b]
            11 at=2 pach:root RevokeToken on token of robot:r (ID e3b98a4da31a127d)
            12 at=2 pach:root RotateRootToken on token of pach:root
            13 at=2 pach:root DeleteExpiredTokens on expired tokens
            14 at=3 pach:root DeactivateAuth on auth
        "#]],
    );
}

#[test]
fn successful_calls_are_recorded_and_rejected_ones_aggregated() {
    check(
        "
        at=1 record-calls Promote peer=a:1 about=replica-a as=internal
        at=2 record-calls Promote peer=a:2 about=replica-b as=internal
        record-calls Promote peer=a:3 about=replica-c refusal=NOT_FOUND as=internal
        record-calls Promote peer=a:4 about=replica-d refusal=NOT_FOUND as=internal
        record-calls GetActivationCode peer=a:5 about=license as=internal
        record-calls GetActivationCode peer=a:6 about=license as=internal
        at=400 record-calls Promote peer=a:7 about=replica-a as=internal
        ",
        &expect![[r#"
            1 at=1 anonymous /Promote on replica-a from=a:1
            2 at=2 anonymous /Promote on replica-b from=a:2
            3 at=2 anonymous /Promote on replica-c from=a:3 error=NOT_FOUND
            4 at=2 anonymous /GetActivationCode on license from=a:5
            5 at=2 anonymous /GetActivationCode on license from=a:6
            6 at=400 anonymous /Promote on replica-a from=a:7
            7 at=400 anonymous /Promote on replica-d from=a:4 error=NOT_FOUND
        "#]],
    );
}

#[test]
fn rejections_are_recorded_with_reason_and_principal() {
    check(
        "
        at=1 activate code=a expires=1000
        add localhost grpc://localhost:1653 es secret=s
        activate-enterprise localhost/s
        auth-on root
        robot r token=t ttl=5 as=root
        add c1 grpc://c1 secret=s as=t
        add c1 grpc://c1 secret=s
        add c1 grpc://c1 secret=s as=bad
        at=60 add c1 grpc://c1 secret=s as=t
        bootstrap x grpc://x code=k expires=9 secret=s
        ",
        &expect![[r#"
            1 at=1 anonymous ActivateLicense on license
            2 at=1 anonymous AddCluster on cluster:localhost
            3 at=1 anonymous ActivateEnterprise on enterprise
            4 at=1 anonymous ActivateAuth on auth
            5 at=1 pach:root IssueRobotToken on token of robot:r (ID e3b98a4da31a127d)
            6 at=1 robot:r AddCluster on cluster:c1 error=NOT_AUTHORIZED
            7 at=1 anonymous AddCluster on cluster:c1 error=TOKEN_ABSENT
            8 at=1 anonymous AddCluster on cluster:c1 error=TOKEN_UNKNOWN
            9 at=60 robot:r AddCluster on cluster:c1 error=TOKEN_EXPIRED
            10 at=60 anonymous BootstrapEnterprise on license, enterprise error=INTERNAL_ONLY
        "#]],
    );
}

#[test]
fn repeated_rejections_are_aggregated_per_window() {
    let mut script = String::from("at=1 activate code=a expires=1000\n");
    for _ in 0..5 {
        script.push_str("add c1 x from=10.0.0.9:1\n");
        script.push_str(
            "record-calls WhoAmI refusal=TOKEN_UNKNOWN peer=10.0.0.9:2 count=7 as=internal\n",
        );
    }
    // Calls from another host are another kind.
    script.push_str("add c1 x from=10.0.0.8:1\n");
    script.push_str("at=300 activate code=b expires=1000\nat=301 activate code=c expires=1000\nat=302 add c1 x from=10.0.0.9:4\n");
    check(
        &script,
        &expect![[r#"
        1 at=1 anonymous ActivateLicense on license
        2 at=1 anonymous /add on cluster:c1 from=10.0.0.9:1 error=COMMAND_INCOMPLETE
        3 at=1 anonymous /WhoAmI on  from=10.0.0.9:2 error=TOKEN_UNKNOWN times 7
        4 at=1 anonymous /add on cluster:c1 from=10.0.0.8:1 error=COMMAND_INCOMPLETE
        5 at=300 anonymous ActivateLicense on license
        6 at=301 anonymous ActivateLicense on license
        7 at=301 anonymous /WhoAmI on  from=10.0.0.9:2 error=TOKEN_UNKNOWN times 28
        8 at=301 anonymous /add on cluster:c1 from=10.0.0.9:1 error=COMMAND_INCOMPLETE times 4
        9 at=302 anonymous /add on cluster:c1 from=10.0.0.9:4 error=COMMAND_INCOMPLETE
    "#]],
    );
}

#[test]
fn kinds_beyond_the_limit_are_aggregated_together() {
    let mut replica = ScriptReplica::default();
    for host in 0..100 {
        replica.run_line(&format!("record-calls X refusal=NO peer=h{host}:1 count=2 as=internal"));
    }
    assert_eq!(replica.state.audit().len(), limits::AUDIT_ANONYMOUS_KINDS_MAX);
    replica.now = limits::AUDIT_WINDOW.as_secs();
    replica.run_line("heartbeat c1/s");
    let others = replica.state.audit().iter().next_back().unwrap();
    assert_eq!((others.principal.as_str(), others.count), ("(others)", 2 * (100 - 32)));
    assert_eq!(replica.state.audit().len(), limits::AUDIT_ANONYMOUS_KINDS_MAX + 1);
    assert!(!replica.state.audit().is_flush_due(super::LogTime::MAX));
}

/// Auth is on, and `r` is the token of a robot without roles.
const SECURED: &str = "
    at=1 activate code=a expires=1000
    add localhost grpc://localhost:1653 es secret=s
    activate-enterprise localhost/s
    auth-on root
    robot r token=r as=root
";

fn records_after(replica: &ScriptReplica, known: usize) -> Vec<String> {
    replica.state.audit().iter().skip(known).map(|record| format_record(&record)).collect()
}

#[test]
fn anonymous_rejections_do_not_displace_other_records() {
    let mut replica = replica_after(SECURED);
    for rpc in 0..100 {
        replica
            .run_line(&format!("record-calls M{rpc} refusal=TOKEN_UNKNOWN peer=h:1 as=internal"));
        replica.run_line(&format!("add c{rpc} x secret=s as=bad from=h{rpc}:1"));
    }
    let before = replica.state.audit().len();
    replica
        .run_line("record-calls ExtractAuthTokens by=root about=auth-tokens peer=a:1 as=internal");
    replica.run_line(
        "record-calls GetConfiguration by=r about=CLUSTER refusal=NOT_AUTHORIZED as=internal",
    );
    replica.run_line("bind robot:r clusterAdmin as=r");
    assert_eq!(
        records_after(&replica, before),
        [
            "38 at=1 pach:root /ExtractAuthTokens on auth-tokens from=a:1",
            "39 at=1 robot:r /GetConfiguration on CLUSTER error=NOT_AUTHORIZED",
            "40 at=1 robot:r ModifyRoleBinding on CLUSTER: robot:r = [clusterAdmin] error=NOT_AUTHORIZED",
        ]
    );
}

#[test]
fn rejections_of_authenticated_principals_are_aggregated_by_resource() {
    let mut replica = replica_after(SECURED);
    let before = replica.state.audit().len();
    for id in ["n1", "n2", "n3", "n2"] {
        replica.run_line(&format!("delete {id} as=r"));
        replica.run_line(&format!("delete {id} as=bad"));
    }
    replica.run_line("at=400 heartbeat c1/s");
    assert_eq!(
        records_after(&replica, before),
        [
            "6 at=1 robot:r DeleteCluster on cluster:n1 error=NOT_AUTHORIZED",
            "7 at=1 anonymous DeleteCluster on cluster:n1 error=TOKEN_UNKNOWN",
            "8 at=1 robot:r DeleteCluster on cluster:n2 error=NOT_AUTHORIZED",
            "9 at=1 robot:r DeleteCluster on cluster:n3 error=NOT_AUTHORIZED",
            "10 at=400 anonymous DeleteCluster on cluster:n2 error=TOKEN_UNKNOWN times 3",
            "11 at=400 robot:r DeleteCluster on cluster:n2 error=NOT_AUTHORIZED",
        ]
    );
}

#[test]
fn rejections_on_many_resources_do_not_hide_other_calls() {
    let mut replica = replica_after(SECURED);
    replica.run_line("robot other token=o as=root");
    for id in 0..1000 {
        replica.run_line(&format!("delete c{id} as=r"));
    }
    let before = replica.state.audit().len();
    assert_eq!(before, 6 + limits::AUDIT_PRINCIPAL_KINDS_MAX / 2 + 1);
    replica.run_line("bind robot:r clusterAdmin as=r");
    for rpc in 0..1000 {
        replica.run_line(&format!("record-calls M{rpc} by=r refusal=NOT_AUTHORIZED as=internal"));
    }
    assert_eq!(replica.state.audit().len(), 6 + limits::AUDIT_PRINCIPAL_KINDS_MAX);
    replica.run_line("delete c1 as=o");
    let written = records_after(&replica, before);
    assert!(written[0].contains("robot:r ModifyRoleBinding on CLUSTER: robot:r = [clusterAdmin]"));
    assert!(written.last().unwrap().contains("robot:other DeleteCluster on cluster:c1"));
    replica.run_line("at=400 heartbeat c1/s");
    let counted = records_after(&replica, before + written.len());
    assert_eq!(counted.len(), 2, "{counted:?}");
    assert!(counted[0].contains("robot:r (others) on  error=(others)"), "{counted:?}");
    assert!(counted[1].contains("robot:r DeleteCluster on cluster:c999"), "{counted:?}");
}

#[test]
fn window_size_is_limited() {
    let mut replica = replica_after(SECURED);
    for robot in 0..300 {
        replica.run_line(&format!("robot r{robot} token=t{robot} as=root"));
        replica.run_line(&format!("delete c1 as=t{robot}"));
        replica.run_line(&format!("delete c2 as=t{robot}"));
    }
    for host in 0..100 {
        replica.run_line(&format!("record-calls X refusal=NO peer=h{host}:1 as=internal"));
    }
    assert!(replica.state.audit().is_bounded());
    let refused = replica.state.audit().iter().filter(|record| !record.refusal.is_empty()).count();
    assert_eq!(refused, limits::AUDIT_AUTHENTICATED_KINDS_MAX + limits::AUDIT_ANONYMOUS_KINDS_MAX);
}

#[test]
fn repeated_requests_are_recorded_only_with_a_new_secret() {
    check(
        "
        activate code=a expires=100
        add c1 x secret=s request=r1
        add c1 x secret=s request=r1
        add c2 x generated secret=s request=r2
        add c2 x generated secret=u request=r2
        ",
        &expect![[r#"
            1 at=0 anonymous ActivateLicense on license
            2 at=0 anonymous AddCluster on cluster:c1 id=r1
            3 at=0 anonymous AddCluster on cluster:c2 id=r2
            4 at=0 anonymous AddCluster on cluster:c2 id=r2
        "#]],
    );
}

#[test]
fn hash_chain_stays_valid_after_deleting_old_records() {
    let mut replica = replica_after("configure-audit records=5 as=internal");
    for at in 1..=20 {
        replica.run_line(&format!("at={at} activate code=c{at} expires=99"));
    }
    let audit = replica.state.audit();
    let chain = (audit.iter().count(), audit.anchor().sequence, audit.last().sequence);
    assert_eq!(chain, (5, 16, 21));
    assert_eq!(verified(&replica.state), Ok(audit.last()));
    replica.run_line("configure-audit seconds=10 as=internal");
    replica.run_line("at=31 activate code=x expires=99");
    let audit = replica.state.audit();
    assert_eq!(audit.len(), 1, "older records are deleted");
    assert_eq!(verified(&replica.state), Ok(audit.last()));
}

#[test]
fn reduced_retention_is_applied_in_steps() {
    let mut replica = ScriptReplica::default();
    for at in 0..1000 {
        replica.run_line(&format!("activate code=c{at} expires=99"));
    }
    replica.run_line("configure-audit records=1 as=internal");
    assert!(replica.state.audit().len() > 500, "one entry deletes a limited number");
    for at in 0..5 {
        replica.run_line(&format!("activate code=x{at} expires=99"));
    }
    assert_eq!(replica.state.audit().iter().count(), 1);
    assert_eq!(verified(&replica.state), Ok(replica.state.audit().last()));
}

#[test]
fn only_internal_callers_record_calls_and_configure_retention() {
    let mut replica = ScriptReplica::default();
    assert_eq!(replica.run_line("record-calls X refusal=NO"), "rejected: INTERNAL_ONLY");
    assert_eq!(replica.run_line("configure-audit records=1"), "rejected: INTERNAL_ONLY");
    let too_many = RecordCalls { calls: vec![ServedCall::default(); limits::AUDIT_CALLS_MAX + 1] };
    let mut command = super::command("record-calls X as=internal");
    command.kind = Some(super::Kind::RecordCalls(too_many));
    assert_eq!(
        super::format_reply(&replica.apply(&command)),
        "rejected: COMMAND_TOO_LARGE limit=512"
    );
}

#[test]
fn audit_records_contain_no_secrets() {
    let replica = replica_after(
        "
        at=1 activate code=planted-code expires=1000
        add localhost grpc://localhost:1653 es secret=planted-secret
        activate-enterprise localhost/planted-secret
        auth-on planted-root
        robot r token=planted-token as=planted-root
        revoke planted-token as=planted-root
        add c grpc://c secret=planted-secret as=planted-wrong
        ",
    );
    let records = format!("{:?}", replica.state.audit());
    assert!(records.contains("token of robot:r"), "{records}");
    for token in ["planted-root", "planted-token", "planted-wrong"] {
        let digest = super::token_digest(token);
        assert!(!records.contains(token) && !records.contains(&hex::encode(&digest)), "{records}");
        assert!(!records.contains(&format!("{digest:?}")), "{records}");
    }
    assert!(!records.contains("planted"), "{records}");
}

fn stored_records() -> Vec<muster_log::Record> {
    let replica = replica_after(
        "
        configure-audit records=3 as=internal
        at=5 activate code=c1 expires=99
        activate code=c2 expires=99
        activate code=c3 expires=99
        add c1 x from=h:1
        add c1 x from=h:2
        ",
    );
    let records: Vec<_> = replica.state.records().collect();
    let loaded = State::from_records(records.clone()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    assert_eq!(loaded.audit().last(), replica.state.audit().last());
    records
}

#[test]
fn audit_log_survives_a_snapshot() {
    let mut state = State::from_records(stored_records()).unwrap();
    assert_eq!((state.audit().anchor().sequence, state.audit().iter().count()), (2, 3));
    assert_eq!(state.audit().len(), 5, "with the displaced records");
    assert_eq!(verified(&state), Ok(state.audit().last()));
    state.apply(&super::command("heartbeat c1/s"), 9, super::LogTime::from_micros(400_000_000));
    let counted = state.audit().iter().next_back().unwrap();
    assert_eq!((counted.count, counted.peer.as_str()), (1, "h:2"));
}

#[test]
fn counts_with_and_without_resource_are_loaded() {
    let mut replica = replica_after(SECURED);
    for id in ["n1", "n2", "n1"] {
        replica.run_line(&format!("delete {id} as=r"));
    }
    let mut records: Vec<_> = replica.state.records().collect();
    let loaded = State::from_records(records.clone()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    let refused = |mut state: State, id: &str| {
        let before = state.audit().len();
        state.apply(
            &super::command(&format!("delete {id} as=r")),
            99,
            super::LogTime::from_micros(2_000_000),
        );
        state.audit().len() - before
    };
    assert_eq!([refused(loaded.clone(), "n1"), refused(loaded, "n3")], [0, 1]);
    // Snapshots of older releases have no counts by resource.
    for record in &mut records {
        if let Some(Stored::Audit(it)) = &mut record.kind {
            it.tallies.truncate(1);
            it.tallies[0].about.clear();
        }
    }
    let old = State::from_records(records).unwrap();
    assert!(old.audit().is_bounded());
    assert_eq!(refused(old, "n1"), 1);
}

#[test]
fn modified_audit_log_is_rejected() {
    let change = |change: fn(&mut Vec<AuditRecord>)| {
        let mut records = stored_records();
        for record in &mut records {
            if let Some(Stored::AuditRecords(it)) = &mut record.kind
                && !it.are_displaced
            {
                change(&mut it.records);
            }
        }
        State::from_records(records).map(|_| ())
    };
    let damaged = Err(StateLoadError::OrderWrong("audit records"));
    assert_eq!(change(|_| ()), Ok(()));
    assert_eq!(change(|it| it[1].principal = "robot:innocent".to_owned()), damaged);
    assert_eq!(change(|it| it[1].hash = Bytes::from_static(&[1; 32])), damaged);
    assert_eq!(change(|it| drop(it.remove(1))), damaged);
    assert_eq!(change(|it| it.swap(0, 1)), damaged);
    assert!(matches!(change(|it| drop(it.pop())), Err(StateLoadError::CountWrong { .. })));
}

/// The numbers of listed records of each principal.
fn listed(replica: &ScriptReplica) -> Vec<(String, usize)> {
    let mut counts = std::collections::BTreeMap::new();
    for record in replica.state.audit().newest_before(u64::MAX) {
        *counts.entry(record.principal.clone()).or_default() += 1;
    }
    counts.into_iter().collect()
}

#[test]
fn displaced_records_are_kept_from_level_3_until_they_expire() {
    let flooded = |level| {
        let mut replica = ScriptReplica::at_level(level);
        let setup = "configure-audit records=10 seconds=1000 as=internal
            activate code=a expires=9000
            add localhost grpc://localhost:1653 es secret=s
            activate-enterprise localhost/s
            auth-on root
            robot a token=a as=root
            robot b token=b as=root
            bind robot:a licenseAdmin as=root
            bind robot:b licenseAdmin as=root";
        for line in setup.lines() {
            replica.run_line(line.trim());
        }
        // Each displaces the records of the other.
        for number in 0..200 {
            let token = if number % 20 < 10 { "a" } else { "b" };
            replica.run_line(&format!("add c{number} grpc://c secret=s as={token}"));
        }
        replica
    };
    assert_eq!(listed(&flooded(2)), [("robot:b".to_owned(), 10)]);

    let mut replica = flooded(3);
    let counts = listed(&replica);
    assert_eq!(replica.state.audit().len(), 20, "{counts:?}");
    assert!(counts.contains(&("pach:root".to_owned(), 3)), "{counts:?}");
    replica.run_line("at=1001 add late grpc://c secret=s as=a");
    assert_eq!(listed(&replica), [("robot:a".to_owned(), 1)]);
}

#[test]
fn neither_many_robots_nor_the_own_next_record_delete_a_displaced_record() {
    let mut replica = replica_after(super::auth_commands::AUTH_ON);
    for line in [
        "robot m token=m as=root",
        "bind robot:m licenseAdmin,robotUser as=root",
        "configure-audit records=20 as=internal",
    ] {
        replica.run_line(line);
    }
    let of_root = |replica: &ScriptReplica| {
        listed(replica).into_iter().find(|(name, _)| name == "pach:root").map(|it| it.1)
    };
    // Root writes while its own records are the oldest.
    while replica.state.audit().iter().next().is_none_or(|it| it.principal != "pach:root") {
        replica.run_line(&format!("add c{} grpc://c secret=s as=m", replica.index));
    }
    replica.run_line("add own grpc://c secret=s as=root");
    assert_eq!(of_root(&replica), Some(3));
    for number in 0..100 {
        replica.run_line(&format!("robot r{number} token=r{number} as=m"));
        replica.run_line(&format!("revoke r{number} as=r{number}"));
    }
    assert_eq!(of_root(&replica), Some(3));
}

#[test]
fn repeated_reads_are_counted_but_repeated_changes_are_not() {
    for (method, records) in [("GetSecret", 9), ("Configure", 20)] {
        let mut replica = replica_after(super::auth_commands::AUTH_ON);
        let before = replica.state.audit().len();
        for _ in 0..20 {
            replica.run_line(&format!("record-calls {method} by=root about=x as=internal"));
        }
        assert_eq!(replica.state.audit().len() - before, records, "{method}");
    }
}
