//! What each kind of command costs in a large state. All commands share one log, so a slow one holds back
//! every heartbeat and login. `tests/bench/commands.sh` runs this benchmark.
//!
//! Each kind is applied in all the forms that the pinned logs have. The kinds that take a list, or that
//! end much at once, are also applied at their largest size.

mod largest;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::time::{Duration, Instant};

use muster_log::caller::Who;
use muster_log::{Command, Reply, reply};
use muster_state::{LogTime, State};

use crate::command;
use crate::company::Company;
use crate::pinned_logs::coverage::{command_names, field_number};
use crate::pinned_logs::log::Action;
use crate::pinned_logs::newest_logs;

/// The allocator of the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SLOWEST_SHOWN: usize = 10;
/// A slower command is repeated, and its best time counts, because the machine may have been busy.
const SUSPECT: Duration = Duration::from_millis(1);

/// The longest time of an accepted command of each kind, by its field number.
#[derive(Default)]
struct Costs(BTreeMap<u32, Duration>);

impl Costs {
    fn apply(&mut self, state: &mut State, command: &Command, time: LogTime) -> Reply {
        // As in a replica, readers share the earlier state, so that a change copies what it touches.
        let before = state.clone();
        let run = |state: &mut State| {
            let started = Instant::now();
            let reply = state.apply(command, before.index() + 1, time);
            (started.elapsed(), reply)
        };

        let (mut best, reply) = run(state);
        let Some(number) = field_number(command).filter(|_| is_accepted(&reply)) else {
            return reply;
        };
        let longest = self.0.entry(number).or_default();
        if best > SUSPECT && best > *longest {
            best = best.min(run(&mut before.clone()).0);
        }
        *longest = best.max(*longest);
        reply
    }
}

fn is_accepted(reply: &Reply) -> bool {
    !matches!(reply.kind, Some(reply::Kind::Rejected(_)))
}

fn measure(company: &Company) -> Costs {
    let mut costs = Costs::default();
    let root = command("confirm-restore as=root").caller;
    for entries in newest_logs() {
        let mut state = company.state.clone();
        for entry in entries {
            let Action::Apply(mut command) = entry.action else { continue };
            // Many scripts run without auth, which the company has.
            let who = command.caller.as_ref().and_then(|caller| caller.who.as_ref());
            if matches!(who, Some(Who::Anonymous(_))) {
                command.caller.clone_from(&root);
            }
            costs.apply(&mut state, &command, entry.time);
        }
    }

    for commands in largest::all(company) {
        let mut state = company.state.clone();
        for make in commands {
            let command = make(&state);
            let time = state.time() + Duration::from_secs(1);
            let name = &command_names()[&field_number(&command).unwrap()];
            let reply = costs.apply(&mut state, &command, time);
            assert!(is_accepted(&reply), "{name}: {reply:?}");
        }
    }
    costs
}

/// The median time of an append with a sync, which is what every entry of the log costs anyway.
fn synced_write() -> Duration {
    let path = format!("{}/synced-writes", env!("CARGO_TARGET_TMPDIR"));
    let mut file = File::create(path).unwrap();
    let write = |_| {
        let started = Instant::now();
        file.write_all(&[0; 4096]).unwrap();
        file.sync_data().unwrap();
        started.elapsed()
    };
    let mut times: Vec<Duration> = (0..201).map(write).collect();
    times.sort();
    times[times.len() / 2]
}

#[test]
#[ignore = "a benchmark"]
fn cost_of_each_kind_of_command() {
    let usual = measure(&Company::new(300, 10_000));
    let large = measure(&Company::new(3_000, 100_000));
    let names = command_names();
    let mut missing: Vec<_> = names.iter().collect();
    missing.retain(|(number, _)| !usual.0.contains_key(number) || !large.0.contains_key(number));

    let write = synced_write();
    println!("{} kinds; a synced write takes {write:.2?}", names.len());
    println!("{:28} {:>10} {:>10} {:>7} {:>7}", "command", "usual", "large", "growth", "writes");
    let mut slowest: Vec<_> = large.0.iter().collect();
    slowest.sort_by_key(|(_, time)| std::cmp::Reverse(**time));
    for (number, large) in slowest.into_iter().take(SLOWEST_SHOWN) {
        let usual = usual.0.get(number).copied().unwrap_or_default();
        let growth = large.div_duration_f64(usual);
        let writes = large.div_duration_f64(write);
        println!("{:28} {usual:10.1?} {large:10.1?} {growth:7.1} {writes:7.0}", names[number]);
    }
    assert!(missing.is_empty(), "no such command was accepted: {missing:?}");
}
