//! Progress output, and the final report in Markdown.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clap::ValueEnum as _;

use super::RealArgs;
use super::capabilities::Capability;
use super::faults::FaultKind;
use super::test_run::{FaultResult, RunResult};
use crate::history::TestResult;
use crate::report::print_line;

pub(super) fn print_missing(missing: &[(Capability, String)]) {
    for (ability, why) in missing {
        print_line(format_args!("NOT SUPPORTED ON THIS MACHINE: {ability:?}: {why}"));
    }
}

pub(super) fn print_fault(struck: &FaultResult) {
    let FaultResult { kind, longest_outage: silence, recovery, unavailable, failed } = struck;
    print_line(format_args!(
        "{:<55} {:>6} ms without service, recovered {:>6} ms after the end, {unavailable} \
         unavailable, {failed} failed",
        kind.description(),
        silence / 1000,
        recovery / 1000,
    ));
}

pub(super) fn render(outcome: &RunResult, args: &RealArgs) -> String {
    let mut page = String::new();
    // Writing to a string cannot fail.
    let _written = write_report(&mut page, outcome, args);
    page
}

fn write_report(page: &mut String, outcome: &RunResult, args: &RealArgs) -> std::fmt::Result {
    let RealArgs { replicas, seconds, seed, only, .. } = args;
    let faults = outcome.faults.len();
    let checked = outcome.checked.clone().unwrap_or_default();
    let stale = checked.stale_reads.len();
    let wrong = checked.misplaced_writes.len();

    let names =
        only.iter().filter_map(|kind| Some(kind.to_possible_value()?.get_name().to_owned()));
    let names = names.collect::<Vec<_>>().join(",");
    let only = if names.is_empty() { names } else { format!(" --only {names}") };
    writeln!(
        page,
        "    muster-chaos real --replicas {replicas} --seconds {seconds} --seed {seed}{only}\n"
    )?;

    writeln!(page, "| | |\n| --- | --- |")?;
    writeln!(page, "| faults injected | {faults} |")?;
    writeln!(page, "| writes acknowledged | {} |", outcome.writes)?;
    writeln!(page, "| reads with a response | {} |", outcome.reads)?;
    writeln!(page, "| attempts with unknown outcome | {} |", checked.with_unknown_outcome)?;

    let lost = checked.lost_writes;
    let twice = checked.duplicate_writes;
    writeln!(page, "| keys with a lost acknowledged write | {lost} |")?;
    writeln!(page, "| keys with a write that was applied twice | {twice} |")?;
    writeln!(
        page,
        "| other keys whose responses differ from the replay of the log | {} |",
        checked.replay_failures.len() - lost - twice
    )?;
    writeln!(page, "| stale reads | {stale} |")?;
    writeln!(page, "| writes with a lower index than an earlier response | {wrong} |")?;
    writeln!(
        page,
        "| keys without a valid order (search, without log indexes) | {} |",
        checked.search_failures.len()
    )?;
    let certificate = &checked.undecided.0;
    let search = &checked.undecided.1;
    writeln!(
        page,
        "| undecided keys (certificate, search) | {}, {} |",
        certificate.len(),
        search.len()
    )?;

    let equal = outcome.digests.iter().all(|one| Some(one) == outcome.digests.first());
    let equal = if outcome.digests.is_empty() {
        "not compared"
    } else if equal {
        "equal"
    } else {
        "DIFFERENT"
    };
    writeln!(page, "| final states of the replicas | {equal} |")?;
    writeln!(page, "| other errors | {} |", outcome.errors.len())?;
    let verdict = match outcome.result() {
        TestResult::Passed => "passed",
        TestResult::Failed => "FAILED",
        TestResult::Undecided => "UNDECIDED",
    };
    writeln!(page, "| result | {verdict} |")?;

    for wrong in &outcome.errors {
        writeln!(page, "\nERROR: {wrong}")?;
    }

    write_fault_table(page, outcome)?;
    write_resource_table(page, outcome)?;
    if !outcome.missing.is_empty() {
        writeln!(page, "\n**Not supported on this machine**, and not injected:\n")?;
        for (ability, why) in &outcome.missing {
            let skipped =
                outcome.skipped.iter().filter(|kind| kind.required_capability() == *ability);
            let words: Vec<&str> = skipped.map(|kind| kind.description()).collect();
            let words = if words.is_empty() { "no fault".to_owned() } else { words.join("; ") };
            writeln!(page, "- {ability:?} ({why}): {words}")?;
        }
    }
    Ok(())
}

fn write_resource_table(page: &mut String, outcome: &RunResult) -> std::fmt::Result {
    writeln!(
        page,
        "\n| replica | memory at the start | after {} s of quiet at the end | open files at the start | at the end \
         | uptime at the end |\n|{}",
        outcome.quiet_time.as_secs(),
        " --- |".repeat(6)
    )?;
    let pairs = outcome.resources_at_start.iter().zip(&outcome.resources_at_end);
    for (at, pair) in pairs.enumerate() {
        let (Some(start), Some(end)) = pair else { continue };
        writeln!(
            page,
            "| r{at} | {} MiB | {} MiB | {} | {} | {} s |",
            start.resident_mib,
            end.resident_mib,
            start.open_files,
            end.open_files,
            end.uptime.as_secs()
        )?;
    }
    Ok(())
}

fn write_fault_table(page: &mut String, outcome: &RunResult) -> std::fmt::Result {
    let mut kinds: BTreeMap<FaultKind, Vec<&FaultResult>> = BTreeMap::new();
    for struck in &outcome.faults {
        kinds.entry(struck.kind).or_default().push(struck);
    }

    writeln!(
        page,
        "\n| fault | count | without service: median | p99 | maximum | recovery: maximum | \
         UNAVAILABLE | other failures |\n| --- | --- | --- | --- | --- | --- | --- | --- |"
    )?;
    for (kind, all) in kinds {
        let mut silences: Vec<u64> =
            all.iter().map(|struck| struck.longest_outage / 1000).collect();
        silences.sort_unstable();
        let at = |percent: usize| {
            let place = (silences.len() * percent).div_ceil(100).max(1) - 1;
            silences.get(place).copied().unwrap_or(0)
        };
        let recovery = all.iter().map(|struck| struck.recovery / 1000).max().unwrap_or(0);
        let unavailable: u64 = all.iter().map(|struck| struck.unavailable).sum();
        let failed: u64 = all.iter().map(|struck| struck.failed).sum();

        writeln!(
            page,
            "| {} | {} | {} ms | {} ms | {} ms | {recovery} ms | {unavailable} | {failed} |",
            kind.description(),
            all.len(),
            at(50),
            at(99),
            at(100),
        )?;
    }
    Ok(())
}
