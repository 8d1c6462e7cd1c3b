"""A real Alertmanager sends every start and every end: routes.py MUSTER-CHAOS [CONFIGURATION]

Uses deploy/monitoring/alertmanager.yml by default, with shorter times. Needs prometheus-alertmanager.
"""

import contextlib
import datetime
import http.server
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import threading

from alerts import FILES, OPTIONAL_ROUTE, replaced, request, stop
from replicas import free_ports, until


def alert(name, severity="warning", **labels):
    return {"alertname": name, "severity": severity, **labels}


def own(name, severity="warning", **labels):
    return alert(name, severity, muster="a", region="eu", **labels)


def rule(name, severity="warning", **labels):
    return alert(name, severity, job="a", **labels)


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/slack":
            self.server.titles.append(message["attachments"][0]["title"])
        elif self.path == "/pagerduty":
            self.server.titles.append(message["payload"]["summary"])
        else:
            self.server.pages.add(message["groupKey"])
            self.server.messages.append(message)
            self.server.alerts += message["alerts"]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"ok")

    def log_message(self, *_):
        pass


class Alertmanager:
    def __init__(self, configuration, stack):
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-routes-")))
        self.webhook = stack.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Webhook))
        self.webhook.alerts = []
        self.webhook.messages = []
        self.webhook.pages = set()
        self.webhook.titles = []
        threading.Thread(target=self.webhook.serve_forever).start()
        stack.callback(self.webhook.shutdown)
        configuration = replaced(
            configuration,
            (r"(group_wait|group_interval): \w+", r"\1: 200ms"),
            (r"email_configs:(\n {6}.*)*", 'webhook_configs: [{url: "http://receiver.example/alerts"}]'),
            (r"receiver\.example", f"127.0.0.1:{self.webhook.server_port}"),
        )
        (folder / "alertmanager.yml").write_text(configuration)
        (port,) = free_ports(1)
        command = [
            "prometheus-alertmanager",
            f"--config.file={folder}/alertmanager.yml",
            f"--storage.path={folder}",
            f"--web.listen-address=127.0.0.1:{port}",
            "--cluster.listen-address=",
            "--log.level=error",
        ]
        stack.callback(stop, subprocess.Popen(command, stdin=subprocess.DEVNULL))
        self.url = f"http://127.0.0.1:{port}/api/v2/alerts"
        until("Alertmanager", self.responds)

    def responds(self):
        with contextlib.suppress(OSError):
            return request(self.url)

    def last_sent(self, labels):
        return next((it["status"] for it in reversed(self.webhook.alerts) if it["labels"] == labels), None)

    def send(self, status, alerts, **times):
        """Returns when the operators know that all `alerts` have this `status`."""

        def is_known():
            # Repeated, as by both sources: Alertmanager can drop a start that arrives while it sends the previous end.
            request(self.url, [{"labels": it, **times} for it in alerts])
            return all(self.last_sent(it) == status for it in alerts)

        if alerts:
            until(f"{status}: {alerts}", is_known)

    def start(self, *alerts):
        self.send("firing", alerts)

    def end(self, *alerts):
        self.send("resolved", alerts, endsAt=datetime.datetime.now(datetime.UTC).isoformat())

    def receivers(self, labels):
        request(self.url, [{"labels": labels}])
        (found,) = (it for it in json.loads(request(self.url)) if it["labels"] == labels)
        return [it["name"] for it in found["receivers"]]


def lost_disrupted_recovered_lost_again(manager):
    lost = own("MusterClusterUnknown", cluster_id="lab")
    manager.start(lost)
    manager.start(own("MusterRegionDisrupted", "critical"), alert("MusterFleetDisrupted", "critical", muster="a"))
    manager.end(lost)
    manager.start(lost)


def a_warning_returns_after_a_critical_outage(manager):
    warning = own("MusterClusterUnknown", cluster_id="lab", page="01A")
    critical = own("MusterClusterUnknown", "critical", cluster_id="lab", page="01B")
    manager.start(warning)
    manager.start(critical)
    manager.end(warning, critical)
    manager.start(warning)


def an_escalation_is_no_resolution(manager):
    warning = own("MusterClusterUnknown", cluster_id="lab", page="01A")
    manager.start(warning)
    annotations = {"summary": "cluster lab is unknown", "escalated": "it lasts"}
    now = datetime.datetime.now(datetime.UTC).isoformat()
    request(manager.url, [{"labels": warning, "annotations": annotations, "endsAt": now}])
    until("the title for Slack", lambda: "Escalated: cluster lab is unknown" in manager.webhook.titles)


def rules_end_and_start_beside_other_alerts(manager):
    rules = [rule("MusterReplicaDown"), rule("MusterIncidentsOpen", alert="MusterClusterUnknown")]
    manager.start(*rules)
    manager.start(rule("MusterNoLeader", "critical"), own("MusterClusterUnknown", cluster_id="lab"))
    manager.end(*rules)
    manager.start(*rules)
    assert manager.receivers(rule("MusterLicenseExpiring", "info")) == ["none"]


def an_outage_without_a_page_label_is_one_page_and_a_further_component_is_another(manager):
    manager.start(own("MusterClusterMissing", "critical", cluster_id="payroll"))
    manager.start(own("MusterClusterLost", "critical", cluster_id="payroll"))
    assert len(manager.webhook.pages) == 1
    manager.start(own("MusterClusterLost", "critical", cluster_id="payroll", component="etcd"))
    assert len(manager.webhook.pages) == 2


def titles_start_with_the_problem(manager):
    summary = "most clusters of the fleet have problems"
    disruption = alert("MusterFleetDisrupted", "critical", muster="a", page="01M")
    member = own("MusterClusterDown", "critical", cluster_id="lab", page="01M")
    alerts = [
        {"labels": member, "annotations": {"summary": "cluster lab is down"}},
        {"labels": disruption, "annotations": {"summary": summary}},
    ]
    request(manager.url, alerts)
    until("the titles for Slack and PagerDuty", lambda: manager.webhook.titles[-2:] == [f"2 alerts: {summary}"] * 2)


def an_alert_without_a_summary_has_its_name_as_the_title(manager):
    manager.start(rule("DiskFull"))
    until("the titles for Slack and PagerDuty", lambda: manager.webhook.titles[-2:] == ["DiskFull"] * 2)


def a_relapse_notifies_the_same_page_again(manager):
    outage = own("MusterClusterDown", "critical", cluster_id="lab", page="01M")
    manager.start(outage)
    manager.start(outage | {"relapse": "1"})
    assert len(manager.webhook.pages) == 1


def the_optional_route_drops_only_duplicates(manager):
    assert manager.receivers(own("MusterReplicaUnreachable", page="01A")) == ["none"]
    manager.start(
        own("MusterClusterDown", "critical", cluster_id="payroll", page="01B"),
        own("MusterRegionDisrupted", "critical", page="01C"),
        own("MusterTest", "info"),
        rule("MusterReplicaUnreachable"),
    )


def pages_of(messages):
    """The clusters of each page. A group is one page until it is resolved, as at PagerDuty."""
    pages, open_pages = [], {}
    for message in messages:
        if message["status"] == "resolved":
            pages.append(sorted(open_pages.pop(message["groupKey"])))
        else:
            clusters = (it["labels"].get("cluster_id", "") for it in message["alerts"])
            open_pages.setdefault(message["groupKey"], set()).update(clusters)
    assert not open_pages, open_pages
    return pages


def simulated_outages_page_as_at_pagerduty(manager):
    # The last seed is a large fleet with disruptions.
    for seed in ("1", "2", "5"):
        history = json.loads(subprocess.check_output([sys.argv[1], "outages", "--alerts", "--from", seed]))
        manager.webhook.messages.clear()
        for step in history["steps"]:
            manager.start(*(it["labels"] | {"muster": seed} for it in step if it["is_open"]))
            manager.end(*(it["labels"] | {"muster": seed} for it in step if not it["is_open"]))

        pages = pages_of(manager.webhook.messages)
        assert pages and sorted(pages) == sorted(history["pages"]), (seed, pages, history["pages"])


def run(scenario, configuration):
    with contextlib.ExitStack() as stack:
        scenario(Alertmanager(configuration, stack))
    print(f"{scenario.__name__}: ok")


def main():
    configuration = pathlib.Path(sys.argv[2] if sys.argv[2:] else FILES / "alertmanager.yml").read_text()
    run(lost_disrupted_recovered_lost_again, configuration)
    run(a_warning_returns_after_a_critical_outage, configuration)
    run(an_escalation_is_no_resolution, configuration)
    run(rules_end_and_start_beside_other_alerts, configuration)
    run(an_outage_without_a_page_label_is_one_page_and_a_further_component_is_another, configuration)
    run(titles_start_with_the_problem, configuration)
    run(an_alert_without_a_summary_has_its_name_as_the_title, configuration)
    titles = re.findall(r"(?:title|fallback|Subject|description): (.*)", configuration)
    assert len(titles) == 4 and len(set(titles)) == 1, titles
    run(a_relapse_notifies_the_same_page_again, configuration)
    run(simulated_outages_page_as_at_pagerduty, configuration)
    run(the_optional_route_drops_only_duplicates, replaced(configuration, OPTIONAL_ROUTE))


if __name__ == "__main__":
    main()
