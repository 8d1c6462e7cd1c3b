"""Replays Muster's real metrics from simulated outages to the alert rules: replay.py MUSTER-CHAOS [SEED…]

The optional rule about clusters must be critical for as long as a critical incident is open, and at no other time.
"""

import json
import pathlib
import re
import subprocess
import sys
import tempfile

FILES = pathlib.Path(__file__).resolve().parents[2] / "deploy/monitoring"
RULES = [FILES / "recording.rules.yml", FILES / "alerts.rules.yml", FILES / "optional/incidents.rules.yml"]
# The last one is a large fleet with two tiers.
SEEDS = ["1", "2", "3", "10"]
FIRING = 'count(ALERTS{alertstate="firing",severity="critical",alertname="MusterIncidentsOpen"})'
GAP = f"is_critical == 1 unless on () {FIRING} unless on () is_unseen == 1"
FALSE_ALERT = f"{FIRING} and on () is_critical == 0 unless on () is_unseen == 1"


def samples_of(scrape):
    """Each term has another leader."""
    if scrape["metrics"] is None:
        return {}
    samples = {}
    for line in [*scrape["metrics"].splitlines(), "muster_raft_is_leader 1"]:
        if found := re.fullmatch(r"(muster_\w+)(?:\{(.*)\})? (\S+)", line):
            name, labels, value = found.groups("")
            samples[f'{name}{{job="muster",instance="{scrape["term"]}",{labels}}}'] = value
    return samples


def history(chaos, seed):
    rows = []
    last_shown = False
    for line in subprocess.check_output([chaos, "outages", "--metrics", "--from", seed], text=True).splitlines():
        scrape = json.loads(line)
        if "\nmuster_fleet_metrics_current 1" in (scrape["metrics"] or ""):
            last_shown = scrape["is_critical"]
        # Prometheus cannot know about a change just before an outage of Muster.
        truth = {"is_critical": scrape["is_critical"], "is_unseen": scrape["is_critical"] != last_shown}
        rows.append(samples_of(scrape) | {name: str(int(value)) for name, value in truth.items()})
    assert any(row["is_critical"] == "1" for row in rows), f"seed {seed} has no critical incident"
    return rows


def rule_test(chaos, seed):
    rows = history(chaos, seed)
    length = f"{(len(rows) - 1) * 30}s"
    return {
        "name": f"seed {seed}",
        "interval": "30s",
        "input_series": [
            {"series": name, "values": " ".join(row.get(name, "stale") for row in rows)} for name in set().union(*rows)
        ],
        "promql_expr_test": [
            {"expr": f"count_over_time(({query})[{length}:30s])", "eval_time": length, "exp_samples": []}
            for query in (GAP, FALSE_ALERT)
        ],
    }


def main():
    chaos, *seeds = sys.argv[1:]
    suite = {
        "rule_files": [str(path) for path in RULES],
        "evaluation_interval": "30s",
        "group_eval_order": [name for path in RULES for name in re.findall(r"(?m)^  - name: (\S+)", path.read_text())],
        "tests": [rule_test(chaos, seed) for seed in seeds or SEEDS],
    }
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
        # JSON is YAML.
        json.dump(suite, file)
        file.flush()
        subprocess.run(["promtool", "test", "rules", file.name], check=True)


if __name__ == "__main__":
    main()
