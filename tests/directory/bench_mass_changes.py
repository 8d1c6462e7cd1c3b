#!/usr/bin/env python3
"""Measures how mass changes and the report on access delay heartbeats. Not part of CI.

Three replicas have 20,000 users, who have all signed in and are members of one SCIM group, and 300 clusters that have
reported their access. Another process sends heartbeats at a steady rate. It counts each latency from the time at which
the heartbeat was due, so that a pause also counts for the heartbeats that wait behind it.
"""

import argparse
import base64
import contextlib
import http.client
import json
import multiprocessing
import pathlib
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from multiprocessing.connection import Connection
from urllib.parse import urlencode, urljoin, urlsplit

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "python"))

from json_api import request
from scim_site import TOKEN, Client, Site, group, patch, user

CONNECTOR = "company"
GROUP = "staff"
REDIRECT = "http://127.0.0.1:1/callback"
CLUSTERS = 300
BINDINGS_PER_CLUSTER = 200
HEARTBEATS_PER_SECOND = 200
IDLE_SECONDS = 10
CONNECTIONS = 4
# The brake lets this share of the users pass before it holds the others.
BRAKE_PERCENT = 1


def send_heartbeats(port: int, parent: Connection) -> None:
    """Runs until the parent sends anything, and then sends it the latencies in seconds."""
    own = threading.local()

    def send(number: int, due: float) -> float:
        if not hasattr(own, "connection"):
            own.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        body = json.dumps({"id": f"c{number % CLUSTERS}", "secret": "pachd", "version": "2.11.6"}).encode()
        own.connection.request("POST", "/api/license_v2.API/Heartbeat", body, {"Content-Type": "application/json"})
        response = own.connection.getresponse()
        answer = response.read()
        assert response.status == 200, answer
        return time.monotonic() - due

    latencies: list[Future[float]] = []
    due = time.monotonic()
    # Like real clusters, no sender waits for the response to another one.
    with ThreadPoolExecutor(CLUSTERS) as pool:
        while not parent.poll():
            due += 1 / HEARTBEATS_PER_SECOND
            time.sleep(max(0.0, due - time.monotonic()))
            latencies.append(pool.submit(send, len(latencies), due))
    parent.send([latency.result() for latency in latencies])


@contextlib.contextmanager
def heartbeats(site: Site, phase: str) -> Iterator[None]:
    ours, theirs = multiprocessing.Pipe()
    sender = multiprocessing.Process(target=send_heartbeats, args=(site.shared[0], theirs), daemon=True)
    sender.start()
    theirs.close()
    begun = time.monotonic()
    yield
    seconds = time.monotonic() - begun
    ours.send(None)
    latencies = sorted(ours.recv())
    p50, p99 = (1000 * latencies[len(latencies) * percent // 100] for percent in (50, 99))
    print(f"{phase:40} {seconds:5.1f} s {p50:6.1f} {p99:6.1f} {1000 * latencies[-1]:6.1f}", flush=True)


def address(number: int) -> str:
    return f"user-{number}@example.com"


def field(number: int, value: bytes) -> bytes:
    """A string or a message of less than 128 bytes, as protobuf encodes it."""
    return bytes([number << 3 | 2, len(value)]) + value


def enroll_clusters(site: Site) -> None:
    facts = b""
    for number in range(BINDINGS_PER_CLUSTER):
        roles = field(1, f"user:{address(number)}".encode()) + field(2, b"repoReader")
        facts += field(1, field(1, b"research") + field(2, f"data-{number}".encode()) + field(3, roles))
    report = {"secret": "agent", "digest": 1, "isLast": True, "facts": base64.b64encode(facts).decode()}

    for number in range(CLUSTERS):
        cluster = {"id": f"c{number}", "address": f"grpc://c{number}.example:30650"}
        secrets = {"agentSecret": "agent", "clusterSecret": "pachd"}
        request(f"{site.url}/api/muster.v1.Management/Enroll", cluster | secrets)
        request(f"{site.url}/api/muster.v1.Agent/SubmitAccess", {"id": cluster["id"]} | report)
    site.run("policy", "create", GROUP, "--all", "--principal", f"group:{GROUP}", "--role", "repoReader", "--yes")


def sign_in(connection: http.client.HTTPConnection, issuer: str, number: int) -> None:
    """Goes as far as the authorization code, which creates the account."""
    query = {"client_id": "app", "redirect_uri": REDIRECT, "response_type": "code", "scope": "openid email groups"}
    url = f"{issuer}/auth?{urlencode(query)}"
    cookies: list[str] = []
    while not url.startswith(REDIRECT):
        parts = urlsplit(url)
        headers = {"Cookie": "; ".join(cookies), "X-Remote-User": address(number), "X-Remote-Group": GROUP}
        headers["X-Proxy-Secret"] = TOKEN
        connection.request("GET", f"{parts.path}?{parts.query}", headers=headers)
        response = connection.getresponse()
        page = response.read()
        assert response.getheader("Location"), page
        cookies += [cookie.partition(";")[0] for cookie in response.headers.get_all("Set-Cookie", [])]
        url = urljoin(url, response.getheader("Location"))
    assert "code=" in url, url


def hire(site: Site, numbers: range) -> list[str]:
    """Returns the SCIM IDs of the users."""
    client = Client(site.shared[0])
    ids = []
    for number in numbers:
        sign_in(client.connection, f"{site.url}/dex", number)
        ids.append(client.ok("POST", "Users", user(address(number), active=True))["id"])
    return ids


def set_up(site: Site, users: int) -> list[str]:
    proxy = {"emailHeader": "X-Remote-User", "groupHeader": "X-Remote-Group", "proxySecret": TOKEN}
    site.set_up("authproxy", {**proxy, "scimToken": TOKEN, "maxRemovalPercent": BRAKE_PERCENT})
    client = {"id": "app", "name": "App", "secret": "s", "redirectUris": [REDIRECT]}
    request(f"{site.url}/api/identity_v2.API/CreateOIDCClient", {"client": client})
    enroll_clusters(site)
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        parts = pool.map(lambda first: hire(site, range(first, users, CONNECTIONS)), range(CONNECTIONS))
        return [it for part in parts for it in part]


def held_after_removals(site: Site) -> int:
    """Waits until a second has passed without a removal, and returns how many the brake holds."""
    earlier = None
    while True:
        directory = json.loads(site.run("directory", "describe", CONNECTOR, "--output", "json"))
        totals = (directory["held"]["total"], directory["removed"]["total"])
        if totals == earlier:
            return int(totals[0])
        earlier = totals
        time.sleep(1)


def approve(site: Site, what: str) -> None:
    with heartbeats(site, f"approval: {held_after_removals(site)} {what}"):
        site.run("directory", "approve", CONNECTOR, "--yes")
        assert held_after_removals(site) == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("muster", help="the path of the binary")
    parser.add_argument("--users", type=int, default=20_000, help="default: %(default)s")
    options = parser.parse_args()

    with Site(options.muster, 3, ["--no-rate-limits", "--trusted-proxy", "127.0.0.1"]) as site:
        ids = set_up(site, options.users)
        client = Client(site.shared[0])
        staff = client.ok("POST", "Groups", group(GROUP, members=[{"value": it} for it in ids]))

        print(f"{'latency of heartbeats in ms, during':40} {'time':>7} {'p50':>6} {'p99':>6} {'max':>6}")
        with heartbeats(site, "nothing"):
            time.sleep(IDLE_SECONDS)

        for leaver in ids[: options.users * (10 + BRAKE_PERCENT) // 100]:
            client.ok("PATCH", f"Users/{leaver}", patch({"op": "replace", "path": "active", "value": False}))
        approve(site, "users")

        with heartbeats(site, f"deletion of a group of {len(ids)}"):
            client.ok("DELETE", f"Groups/{staff['id']}")
            time.sleep(IDLE_SECONDS)
        approve(site, "memberships")

        with heartbeats(site, "report on access"):
            # The report is incomplete, as no agent runs, and so its exit code is not 0.
            report = site.run("access", "list", "--all", "--text=.example", "--output", "csv", codes=(0, 7))
        assert report.count("data-") >= CLUSTERS * BINDINGS_PER_CLUSTER


if __name__ == "__main__":
    main()
