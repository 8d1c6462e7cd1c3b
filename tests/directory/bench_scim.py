#!/usr/bin/env python3
"""Measures a first import through SCIM, and the latency of heartbeats before, during and after it. Not part of CI.

Like a provider, it searches for each user before it creates it, and then adds the members of one group in batches.
The replicas run on this machine. `muster bench` has no limit for its rate, so one client sends heartbeats for a
second in every ten. It also sends `WhoAmI` and `Authorize` for a second each.
"""

import argparse
import json
import os
import pathlib
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from urllib.parse import quote

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "python"))

from scim_site import Client, Site, group, patch, user

STEPS = 5
BATCH = 100
PAUSE_S = 7


def heartbeats(site):
    """SCIM needs auth, with which `bench heartbeat` cannot register clusters."""
    lines = site.run(
        *("bench", "session", "--target", f"127.0.0.1:{site.grpc[0]}", "--token-file", site.folder / "root-token"),
        *["--clients", "1", "--connections", "1", "--clusters", "10", "--tokens", "1", "--bindings", "1"],
        *["--rounds", "1", "--seconds", "1", "--warm-up", "0", "--json"],
    )
    return next(it for it in map(json.loads, lines.splitlines()) if it["what"] == "heartbeat")


def report(phase, samples):
    p50, p99 = (statistics.median(it[key] for it in samples) for key in ("p50_ms", "p99_ms"))
    print(
        f"heartbeats {phase}: p50 {p50:.1f} ms, p99 {p99:.1f} ms (medians of {len(samples)} samples),",
        f"worst p99.9 {max(it['p999_ms'] for it in samples):.1f} ms, {sum(it['errors'] for it in samples)} errors,",
        f"load {os.getloadavg()[0]:.1f}",
    )


def with_heartbeats(phase, site, work):
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(work)
        samples = [heartbeats(site)]
        while not wait([running], PAUSE_S).done:
            samples.append(heartbeats(site))
    report(phase, samples)
    return running.result()


def processor_seconds(site):
    stats = (pathlib.Path(f"/proc/{it.pid}/stat").read_text().rpartition(")")[2].split() for it in site.processes)
    return sum(int(it[11]) + int(it[12]) for it in stats) / os.sysconf("SC_CLK_TCK")


def timed_steps(site, what, items):
    """Yields the items in equal parts, and prints how long the caller takes for each."""
    for step in range(STEPS):
        first, end = (len(items) * n // STEPS for n in (step, step + 1))
        begun, used = time.monotonic(), processor_seconds(site)
        yield items[first:end]
        print(
            f"{what} {first + 1} to {end}: {time.monotonic() - begun:.1f} s,",
            f"{processor_seconds(site) - used:.1f} CPU seconds of the replicas, load {os.getloadavg()[0]:.1f}",
        )


def create_users(client, numbers):
    ids = []
    for n in numbers:
        address = f"user-{n}@example.com"
        assert client.ok("GET", "Users?filter=" + quote(f'userName eq "{address}"'))["totalResults"] == 0
        name, emails = {"givenName": "User", "familyName": str(n)}, [{"value": address, "type": "work"}]
        resource = user(address, externalId=f"{n:032x}", active=True, name=name, emails=emails)
        ids.append(client.ok("POST", "Users", resource)["id"])
    return ids


def import_users(site, count, connections):
    clients = [Client(site.shared[n % site.size]) for n in range(connections)]
    ids = []
    with ThreadPoolExecutor(connections) as pool:
        for numbers in timed_steps(site, "users", range(count)):
            for created in pool.map(create_users, clients, (numbers[n::connections] for n in range(connections))):
                ids += created
    return ids


def import_group(site, ids):
    client = Client(site.shared[0])
    members = [{"value": it} for it in ids]
    path = "Groups/" + client.ok("POST", "Groups", group("staff"))["id"]
    for part in timed_steps(site, "members", members):
        for at in range(0, len(part), BATCH):
            client.ok("PATCH", path, patch({"op": "add", "path": "members", "value": part[at : at + BATCH]}))
    assert len(client.ok("GET", path)["members"]) == len(ids)
    for what, *request in [
        ("GET of the group", "GET", path),
        ("removal of one member", "PATCH", path, patch({"op": "remove", "path": f'members[value eq "{ids[0]}"]'})),
        ("PUT of all members", "PUT", path, group("staff", members=members)),
        ("POST of another group with all members", "POST", "Groups", group("other", members=members)),
    ]:
        begun = time.monotonic()
        client.ok(*request)
        print(f"{what}: {time.monotonic() - begun:.3f} s")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("muster", help="the path of the binary")
    for name, default in [("users", 50_000), ("members", 20_000), ("connections", 4), ("replicas", 3)]:
        parser.add_argument(f"--{name}", type=int, default=default, help="default: %(default)s")
    options = parser.parse_args()
    with Site(options.muster, options.replicas, ["--no-rate-limits"]) as site:
        site.set_up()
        report("before", [heartbeats(site) for _ in range(STEPS)])
        ids = with_heartbeats("during the users", site, lambda: import_users(site, options.users, options.connections))
        with_heartbeats("during the group", site, lambda: import_group(site, ids[: options.members]))
        report("after", [heartbeats(site) for _ in range(STEPS)])


if __name__ == "__main__":
    main()
