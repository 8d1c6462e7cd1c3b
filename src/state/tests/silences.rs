//! Overlapping silences. The times of lines are minutes, and ends are seconds.

use muster_state::fleet::health::timeline::Liveness;
use muster_state::{State, level, limits};

use super::ScriptReplica;
use super::monitoring::monitored_at;

/// The cluster `a` gets an incident at minute 136, unless it is silenced.
fn run_at(level: u32, script: &str, end: u64) -> ScriptReplica {
    monitored_at(
        level,
        &format!("1 add a x secret=s\n1 add b x secret=s\n1 heartbeat a/s\n{script}"),
        end,
    )
}

fn openings(replica: &ScriptReplica) -> Vec<u64> {
    let of_cluster = replica.state.incidents().iter().filter(|it| it.subject == "a");
    of_cluster.map(|it| it.opened().as_seconds() / 60).collect()
}

fn ends(state: &State) -> Vec<(String, u64)> {
    let fleet = state.fleet();
    let silences = state.evaluator().immediate_silences(fleet.get("a").unwrap(), state.time());
    silences.iter().map(|it| (it.name.clone(), it.record().end().as_seconds())).collect()
}

#[test]
fn a_cluster_is_silenced_until_its_last_silence_ends() {
    let forms = |name: &str, end: u64| {
        [
            format!("silence {name} a end={end}"),
            format!("silence {name} a end={end} muting=yes"),
            format!("attributes a maintenance={end} name={name}"),
            format!("maintenance {name} end={end} muting=yes"),
        ]
    };
    for long in forms("long", 160 * 60) {
        for short in forms("short", 140 * 60) {
            let replica = run_at(level::NEWEST, &format!("100 {long}\n101 {short}"), 197);
            // The first heartbeat after the end at minute 160 is missing by then.
            assert_eq!(openings(&replica), [196], "{long}, {short}");
            assert_eq!(replica.state.fleet().get("a").unwrap().attributes, None);
        }
    }
}

#[test]
fn each_author_has_an_own_silence_of_a_name() {
    let of_two = |level| {
        let mut replica = run_at(level, "2 silence m a end=9000 author=ann", 2);
        replica.run_line("silence m a end=600 author=bob");
        replica.run_line("silence m a end=700 author=bob");
        ends(&replica.state).into_iter().map(|(_, end)| end).collect::<Vec<_>>()
    };
    assert_eq!(of_two(level::NEWEST), [9000, 700]);
    assert_eq!(of_two(10), [700]);
}

#[test]
fn only_a_maintenance_makes_downtime_planned() {
    for (silence, is_planned) in [
        ("silence s a end=9600", true),
        ("silence s a end=9600 muting=yes", false),
        ("maintenance s end=9600 muting=yes", false),
        ("maintenance s a end=9600 muting=yes", false),
    ] {
        let replica = run_at(level::NEWEST, &format!("2 {silence}"), 142);
        let cluster = replica.state.fleet().get("a").unwrap();
        let last = cluster.health.timeline().periods.last().unwrap();
        assert_eq!(
            (Liveness::of(last), last.is_planned),
            (Liveness::Absent, is_planned),
            "{silence}"
        );
        assert_eq!(cluster.is_muted(), !is_planned, "{silence}");
        assert!(replica.state.incidents().open().all(|it| it.subject != "a"), "{silence}");
    }
}

#[test]
fn a_change_of_an_outdated_silence_changes_nothing() {
    let mut replica = run_at(level::NEWEST, "2 silence s a end=600\n2 silence s b end=700", 2);
    assert!(replica.run_line("silence s a b was=600 end=900").starts_with("rejected"));
    assert_eq!(ends(&replica.state), [("s".to_owned(), 600)]);
    assert_eq!(replica.run_line("silence s a was=600"), "done");
    assert_eq!(ends(&replica.state), []);
}

#[test]
fn stored_silences_survive_the_finalization() {
    let script = "2 attributes a maintenance=600 name=move\n2 attributes a muted=yes";
    let mut replica = run_at(8, script, 2);
    assert!(replica.run_line("silence s a end=300").starts_with("rejected"));

    let mut state = replica.state.clone();
    state.raise_level(9);
    let loaded = State::from_records(state.records()).unwrap();
    assert_eq!(ends(&loaded), [("move".to_owned(), 600), (String::new(), 0)]);
}

#[test]
fn at_the_limit_a_redundant_silence_makes_room() {
    let mut replica =
        run_at(level::NEWEST, "2 attributes a muted=yes until=200\n2 silence long a end=9000", 2);
    for number in 0..limits::CLUSTER_SILENCES_MAX {
        assert_eq!(replica.run_line(&format!("silence s{number} a end=300")), "done");
    }
    let ends = ends(&replica.state);
    assert_eq!(ends.len(), limits::CLUSTER_SILENCES_MAX);
    assert_eq!(ends[..2], [(String::new(), 200), ("long".to_owned(), 9000)]);
}

#[test]
fn a_permanent_silence_has_a_name_and_an_author_and_is_no_maintenance() {
    let permanent = "silence m a end=0 muting=yes author=bob";
    assert!(run_at(11, "", 2).run_line(permanent).starts_with("rejected"));

    let mut replica = run_at(level::NEWEST, "2 silence m a end=9000 author=ann", 2);
    assert!(replica.run_line("silence m a end=0 author=bob").starts_with("rejected"));
    assert_eq!(replica.run_line(permanent), "done");
    assert_eq!(ends(&replica.state), [("m".to_owned(), 9000), ("m".to_owned(), 0)]);
    assert!(replica.state.fleet().get("a").unwrap().is_muted());
}
