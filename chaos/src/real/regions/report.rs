//! The report about the scenarios, in Markdown. `tests/bench/figures.py` reads its first table.

use std::fmt::Write as _;

use super::network::{Layout, REGIONS};
use super::observation::SystemResult;
use super::scenarios::{ScenarioResult, Traffic};
use super::workload::RegionResult;

pub(super) fn render(layout: &Layout, results: &[ScenarioResult]) -> String {
    let mut page = String::new();
    // Writing to a string cannot fail.
    let _written = write_report(&mut page, layout, results);
    page
}

fn write_report(
    page: &mut String,
    layout: &Layout,
    results: &[ScenarioResult],
) -> std::fmt::Result {
    let Layout { replicas, round_trips: [ab, ac, bc] } = layout;
    let majorities = [0, 1, 2].map(|region| layout.majority_ms(region).to_string()).join(" / ");
    writeln!(
        page,
        "{replicas} replicas; round trips a-b {ab} ms, a-c {ac} ms, b-c {bc} ms; to the nearest \
         majority {majorities} ms. Cells have the regions {}. A time with > had not ended.\n",
        REGIONS.join(" / ")
    )?;

    writeln!(
        page,
        "| fault | system | without service, s | median latency, ms | elections | lost writes | stale reads |\n|{}",
        " --- |".repeat(7)
    )?;
    for result in results {
        let fault = result.scenario.description();
        writeln!(page, "| {fault} | Muster | {} |", row(&result.muster))?;
        match &result.etcd {
            Some(Ok(etcd)) => writeln!(page, "| {fault} | etcd | {} |", row(etcd))?,
            Some(Err(why)) => writeln!(page, "| {fault} | etcd | failed: {why} | | | | |")?,
            None => {}
        }
    }

    let regions = || results.iter().flat_map(|result| &result.muster.regions);
    let writes: usize = regions().map(|region| region.writes).sum();
    let reads: usize = regions().map(|region| region.reads).sum();
    writeln!(page, "\nChecked in Muster: {writes} acknowledged writes and {reads} reads.")?;
    results.iter().flat_map(|result| &result.traffic).try_for_each(|it| write_traffic(page, it))
}

fn row(system: &SystemResult) -> String {
    let cell = |value: fn(&RegionResult) -> String| {
        system.regions.iter().map(value).collect::<Vec<_>>().join(" / ")
    };
    [
        cell(time_without_service),
        cell(|region| region.median_latency.as_millis().to_string()),
        system.elections.to_string(),
        cell(|region| region.lost_writes.to_string()),
        cell(|region| region.stale_reads.to_string()),
    ]
    .join(" | ")
}

fn time_without_service(region: &RegionResult) -> String {
    let seconds = region.unavailable.as_secs_f64();
    if region.has_recovered { format!("{seconds:.1}") } else { format!(">{seconds:.0}") }
}

fn write_traffic(page: &mut String, traffic: &Traffic) -> std::fmt::Result {
    writeln!(page, "One disk write takes {:.1?}.", traffic.disk_write)?;
    let heartbeats = traffic.heartbeats_per_second.max(1);
    writeln!(
        page,
        "\nBytes that Muster sends to other regions, without TLS and TCP, at {heartbeats} heartbeats \
         per second:\n\n| replica | per second without requests | in addition per heartbeat |\n|{}",
        " --- |".repeat(3)
    )?;
    for (at, (idle, busy)) in traffic.idle.iter().zip(&traffic.with_heartbeats).enumerate() {
        let region = REGIONS.get(Layout::region_of(at)).copied().unwrap_or_default();
        writeln!(
            page,
            "| r{at} in {region} | {idle} | {} |",
            busy.saturating_sub(*idle) / heartbeats
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::scenarios::Scenario;
    use super::*;

    fn system(has_recovered: bool) -> SystemResult {
        let unavailable = Duration::from_millis(if has_recovered { 1300 } else { 29_000 });
        let region =
            RegionResult { unavailable, has_recovered, writes: 1, reads: 1, ..Default::default() };
        SystemResult { elections: 1, regions: vec![region] }
    }

    #[test]
    fn a_failure_of_etcd_is_reported_and_only_one_of_muster_fails_the_test() {
        let result = |muster, etcd| ScenarioResult {
            scenario: Scenario::Partition,
            muster,
            etcd: Some(etcd),
            traffic: None,
        };
        let results = [
            result(system(true), Ok(system(false))),
            result(system(true), Err("no leader".into())),
        ];
        assert!(results.iter().all(ScenarioResult::is_correct));
        let page = render(&Layout::new(3, &[1; 3]).unwrap(), &results);
        for cells in ["| Muster | 1.3 |", "| etcd | >29 |", "| etcd | failed: no leader |"] {
            assert!(page.contains(cells), "{page}");
        }

        assert!(!result(system(false), Ok(system(true))).is_correct());
    }
}
