use std::fmt::Write as _;

use expect_test::{Expect, expect};
use muster_log::command::Kind;
use muster_log::{
    DeliveryResult, FailedDelivery, ReceiverKind, ReceiverRecord, ReceiverSettings,
    RecordDeliveries, ReencryptReceiver, RemoveReceiver, RetryDeliveries, SetReceiver, Severity,
};
use muster_state::incidents::ReceiverSet;
use muster_state::level::Feature;
use muster_state::monitoring::sentences::event_sentence;
use muster_state::notifications::{queue_len, urls_of};
use muster_state::{LogTime, State, invariants, level, limits};

use super::monitoring::{evaluate, monitored};
use super::{ScriptLine, ScriptReplica};

impl ScriptLine<'_> {
    pub(super) fn notification_command(&self, verb: &str) -> Option<Kind> {
        let list = |key: &str| {
            let list = self.text(key);
            list.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect::<Vec<_>>()
        };
        let name = self.word(1);
        Some(match verb {
            "receiver" => {
                let kind = match self.text("kind").as_str() {
                    "alertmanager" => ReceiverKind::Alertmanager,
                    "slack" => ReceiverKind::Slack,
                    "pagerduty" => ReceiverKind::Pagerduty,
                    "email" => ReceiverKind::Email,
                    "watchdog" => ReceiverKind::Watchdog,
                    _ => ReceiverKind::Webhook,
                };
                let severity = self.number("severity").unwrap_or(1);
                Kind::SetReceiver(SetReceiver {
                    if_version: String::new(),
                    settings: Some(ReceiverSettings {
                        name,
                        kind: kind.into(),
                        urls: list("urls"),
                        min_severity: i32::try_from(severity).unwrap(),
                        regions: list("regions"),
                        selector: self.text("selector").replace(':', "="),
                        repeat_ms: self.number("repeat").unwrap_or(0) * 1000,
                        email_from: self.text("from"),
                        email_to: list("to"),
                        paused: self.words.contains(&"paused"),
                    }),
                    secret_sealed: self.text("secret").into(),
                    replace: self.words.contains(&"replace"),
                    credentials_sealed: self
                        .values
                        .contains_key("credentials")
                        .then(|| self.text("credentials").into()),
                })
            }
            "receiver-remove" => Kind::RemoveReceiver(RemoveReceiver { name }),
            "receiver-retry" => Kind::RetryDeliveries(RetryDeliveries { name }),
            "receiver-reencrypt" => Kind::ReencryptReceiver(ReencryptReceiver {
                name,
                secret_sealed: self.text("secret").into(),
                previous_secret_sealed: self.text("previous").into(),
                urls: list("urls"),
                revision: self.number("revision").unwrap_or(0),
                credentials_sealed: self.text("credentials").into(),
            }),
            // `failed=EVENT:SECONDS` with the time of the next attempt.
            "deliveries" => Kind::RecordDeliveries(RecordDeliveries {
                name,
                id: self.number("id").unwrap_or(0),
                position: self.number("position").unwrap_or(0),
                settled: list("settled").iter().map(|event| event.parse().unwrap()).collect(),
                failed: list("failed").iter().map(|text| failed(text)).collect(),
                result: self.values.get("url").map(|url| DeliveryResult {
                    url: (*url).to_owned(),
                    error: self.text("error"),
                    ..DeliveryResult::default()
                }),
                disable: self.words.contains(&"disable"),
                ..RecordDeliveries::default()
            }),
            _ => return None,
        })
    }
}

fn failed(text: &str) -> FailedDelivery {
    let (event, next) = text.split_once(':').unwrap();
    FailedDelivery {
        event: event.parse().unwrap(),
        attempts: 1,
        next_us: next.parse::<u64>().unwrap() * 1_000_000,
        error: "HTTP status 500".to_owned(),
        is_undeliverable: false,
    }
}

/// A server with events: number 3 is a notification.
fn replica_with_events() -> ScriptReplica {
    let mut replica = ScriptReplica::default();
    for line in [
        "at=1 activate code=a expires=10000000",
        "receiver ops urls=http://a secret=one",
        "add a x secret=s",
        "attributes a region=eu",
        "heartbeat a/s",
        "configure-monitoring grace=1 as=internal",
        "attributes a interval=1",
        "evaluate term=1 as=internal",
        "at=6 evaluate term=1 a as=internal",
        "evaluate term=1 a as=internal",
    ] {
        let reply = replica.run_line(line);
        assert!(!reply.starts_with("rejected"), "{line}: {reply}");
    }
    replica
}

fn check(replica: &mut ScriptReplica, script: &str, expected: &Expect) {
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    let output: Vec<String> = lines.map(|line| replica.run_line(line)).collect();
    expected.assert_eq(&format!("{}\n", output.join("\n")));
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

fn receiver<'a>(replica: &'a ScriptReplica, name: &str) -> &'a ReceiverRecord {
    replica.state.receivers().get(name).unwrap()
}

fn queue(replica: &ScriptReplica, name: &str) -> u64 {
    queue_len(receiver(replica, name), &replica.state)
}

#[test]
fn receivers_are_checked_and_changed() {
    check(
        &mut ScriptReplica::default(),
        "
        receiver ops urls=http://a
        receiver ops urls=http://a secret=one
        receiver ops urls=http://a secret=two
        receiver ops urls=http://b secret=two replace
        receiver ops urls=http://b replace
        receiver ops kind=alertmanager urls=http://a replace
        receiver two urls=http://a,http://b secret=s
        receiver two kind=alertmanager urls=http://a,http://b
        receiver same kind=alertmanager urls=http://a,http://a
        receiver none kind=alertmanager
        receiver a/b urls=http://a secret=s
        receiver severe urls=http://a secret=s severity=0
        receiver region urls=http://a secret=s regions=-
        receiver-retry none
        receiver-remove two
        receiver-remove two
        deliveries ops id=2 position=0
        deliveries ops id=2 position=0 as=internal
        deliveries ops id=4 position=9 as=internal
        ",
        &expect![[r#"
            rejected: COMMAND_INCOMPLETE secret
            done
            rejected: RECEIVER_NAME_TAKEN ops
            done
            done
            rejected: FIELD_INVALID kind: it cannot change: remove the receiver first
            rejected: FIELD_INVALID urls: a webhook has one: add a receiver for each
            done
            rejected: FIELD_INVALID urls: the same one is given twice
            rejected: FIELD_EMPTY urls
            rejected: FIELD_INVALID name: it must have at most 63 letters, digits, '-', '_' and '.', and start and end with a letter or digit
            rejected: COMMAND_INCOMPLETE settings
            rejected: FIELD_INVALID region: it must be like a label value in Kubernetes
            rejected: RECEIVER_UNKNOWN none
            done
            rejected: RECEIVER_UNKNOWN two
            rejected: INTERNAL_ONLY
            rejected: RECEIVER_UNKNOWN ops
            rejected: COMMAND_INCOMPLETE position
        "#]],
    );
}

#[test]
fn previous_secret_is_kept_for_a_limited_time() {
    let mut replica = ScriptReplica::default();
    replica.run_line("receiver ops urls=http://a secret=one");
    assert_eq!(receiver(&replica, "ops").previous_until_us, 0);
    replica.run_line("at=5 receiver ops urls=http://a secret=two replace");
    replica.run_line("receiver ops urls=http://a replace");
    let changed = receiver(&replica, "ops");
    assert_eq!(
        (&changed.secret_sealed[..], &changed.previous_secret_sealed[..]),
        (&b"two"[..], &b"one"[..])
    );
    let until = LogTime::from_micros(5_000_000) + limits::PREVIOUS_SECRET_LIFETIME_MAX;
    assert_eq!(changed.previous_until_us, until.as_micros());
    replica.run_line("receiver-reencrypt ops secret=2 previous=1 as=internal");
    let changed = receiver(&replica, "ops");
    assert_eq!(
        (&changed.secret_sealed[..], changed.previous_until_us),
        (&b"2"[..], until.as_micros())
    );
}

#[test]
fn new_receivers_get_the_open_incidents_that_match() {
    let mut replica = replica_with_events();
    let events = replica.state.events();
    let notified = events.after(0).filter(|event| event.severity != Severity::None);
    assert_eq!(notified.count(), 1);
    for line in [
        "receiver late urls=http://a secret=s",
        "receiver urgent urls=http://a secret=s severity=3",
        "receiver us urls=http://a secret=s regions=us",
    ] {
        assert_eq!(replica.run_line(line), "done");
    }
    let queues = |replica: &ScriptReplica| {
        format!("{:?}", ["ops", "late", "urgent", "us"].map(|name| queue(replica, name)))
    };
    expect!["[1, 1, 0, 0]"].assert_eq(&queues(&replica));
    replica.run_line("at=12 evaluate term=1 a as=internal");
    expect!["[2, 2, 1, 0]"].assert_eq(&queues(&replica));
}

#[test]
fn a_receiver_for_production_gets_a_cluster_without_a_tier() {
    let mut replica = replica_with_events();
    for tier in ["production", "staging"] {
        let line = format!("receiver {tier} urls=http://a secret=s selector=tier:{tier}");
        assert_eq!(replica.run_line(&line), "done");
    }
    assert_eq!(["production", "staging"].map(|name| queue(&replica, name)), [1, 0]);
}

#[test]
fn deliveries_are_recorded_and_retried() {
    let mut replica = replica_with_events();
    let last = replica.state.events().last();
    let digest = replica.state.content_digest();
    check(
        &mut replica,
        &format!(
            "
            deliveries ops id=2 position={last} failed=1:100,{last}:0 url=http://a error=x as=internal
            deliveries ops id=2 failed=1:200 url=http://other as=internal
            deliveries ops id=2 settled={last} as=internal
            deliveries ops id=2 url=http://a disable as=internal
            "
        ),
        &expect![[r#"
            done
            done
            done
            done
        "#]],
    );
    let recorded = receiver(&replica, "ops");
    let failed: Vec<_> = recorded.failed.iter().map(|it| (it.event, it.next_us)).collect();
    assert_eq!((recorded.position, failed), (last, vec![(1, 200_000_000)]));
    assert_eq!((recorded.results.len(), recorded.disabled), (1, true));
    assert_eq!((recorded.results[0].time_us, recorded.results[0].error.as_str()), (6_000_000, ""));
    assert_eq!(replica.state.content_digest(), digest);

    replica.run_line("at=50 receiver-retry ops");
    let retried = receiver(&replica, "ops");
    assert_eq!((retried.failed[0].next_us, retried.disabled), (50_000_000, false));
    let reset = replica.state.clone().with_clock_at(LogTime::from_micros(7_000_000)).unwrap();
    assert_eq!(invariants::first_broken(&reset), None);
    assert_eq!(reset.receivers().get("ops").unwrap().failed[0].next_us, 7_000_000);
}

#[test]
fn the_number_of_failed_deliveries_is_limited() {
    let mut replica = replica_with_events();
    for event in 1..=limits::FAILED_DELIVERIES_MAX + 2 {
        replica.run_line("maintenance m end=100");
        let next = if event == 5 { 0 } else { 9 };
        let line =
            format!("deliveries ops id=2 position={event} failed={event}:{next} as=internal");
        assert_eq!(replica.run_line(&line), "done");
    }
    let failed = receiver(&replica, "ops").failed.iter().map(|it| it.event);
    let failed: Vec<u64> = failed.collect();
    assert_eq!(failed.len(), limits::FAILED_DELIVERIES_MAX);
    assert_eq!(failed[..5], [2, 3, 4, 6, 7], "first the one without a further attempt");
}

#[test]
fn a_pause_needs_its_feature_level() {
    let level = Feature::PausedReceivers.level();
    let line = "receiver ops urls=http://a secret=one paused";
    assert_eq!(ScriptReplica::at_level(level).run_line(line), "done");
    assert_eq!(
        ScriptReplica::at_level(level - 1).run_line(line),
        "rejected: COMMAND_INCOMPLETE settings"
    );
}

#[test]
fn a_resumed_webhook_skips_the_events_of_its_pause() {
    let mut replica = replica_with_events();
    assert_eq!(replica.run_line("receiver ops urls=http://a replace paused"), "done");
    replica.run_line("add b x secret=s");
    assert!(receiver(&replica, "ops").position < replica.state.events().last());

    assert_eq!(replica.run_line("receiver ops urls=http://a replace"), "done");
    assert_eq!(receiver(&replica, "ops").position, replica.state.events().last());
    assert_eq!(invariants::first_broken(&replica.state), None);
}

#[test]
fn groups_without_monitoring_have_no_receivers() {
    let mut replica = ScriptReplica::at_level(level::OLDEST);
    let reply = replica.run_line("receiver ops urls=http://a secret=one");
    assert_eq!(reply, "rejected: COMMAND_INCOMPLETE settings");
}

#[test]
fn reencrypted_urls_keep_their_results_and_never_replace_newer_ones() {
    let mut replica = ScriptReplica::default();
    check(
        &mut replica,
        "
        receiver am kind=alertmanager urls=http://a,http://b
        deliveries am id=1 url=http://b error=x as=internal
        receiver-reencrypt am urls=encrypted:A,encrypted:B revision=1
        receiver-reencrypt am urls=encrypted:A,encrypted:B revision=2 as=internal
        receiver-reencrypt am urls=encrypted:A revision=1 as=internal
        receiver-reencrypt am urls=encrypted:A,encrypted:A revision=1 as=internal
        receiver-reencrypt am urls=encrypted:A,encrypted:B revision=1 as=internal
        receiver ops urls=http://a secret=one
        receiver-reencrypt ops urls=encrypted:A revision=8 as=internal
        ",
        &expect![[r#"
            done
            done
            rejected: INTERNAL_ONLY
            rejected: FIELD_INVALID urls: the receiver was changed
            rejected: FIELD_INVALID urls: the receiver was changed
            rejected: FIELD_INVALID urls: the same one is given twice
            done
            done
            done
        "#]],
    );
    let (alerts, ops) = (receiver(&replica, "am"), receiver(&replica, "ops"));
    assert_eq!(urls_of(alerts), ["encrypted:A", "encrypted:B"]);
    assert_eq!((&*alerts.results[0].url, &*alerts.results[0].error), ("encrypted:B", "x"));
    assert_eq!((&*urls_of(ops)[0], &ops.secret_sealed[..]), ("encrypted:A", &b"one"[..]));
}

#[test]
fn encrypted_urls_need_their_feature_level() {
    let level = Feature::EncryptedReceiverUrls.level();
    let long = format!("receiver long urls=encrypted:{} secret=s", "A".repeat(2100));
    assert_eq!(ScriptReplica::at_level(level).run_line(&long), "done");
    let mut replica = ScriptReplica::at_level(level - 1);
    assert!(replica.run_line(&long).starts_with("rejected: FIELD_TOO_LONG"));
    replica.run_line("receiver ops urls=http://a secret=one");
    let reencrypt = "receiver-reencrypt ops urls=encrypted:A revision=2 as=internal";
    assert_eq!(replica.run_line(reencrypt), "rejected: COMMAND_INCOMPLETE secret");
    assert_eq!(replica.run_line(&format!("{reencrypt} secret=1")), "done");
    assert_eq!(urls_of(receiver(&replica, "ops")), ["http://a"]);
}

#[test]
fn addresses_of_e_mail_are_checked() {
    check(
        &mut ScriptReplica::default(),
        "
        receiver mail kind=email urls=smtp://a from=m@x.example to=a+b@x,c@x
        receiver none kind=email urls=smtp://a from=m@x
        receiver name kind=email urls=smtp://a from=M<m@x> to=a@x
        receiver user kind=email urls=smtp://a from=m@x to=a@x,b
        receiver chat kind=slack urls=http://a to=a@x
        receiver chat kind=slack urls=http://a,http://b
        ",
        &expect![[r#"
            done
            rejected: FIELD_INVALID from, to: e-mail needs a sender and at least one recipient
            rejected: FIELD_INVALID from: it must be an address like ops@example.com, without a name
            rejected: FIELD_INVALID to: it must be an address like ops@example.com, without a name
            rejected: FIELD_INVALID from, to: only e-mail has them
            rejected: FIELD_INVALID urls: only an Alertmanager has several: add a receiver for each
        "#]],
    );
}

#[test]
fn credentials_stay_until_they_are_replaced() {
    let mut replica = ScriptReplica::default();
    for (line, expected) in [
        ("receiver chat kind=slack urls=http://a credentials=one", "one"),
        ("receiver chat kind=slack urls=http://b replace", "one"),
        ("receiver-reencrypt chat credentials=stale revision=1 as=internal", "one"),
        ("receiver-reencrypt chat credentials=1 revision=2 as=internal", "1"),
        ("receiver chat kind=slack urls=http://b credentials=two replace", "two"),
        ("receiver chat kind=slack urls=http://b credentials= replace", ""),
    ] {
        replica.run_line(line);
        assert_eq!(receiver(&replica, "chat").credentials_sealed, expected, "{line}");
    }
}

#[test]
fn further_kinds_and_settings_need_their_feature_level() {
    let level = Feature::Incidents.level();
    for setting in ["kind=slack", "selector=team:data", "repeat=60", "credentials=c"] {
        let line = format!("receiver ops urls=http://a secret=s {setting}");
        assert_eq!(ScriptReplica::at_level(level).run_line(&line), "done");
        let reply = ScriptReplica::at_level(level - 1).run_line(&line);
        assert_eq!(reply, "rejected: COMMAND_INCOMPLETE settings", "{setting}");
    }
}

/// A cluster of production that is lost from minute 196.
const LOST: &str = "1 add a x secret=s\n1 attributes a tier=production\n1 heartbeat a/s\n";

/// The sentence about the end of each incident.
fn ends(replica: &ScriptReplica) -> Vec<String> {
    let ends = replica.state.incidents().iter().filter_map(|it| it.resolution());
    ends.map(event_sentence).collect()
}

#[test]
fn only_repetitions_are_merged_while_a_receiver_fails() {
    let mut changes = "201 attributes a tier=test\n202 attributes a muted=yes".to_owned();
    // After each mute, the incident waits until the next hourly heartbeat is missing.
    for minute in (203..2603).step_by(120) {
        write!(changes, "\n{minute} attributes a muted=no tier=production").unwrap();
        write!(changes, "\n{} attributes a muted=yes", minute + 100).unwrap();
    }
    let kept = |receivers: &str| {
        let state = monitored(&format!("{LOST}{receivers}\n{changes}"), 2603).state;
        state.incidents().iter().map(|it| (it.id, it.merged)).collect::<Vec<_>>()
    };
    // The first one may be on its way, and the second one is the only warning.
    let expected = [(1, 0), (2, 0), (15, 12)].into_iter().chain((16..=22).map(|id| (id, 0)));
    assert_eq!(kept("1 receiver chat kind=slack urls=u"), expected.collect::<Vec<_>>());
    assert_eq!(kept(""), (13..=22).map(|id| (id, 0)).collect::<Vec<_>>());
}

#[test]
fn only_a_new_destination_gets_the_open_incidents_again() {
    let mail = "receiver r kind=email from=m@x credentials=one";
    for (change, is_new) in [
        ("urls=u to=a@x severity=3 repeat=60", false),
        ("urls=v to=a@x", true),
        ("urls=u to=a@x,b@x", true),
        ("urls=u to=a@x credentials=two", true),
    ] {
        let mut replica = monitored(&format!("{LOST}1 {mail} urls=u to=a@x"), 197);
        let before = replica.state.receivers().get("r").unwrap().as_ref().clone();
        super::incidents::received(&mut replica, "r");
        let reply = replica.run_line(&format!("{mail} replace {change}"));
        assert!(!reply.starts_with("rejected"), "{change}: {reply}");
        assert_eq!(
            replica.state.incidents().waiting(ReceiverSet::of(&before)),
            u64::from(is_new),
            "{change}"
        );
        let late = replica.run_line(&format!("deliveries r id={} as=internal", before.id));
        assert_eq!(late.starts_with("rejected"), is_new, "{change}: {late}");
    }
}

#[test]
fn an_acknowledgement_outlasts_a_maintenance_unless_the_cluster_was_heard() {
    let note = |during: &str, end| {
        let script =
            format!("{LOST}200 ack 1 note=mine\n210 attributes a maintenance=30000{during}");
        let replica = monitored(&script, end);
        let open = replica.state.incidents().open().next().unwrap();
        assert_eq!(open.id, 2);
        open.acknowledgement().map(|it| it.details.note().unwrap_or_default().to_owned())
    };
    assert_eq!(note("", 560).as_deref(), Some("mine"));
    assert_eq!(note("\n220 heartbeat a/s every=3600", 560), None);
}

#[test]
fn an_end_without_a_recovery_has_its_cause() {
    let script = format!(
        "{LOST}200 attributes a muted=yes until=15600 reason=moving\n\
         270 attributes a maintenance=18000\n310 attributes a tier=test"
    );
    expect!["incident 1 (cluster a) ends without a recovery after 2h19m: the cluster is silenced for 1h: moving"]
    .assert_eq(&ends(&monitored(&script, 311)).join("\n"));
}

#[test]
fn the_end_of_a_failing_receiver_says_whether_it_was_removed() {
    for (line, why) in [("receiver-retry r", "works again"), ("receiver-remove r", "was removed")] {
        let mut replica = monitored("1 receiver r kind=slack urls=u", 1);
        let id = replica.state.receivers().get("r").unwrap().id;
        for line in [&format!("deliveries r disable id={id} as=internal"), line] {
            replica.run_line(line);
            evaluate(&mut replica, 1);
        }
        assert!(ends(&replica)[0].ends_with(&format!(": the receiver {why}")), "{line}");
    }
}

#[test]
fn another_license_that_ends_soon_is_announced_with_its_own_date() {
    let replica =
        monitored("1 activate code=b expires=864000\n2 activate code=c expires=950400", 3);
    let problems =
        replica.state.incidents().iter().map(|it| (it.is_open(), event_sentence(it.problem())));
    let expected = [(false, 11), (true, 12)].map(|(is_open, day)| {
        let at = format!("1970-01-{day}T00:00:00Z");
        (is_open, format!("the license ends in less than 14 days, at {at}: renew it"))
    });
    assert_eq!(problems.collect::<Vec<_>>(), expected);
}
