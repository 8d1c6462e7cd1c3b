"""The upgrade check passes without a group only if there is none."""

import json

from release import ONE_REPLICA, TIMEOUT
from rendering import HELM_3

from cluster import until


def test_before_the_first_sync(release):
    """Argo CD runs the check before it has created anything."""
    release.values |= ONE_REPLICA
    assert "Kubernetes lists no pod" in release.run_check()


def test_during_a_dns_outage(release):
    release.values |= ONE_REPLICA
    # Nothing listens at the pod's own address.
    log = release.run_check(exit_code=1, dnsPolicy="None", dnsConfig={"nameservers": ["127.0.0.1"]})
    assert "the DNS of the cluster does not work" in log


def test_a_group_that_it_cannot_reach(release):
    release.helm_binary = HELM_3
    release.create_secrets()
    release.start_upgrade(replicas=1, settings={"log-format": "wrong"})
    until("the crash", lambda: release.restarts("muster-0"))

    # An interrupted helm test leaves its pod running, which is no replica.
    release.create(release.template("tests/status.yaml"))
    release.kubectl("wait", "pod/muster-test", "--for=condition=Ready", TIMEOUT)
    release.values["settings"] = {}
    assert "Kubernetes lists no ready replica" in release.run_check()
    release.upgrade()

    for tls in ({"secretName": "muster-peer-tls"}, {"enabled": False}):
        log = release.refused_upgrade(**ONE_REPLICA, tls=tls)
        assert "cannot check the group" in log and "--no-hooks" in log

    # A network policy that rejects connections looks like a Service without endpoints.
    release.kubectl("patch", "service/pach-enterprise", "--patch", json.dumps({"spec": {"selector": {"app": "none"}}}))
    until("the end of the Service", lambda: not release.attempt(*release.command("replica", "list")).stdout)
    assert "Kubernetes lists ready pods" in release.refused_upgrade(**ONE_REPLICA)
