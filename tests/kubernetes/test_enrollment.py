"""An agent enrolls a stand-in for pachd at the guide's installation, as docs/guides/management.md describes."""

import contextlib
import re
import secrets

import guide
import pytest
from pachd import Pachd
from provider import USER
from rendering import ROOT

from cluster import until

PAGE = ROOT / "docs/guides/management.md"
AGENT = "muster-agent-0"
CLAIM = f"pvc/record-{AGENT}"


@pytest.fixture
def pachd(cluster, installation, release):
    """The stand-in, behind the Service at which the agent's chart expects pachd."""
    with contextlib.closing(Pachd(cluster.own_address(), installation)) as pachd:
        service = {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": "pachd-peer"},
            "spec": {"ports": [{"port": 30653}]},
        }
        endpoints = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "pachd-peer", "labels": {"kubernetes.io/service-name": "pachd-peer"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [pachd.address]}],
            "ports": [{"port": pachd.port}],
        }
        release.create(service)
        release.create(endpoints)
        yield pachd


def muster(installation, *arguments):
    return installation.run(*installation.command(*arguments))


def enroll(installation, release):
    create_token = guide.commands("## Enroll a cluster", PAGE)[0]
    install_agent = guide.enrollment_step("helm install").replace("IMAGE", "images.example/muster")

    guide.run(installation, f"kubectl exec muster-0 -- {create_token}")
    release.write("enrollment-token", installation.read("enrollment-token"))
    release.write("root-token", secrets.token_hex(32) + "\n")
    release.write("ca.crt", installation.read("muster-secrets/tls/api-ca.crt"))
    (release.folder / "deploy").symlink_to(ROOT / "deploy")

    guide.run(release, f"kubectl config set-context --current --namespace {release.namespace}")
    guide.run(release, guide.enrollment_step("secret="))
    guide.run(release, guide.enrollment_step("kubectl create secret generic muster-agent"))
    # Pods cannot resolve the guide's host name, so the agent gets the address of Muster's Service.
    guide.run(release, install_agent.replace(f"{guide.HOST}:443", f"pach-enterprise.{guide.NAMESPACE}:31650"))


def check_login_and_lock(installation, pachd):
    token = pachd.sign_in()
    assert pachd.groups_by_user == {f"user:{USER['email']}": ["group:platform"]}

    try:
        report = muster(installation, "user", "lock", USER["email"], "--ignore-unmanaged", "--wait", "2m")
        assert re.search(r"(?m)^payroll +confirmed", report)
        assert token not in pachd.subjects_by_token
    finally:
        muster(installation, "user", "unlock", USER["email"], "--ignore-unmanaged", "--wait", "2m")


def lose_volume(release):
    lost = release.field(CLAIM, ".metadata.uid")
    release.kubectl("delete", CLAIM, "--wait=false")
    release.kubectl("delete", "pod", AGENT, "--now")

    until("the new agent", lambda: release.is_ready(AGENT))
    assert release.field(CLAIM, ".metadata.uid") != lost


def test_a_cluster_enrolls_itself_and_stays_enrolled(installation, release, pachd):
    enroll(installation, release)
    assert pachd.subjects_by_token[release.read("root-token").strip()] == "pach:root"
    check_login_and_lock(installation, pachd)

    lose_volume(release)
    check_login_and_lock(installation, pachd)

    pachd.deployment_id = "second-deployment"
    until(
        "the new deployment ID", lambda: pachd.deployment_id in muster(installation, "cluster", "describe", "payroll")
    )
    check_login_and_lock(installation, pachd)
    assert release.restarts(AGENT) == 0
