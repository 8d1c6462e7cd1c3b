//! Which heartbeats may wait for others before they are written.

use muster_state::LogTime;

use super::monitored;
use crate::ScriptLine;

/// Whether `next` is routine at this many seconds after `previous`, in a fleet that is evaluated meanwhile.
fn is_routine(previous: &str, seconds: u64, next: &str) -> bool {
    let script = format!(
        "1 add a x secret=s
         1 heartbeat a/s {previous}
         2 heartbeat a/s {previous}"
    );
    let replica = monitored(&script, 2 + seconds / 60);
    let fleet = replica.state.fleet();
    let heartbeat = ScriptLine::parse(next).heartbeat("a/s");
    let now = LogTime::from_micros((120 + seconds) * 1_000_000);
    replica.state.evaluator().is_routine(fleet.get("a").unwrap(), &heartbeat, now)
}

#[test]
fn only_the_repeated_report_of_a_working_cluster_is_routine() {
    assert!(is_routine("every=60", 60, "every=60"));

    for (situation, previous, seconds, next) in [
        ("a failure", "every=60", 60, "every=60 problem=broken"),
        ("its confirmation", "every=60 problem=broken", 60, "every=60 problem=broken"),
        ("a recovery", "every=60 problem=broken", 60, "every=60"),
        ("a new warning", "every=60", 60, "every=60 warning=expires"),
        ("another region", "every=60", 60, "every=60 region=eu"),
        ("the return of a silent agent", "every=60", 600, "every=60"),
        ("a short interval", "every=10", 10, "every=10"),
        ("a new agent", "", 60, "every=60"),
        ("pachd", "every=60", 60, ""),
    ] {
        assert!(!is_routine(previous, seconds, next), "{situation}");
    }
}
