//! Incidents about replicas, the comparison of states, and alarms that have reached nobody.

use expect_test::expect;
use muster_log::command::Kind;
use muster_log::{Command, DeliveryResult};
use muster_notifications::dispatcher::Dispatcher;
use muster_notifications::message::SendError;
use muster_state::monitoring::sentences::event_sentence;
use muster_state::notifications::urls_of;

use super::{ScriptReplica, command, format_reply};

fn run(replica: &mut ScriptReplica, script: &str) {
    for line in script.lines() {
        assert_eq!(replica.run_line(&format!("{line} as=internal")), "done", "{line}");
    }
}

#[test]
fn problems_open_and_end_incidents() {
    let mut replica = ScriptReplica::default();
    run(
        &mut replica,
        "at=10 problems lasting=one replica=a
         problems lasting=one replica=a
         problems lasting=all severity=3
         problems lasting=ldap connector=company severity=3
         at=20 problems removed=one ended=all
         problems ended=unknown",
    );
    let events = replica.state.events().after(0);
    let sentences: Vec<String> = events.map(|event| event_sentence(event)).collect();
    expect![[r#"
        replica a: repair it
        repair it
        nobody can sign in through the connector company
        incident 2 (replica problem) is resolved after 10s: the problem has ended
        incident 1 (replica problem a) ends without a recovery after 10s: the replica was removed"#]]
    .assert_eq(&sentences.join("\n"));
}

#[test]
fn the_commands_need_their_feature_level() {
    for line in ["problems lasting=one as=internal", "compare-states as=internal"] {
        let reply = ScriptReplica::at_level(4).run_line(line);
        assert_eq!(reply, "rejected: COMMAND_INCOMPLETE feature level 5");
    }
}

#[test]
fn the_state_of_a_comparison_outlasts_later_entries_for_some_seconds() {
    let mut replica = ScriptReplica::default();
    run(&mut replica, "at=10 compare-states\ncompare-states");
    let digest = replica.state.digest();

    run(&mut replica, "at=20 problems lasting=one");
    let copy = replica.state.to_compare().unwrap();
    assert_eq!(copy.digest(), digest);
    assert!(copy.to_compare().is_none(), "copies must not form a chain");

    run(&mut replica, "at=21 problems ended=one");
    assert!(replica.state.to_compare().is_none());
}

/// Delivers what is due a minute later with this result. Returns the messages as text.
fn deliver(replica: &mut ScriptReplica, name: &str, result: &Result<(), SendError>) -> String {
    replica.now += 61;
    let term = replica.state.monitoring().outages().term();
    run(replica, &format!("evaluate term={term}"));
    let state = replica.state.clone();
    let receiver = state.receivers().get(name).unwrap();

    let mut dispatcher = Dispatcher::new(None);
    let mut sent = Vec::new();
    for delivery in dispatcher.plan(&state, receiver, state.time()).deliveries {
        let mut record = dispatcher.finish(&state, receiver, &delivery, result, state.time());
        let error = result.as_ref().err().map_or("", SendError::text).to_owned();
        record.result =
            Some(DeliveryResult { url: urls_of(receiver)[0].clone(), error, time_us: 0 });
        let kind = Some(Kind::RecordDeliveries(record));
        let reply = replica.apply(&Command { kind, ..command("evaluate as=internal") });
        assert_eq!(format_reply(&reply), "done");
        sent.push(format!("{:?}", delivery.messages));
    }
    sent.concat()
}

/// A critical incident about `first`, whose mail has got this error.
fn after_failed_mail(error: SendError) -> ScriptReplica {
    let mut replica = ScriptReplica::default();
    run(
        &mut replica,
        "at=10 receiver mail kind=email urls=smtp://a from=m@a.example to=ops@a.example
         receiver dog kind=watchdog urls=http://a repeat=60
         evaluate term=1",
    );
    assert_eq!(deliver(&mut replica, "dog", &Ok(())), "[SignOfLife]");
    run(&mut replica, "problems lasting=first replica=first severity=3");
    assert!(deliver(&mut replica, "mail", &Err(error)).contains("first"));
    replica
}

#[test]
fn a_recipient_that_accepts_mail_again_gets_what_was_skipped() {
    for (error, is_repeated) in [
        (SendError::Undeliverable("550".to_owned()), true),
        (SendError::Refused("554".to_owned()), false),
    ] {
        let mut replica = after_failed_mail(error);
        assert_eq!(deliver(&mut replica, "mail", &Ok(())), "");

        run(&mut replica, "problems lasting=second replica=second");
        assert!(deliver(&mut replica, "mail", &Ok(())).contains("second"));
        assert_eq!(deliver(&mut replica, "mail", &Ok(())).contains("first"), is_repeated);
        assert_eq!(deliver(&mut replica, "mail", &Ok(())), "");
    }
}

#[test]
fn a_new_leader_tries_a_refused_recipient_again() {
    let mut replica = after_failed_mail(SendError::Undeliverable("relaying denied".to_owned()));
    run(&mut replica, "evaluate term=2");
    assert!(deliver(&mut replica, "mail", &Ok(())).contains("first"));
}

#[test]
fn the_watchdog_gets_nothing_until_somebody_knows_of_a_critical_alarm() {
    let mut replica = after_failed_mail(SendError::unavailable("timeout"));
    assert_eq!(deliver(&mut replica, "dog", &Ok(())), "");
    assert!(deliver(&mut replica, "mail", &Ok(())).contains("first"));
    assert_eq!(deliver(&mut replica, "dog", &Ok(())), "[SignOfLife]");

    let mut replica = after_failed_mail(SendError::Undeliverable("550".to_owned()));
    assert_eq!(deliver(&mut replica, "dog", &Ok(())), "");
    run(&mut replica, "ack 1");
    assert_eq!(deliver(&mut replica, "dog", &Ok(())), "[SignOfLife]");
}

#[test]
fn of_two_simultaneous_restart_leases_only_the_first_is_granted() {
    let mut replica = ScriptReplica::default();
    run(&mut replica, "restart-lease eu number=1");
    let second = replica.run_line("restart-lease us number=1 as=internal");
    assert_eq!(second, "rejected: VERSION_DIFFERS restart lease");
    assert_eq!(replica.state.restart_lease().unwrap().holder, "eu");

    run(&mut replica, "restart-lease us number=2");
    assert_eq!(replica.state.restart_lease().unwrap().holder, "us");

    let early = ScriptReplica::at_level(8).run_line("restart-lease eu number=1 as=internal");
    assert_eq!(early, "rejected: COMMAND_INCOMPLETE feature level 9");
}
