"""An agent stops, the leader and another replica fail, and the agent returns: alerts.py MUSTER

That happens twice: with only the rules of Prometheus, and with Muster's own alerts in addition.
Uses the files of deploy/monitoring with shorter times. Needs prometheus, promtool and prometheus-alertmanager.
"""

import contextlib
import http.server
import json
import pathlib
import re
import subprocess
import sys
import threading
import urllib.parse
import urllib.request

from replicas import Group, free_ports, until

FILES = pathlib.Path(__file__).resolve().parents[2] / "deploy/monitoring"
CLUSTER = "pach-1"
# The agent reports its interval; the next heartbeats confirm it.
HEARTBEATS_TO_LEARN = 3


class Receiver:
    """Collects the notifications of Alertmanager."""

    def __init__(self, port):
        self.notifications = []
        receiver = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                for alert in body["alerts"]:
                    receiver.notifications.append((alert["labels"]["alertname"], alert["status"]))
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def about_clusters(self):
        return [seen for seen in self.notifications if seen[0].startswith("MusterCluster")]


def request(url, body=None):
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    with urllib.request.urlopen(urllib.request.Request(url, data, headers), timeout=10) as response:
        return response.read()


def replaced(text, *replacements):
    for pattern, replacement in replacements:
        text, count = re.subn(pattern, replacement, text)
        assert count, f"no {pattern}"
    return text


class Monitoring:
    """Prometheus and Alertmanager with the shipped files."""

    def __init__(self, group, processes):
        self.prometheus, self.alertmanager, self.agent, port = free_ports(4)
        self.receiver = Receiver(port)
        processes.callback(self.receiver.server.server_close)
        processes.callback(self.receiver.server.shutdown)
        self.folder = group.folder
        self.processes = {}
        targets = ", ".join(f'"127.0.0.1:{port}"' for port in group.ops)
        config = replaced(
            (FILES / "prometheus.yml").read_text(),
            (r"_interval: 15s", "_interval: 1s"),
            (r'\["a\.example:31656".*\]', f"[{targets}]"),
            (r"alertmanager\.example:9093", f"127.0.0.1:{self.alertmanager}"),
        )
        alerts = replaced(
            (FILES / "alerts.rules.yml").read_text(),
            (r"keep_firing_for: \w+", "keep_firing_for: 20s"),
            (r" for: \w+", " for: 2s"),
        )
        routes = replaced(
            (FILES / "alertmanager.yml").read_text(),
            (r"group_wait: \w+", "group_wait: 1s"),
            (r"group_interval: \w+", "group_interval: 1s"),
            (r"http://receiver\.example", f"http://127.0.0.1:{port}"),
        )
        (self.folder / "prometheus.yml").write_text(config)
        (self.folder / "alerts.rules.yml").write_text(alerts)
        (self.folder / "recording.rules.yml").write_text((FILES / "recording.rules.yml").read_text())
        (self.folder / "alertmanager.yml").write_text(routes)
        self.start(
            processes,
            "prometheus",
            f"--config.file={self.folder}/prometheus.yml",
            f"--storage.tsdb.path={self.folder}/tsdb",
            f"--web.listen-address=127.0.0.1:{self.prometheus}",
        )
        self.start(
            processes,
            "prometheus-alertmanager",
            f"--config.file={self.folder}/alertmanager.yml",
            f"--storage.path={self.folder}/alertmanager",
            f"--web.listen-address=127.0.0.1:{self.alertmanager}",
            "--cluster.listen-address=",
        )

    def start(self, processes, *command):
        with open(self.folder / f"log-{command[0]}", "ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        processes.callback(stop, process)
        self.processes[command[0]] = process

    def wait(self, alert, status):
        """Waits for a notification of this alert."""

        def is_notified():
            for name, process in self.processes.items():
                assert process.poll() is None, f"{name} exited with {process.returncode}"
            return (alert, status) in self.receiver.notifications

        until(f"{alert} to be {status}", is_notified)

    def query(self, expression):
        """The labels and the value of each series, or nothing while Prometheus starts."""
        query = urllib.parse.urlencode({"query": expression})
        try:
            response = json.loads(request(f"http://127.0.0.1:{self.prometheus}/api/v1/query?{query}"))
        except OSError:
            return []
        return [(series["metric"], float(series["value"][1])) for series in response["data"]["result"]]

    def has_number(self, expression, number):
        return [value for _, value in self.query(expression)] == [number]


def stop(process):
    process.kill()
    process.wait()


def start_agent(group, port):
    command = [
        group.muster,
        "agent",
        *("--listen", f"127.0.0.1:{port}"),
        *("--record", str(group.folder / "agent.json")),
        *("--enterprise-server", group.address(0)),
        *("--id", CLUSTER),
        *("--address", f"grpc://127.0.0.1:{port}"),
        # Also the time in which the warning must be sent before the loss inhibits it.
        *("--interval", "5s"),
    ]
    with open(group.folder / "log-agent", "ab") as log:
        return subprocess.Popen(command, env=group.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def check_scrape(group):
    """Every name, type and description of a real scrape follows the rules of Prometheus."""
    metrics = request(f"http://127.0.0.1:{group.ops[0]}/metrics")
    subprocess.run(["promtool", "check", "metrics"], input=metrics, check=True)


def check_inhibition(monitoring):
    """Of the alerts that Prometheus and Muster itself send, only the most useful ones remain."""
    url = f"http://127.0.0.1:{monitoring.alertmanager}/api/v2/alerts"
    alerts = [
        ("active", "MusterRegionDisrupted", "critical", "muster=a region=eu"),
        ("suppressed", "MusterClusterLost", "warning", "muster=a region=eu cluster_id=lab"),
        ("active", "MusterClusterLost", "critical", "muster=a region=eu cluster_id=payroll"),
        ("active", "MusterClusterLost", "warning", "muster=b region=eu cluster_id=lab"),
        ("active", "MusterFleetDisrupted", "critical", "muster=c"),
        ("suppressed", "MusterClusterMissing", "warning", "muster=c region=us cluster_id=lab"),
        ("active", "MusterClusterLost", "critical", "muster=c region=us cluster_id=payroll"),
        # Escalations.
        ("suppressed", "MusterClusterMissing", "warning", "muster=b region=eu cluster_id=lab"),
        ("active", "MusterClusterMissing", "warning", "muster=b region=asia cluster_id=payroll"),
        ("active", "MusterCertificateExpiring", "critical", "muster=a subject=r0"),
        ("suppressed", "MusterCertificateExpiring", "warning", "muster=a subject=r0"),
        ("active", "MusterCertificateExpiring", "warning", "muster=a subject=r1"),
        ("active", "MusterLicenseExpired", "critical", "muster=a"),
        ("suppressed", "MusterLicenseExpiring", "critical", "muster=a"),
        ("active", "MusterLicenseExpiring", "critical", "muster=b"),
        # Rules of Prometheus.
        ("suppressed", "MusterRegionDisrupted", "critical", "job=a region=eu replaceable=region"),
        ("suppressed", "MusterClustersLost", "critical", "job=a region=us replaceable=lost"),
        ("suppressed", "MusterClustersMissing", "warning", "job=b region=asia replaceable=missing"),
        ("active", "MusterAlertReplaced", "info", "job=a region=asia replaceable=missing"),
        ("active", "MusterClustersLost", "critical", "job=a region=asia replaceable=lost"),
        ("active", "MusterNoLeader", "critical", "job=a"),
        ("suppressed", "MusterNoHeartbeats", "critical", "job=a"),
        ("active", "MusterNoHeartbeats", "critical", "job=b"),
    ]
    expected = [
        (state, {"alertname": name, "severity": severity, **dict(it.split("=") for it in labels.split())})
        for state, name, severity, labels in alerts
    ]
    request(url, [{"labels": labels} for _, labels in expected])

    def has_states():
        found = [(it["status"]["state"], it["labels"]) for it in json.loads(request(url))]
        return all(it in found for it in expected)

    until("the expected inhibition of alerts", has_states)


def lose_majority(group, monitoring):
    """Without a leader, there are no numbers. The remaining replica cannot be elected alone."""
    leader = group.leader()
    follower = (leader + 1) % group.size
    group.kill(leader)
    group.kill(follower)
    monitoring.wait("MusterNoLeader", "firing")
    until("no numbers", lambda: not monitoring.query("muster:clusters"))
    group.restart(follower)
    until("numbers of the new leader", lambda: monitoring.query("muster:clusters"))
    group.restart(leader)
    monitoring.wait("MusterNoLeader", "resolved")


def check_incident(group, monitoring, processes, missing, lost):
    """A loss, its escalation, an outage and the recovery start and end each of these two alerts once."""
    with contextlib.ExitStack() as running:
        running.callback(stop, start_agent(group, monitoring.agent))
        heartbeats = 'sum(muster_heartbeats_total{result="ok"})'
        until("heartbeats", lambda: any(count >= HEARTBEATS_TO_LEARN for _, count in monitoring.query(heartbeats)))
        until("a healthy cluster", lambda: monitoring.has_number('muster:clusters{state="healthy"}', 1))
        group.run("fleet", "set", CLUSTER, "--tier", "production")
    monitoring.wait(lost, "firing")
    until("the rule", lambda: monitoring.query('ALERTS{alertname="MusterClustersLost",alertstate="firing"}'))
    lose_majority(group, monitoring)
    firing = [(missing, "firing"), (lost, "firing")]
    assert monitoring.receiver.about_clusters() == firing, monitoring.receiver.notifications

    processes.callback(stop, start_agent(group, monitoring.agent))
    monitoring.wait(lost, "resolved")
    monitoring.wait(missing, "resolved")
    until("the end of the rules", lambda: not monitoring.query('ALERTS{alertname=~"MusterClusters(Missing|Lost)"}'))
    ends = sorted(monitoring.receiver.about_clusters()[len(firing) :])
    assert ends == [(lost, "resolved"), (missing, "resolved")], monitoring.receiver.notifications


def only_prometheus(group, monitoring, processes):
    check_incident(group, monitoring, processes, "MusterClustersMissing", "MusterClustersLost")
    check_scrape(group)
    check_inhibition(monitoring)


def both_sources(group, monitoring, processes):
    group.run("notification", "add", "alertmanager", "alerts", f"http://127.0.0.1:{monitoring.alertmanager}")
    check_incident(group, monitoring, processes, "MusterClusterMissing", "MusterClusterLost")


def main():
    for scenario in (only_prometheus, both_sources):
        with Group(sys.argv[1], flags=("--heartbeat-grace", "2s")) as group, contextlib.ExitStack() as processes:
            monitoring = Monitoring(group, processes)
            group.run("connect", group.address(0))
            group.run("license", "activate", "--no-register", text=group.license())
            scenario(group, monitoring, processes)
        print(f"{scenario.__name__}: a lost cluster pages once, also if the leader fails, and is resolved: ok")


if __name__ == "__main__":
    main()
