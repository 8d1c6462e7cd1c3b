//! The history of access in digests, and after a wrong clock.

use muster_log::record::Kind;
use muster_state::{LogTime, State, level};

use super::World;

/// Enough changes for a compressed block, and some more.
fn record_changes(world: &mut World, at: u64) {
    for number in 0..70 {
        world.run_line(&format!("access-facts lab for=user:{at}-{number} as=internal at={at}"));
    }
}

/// The same state, as a compressor would store it that finds no repetitions.
fn with_other_compressor(state: &State) -> State {
    let records = state.records().map(|mut record| {
        let Some(Kind::Management(records)) = &mut record.kind else { return record };
        for block in records.history_parts.iter_mut().filter_map(|part| part.block.as_mut()) {
            let plain = lz4_flex::block::decompress_size_prepended(&block.compressed).unwrap();
            // The size, and then one sequence of literals with its length.
            let mut bytes = u32::try_from(plain.len()).unwrap().to_le_bytes().to_vec();
            let rest = plain.len() - 15;
            bytes.push(0xf0);
            bytes.extend(std::iter::repeat_n(0xff, rest / 255));
            bytes.push(u8::try_from(rest % 255).unwrap());
            bytes.extend(plain);
            block.compressed = bytes.into();
        }
        record
    });
    State::from_records(records).unwrap()
}

#[test]
fn from_level_14_the_digest_does_not_depend_on_the_compressor() {
    for (level, is_equal) in [(13, false), (14, true)] {
        let mut world = World::at_level(level);
        record_changes(&mut world, 1_000);
        let state = &world.replica.state;
        let other = with_other_compressor(state);
        let changes = |state: &State| {
            state.management().history().get("lab").unwrap().changes().collect::<Vec<_>>()
        };
        assert_eq!(changes(&other), changes(state));
        assert_eq!(other.digest() == state.digest(), is_equal, "level {level}");
    }
}

#[test]
fn a_reset_of_the_clock_leaves_no_change_in_the_future_and_admits_the_gap() {
    let mut world = World::at_level(level::NEWEST);
    record_changes(&mut world, 1_000);
    let last_right_time = world.replica.state.management().history().recorded();
    record_changes(&mut world, 9_000_000);

    let now = LogTime::from_seconds(50_000);
    let reset = world.replica.state.clone().with_clock_at(now).unwrap();
    let history = reset.management().history();
    let times: Vec<_> = history.get("lab").unwrap().changes().map(|it| it.time()).collect();
    assert!(times.len() == 140 && times.is_sorted() && times[69] == last_right_time);
    assert_eq!((times[70], times[139], history.recorded()), (now, now, now));
    let gap = history.unrecorded().last().unwrap();
    assert_eq!((gap.after(), gap.until()), (last_right_time, now));
}
