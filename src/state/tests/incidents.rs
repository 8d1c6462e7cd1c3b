//! Which incidents the problems of clusters open, and what receivers then get.

use std::fmt::Write as _;

use muster_proto::muster::log::v1::{
    Caller, Command, FleetEventKind, Internal, caller::Who, command::Kind,
};

use super::ScriptReplica;
use super::monitoring::{evaluate, monitored, monitored_at};
use crate::fleet::notifications::dispatcher::Dispatcher;
use crate::fleet::notifications::message::{Message, Notice};
use crate::state::incidents::{IncidentExt as _, UpdateExt};
use crate::state::monitoring::events::kind_name;
use crate::state::{LogTime, State, level};

/// Each incident with the minutes and types of its updates.
fn timelines(replica: &ScriptReplica) -> Vec<String> {
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    let timelines = loaded.incidents().iter().map(|incident| {
        let events = incident.updates.iter().map(UpdateExt::event);
        let events =
            events.map(|it| format!("{} {}", it.time_us / 60_000_000, kind_name(it.kind())));
        let events = events.collect::<Vec<_>>().join(", ");
        format!("{} {:?}: {events}", incident.subject, incident.severity())
    });
    timelines.collect()
}

/// Everything that a receiver gets within a minute, if it accepts all messages.
fn received(replica: &mut ScriptReplica, name: &str) -> Vec<String> {
    let (mut dispatcher, mut lines) = (Dispatcher::default(), Vec::new());
    let list = |notices: &[Notice]| match notices {
        [one] => format!("{} {}", kind_name(one.event().kind()), one.event().subject),
        all => format!("{} incidents, first {}", all.len(), all[0].event().subject),
    };
    for _ in 0..60 {
        replica.now += 1;
        let (state, now) = (replica.state.clone(), LogTime(replica.now * 1_000_000));
        let receiver = state.receivers().get(name).unwrap();
        for delivery in dispatcher.plan(&state, receiver, now).deliveries {
            lines.extend(delivery.messages.iter().map(|message| match message {
                Message::Events(notices) | Message::Digest(notices) => list(notices),
                Message::Page { action, notices, .. } => format!("{action:?} {}", list(notices)),
                Message::Reminder { notices, .. } => format!("reminder {}", list(notices)),
                Message::Alerts(_) | Message::SignOfLife | Message::Test(_) => unreachable!(),
            }));
            let record = dispatcher.finish((&state, receiver), &delivery, &Ok(()), now);
            replica.apply(&Command {
                caller: Some(Caller { who: Some(Who::Internal(Internal::LicenseServer.into())) }),
                kind: Some(Kind::RecordDeliveries(record)),
                ..Command::default()
            });
        }
    }
    lines
}

const PAYROLL: &str = "1 add a x secret=s\n1 attributes a tier=production\n1 heartbeat a/s\n";

#[test]
fn a_receiver_that_joins_at_the_escalation_gets_the_end() {
    let receivers = "1 receiver all urls=u secret=k\n1 receiver pager urls=u secret=k severity=3";
    let mut replica =
        monitored(&format!("{PAYROLL}{receivers}\n200 ack 1\n210 heartbeat a/s"), 211);
    let end = ["ClusterLost a", "IncidentAcknowledged a", "ClusterRecovered a"];
    assert_eq!(received(&mut replica, "pager"), end);
    assert_eq!(received(&mut replica, "all"), [&["ClusterMissing a"][..], &end].concat());
    assert_eq!(received(&mut replica, "all"), [""; 0], "a new leader repeats nothing");
}

#[test]
fn muting_resolves_an_incident_and_its_end_opens_a_new_one() {
    let replica = monitored(&format!("{PAYROLL}140 attributes a muted=yes until=15000"), 251);
    let expected =
        ["a Warning: 136 ClusterMissing, 140 IncidentResolved", "a Critical: 250 ClusterLost"];
    assert_eq!(timelines(&replica), expected);
    let mut events = replica.state.fleet().monitoring().events().of_cluster("a");
    assert!(events.any(|it| it.kind() == FleetEventKind::ClusterLost && it.suppressed == "muted"));
}

#[test]
fn a_corrected_tier_escalates_and_needs_a_new_acknowledgement() {
    let script = "1 add a x secret=s\n1 heartbeat a/s\n200 ack 1\n201 attributes a tier=production";
    let replica = monitored(script, 202);
    let expected = "a Critical: 136 ClusterMissing, 196 ClusterLost, 200 IncidentAcknowledged, 201 ClusterLost";
    assert_eq!(timelines(&replica), [expected]);
    assert_eq!(replica.state.incidents().get(1).unwrap().acknowledgement(), None);
}

#[test]
fn a_cluster_that_is_never_heard_is_an_incident() {
    let replica = monitored("1 add a x secret=s\n300 heartbeat a/s", 301);
    assert_eq!(timelines(&replica), ["a Warning: 196 ClusterSilent, 300 ClusterFirstHeartbeat"]);
}

#[test]
fn a_crash_loop_is_an_incident_and_teaches_no_interval() {
    let mut script = "1 add a x secret=s".to_owned();
    (1..=12).for_each(|minute| write!(script, "\n{minute} heartbeat a/s").unwrap());
    let expected = "a Warning: 9 ClusterRestarting, 22 IncidentResolved";
    assert_eq!(timelines(&monitored(&script, 72)), [expected]);
    let configured = script.replacen('\n', "\n1 attributes a interval=60\n", 1);
    assert_eq!(timelines(&monitored(&configured, 13)), [""; 0]);
}

#[test]
fn a_heartbeat_from_a_disconnected_region_ends_its_excuse() {
    let members = "2 evaluate members=eu/x+!,us/y+,ap/z+ as=internal";
    let start = format!("{PAYROLL}1 attributes a region=eu\n1 add b x secret=s\n{members}");
    let of_a = |script: &str| {
        let mut all = timelines(&monitored(script, 260));
        all.retain(|it| it.starts_with("a "));
        all
    };
    assert_eq!(of_a(&start), ["a Critical: 256 ClusterUnobserved"]);
    let heard = format!("{start}\n3 heartbeat b/s every=86400 region=eu");
    assert_eq!(of_a(&heard), ["a Critical: 136 ClusterMissing, 196 ClusterLost"]);
}

#[test]
fn a_mass_loss_is_grouped_with_the_critical_cluster_first() {
    let mut script =
        "1 receiver chat kind=slack urls=u\n1 receiver pager kind=pagerduty urls=u".to_owned();
    for number in 0..30 {
        write!(script, "\n1 add c{number} x secret=s\n1 heartbeat c{number}/s").unwrap();
    }
    script.push_str("\n1 attributes c29 tier=production");
    let mut replica = monitored(&script, 140);
    let pages = received(&mut replica, "pager");
    assert_eq!(pages.len(), 12, "the fleet, ten clusters, and the others: {pages:#?}");

    let mut replica = monitored(&script, 197);
    assert_eq!(received(&mut replica, "chat"), ["31 incidents, first "], "the fleet");
    received(&mut replica, "pager");
    for number in 0..30 {
        replica.run_line(&format!("heartbeat c{number}/s"));
    }
    assert_eq!(received(&mut replica, "chat"), ["30 incidents, first c29"]);
    let ends = received(&mut replica, "pager");
    assert!(ends.iter().all(|it| it.starts_with("Resolve")), "{ends:#?}");
    assert_eq!(ends.len(), 12, "eleven warnings, and the critical page: {ends:#?}");
}

#[test]
fn reminders_end_with_the_acknowledgement() {
    let script = format!("{PAYROLL}1 receiver chat kind=slack urls=u repeat=600");
    let mut replica = monitored(&script, 197);
    assert_eq!(received(&mut replica, "chat"), ["ClusterLost a"]);
    replica.now += 600;
    assert_eq!(received(&mut replica, "chat"), ["reminder ClusterLost a"]);
    replica.run_line("ack 1 note=repairing");
    replica.now += 600;
    assert_eq!(received(&mut replica, "chat"), ["IncidentAcknowledged a"]);
}

#[test]
fn problems_of_level_2_are_delivered_and_become_incidents() {
    let mut replica = monitored_at(2, &format!("{PAYROLL}1 receiver ops urls=u secret=k"), 197);
    assert_eq!(replica.state.open_incidents().map(|it| it.id).collect::<Vec<_>>(), [0]);
    assert_eq!(received(&mut replica, "ops"), ["ClusterMissing a", "ClusterLost a"]);
    replica.state.raise_level(level::NEWEST);
    replica.now -= 59;
    evaluate(&mut replica, 1);
    replica.run_line("heartbeat a/s");
    assert_eq!(received(&mut replica, "ops"), ["ClusterLost a", "ClusterRecovered a"]);
}

#[test]
fn a_muted_cluster_that_was_lost_at_level_2_has_a_downtime() {
    let mut replica = monitored_at(2, &format!("{PAYROLL}1 attributes a muted=yes"), 197);
    replica.state.raise_level(level::NEWEST);
    evaluate(&mut replica, 1);
    let downtimes = replica.state.fleet().get("a").unwrap().health.downtimes().unwrap();
    assert_eq!(downtimes.periods[0].start_us / 60_000_000, 61);
}

#[test]
fn disruptions_are_known_at_both_levels() {
    for (region, regions, is_fleet) in [("us", &["eu"][..], false), ("eu", &[], true)] {
        let mut script = format!("1 add a x secret=s\n1 heartbeat a/s every=86400 region={region}");
        for number in 0..10 {
            write!(script, "\n1 add c{number} x secret=s").unwrap();
            write!(script, "\n1 heartbeat c{number}/s every=60 region=eu").unwrap();
        }
        for level in [2, level::NEWEST] {
            let state = monitored_at(level, &script, 4).state;
            assert_eq!(state.is_fleet_disrupted(), is_fleet, "{level} {region}");
            assert!(is_fleet || state.disrupted_regions().eq(regions.iter().copied()), "{level}");
        }
    }
}
