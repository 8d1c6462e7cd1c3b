"""Further ways to install, upgrade, scale and recover a group."""

import contextlib
import json
import os
import re

import guide
import pytest
from members import Members
from release import CHECK, PODS, SERVERS, TIMEOUT, Release, identities
from rendering import CHART, HELM_3, ROOT, VALUES, guide_values

from cluster import MUSTER, REPOSITORY, VERSION, until

RELEASED = os.environ.get("MUSTER_TEST_RELEASED")
RELEASED_COMMIT = "be7ca9f5"
LEVELS = dict(re.findall(r"pub const (FLOOR|NEWEST): u32 = (\d+);", (ROOT / "src/state/level.rs").read_text()))
RELEASED_LEVEL = int(LEVELS["FLOOR"])
LEVEL = int(LEVELS["NEWEST"])
SHORT_DELAYS = {
    "settings": {"promote-after": "1s", "replace-after": "3s", "drain-delay": "1s", "shutdown-wait": "10s"},
}


def test_upgrade_from_the_previous_release_and_drain(cluster, release):
    """From the defaults of the chart to labels, an account and IPv6."""
    cluster.load_image(RELEASED or MUSTER, "released")
    current = release.values["image"]
    released = current | {"tag": "released"}
    release.create_secrets()
    release.upgrade(image=released, license=release.issue_license())
    before = release.wait_voters(3)

    # The check moves the leadership away from the pod that is replaced first.
    release.values["image"] = current
    release.attempt(*release.command("replica", "transfer-leader", "--to", "muster-2"))
    release.run_check()
    assert release.wait_voters(3)["leader"] != before["replicas"][2]["id"]

    policies = {key: VALUES["company"][key] for key in ("ipv6", "commonLabels", "commonAnnotations", "serviceAccount")}
    with Members(release).register():
        with release.orderly_rollout():
            release.upgrade(**policies)
        release.test()
        assert identities(release.wait_voters(3)) == identities(before)

        # A release with a lower feature level cannot return.
        release.run(*release.command("upgrade", "finalize", "--yes"))
        until("the newest feature level", lambda: reported(release, "feature_level") == {LEVEL})
        if RELEASED and RELEASED_LEVEL < LEVEL:
            release.refused_upgrade(image=released)

        # A drain evicts one pod at a time.
        first = release.uid("muster-0")
        until("the first eviction", lambda: evict(release, "muster-0").returncode == 0)
        assert "disruption budget" in evict(release, "muster-1").stderr
        until("the next pod", lambda: release.uid("muster-0") != first and release.is_ready("muster-0"))


@pytest.mark.skipif(not RELEASED, reason="MUSTER_TEST_RELEASED does not name the previous release")
def test_rollback_until_the_upgrade_is_finalized(cluster, release):
    cluster.load_image(RELEASED, "released")
    current = release.values["image"]
    release.chart = released_chart(release)
    release.create_secrets()
    release.upgrade(**SHORT_DELAYS, image=current | {"tag": "released"}, license=release.issue_license())
    before = release.wait_voters(3)
    released_versions = reported(release, "version")
    rollback = release.helm("rollback", "muster", "1")

    release.chart = CHART
    release.upgrade(image=current)
    release.test()
    Members(release).register()
    locked = release.attempt(*release.command("user", "lock", "user:leaver@example.com", "--ignore-unmanaged"))
    assert locked.returncode == 7 and "the lock is stored" in locked.stderr, locked
    assert reported(release, "version") == {VERSION}
    assert reported(release, "feature_level") == {RELEASED_LEVEL}

    with release.orderly_rollout():
        release.run(*rollback)
        release.wait_rollout()
    assert reported(release, "version") == released_versions
    assert identities(release.wait_voters(3)) == identities(before)
    assert "member-1" in release.run(*release.command("cluster", "list"))
    assert "leaver@example.com" in release.run(*release.command("user", "list-locks"))

    release.upgrade()
    assert reported(release, "feature_level") == {RELEASED_LEVEL}
    release.run(*release.command_in("muster-0", "upgrade", "finalize", "--yes"))
    until("the newest feature level", lambda: reported(release, "feature_level") == {LEVEL})
    if RELEASED_LEVEL < LEVEL:
        assert release.attempt(*rollback).returncode != 0
        assert f"the group uses feature level {LEVEL}" in release.log(CHECK)
        assert reported(release, "version") == {VERSION}
        guide.leave_pending_rollback(release)
        release.upgrade()


def test_the_guard_denies_a_deletion_after_a_rollback(release):
    release.create_secrets()
    release.upgrade(**SHORT_DELAYS, license=release.issue_license())
    release.upgrade("--no-hooks", upgrade={"guard": True})
    release.run(*release.helm("rollback", "muster", "1", "--no-hooks"))
    release.start_upgrade("--no-hooks", image=release.values["image"] | {"tag": "missing"})

    # Before Kubernetes 1.37, the policy leaves the controller alone.
    policy = f"validatingadmissionpolicy/{release.namespace}.muster"
    change = [{"op": "replace", "path": "/spec/variables/0/expression", "value": "true"}]
    assert release.field(policy, ".spec.variables[0].name") == "hasNewRule"
    release.kubectl("patch", policy, "--type=json", "--patch", json.dumps(change))

    delete = ["kubectl", "--namespace", release.namespace, "delete", "pod", "muster-1", "--dry-run=server"]
    controller = "--as=system:serviceaccount:kube-system:statefulset-controller"
    until("the denial", lambda: "keeps its last good revision" in release.attempt(*delete, controller).stderr)
    release.run(*delete)


def released_chart(release):
    """A rollback runs the hooks of this chart, with its image."""
    archive = release.folder / "released.tgz"
    tree = f"{RELEASED_COMMIT}:deploy/helm"
    release.run("git", "--git-dir", ROOT / ".git", "archive", "--output", archive, tree, "muster")
    return archive


def reported(release, field):
    """The values of a field in the status of the three replicas."""
    return {it["status"][field] for it in release.wait_voters(3)["replicas"]}


def evict(release, pod):
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    path = f"/api/v1/namespaces/{release.namespace}/pods/{pod}/eviction"
    return release.attempt("kubectl", "create", "--raw", path, "-f", "-", text=json.dumps(eviction))


def install_with_pachyderms_values(release):
    """The certificate lacks the name of the Service, and comes without its CA."""
    release.kubectl("create", "secret", "generic", "pachyderm-auth", "--from-literal", "root-token=the-old-root-token")
    release.create_secrets("--adopt")
    assert release.read("installation/root-token") == "the-old-root-token\n"
    assert "secret/muster is current" in release.create_secrets()
    release.kubectl("delete", "secret", "pachyderm-auth")

    release.run(MUSTER, "tls", "init", "--out", "public", "--replica", "a=enterprise.example")
    release.certificate = "public/a/api.crt"
    certificate = {"create": True, "crt": release.read("public/a/api.crt"), "key": release.read("public/a/api.key")}
    issuer = f"http://pach-enterprise.{release.namespace}.svc.cluster.local:31658/dex"
    licensing = release.issue_license()
    release.upgrade(
        **SHORT_DELAYS,
        enterpriseServer={"enabled": True, "tls": {"enabled": True, "secretName": "public", "newSecret": certificate}},
        pachd={"enabled": False, "enterpriseLicenseKey": licensing["key"]["value"]},
        oidc={"issuerURI": issuer, "mockIDP": True},
        license={"publicKeys": licensing["publicKeys"]},
        replicas=1,
    )

    url = f"http://{release.service_address()}:31658/dex/.well-known/openid-configuration"
    discovery = until("the identity provider", lambda: release.attempt("curl", "--fail", "-m", "30", url).stdout)
    assert json.loads(discovery)["issuer"] == issuer


def test_scale(release):
    release.helm_binary = HELM_3
    install_with_pachyderms_values(release)
    group = release.wait_voters(1)["group"]
    first = release.uid("muster-0")

    with Members(release, "enterprise.example").register():
        for count in (3, 5):
            release.upgrade(replicas=count)
            assert release.wait_voters(count)["group"] == group
        release.test()
    assert release.uid("muster-0") == first
    assert release.restarts("muster-0") == 0

    assert "muster replica remove muster-3 muster-4" in release.refused_upgrade(replicas=3)
    release.run(*release.command_in("muster-0", "replica", "remove", "muster-3", "muster-4"))
    release.upgrade(replicas=3)
    release.wait_voters(3)


def test_lose_one_volume_and_then_a_majority(release):
    release.create_secrets()
    release.upgrade(**SHORT_DELAYS, license=release.issue_license())
    Members(release).register()
    before = release.wait_voters(3)

    release.lose_volumes("muster-0")
    assert release.wait_voters(3, without=before["replicas"][0]["id"])["group"] == before["group"]

    # The first pod to be replaced would be the second one that is down.
    release.kubectl("set", "image", "pod/muster-1", f"muster={REPOSITORY}:missing")
    until("the end of the replica", lambda: not release.field("pod/muster-1", ".status..state.running"))
    assert "muster-1 does not respond" in release.refused_upgrade(podLabels={"new": "label"}, upgrade={"timeout": "5s"})

    # A majority of empty volumes waits for the operator, and does not create a second group.
    release.lose_volumes("muster-0", "muster-1")
    for pod in ("muster-0", "muster-1"):
        until(f"the join request of {pod}", lambda pod=pod: "the group exists already" in release.log(pod))
        assert "bootstrapped the group" not in release.log(pod)
    down = json.loads(release.attempt(*release.command_in("muster-2", "replica", "list", "-o", "json")).stdout)
    assert down["group"] == before["group"]
    assert down["health"] == "down"

    recover(release, lost=down["replicas"][:2])
    assert release.wait_voters(3)["group"] != before["group"]
    assert "member-1" in release.run(*release.command("cluster", "list"))


def recover(release, lost):
    """Creates a new group from the volume of muster-2, with the pod of the runbook."""
    pod = guide_values("## Loss of the majority", guide.RECOVERY)
    container = pod["spec"]["containers"][0]
    container["image"] = f"{REPOSITORY}:{VERSION}"
    container["args"] += ["--survivor=muster-2", *(f"--lost={it['id']}" for it in lost)]

    release.kubectl("scale", "statefulset/muster", "--replicas=0")
    until("the end of the pods", lambda: not release.kubectl("get", "pods", SERVERS))
    release.create(pod)
    release.kubectl("wait", "pod/recover", "--for=jsonpath={.status.phase}=Succeeded", TIMEOUT)

    release.kubectl("delete", "pod/recover", "pvc/data-muster-0", "pvc/data-muster-1", TIMEOUT)
    release.kubectl("scale", "statefulset/muster", "--replicas=3")
    release.end_quarantine()


def test_restore_after_a_wrong_name_in_pods_without_tmp(release):
    release.helm_binary = HELM_3
    without_tmp = ["--post-renderer=sed", "--post-renderer-args=s|mountPath: /tmp|mountPath: /unused|"]
    release.create_secrets()
    release.upgrade(*without_tmp, **SHORT_DELAYS, **guide.backup_values(), license=release.issue_license())
    assert "/tmp" not in release.field("pod/muster-0", ".spec..mountPath").split()
    Members(release).register()

    # The first new backup may have been started before the registrations.
    earlier = release.backups()
    until("two further backups", lambda: len(release.backups() - earlier) >= 2)
    wrong_name = max(release.backups()).replace("muster-2", "muster-1", 1)
    guide.lose_all_volumes(release)

    release.start_upgrade(*without_tmp, restore={"backup": wrong_name})
    until("the failed restore", lambda: "there is no backup" in release.log("muster-2"))

    guide.restore(release, *without_tmp)
    assert "member-1" in release.run(*release.command("cluster", "list"))
    assert sum("backup restored" in release.log(pod) for pod in PODS) == 1


@pytest.fixture
def release_of_the_guide(cluster):
    with contextlib.closing(Release(cluster, guide.NAMESPACE)) as release:
        yield release


def test_install_with_kubectl_apply(release_of_the_guide, provider):
    release = release_of_the_guide
    *steps, install = guide.commands(guide.INSTALL, guide.START)
    arguments = install.removeprefix("helm install ").removesuffix(" --wait")
    apply = re.search(r"`(helm template … .*?)`", guide.section("## The installation directory"))[1]

    guide.write_files(release, provider)
    guide.install(release, [*steps, apply.replace("…", arguments)])
    release.wait_rollout()
    guide.sign_in(release)
