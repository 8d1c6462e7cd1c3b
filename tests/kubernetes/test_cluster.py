"""The chart on a real control plane, with real replicas. The scenarios mostly wait, so several run at once."""

import http.client
import json
import os
import re
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from control_plane import ControlPlane
from network import Network, Sandbox, until
from node import Node
from proxy import take_over_the_proxy
from release import MUSTER, Members, Release
from rendering import CUSTOM_APIS, GUIDE, HELM_3, ROOT, VALUES, load, render
from restore import restore_after_losing_all_volumes
from secrets_script import keep_installations_apart, renew_with_all_names
from upgrade_check import check_a_group_that_it_cannot_reach, check_before_the_first_sync, check_during_a_dns_outage

RELEASED = os.environ.get("MUSTER_TEST_RELEASED")
RELEASED_LEVEL, LEVEL = 4, 5


def upgrade_and_drain(node):
    """From the previous release with the defaults of the chart to this one, with labels, an account and IPv6."""
    release = Release(node, "upgrade", "helm")
    release.create_secrets()
    licensing = {"key": {"value": release.license}, "publicKeys": [release.public_key]}
    release.upgrade(image={"tag": "released"}, license=licensing)
    members = Members(release, "pach-enterprise.upgrade.svc.cluster.local")
    before = release.wait_voters(3)
    old = [release.pod(f"muster-{ordinal}") for ordinal in range(3)]

    # The hook moves the leadership away from the pod that is replaced first.
    release.attempt(*release.command("replica", "transfer-leader", "--to", "muster-2"))
    policies = {key: VALUES["company"][key] for key in ("ipv6", "commonLabels", "commonAnnotations", "serviceAccount")}
    release.start_upgrade(image={"tag": "current"}, **policies)
    if "transferred leadership to muster-0" not in release.log("muster-upgrade-check"):
        assert release.group()["leader"] == before["replicas"][0]["id"]
    release.wait_rollout()
    replaced = [pod.name for pod in node.pods_of("upgrade") if "hostname" in pod.spec and pod not in old]
    assert replaced == ["muster-2", "muster-1", "muster-0"]
    for pod in old:
        assert pod.exit_codes == [0] and all(pod.others_at_stop.values()), (pod.name, pod.others_at_stop)
        assert pod.sandbox.address != release.pod(pod.name).sandbox.address
    release.test()
    assert identities(release.wait_voters(3)) == identities(before)

    # A release with a lower feature level cannot return.
    def levels(group):
        return {it["status"]["feature_level"] for it in group["replicas"]}

    until("the newest feature level", lambda: levels(release.wait_voters(3)) == {LEVEL})
    if RELEASED and RELEASED_LEVEL < LEVEL:
        release.refused_upgrade(image={"tag": "released"})

    # A mistyped role stops the rollout at the first pod, and a rollback repairs it.
    serving = [release.pod("muster-0"), release.pod("muster-1")]
    release.start_upgrade(auth={"roleBindings": {"group:platform": ["clusterAdmn"]}})
    until("the refusal", lambda: "the role binding of" in release.attempt(*release.command("status")).stdout)
    assert not release.pod("muster-2").is_ready
    last_good_revision = "2"
    release.run(*release.helm("rollback", "muster", last_good_revision))
    release.wait_rollout()
    release.wait_voters(3)
    assert [release.pod("muster-0"), release.pod("muster-1")] == serving

    # A drain evicts one pod at a time.
    def evict(name):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        path = f"/api/v1/namespaces/upgrade/pods/{name}/eviction"
        return release.attempt("kubectl", "create", "--raw", path, "-f", "-", text=json.dumps(eviction))

    first = release.pod("muster-0")
    until("the first eviction", lambda: evict("muster-0").returncode == 0)
    assert "disruption budget" in evict("muster-1").stderr
    until("the next pod", lambda: release.pod("muster-0") is not first and release.pod("muster-0").is_ready)
    members.stop_and_check()
    release.stop()


def scale_and_lose_volumes(node):
    """Pachyderm's values, with a certificate that lacks the name of the Service and comes without its CA."""
    release = Release(node, "scale", HELM_3)
    release.kubectl("create", "secret", "generic", "pachyderm-auth", "--from-literal", "root-token=the-old-root-token")
    release.create_secrets()
    assert release.read("muster-secrets/keys/root-token") == "the-old-root-token"
    assert "exists and is kept" in release.create_secrets()
    release.kubectl("delete", "secret", "pachyderm-auth")
    release.run(MUSTER, "tls", "init", "--out", "public", "--replica", "a=enterprise.example")
    release.certificate = "public/a/api.crt"
    certificate = {"create": True, "crt": release.read("public/a/api.crt"), "key": release.read("public/a/api.key")}
    issuer = "http://pach-enterprise.scale.svc.cluster.local:31658/dex"
    release.upgrade(
        enterpriseServer={"enabled": True, "tls": {"enabled": True, "secretName": "public", "newSecret": certificate}},
        pachd={"enabled": False, "enterpriseLicenseKey": release.license},
        oidc={"issuerURI": issuer, "mockIDP": True},
        license={"publicKeys": [release.public_key]},
        settings={"promote-after": "1s", "replace-after": "3s", "drain-delay": "1s"},
        upgrade={"minReadySeconds": 0},
        image={"tag": "current"},
        replicas=1,
    )
    members = Members(release, "enterprise.example", count=2)
    group, first = release.wait_voters(1)["group"], release.pod("muster-0")

    def discovered_issuer():
        connection = http.client.HTTPConnection(release.service_address(), 31658)
        connection.request("GET", "/dex/.well-known/openid-configuration")
        response = connection.getresponse()
        return response.status == 200 and json.load(response)["issuer"]

    assert until("the identity provider", discovered_issuer) == issuer

    for count in (3, 5):
        release.upgrade(replicas=count)
        assert release.wait_voters(count)["group"] == group
    release.test()
    assert release.pod("muster-0") is first and first.exit_codes == []
    members.stop_and_check()

    assert "muster replica remove muster-3 muster-4" in release.refused_upgrade(replicas=3)
    release.run(*release.command("replica", "remove", "muster-3", "muster-4", pod="muster-0"))
    release.upgrade(replicas=3)

    lost = release.wait_voters(3)["replicas"][0]["id"]
    release.lose_volumes("muster-0")
    assert release.wait_voters(3, without=lost)["group"] == group

    # The first pod to be replaced would be the second one that is down.
    release.pod("muster-1").process.send_signal(signal.SIGSTOP)
    refusal = release.refused_upgrade(podLabels={"new": "label"}, upgrade={"timeout": "1s"})
    assert "muster-1 does not respond" in refusal
    release.pod("muster-1").process.send_signal(signal.SIGCONT)

    # A majority of empty volumes waits for the operator, and does not create a second group.
    release.lose_volumes("muster-0", "muster-1")
    for name in ("muster-0", "muster-1"):
        until(f"the join request of {name}", lambda name=name: "the group exists already" in release.log(name))
        assert "bootstrapped the group" not in release.log(name)
    down = release.group(pod="muster-2")
    assert (down["group"], down["health"]) == (group, "down")

    # The recovery, with the pod of the manual.
    pod = load(re.search(r"apiVersion: v1\nkind: Pod.*?(?=```)", GUIDE.read_text(), re.DOTALL)[0])
    container = pod["spec"]["containers"][0]
    container["image"] = "muster:current"
    container["args"] += ["--survivor=muster-2", *(f"--lost={it['id']}" for it in down["replicas"][:2])]
    release.kubectl("scale", "statefulset/muster", "--replicas=0")
    until("the end of the survivor", lambda: release.pod("muster-2").process.poll() is not None)
    release.kubectl("create", "-f", "-", text=json.dumps(pod))
    release.kubectl("wait", "pod/recover", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=2m")
    release.kubectl("scale", "statefulset/muster", "--replicas=3")
    until("the end of the quarantine", lambda: release.attempt(*release.command("restore", "confirm")).returncode == 0)
    assert release.wait_voters(3)["group"] != group
    assert "member-1" in release.run(*release.command("fleet", "list"))


def validate_all_values(node):
    """The API server validates more than the schemas do, including the restricted Pod Security Standard."""
    release = Release(node, "enterprise", "helm")
    release.kubectl("label", "namespace", "enterprise", "pod-security.kubernetes.io/warn=restricted")
    until("the service account", lambda: release.kubectl("get", "serviceaccounts", "--output", "name"))
    release.kubectl("create", "serviceaccount", VALUES["company"]["hooks"]["serviceAccountName"])
    objects = [it for values in VALUES.values() for it in render(values).values()]
    builtin = {json.dumps(it) for it in objects if it["apiVersion"] not in CUSTOM_APIS}
    done = release.attempt("kubectl", "create", "--dry-run=server", "-f", "-", text="\n".join(builtin))
    # The values have placeholders instead of certificates.
    assert (done.returncode, done.stderr) == (0, "Warning: tls: failed to find any PEM data in certificate input\n")

    release.create_secrets()
    certificate = ["get", "secret", "muster-tls", "--output", r"jsonpath={.data.tls\.crt} {.data.ca\.crt}"]
    before = release.kubectl(*certificate).split()
    release.create_secrets("--renew")
    assert [new == old for new, old in zip(release.kubectl(*certificate).split(), before)] == [False, True]


def compose_replicas(node):
    """The replicas of the compose file, with the variables of the Dockerfile."""
    folder = node.network.folder / "compose"
    shutil.copytree(ROOT / "deploy/docker", folder, ignore=shutil.ignore_patterns("secrets", ".env"))
    environment = {"PATH": f"{os.path.dirname(MUSTER)}:{os.environ['PATH']}"}
    subprocess.run([folder / "create-secrets"], env=environment, check=True)
    command = ["docker-compose", "--profile", "monitoring", "config", "--format", "json"]
    project = json.loads(subprocess.check_output(command, cwd=folder, env=environment))
    words = (folder / "Dockerfile").read_text().split("\nENV ")[1].split("\nEXPOSE")[0].split()
    image = dict(word.split("=") for word in words if "=" in word)

    def start(name, arguments):
        service, data = project["services"][name], folder / f"volume-{name}"
        data.mkdir(exist_ok=True)
        os.chown(data, 65532, 65532)
        mounts = {it["target"]: (project["secrets"][it["source"]]["file"], True) for it in service["secrets"]}
        mounts[service["volumes"][0]["target"]] = (data, False)
        variables = image | service["environment"]
        return sandboxes[name].start(MUSTER, arguments, variables, mounts, "65532:65532", service["group_add"])

    sandboxes = {name: Sandbox(node.network) for name in "abc"}
    aliases = {project["services"][name]["networks"]["default"]["aliases"][0]: it for name, it in sandboxes.items()}
    node.network.dns.names["compose"] = {alias: [it.address] for alias, it in aliases.items()}
    processes = [start(name, ["serve"]) for name in sandboxes]
    for name in sandboxes:
        check = project["services"][name]["healthcheck"]["test"][2:]
        until(f"the health of {name}", lambda name=name, check=check: start(name, check).wait() == 0)
    for process in processes:
        process.kill()


def identities(group):
    return group["group"], [it["id"] for it in group["replicas"]]


# The longest ones come first.
SCENARIOS = [scale_and_lose_volumes, upgrade_and_drain, restore_after_losing_all_volumes]
SCENARIOS += [check_a_group_that_it_cannot_reach, take_over_the_proxy, check_during_a_dns_outage]
SCENARIOS += [check_before_the_first_sync, compose_replicas, validate_all_values]
SCENARIOS += [keep_installations_apart, renew_with_all_names]
# With more, the replicas starve each other on two processors.
CONCURRENT_SCENARIOS = 5


@pytest.fixture(scope="module")
def running(tmp_path_factory, request):
    folder = tmp_path_factory.mktemp("cluster")
    network = Network(folder)
    node = Node(ControlPlane(folder), network, {"muster:current": MUSTER, "muster:released": RELEASED or MUSTER})
    selected = [it.callspec.params["scenario"] for it in request.session.items if it.module is request.module]
    with ThreadPoolExecutor(CONCURRENT_SCENARIOS) as pool:
        yield node, {scenario: pool.submit(scenario, node) for scenario in selected}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario(running, scenario):
    node, results = running
    if results[scenario].exception():
        for pod in list(node.pods.values()):
            print(f"---- {pod.namespace}/{pod.name} at {pod.sandbox.address}, exit codes {pod.exit_codes}")
            print(*pod.sandbox.log.read_text().splitlines()[-12:], sep="\n")
    results[scenario].result()
