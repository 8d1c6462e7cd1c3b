"""An agent enrolls a stand-in for pachd at the guide's installation, as docs/get-started.md describes."""

import base64
import contextlib
import re
import secrets

import guide
import pytest
from pachd import Pachd
from provider import USER
from rendering import ROOT, load

from cluster import until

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


def create_pachd_deployment(release, tls_secret="muster-agent-ca"):
    """What the agent's chart reads of Pachyderm's chart."""
    token = {"name": "AUTH_ROOT_TOKEN", "valueFrom": {"secretKeyRef": {"name": "own-name", "key": "root-token"}}}
    pod = {
        "containers": [{"name": "pachd", "image": "none", "env": [{"name": "A", "value": "b"}, token]}],
        "volumes": [{"name": "pachd-tls-cert", "secret": {"secretName": tls_secret}}],
    }
    template = {"metadata": {"labels": {"app": "pachd"}}, "spec": pod}
    spec = {"replicas": 0, "selector": {"matchLabels": {"app": "pachd"}}, "template": template}
    release.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "pachd"}, "spec": spec})


def write_files(installation, release, *flags):
    """Returns the printed command that installs the agent."""
    out = release.folder / "files"
    enroll = ["cluster", "enroll", "payroll", "--url=https://payroll.example", f"--namespace={release.namespace}"]
    printed = muster(installation, *enroll, f"--out={out}", *flags)
    values = (out / "agent.yaml").read_text()
    assert load(values)["server"]["caCert"] == installation.read("installation/tls/api-ca.crt")

    # Pods cannot resolve the guide's host name, so the agent gets the address of Muster's Service.
    (out / "agent.yaml").write_text(values.replace(f"{guide.HOST}:443", f"pach-enterprise.{guide.NAMESPACE}:31650"))
    if not (release.folder / "deploy").exists():
        (release.folder / "deploy").symlink_to(ROOT / "deploy")
    return re.search(r"(helm upgrade --install .*) &&", printed)[1]


def stored(release, key):
    return base64.b64decode(release.field("secret/muster-agent-enrollment", f".data.{key}")).decode()


def test_the_chart_stops_for_the_database_dex_and_the_patch_adds_the_ca(installation, release):
    install = write_files(installation, release)
    create_pachd_deployment(release)
    release.kubectl("set", "env", "deployment/pachd", "ENTERPRISE_MEMBER=true")
    assert "CREATE DATABASE dex" in release.attempt("bash", "-c", install).stderr
    guide.run(release, f"{install} --set pachd.hasDexDatabase=true")

    release.kubectl("patch", "deployment/pachd", f"--patch-file={release.folder}/files/pachd-ca.yaml")
    volumes = release.field("deployment/pachd", ".spec.template.spec.volumes[*].name")
    assert sorted(volumes.split()) == ["muster-ca", "pachd-tls-cert"]
    assert release.field("secret/muster-agent-ca", r".data.ca\.crt")


def test_the_chart_keeps_the_root_token_and_pachds_certificate(installation, release):
    def refusal(command):
        return release.attempt("bash", "-c", command).stderr

    install = write_files(installation, release)
    assert "has no Deployment pachd" in refusal(install)
    create_pachd_deployment(release, tls_secret="own")
    assert "--pachd-tls-secret own" in refusal(install)

    release.kubectl("create", "secret", "generic", "own-name", "--from-literal=root-token=of-pachyderm")
    guide.run(release, write_files(installation, release, "--pachd-tls-secret=own"))
    console_secret = stored(release, "OAUTH_CLIENT_SECRET")
    release.kubectl("delete", "secret", "own-name")
    guide.run(release, write_files(installation, release, "--pachd-tls-secret=own"))
    assert (stored(release, "root-token"), stored(release, "OAUTH_CLIENT_SECRET")) == ("of-pachyderm", console_secret)

    release.write("wrong", secrets.token_hex(8))
    given = f"--root-token-file={release.folder}/wrong"
    guide.run(release, write_files(installation, release, "--pachd-tls-secret=own", given))
    release.run(*release.helm("uninstall", "muster-agent"))
    assert stored(release, "replaced-root-token") == "of-pachyderm"


def check_login_and_lock(installation, pachd):
    token = pachd.sign_in()
    assert pachd.groups_by_user == {f"user:{USER['email']}": ["group:platform"]}

    try:
        report = muster(installation, "user", "lock", USER["email"], "--ignore-unmanaged", "--wait", "2m")
        assert re.search(r"(?m)^clusters: +1 confirmed, 0 pending, 0 unreachable", report)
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
    create_pachd_deployment(release)
    guide.run(release, write_files(installation, release))
    until("the agent", lambda: release.is_ready(AGENT))
    assert pachd.subjects_by_token[stored(release, "root-token")] == "pach:root"
    check_login_and_lock(installation, pachd)

    lose_volume(release)
    check_login_and_lock(installation, pachd)

    pachd.deployment_id = "second-deployment"
    until(
        "the new deployment ID", lambda: pachd.deployment_id in muster(installation, "cluster", "describe", "payroll")
    )
    check_login_and_lock(installation, pachd)
    assert release.restarts(AGENT) == 0
