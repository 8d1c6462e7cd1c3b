"""A backup of the namespace's volumes is restored beside production, and then in place, as Velero would do it."""

import contextlib
import json
import os
import shlex
import subprocess

import guide
import pytest
from members import Members
from release import PODS, SERVERS, Release
from rendering import ROOT

from cluster import until

RESTORED_KINDS = "serviceaccounts,secrets,configmaps,services,statefulsets"
NODE_EXEC = shlex.split(os.environ.get("MUSTER_TEST_NODE_EXEC", ""))
# With this annotation, a provisioner creates the volume of a claim without waiting for a pod.
SELECTED_NODE = "volume.kubernetes.io/selected-node"


def on_node(*command):
    return subprocess.check_output([*NODE_EXEC, *command], stdin=subprocess.DEVNULL, text=True).strip()


@pytest.fixture
def backup_folder():
    folder = on_node("mktemp", "--directory")
    yield folder
    on_node("rm", "--recursive", folder)


def folder_of(release, claim):
    volume = until(f"the volume of {claim}", lambda: release.field(f"pvc/{claim}", ".spec.volumeName"))
    folder = release.field(f"pv/{volume}", ".spec.local.path") or release.field(f"pv/{volume}", ".spec.hostPath.path")
    if not folder or not (NODE_EXEC or os.path.isdir(folder)):
        remedy = "use a cluster with local or hostPath volumes, and set MUSTER_TEST_NODE_EXEC"
        subprocess.run([ROOT / "tests/skip", "restored volumes", remedy], check=True)
        pytest.skip(remedy)
    return folder


def copy_folder(source, target):
    on_node("find", target, "-mindepth", "1", "-delete")
    on_node("cp", "--archive", f"{source}/.", target)


def back_up_volumes(release, backup_folder):
    """One after the other, while the group runs. Returns the folder of each claim."""
    folders = {}
    for claim in (f"data-{pod}" for pod in PODS):
        folders[claim] = f"{backup_folder}/{claim}"
        on_node("mkdir", folders[claim])
        copy_folder(folder_of(release, claim), folders[claim])
    return folders


def items(release, kinds):
    return json.loads(release.kubectl("get", kinds, "--output=json"))["items"]


def recreate(release, item):
    """Creates an object of another namespace, without what that cluster has assigned to it."""
    metadata = {key: item["metadata"][key] for key in ("name", "labels") if key in item["metadata"]}
    if item["kind"] == "Service":
        is_headless = item["spec"].pop("clusterIPs") == ["None"]
        item["spec"] |= {"type": "ClusterIP", "clusterIP": "None" if is_headless else None}
    release.kubectl("apply", "-f", "-", text=json.dumps(item | {"metadata": metadata, "status": None}))


def restore_beside(production, drill, folders):
    drill.create_namespace()
    for claim in items(production, "pvc"):
        del claim["spec"]["volumeName"]
        recreate(drill, claim)
        if node := claim["metadata"].get("annotations", {}).get(SELECTED_NODE):
            drill.kubectl("annotate", "pvc", claim["metadata"]["name"], f"{SELECTED_NODE}={node}")
    for claim, folder in folders.items():
        copy_folder(folder, folder_of(drill, claim))

    for item in items(production, RESTORED_KINDS):
        if item["metadata"]["name"] not in ("default", "kube-root-ca.crt"):
            recreate(drill, item)


def restore_in_place(release, folders):
    release.kubectl("scale", "statefulset/muster", "--replicas=0")
    until("the end of the pods", lambda: not release.kubectl("get", "pods", SERVERS))
    for claim, folder in folders.items():
        copy_folder(folder, folder_of(release, claim))
    release.kubectl("scale", "statefulset/muster", "--replicas=3")


def incidents(release):
    return release.attempt(*release.command("incident", "list", "--output=json")).stdout


def test_restored_volumes_beside_production_and_in_place(cluster, release, backup_folder):
    release.create_secrets()
    release.upgrade(**guide.backup_values(), settings={"drain-delay": "1s"}, license=release.issue_license())
    members = Members(release).register()
    folders = back_up_volumes(release, backup_folder)

    with contextlib.closing(Release(cluster, f"{release.namespace}-drill")) as drill, members:
        restore_beside(release, drill, folders)
        for pod in PODS:
            until(f"the reason of {pod}", lambda pod=pod: "the data directory is a copy" in drill.log(pod))
        addresses = [drill.field(f"pod/{pod}", ".status.podIP") for pod in PODS]
        until("the incident", lambda: any(f"{address}:" in incidents(release) for address in addresses))
        assert not any(drill.is_ready(pod) for pod in PODS)
        drill.kubectl("delete", "statefulset/muster", "--cascade=foreground")

    # Without the content of the volumes, the copy is a group of its own.
    with contextlib.closing(Release(cluster, f"{release.namespace}-empty")) as drill:
        restore_beside(release, drill, {})
        status = drill.command_in("muster-0", "replica", "list", "--output=json")
        copy = json.loads(
            until("the group of the copy", lambda: drill.is_ready("muster-0") and drill.attempt(*status).stdout)
        )
        assert copy["group"] != release.wait_voters(3)["group"]
    assert not any(release.restarts(pod) for pod in PODS)

    restore_in_place(release, folders)
    until("the incident", lambda: "volumes have gone back in time" in incidents(release))
    release.end_quarantine()

    # The runbook: the newest volume cannot follow if the two older ones have elected a leader without it.
    def is_ahead(pod):
        return "this data folder is newer" in release.log(pod)

    until("the start of all pods", lambda: all(release.is_ready(pod) or is_ahead(pod) for pod in PODS))
    for pod in filter(is_ahead, PODS):
        release.lose_volumes(pod)
    release.wait_voters(3)
