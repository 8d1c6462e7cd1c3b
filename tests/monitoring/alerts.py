"""An agent stops, the leader and another replica fail, and the agent returns: alerts.py MUSTER

That happens twice: with the optional rule of Prometheus, and with Muster's own alerts and e-mail instead.
Alertmanager and Muster send to a real mail server, which must get exactly the expected messages.
Uses the files of deploy/monitoring with shorter times. Needs prometheus, promtool and prometheus-alertmanager.
"""

import contextlib
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import urllib.parse
import urllib.request

import mail_server
from replicas import Group, free_ports, until

FILES = pathlib.Path(__file__).resolve().parents[2] / "deploy/monitoring"
CLUSTER = "pach-1"
# The agent reports its interval; the next heartbeats confirm it.
HEARTBEATS_TO_LEARN = 3
# The recipients of Alertmanager, and of Muster's own e-mail.
OPERATORS = "operators@corp.example"
OFFICE = "office@corp.example"
# Other alerts may be pending, such as that of a slow disk.
FIRING = 'ALERTS{alertstate="firing"}'
NO_LEADER = ["[FIRING:1] MusterNoLeader critical", "[RESOLVED] MusterNoLeader critical"]
# Uncomments the optional route of alertmanager.yml.
OPTIONAL_ROUTE = (r"# (- matchers: .*\n +)# ", r"\1")
# Uncomments the optional rule in prometheus.yml.
OPTIONAL_RULE = (r"# - optional/", f"- {FILES}/optional/")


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
    """Prometheus and Alertmanager with the shipped files, and a mail server."""

    def __init__(self, group, processes, certificate, config_changes, route_changes):
        self.prometheus, self.alertmanager, self.agent, port = free_ports(4)
        self.mail = processes.enter_context(mail_server.MailServer(certificate, port))
        self.folder = group.folder
        self.processes = {}
        targets = ", ".join(f'"127.0.0.1:{port}"' for port in group.ops)
        config = replaced(
            (FILES / "prometheus.yml").read_text(),
            (r"_interval: 15s", "_interval: 1s"),
            (r'\["a\.example:31656".*\]', f"[{targets}]"),
            (r"alertmanager\.example:9093", f"127.0.0.1:{self.alertmanager}"),
            *config_changes,
        )
        alerts = replaced(
            (FILES / "alerts.rules.yml").read_text(),
            (r"keep_firing_for: \w+", "keep_firing_for: 20s"),
            # The other rules keep their times, which are longer than the outage.
            (r"(alert: MusterNoLeader\n(.*\n)+? +for:) \w+", r"\1 2s"),
        )
        email = {
            "to": OPERATORS,
            "from": "alertmanager@corp.example",
            "smarthost": self.mail.address,
            "auth_username": mail_server.USERNAME,
            "auth_password": mail_server.PASSWORD,
            "tls_config": {"ca_file": str(certificate)},
            "send_resolved": True,
        }
        routes = replaced(
            (FILES / "alertmanager.yml").read_text(),
            (r"group_wait: \w+", "group_wait: 1s"),
            (r"group_interval: \w+", "group_interval: 1s"),
            (r"slack_configs:(\n.*)*", f"email_configs: [{json.dumps(email)}]"),
            *route_changes,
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

    def start_alertmanager(self, processes):
        """Until its first scrape, Prometheus sees no leader. Nobody is to get that alert."""
        until("a scrape without alerts", lambda: self.query(f"muster:clusters unless on () {FIRING}"))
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

    def alerts(self):
        """The status, name and severity in each mail of Alertmanager, such as `[FIRING:1] MusterNoLeader critical`.

        Omits the warning before a page, which lasts so briefly that a busy machine can miss it.
        """
        subjects = (mail["Subject"] for mail in self.mail.inbox(OPERATORS))
        parts = (r"^\[\S+\]", r"Muster[A-Z]\w+", "warning|critical")
        alerts = [" ".join(re.search(part, subject)[0] for part in parts) for subject in subjects]
        return [alert for alert in alerts if not re.search("(IncidentsOpen|ClusterUnknown) warning", alert)]

    def subjects(self):
        """Those of Muster's own e-mail."""
        return [mail["Subject"] for mail in self.mail.inbox(OFFICE)]

    def wait(self, *expected):
        """Waits for these alerts and subjects."""

        def have_arrived():
            for name, process in self.processes.items():
                assert process.poll() is None, f"{name} exited with {process.returncode}"
            return set(expected) <= {*self.alerts(), *self.subjects()}

        until(expected, have_arrived)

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
        # Also the time between the warning and the loss, whose mails must arrive in this order.
        *("--interval", "5s"),
    ]
    with open(group.folder / "log-agent", "ab") as log:
        return subprocess.Popen(command, env=group.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def check_scrape(group):
    """Every name, type and description of a real scrape follows the rules of Prometheus."""
    metrics = request(f"http://127.0.0.1:{group.ops[0]}/metrics")
    subprocess.run(["promtool", "check", "metrics"], input=metrics, check=True)


def lose_cluster(group, monitoring, processes):
    with contextlib.ExitStack() as running:
        running.callback(stop, start_agent(group, monitoring.agent))
        heartbeats = 'sum(muster_heartbeats_total{result="ok"})'
        until("heartbeats", lambda: any(count >= HEARTBEATS_TO_LEARN for _, count in monitoring.query(heartbeats)))
        until("a healthy cluster", lambda: monitoring.has_number('muster:clusters{state="healthy"}', 1))
        monitoring.start_alertmanager(processes)
        group.run("cluster", "update", CLUSTER, "--tier", "production")


def lose_majority(group, monitoring):
    """Kills the leader and a follower, and restarts the follower. Returns the former leader."""
    # A new leader may repeat a message whose delivery is not recorded yet.
    until("all deliveries", lambda: not monitoring.query("muster_notification_queue > 0"))
    leader = group.leader()
    follower = (leader + 1) % group.size
    group.kill(leader)
    group.kill(follower)
    monitoring.wait("[FIRING:1] MusterNoLeader critical")
    until("no numbers", lambda: not monitoring.query("muster:clusters"))
    group.restart(follower)
    until("numbers of the new leader", lambda: monitoring.query("muster:clusters"))
    monitoring.wait("[RESOLVED] MusterNoLeader critical")
    return leader


def recover_cluster(group, monitoring, processes, earlier, ends):
    """Alertmanager has sent exactly the `earlier` alerts, and then sends exactly the `ends`."""
    assert sorted(monitoring.alerts()) == sorted(earlier), monitoring.alerts()
    processes.callback(stop, start_agent(group, monitoring.agent))
    monitoring.wait(*ends)
    until("the end of the rules", lambda: not monitoring.query(FIRING))
    assert sorted(monitoring.alerts()[len(earlier) :]) == sorted(ends), monitoring.alerts()


def only_prometheus(group, monitoring, processes):
    lose_cluster(group, monitoring, processes)
    monitoring.wait("[FIRING:1] MusterIncidentsOpen critical")
    group.restart(lose_majority(group, monitoring))
    earlier = ["[FIRING:1] MusterIncidentsOpen critical", *NO_LEADER]
    ends = ["[RESOLVED] MusterIncidentsOpen critical"]
    recover_cluster(group, monitoring, processes, earlier, ends)
    check_scrape(group)


def add_receivers(group, monitoring):
    group.run("receiver", "create", "alertmanager", "alerts", f"http://127.0.0.1:{monitoring.alertmanager}")
    password = group.folder / "mail-password"
    office = [
        *("email", "office", f"smtp://{monitoring.mail.address}"),
        *("--from", "muster@corp.example", "--to", OFFICE),
        *("--username", mail_server.USERNAME, "--password-file", str(password)),
    ]
    password.write_text("a wrong password")
    group.run("receiver", "create", *office)
    test = subprocess.run(
        [group.muster, "receiver", "test", "office"], env=group.environment, capture_output=True, check=False
    )
    assert test.returncode == 1 and b"SMTP login failed with status 535" in test.stdout, test
    password.write_text(mail_server.PASSWORD)
    group.run("receiver", "create", *office, "--replace")


def both_sources(group, monitoring, processes):
    add_receivers(group, monitoring)
    lose_cluster(group, monitoring, processes)
    monitoring.wait("[FIRING:1] MusterClusterUnknown critical", f"Muster: [critical] unknown: {CLUSTER}")
    leader = lose_majority(group, monitoring)
    # The optional route leaves this incident to Prometheus, whose rule waits longer than the test.
    monitoring.wait(f"Muster: [warning] Replica r{leader} is unreachable")
    group.restart(leader)
    monitoring.wait(f"Muster: [resolved] Replica r{leader} is unreachable")
    earlier = ["[FIRING:1] MusterClusterUnknown critical", *NO_LEADER]
    ends = ["[RESOLVED] MusterClusterUnknown critical"]
    recover_cluster(group, monitoring, processes, earlier, ends)

    monitoring.wait(f"Muster: [resolved] unknown: {CLUSTER}")
    # On a slow machine, the outage is long enough for Muster to report its end.
    assert [subject for subject in monitoring.subjects() if "lost the majority" not in subject] == [
        f"Muster: [warning] unknown: {CLUSTER}",
        f"Muster: [critical] unknown: {CLUSTER}",
        f"Muster: [warning] Replica r{leader} is unreachable",
        f"Muster: [resolved] Replica r{leader} is unreachable",
        f"Muster: [resolved] unknown: {CLUSTER}",
    ], monitoring.subjects()
    loss = monitoring.mail.inbox(OFFICE)[1].get_content()
    for part in (f"cluster {CLUSTER} is unknown", "last worked", "tier=production", "Address: grpc://", "Next step:"):
        assert part in loss, loss


def run(scenario, certificate, config_changes=(), route_changes=()):
    flags = ("--heartbeat-grace", "2s", "--issuer-ca", str(certificate))
    with Group(sys.argv[1], flags=flags) as group, contextlib.ExitStack() as processes:
        monitoring = Monitoring(group, processes, certificate, config_changes, route_changes)
        group.run("connect", group.address(0))
        group.run("license", "activate", "--no-register", text=group.license())
        scenario(group, monitoring, processes)
    print(f"{scenario.__name__}: a loss, a failure of the leader and the recovery send the expected mail: ok")


def main():
    with tempfile.TemporaryDirectory(prefix="muster-mail-") as folder:
        certificate = mail_server.create_certificate(pathlib.Path(folder))
        run(only_prometheus, certificate, config_changes=[OPTIONAL_RULE])
        run(both_sources, certificate, route_changes=[OPTIONAL_ROUTE])


if __name__ == "__main__":
    main()
