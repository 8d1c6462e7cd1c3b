"""Writes the results of tests/bench/run into the manual and the README.

Usage: figures.py RESULTS-DIRECTORY
It replaces the text between the lines `<!-- measured: NAME -->` and `<!-- end -->`.
"""

import json
import re
import statistics
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PAGES = ["README.md", "docs/internals/performance.md", "docs/reference/limits.md"]
BLOCK = re.compile(r"^(<!-- measured: (\S+) -->\n).*?^(<!-- end -->)$", re.MULTILINE | re.DOTALL)
FLEETS = (300, 3000)
SYSTEMS = ("Muster", "etcd")


class Results:
    """The output of each benchmark, by its name in tests/bench/run."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def text(self, name: str) -> str:
        return (self.directory / name).read_text()

    def matches(self, name: str, pattern: str) -> list[re.Match[str]]:
        found = list(re.finditer(pattern, self.text(name), re.MULTILINE))
        if not found:
            sys.exit(f"{self.directory / name} has no line like {pattern}")
        return found

    def numbers(self, name: str, pattern: str) -> list[float]:
        """The groups of the first match."""
        return [float(group) for group in self.matches(name, pattern)[0].groups()]

    def reports(self, name: str) -> list[dict[str, Any]]:
        """What `muster bench --json` has printed."""
        reports = [json.loads(match[0]) for match in self.matches(name, r"^\{.*\}$")]
        if any(report["errors"] for report in reports):
            sys.exit(f"{self.directory / name} has failed requests, so its figures would mislead")
        return reports

    def machine(self, key: str) -> str:
        return self.matches("machine", rf"^{key}: (.+)$")[0][1]


def table(rows: list[list[str]]) -> str:
    header, *body = rows
    lines = [header, ["---"] * len(header), *body]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def table_of_columns(columns: list[dict[str, str]]) -> str:
    """Each key becomes a row, and the first key is the header."""
    return table([[key, *(column[key] for column in columns)] for key in columns[0]])


def machine(results: Results) -> str:
    value = results.machine
    return (
        f"Measured with Muster {value('muster')} (profile `release`) and etcd {value('etcd')}, on one machine with"
        f" {value('cores')} cores ({value('processor')}) and {value('memory')} GiB of memory."
    )


@dataclass
class FleetUse:
    """Of the replica that needs the most."""

    peak_mib: float
    processor_percent: float


def fleet_use(results: Results, clusters: int) -> FleetUse:
    replicas = results.matches(f"fleet-{clusters}", r"^m\d +\d+ +(\d+) +([\d.]+)$")
    return FleetUse(max(float(row[1]) for row in replicas), max(float(row[2]) for row in replicas))


def fleet(results: Results) -> str:
    columns = []
    for clusters in FLEETS:
        name = f"fleet-{clusters}"
        use = fleet_use(results, clusters)
        [megabytes] = results.numbers(name, r"^each replica writes (\d+) MB a day")
        [sent] = results.numbers(name, r"^the replicas send each other (\d+) bytes")
        [load] = results.reports(name)
        columns.append(
            {
                "managed clusters": f"{clusters:,}",
                "users": f"{clusters * 2000 // 300:,}",
                "highest resident memory of a replica": f"{use.peak_mib:.0f} MiB",
                "highest share of one core": f"{use.processor_percent:.1f} %",
                "a replica's writes to the disk, extrapolated to a day": f"{megabytes / 1000:.1f} GB",
                "traffic between all replicas, per second": f"{sent / 1000:.0f} kB",
                "median and p99 of heartbeats, with the handshake": latencies(load),
            }
        )
    return table_of_columns(columns)


def latencies(report: dict[str, Any]) -> str:
    return f"{report['p50_ms']:,.0f} and {report['p99_ms']:,.0f} ms"


@dataclass
class Load:
    rate: float
    p50_ms: float
    p99_ms: float
    server_us: float
    client_us: float


@dataclass
class Comparison:
    """The medians of the rounds with one number of clients."""

    clients: int
    etcd: Load
    muster: Load

    @property
    def rate_ratio(self) -> float:
        """Of the printed rates, so that a reader can check it."""
        return self.muster.rate / self.etcd.rate


def comparisons(results: Results) -> list[Comparison]:
    found = []
    for row in results.matches("throughput", r"^(\d+) +median +\|(.+)\|(.+)\| +[\d.]+ "):
        etcd, muster = (Load(*map(float, row[group].split())) for group in (2, 3))
        found.append(Comparison(int(row[1]), etcd, muster))
    return found


def throughput(results: Results) -> str:
    columns = [
        {
            "clients": str(it.clients),
            "heartbeats per second": f"{it.muster.rate:,.0f}",
            "etcd's puts per second": f"{it.etcd.rate:,.0f}",
            "rate divided by etcd's": f"{it.rate_ratio:.1f}",
            "CPU time of three replicas per heartbeat": f"{it.muster.server_us:,.0f} µs",
            "CPU time of three etcd members per put": f"{it.etcd.server_us:,.0f} µs",
        }
        for it in comparisons(results)
    ]
    return table_of_columns(columns)


def limits(results: Results) -> str:
    def rate(name: str) -> float:
        return results.numbers("limits", rf"^{name} +(\d+) per second$")[0]

    columns = [
        {
            "clients": str(clients),
            "requests per second that do nothing": f"{rate(f'noop-{clients}'):,.0f}",
            "heartbeats as a share of those": f"{100 * rate(f'heartbeat-{clients}') / rate(f'noop-{clients}'):.0f} %",
        }
        for clients in (1, 64, 256)
    ]
    noop, sync, leader, follower = (1e6 / rate(f"{name}-1") for name in ("noop", "sync", "heartbeat", "follower"))
    return (
        f"{table_of_columns(columns)}\n\nWith one client, that request takes {noop:,.0f} µs, and a bare sync"
        f" {sync:,.0f} µs. A heartbeat takes {leader:,.0f} µs at the leader, and {follower:,.0f} µs at a follower."
    )


def backups(results: Results) -> str:
    columns = []
    for clusters in FLEETS:
        rows = results.matches(f"backups-{clusters}", r"^(?:new leader|one backup) +[\d.]+ +(\d+) ")
        peak = max(int(row[1]) for row in rows)
        columns.append({"clusters": f"{clusters:,}", "the leader's peak of memory": f"{peak:,} MiB"})
    return table_of_columns(columns)


def silence_ms(results: Results, row: str) -> dict[str, float]:
    etcd, muster = results.numbers("killed-leader", rf"^{row} *\| +(\d+) \| +(\d+)$")
    return {"Muster": muster, "etcd": etcd}


def killed_leader(results: Results) -> str:
    rows = [["longest time without a response to any of 16 clients", *SYSTEMS]]
    for title, row in [("median of five kills", "median"), ("maximum", "worst")]:
        silence = silence_ms(results, row)
        rows.append([title, *(f"{silence[system] / 1000:.2f} s" for system in SYSTEMS)])
    return table(rows)


@dataclass
class FaultRow:
    """A row in the report of `muster-chaos real --regions`. Its cells have the regions a / b / c."""

    without_service: str
    latency: str


def fault_rows(results: Results, name: str) -> dict[str, dict[str, FaultRow]]:
    """By the fault, and then by the system."""
    faults: dict[str, dict[str, FaultRow]] = {}
    for row in results.matches(name, r"^\| (.+?) \| (Muster|etcd) \| (.+?) \|(.+?)\|"):
        faults.setdefault(row[1], {})[row[2]] = FaultRow(row[3], row[4].strip())
    return faults


def regions(results: Results) -> str:
    rows = [["fault", "Muster's wait, s", "etcd's wait, s", "Muster's median latency, ms", "etcd's median latency, ms"]]
    for fault, systems in fault_rows(results, "regions").items():
        muster, etcd = (systems[system] for system in SYSTEMS)
        rows.append([fault, muster.without_service, etcd.without_service, muster.latency, etcd.latency])
    return table(rows)


def median_times(runs: list[FaultRow]) -> str:
    """For each region. A time such as `>29` had not ended, and keeps its sign."""
    measured = [run.without_service.split(" / ") for run in runs if not run.without_service.startswith("failed")]
    if not measured:
        return runs[0].without_service
    medians = []
    for times in zip(*measured, strict=True):
        by_value = {float(time.lstrip(">")): time for time in times}
        medians.append(by_value[statistics.median_high(float(time.lstrip(">")) for time in times)])
    return " / ".join(medians)


def relays(results: Results) -> str:
    rounds = [fault_rows(results, path.name) for path in sorted(results.directory.glob("relays-*"))]
    rows = [["fault", "runs", "Muster's wait, s", "etcd's wait, s"]]
    for fault in rounds[0]:
        runs = [faults[fault] for faults in rounds if fault in faults]
        rows.append([fault, str(len(runs)), *(median_times([run[system] for run in runs]) for system in SYSTEMS)])
    return table(rows)


def access(results: Results) -> str:
    rows = [["figure", "measured"]]
    for agents in FLEETS:
        [lock] = results.reports(f"lock-{agents}")
        times = f"{lock['p50_ms']:,.0f} and {lock['max_ms']:,.0f} ms"
        rows.append([f"median and longest time until {agents:,} agents have confirmed a lock", times])
    parts = {report["what"]: report for report in results.reports("logins")}
    for what, title in [("login", "logins"), ("refresh", "refreshes of tokens")]:
        rows.append([f"{title} per second", f"{parts[what]['rate']:,.0f}"])
    return table(rows)


def build(results: Results) -> str:
    elapsed, user, system = results.numbers("build", r"^built in ([\d.]+) s, with ([\d.]+) \+ ([\d.]+) s")
    return (
        f"With Muster {results.machine('muster')}, the first build of the demo takes {elapsed / 60:.0f} minutes, and"
        f" {(user + system) / 60:.0f} minutes of CPU time, without the download of the dependencies."
    )


def years(results: Results) -> str:
    """The company is that of `size_after_400_days` in src/state/tests/years.rs."""
    rows = [["clusters", "users", "logins a day", "changes a day", "state", "all logins are kept for"]]
    megabytes, days = results.numbers("years", r"(\d+) MB, .* of (\d+) days")
    rows.append(["300", "2,000", "1,000", "20", f"{megabytes:.0f} MB", f"{days:.0f} days"])
    return table(rows)


def headlines(results: Results) -> str:
    use = fleet_use(results, FLEETS[0])
    busiest = comparisons(results)[-1]
    silence = silence_ms(results, "median")
    rows = [
        ["figure", "measured"],
        [
            "one replica of a new installation with 300 clusters and 2,000 users",
            f"{use.peak_mib:.0f} MiB of memory and {use.processor_percent:.0f} % of a core",
        ],
        [
            f"median of heartbeats per second with {busiest.clients} clients, each synced to disk",
            f"about {round(busiest.muster.rate, -2):,.0f}, which is {busiest.rate_ratio:.1f} times the puts of etcd 3.7",
        ],
        [
            "median time without a response when the leader is killed",
            f"{silence['Muster'] / 1000:.2f} s, against {silence['etcd'] / 1000:.2f} s with etcd",
        ],
    ]
    return table(rows)


WRITERS: dict[str, Callable[[Results], str]] = {
    "machine": machine,
    "fleet": fleet,
    "throughput": throughput,
    "limits": limits,
    "backups": backups,
    "killed-leader": killed_leader,
    "regions": regions,
    "relays": relays,
    "access": access,
    "build": build,
    "years": years,
    "headlines": headlines,
}


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    results = Results(Path(sys.argv[1]))

    def rewrite(block: re.Match[str]) -> str:
        return f"{block[1]}\n{WRITERS[block[2]](results)}\n\n{block[3]}"

    # No page changes unless all results can be read.
    texts = {page: BLOCK.sub(rewrite, (ROOT / page).read_text()) for page in PAGES}
    for page, text in texts.items():
        (ROOT / page).write_text(text)


if __name__ == "__main__":
    main()
