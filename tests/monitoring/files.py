"""Checks that rules, dashboards, runbook, table and code of the metrics agree. Needs promtool."""

import json
import pathlib
import re
import subprocess
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
FILES = ROOT / "deploy/monitoring"
TABLE = ROOT / "src/base/runtime/telemetry/metric_table.rs"
PROBLEMS = ROOT / "src/notifications/problem.rs"
REPLICA_PROBLEMS = ROOT / "src/replica/health/kinds.rs"
# The rules for the incidents that have no rule of the same name.
RULES_OF_INCIDENTS = {"MusterQuorumLost": "MusterNoLeader"}
# Muster alerts on these itself, and only the optional rule repeats them.
OF_CLUSTERS = re.compile("MusterCluster.*|Muster(Region|Fleet)Disrupted")
# The rules for the problems of replicas that MusterReplicaProblem leaves out, although they are no notices.
RULES_OF_PROBLEMS = {
    "broken_link": "MusterLinkBroken",
    "clock_off": "MusterClockSkew",
    "lagging": "MusterReplicaLagging",
    "no_leader": "MusterReplicaUnreachable",
    "cut_off": "MusterReplicaUnreachable",
    "unheard": "MusterReplicaUnreachable",
    "unregistered": "MusterUnregistered",
    "audit_file_failing": "MusterAuditLag",
    "backups_failing": "MusterBackupFailing",
    "certificate_expired": "MusterCertificateExpired",
    "peer_certificate_expired": "MusterCertificateExpired",
    "certificate_reload_failed": "MusterCertificateReloadFailed",
}
HISTOGRAM_SUFFIX = re.compile(r"_(bucket|sum|count)$")


def metric_names(text):
    return {HISTOGRAM_SUFFIX.sub("", name) for name in re.findall(r"\bmuster_[a-z0-9_]+\b", text)}


def recorded_names(text):
    return set(re.findall(r"\bmuster:[a-z0-9_:]+", text))


def expressions(node):
    """All queries of a dashboard, with values for the variables of Grafana."""
    if isinstance(node, dict):
        if "expr" in node:
            yield re.sub(r"\$__\w+", "5m", node["expr"]).replace("$job", ".*").replace("$region", ".*")
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from expressions(child)


def check_queries(queries):
    """Lets promtool parse the queries, as a file with one rule for each."""
    rules = [{"record": f"query:{at}", "expr": query} for at, query in enumerate(queries)]
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
        # JSON is YAML.
        json.dump({"groups": [{"name": "dashboards", "rules": rules}]}, file)
        file.flush()
        subprocess.run(["promtool", "check", "rules", file.name], check=True, stdout=subprocess.DEVNULL)


def missing(what, names, known):
    assert not names - known, f"{what}: {sorted(names - known)}"


def check_coverage(rules, incidents):
    """Compares the rules with Muster's tables of incidents and of problems."""
    names = set(re.findall(r"alert: (\w+)", rules))
    assert not any(map(OF_CLUSTERS.fullmatch, names)), "a rule repeats the incident of a cluster"
    of_muster = {RULES_OF_INCIDENTS.get(it, it) for it in incidents if not OF_CLUSTERS.fullmatch(it)}
    missing("incidents without a rule", of_muster, names)
    missing("problems without a rule", set(RULES_OF_PROBLEMS.values()), names)

    alarms = dict(re.findall(r'= "(\w+)" \{\s+scope: \w+, alarm: (\w+)', REPLICA_PROBLEMS.read_text()))
    assert len(alarms) > 40, alarms

    def having(*kinds):
        return {problem for problem, alarm in alarms.items() if alarm in kinds}

    excluded = set("|".join(re.findall(r'problem!~"([\w|]+)"', rules)).split("|"))
    # A key rotation is intended, and opens no incident.
    expected = having("Notice") | set(RULES_OF_PROBLEMS) | {"previous_key_used"}
    assert excluded == expected, f"problems with no rule or two: {sorted(excluded ^ expected)}"

    always, at_all_replicas = re.findall(r'muster:replica_problems\{problem=~"([\w|]+)"', rules)
    assert set(always.split("|")) == having("Critical", "GroupCritical", "GroupOutage"), always
    assert set(at_all_replicas.split("|")) == having("Outage"), at_all_replicas


def main():
    documented = set(re.findall(r'metric\("(muster_\w+)"', TABLE.read_text()))
    sources = [path for directory in ("src", "cluster/src") for path in (ROOT / directory).rglob("*.rs")]
    code = "\n".join(path.read_text() for path in sources if path != TABLE)
    used = set(re.findall(r'\b(?:counter|gauge|histogram)!\(\s*"(muster_\w+)"', code))
    missing(f"metrics without a row in {TABLE.name}", used, documented)
    missing(f"metrics of {TABLE.name} that no code records", documented, set(re.findall(r'"(muster_\w+)"', code)))

    rules = "".join(path.read_text() for path in FILES.rglob("*.rules.yml"))
    recorded = set(re.findall(r"record: (\S+)", rules))
    missing("unknown metrics in the rules", metric_names(rules), documented)
    missing("unknown recording rules in the alerts", recorded_names(rules), recorded)

    for board in ("fleet", "server"):
        queries = list(expressions(json.loads((FILES / f"{board}.json").read_text())))
        assert len(queries) > 10, queries
        check_queries(queries)
        missing(f"unknown metrics in {board}.json", metric_names("\n".join(queries)), documented)
        missing(f"unknown recording rules in {board}.json", recorded_names("\n".join(queries)), recorded)

    incidents = set(re.findall(r'\(Kind::\w+, "(Muster\w+)"', PROBLEMS.read_text()))
    check_coverage(rules, incidents)

    alerts = set(re.findall(r"alert: (\w+)", rules)) | incidents
    runbook = set(re.findall(r"^### (Muster\w+)$", (ROOT / "docs/runbooks.md").read_text(), re.MULTILINE))
    assert alerts == runbook, f"alerts and entries of the runbook differ: {sorted(alerts ^ runbook)}"
    for alert in re.split(r"- alert: ", rules)[1:]:
        name = alert.split()[0]
        link = f"/runbooks.md#{name.lower()}\n"
        if name == "MusterReplicaProblem" and "$labels.problem" in alert:
            link = "/runbooks/problems.md#{{ $labels.problem }}\n"
        for part in ("summary:", "description:", link):
            assert part in alert, f"{name} has no {part}"
        assert not ("muster:incidents" in alert and "keep_firing_for:" in alert), f"{name} would outlast its incident"
    assert "inhibit_rules" not in (FILES / "alertmanager.yml").read_text(), "an inhibition can hide an end"
    print(f"{len(alerts)} alerts and {len(documented)} metrics agree with dashboards, runbook and code")


if __name__ == "__main__":
    main()
