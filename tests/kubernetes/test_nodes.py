"""Three workers are drained in turn, and then the leader's node dies. Needs the nodes of node/."""

import os
import subprocess
import time

import guide
import pytest
from members import Members
from release import CHECK, PODS, SERVERS, TIMEOUT
from rendering import HERE, ROOT

from cluster import until

WORKERS = ["node-1", "node-2", "node-3"]
# The manual's minute, and time for a busy machine.
DISRUPTION_MAX_S = 90


def switch(node, script):
    subprocess.run([HERE / "node" / script], env=os.environ | {"ON": node.removeprefix("node-")}, check=True)


@pytest.fixture(scope="session", autouse=True)
def workers():
    """They start before the fixture `cluster` loads the image, and end with the first node."""
    for node in WORKERS:
        switch(node, "up")


def nodes(release):
    return sorted(release.kubectl("get", "pods", SERVERS, "--output=jsonpath={.items[*].spec.nodeName}").split())


def would_require_own_nodes(release, *flags):
    """What `nodeSpread: auto` decides for an installer who may use only the namespace."""
    options = ["--install", "--dry-run=server", "--kube-as-user=installer", *flags]
    return "minDomains" in release.run(*release.helm("upgrade", "muster", release.chart, *options))


def wait_for_a_pod_without_node(release):
    until("a pod that waits", lambda: "Unschedulable" in release.field("pods", "..conditions[*].reason"))


def wait_for_a_replica_on_each_node(release):
    until("ready pods", lambda: all(release.is_ready(pod) for pod in PODS))
    assert nodes(release) == WORKERS
    return release.wait_voters(3)


def install(release):
    release.kubectl("create", "rolebinding", "installer", "--clusterrole=edit", "--user=installer")
    release.kubectl("cordon", "node-3")
    until("the taint", lambda: release.field("node/node-3", ".spec.taints"))
    release.create_secrets()
    assert not would_require_own_nodes(release)

    release.kubectl("uncordon", "node-3")
    until("the end of the taint", lambda: not release.field("node/node-3", ".spec.taints"))
    release.create_secrets()
    release.upgrade(license=release.issue_license())
    assert not would_require_own_nodes(release, "--set=replicas=5")


def drain(release, node):
    release.kubectl("drain", node, "--delete-emptydir-data", TIMEOUT)
    wait_for_a_pod_without_node(release)
    assert would_require_own_nodes(release)
    release.kubectl("uncordon", node)
    wait_for_a_replica_on_each_node(release)


def refuse_an_upgrade(release, node):
    """While a pod has no node, the check refuses an upgrade. It accepts the rollback, which restarts no pod."""
    release.kubectl("drain", node, "--delete-emptydir-data", TIMEOUT)
    wait_for_a_pod_without_node(release)
    flags = ["--reuse-values", "--set=nodeSpread=preferred,upgrade.timeout=5s"]
    assert release.attempt(*release.helm("upgrade", "muster", release.chart, *flags)).returncode != 0
    advice = release.log(CHECK)
    assert all(it in advice for it in ("needs a free node", "outage")), advice

    pods = [release.uid(pod) for pod in PODS]
    release.run(*release.helm("rollback", "muster"))
    assert [release.uid(pod) for pod in PODS] == pods

    release.kubectl("uncordon", node)
    wait_for_a_replica_on_each_node(release)
    release.upgrade()


def grow_and_shrink(release):
    """Three nodes cannot hold five replicas separately, but the rule returns with the third."""
    with Members(release):
        notes = release.run(*release.helm("upgrade", "muster", release.chart, "--reuse-values", "--set=replicas=5"))
        assert "WARNING: separate nodes are no longer required" in notes
        release.wait_rollout()
        release.wait_voters(5)

    # No heartbeats are sent here: a removed replica cannot learn the result of the writes that it has forwarded.
    release.run(*release.command("replica", "remove", "muster-3", "muster-4"))
    until("the exit of the removed replicas", lambda: not any(map(release.is_ready, ["muster-3", "muster-4"])))
    with Members(release):
        release.upgrade()
        wait_for_a_replica_on_each_node(release)


def kill(release, node):
    """Sends heartbeats on new connections, until so many in a row succeed that the Service cannot use the node."""
    members = Members(release, timeout=3)
    killed = last_failure = time.monotonic()
    switch(node, "down")
    in_a_row = 0
    while in_a_row < 40:
        failures = len(members.failures)
        with members.connect() as channel:
            members.send("member-1", channel)
        in_a_row += 1
        if len(members.failures) > failures:
            in_a_row, last_failure = 0, time.monotonic()
        assert last_failure - killed < DISRUPTION_MAX_S, members.failures
    print(f"\n{len(members.failures)} of {members.sent} heartbeats failed within {last_failure - killed:.0f} s")


def test_drains_and_the_death_of_the_leaders_node(release):
    install(release)
    with Members(release).register():
        for node in WORKERS:
            drain(release, node)
        refuse_an_upgrade(release, release.field("pod/muster-0", ".spec.nodeName"))
    grow_and_shrink(release)

    group = release.wait_voters(3)
    (leader,) = (it["name"] for it in group["replicas"] if it["id"] == group["leader"])
    dead = release.field(f"pod/{leader}", ".spec.nodeName")
    kill(release, dead)

    (taint,) = guide.commands("## A node is dead", ROOT / "docs/runbooks/replicas.md")
    with Members(release):
        guide.run(release, taint.replace("NODE", dead))
        wait_for_a_pod_without_node(release)
        switch(dead, "up")
        guide.run(release, taint.replace("NODE", dead) + "-")
        assert wait_for_a_replica_on_each_node(release)["group"] == group["group"]

    # An installation without the rule gets it only while its pods are on different nodes.
    release.kubectl("annotate", "statefulset/muster", "muster/required-nodes-")
    assert would_require_own_nodes(release)
    release.kubectl("cordon", dead)
    release.kubectl("delete", "pod", leader, TIMEOUT)
    assert not would_require_own_nodes(release)
