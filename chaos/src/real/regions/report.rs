//! The report about the scenarios, in Markdown.

use std::fmt::Write as _;

use super::network::{Layout, REGIONS};
use super::scenarios::{ScenarioResult, SystemResult, Traffic};
use super::workload::RegionResult;

pub(super) fn render(layout: &Layout, results: &[ScenarioResult]) -> String {
    let mut page = String::new();
    // Writing to a string cannot fail.
    let _written = write_report(&mut page, layout, results);
    page
}

/// Without delays between the regions, latencies say nothing.
pub(super) fn render_relays(results: &[ScenarioResult]) -> String {
    let mut lines = vec![
        format!(
            "| fault | system | without service in {}, s | elections | lost writes | stale reads |",
            REGIONS.join(" / ")
        ),
        format!("|{}", " --- |".repeat(6)),
    ];
    for result in results {
        for system in &result.systems {
            let regions = &system.regions;
            let times: Vec<_> =
                regions.iter().map(|it| format!("{:.1}", it.unavailable.as_secs_f64())).collect();
            lines.push(format!(
                "| {} | {} | {} | {} | {} | {} |",
                result.scenario.description(),
                system.name,
                times.join(" / "),
                system.elections,
                regions.iter().map(|it| it.lost_writes).sum::<usize>(),
                regions.iter().map(|it| it.stale_reads).sum::<usize>(),
            ));
        }
    }
    lines.join("\n") + "\n"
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
         majority {majorities} ms. Cells have the regions {}.\n",
        REGIONS.join(" / ")
    )?;

    writeln!(
        page,
        "| fault | system | unavailable, s | median latency, ms | latency / majority | elections \
         | lost writes | stale reads |\n|{}",
        " --- |".repeat(8)
    )?;
    for result in results {
        for system in &result.systems {
            writeln!(page, "| {} | {} |", result.scenario.description(), row(layout, system))?;
        }
    }

    let muster = results.iter().filter_map(|result| result.systems.first());
    let regions: Vec<&RegionResult> = muster.flat_map(|system| &system.regions).collect();
    let sum = |count: fn(&RegionResult) -> usize| regions.iter().map(|it| count(it)).sum::<usize>();
    let writes = sum(|it| it.writes);
    let reads = sum(|it| it.reads);
    writeln!(page, "\nChecked in Muster: {writes} acknowledged writes and {reads} reads.")?;
    results.iter().flat_map(|result| &result.traffic).try_for_each(|it| write_traffic(page, it))
}

fn row(layout: &Layout, system: &SystemResult) -> String {
    let cell = |value: &dyn Fn(usize, &RegionResult) -> String| {
        let values = system.regions.iter().enumerate().map(|(region, it)| value(region, it));
        values.collect::<Vec<_>>().join(" / ")
    };
    let majority = |region| std::time::Duration::from_millis(layout.majority_ms(region));
    [
        system.name.to_owned(),
        cell(&|_, it| format!("{:.1}", it.unavailable.as_secs_f64())),
        cell(&|_, it| it.median_latency.as_millis().to_string()),
        cell(&|region, it| format!("{:.2}", it.median_latency.div_duration_f64(majority(region)))),
        system.elections.to_string(),
        cell(&|_, it| it.lost_writes.to_string()),
        cell(&|_, it| it.stale_reads.to_string()),
    ]
    .join(" | ")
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
