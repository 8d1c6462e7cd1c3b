use muster_state::{LogTime, invariants};

use super::ScriptReplica;

#[test]
fn clock_reset_moves_times_back() {
    const DAY: u64 = 86_400;
    let mut replica = ScriptReplica::default();
    for line in [
        "activate code=a expires=25920000",
        "at=100 add early grpc://early:1650 secret=s",
        "at=200 heartbeat early/s",
        "add late grpc://late:1650 secret=s",
        "at=34560000 heartbeat late/s",
    ] {
        replica.run_line(line);
    }
    let wrong = replica.state.clone();
    assert_eq!(replica.run_line("show").lines().next(), Some("license=EXPIRED enterprise=NONE"));

    let now = 2 * DAY;
    let reset = wrong.clone().with_clock_at(LogTime::from_seconds(now)).unwrap();
    assert_eq!(invariants::first_broken(&reset), None);
    assert_eq!(reset.time(), LogTime::from_seconds(now));
    replica.state = reset;
    replica.now = now;
    let shown = replica.run_line("show");
    assert!(shown.starts_with("license=ACTIVE"), "{shown}");
    assert!(shown.contains("created=100 heartbeat=200"), "{shown}");
    assert!(shown.contains("created=200 heartbeat=172800"), "{shown}");
    let later = LogTime::MAX;
    assert_eq!(wrong.clone().with_clock_at(later).unwrap().digest(), wrong.digest());
}
