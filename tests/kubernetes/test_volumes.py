"""A backup of the namespace's volumes is restored beside production, and then in place, as Velero would do it."""

import contextlib
import json
import os
import subprocess

import guide
import pytest
from cluster import until
from members import Members
from release import PODS, SERVERS, Release

RESTORED_KINDS = "serviceaccounts,secrets,configmaps,services,statefulsets"


def folder_of(release, claim):
    volume = release.field(f"pvc/{claim}", ".spec.volumeName")
    folder = release.field(f"pv/{volume}", ".spec.local.path")
    if not os.path.isdir(folder):
        pytest.skip("the volumes of the cluster are not folders of this machine")
    return folder


def copy_folder(source, target):
    subprocess.run(["find", target, "-mindepth", "1", "-delete"], check=True)
    subprocess.run(["cp", "--archive", f"{source}/.", target], check=True)


def back_up_volumes(release):
    """One after the other, while the group runs. Returns the folder of each claim."""
    folders = {}
    for claim in (f"data-{pod}" for pod in PODS):
        folders[claim] = release.folder / claim
        folders[claim].mkdir()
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
    volumes = [it for it in items(drill, "pv") if it["status"]["phase"] == "Available"]
    volumes = [it for it in volumes if it["spec"]["storageClassName"] == "standard"]
    for claim, volume in zip(items(production, "pvc"), volumes, strict=False):
        if claim["metadata"]["name"] in folders:
            copy_folder(folders[claim["metadata"]["name"]], volume["spec"]["local"]["path"])
        claim["spec"]["volumeName"] = volume["metadata"]["name"]
        recreate(drill, claim)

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


def test_restored_volumes_beside_production_and_in_place(cluster, release):
    release.create_secrets()
    release.upgrade(**guide.backup_values(), settings={"drain-delay": "1s"}, license=release.issue_license())
    members = Members(release).register()
    folders = back_up_volumes(release)

    with contextlib.closing(Release(cluster, f"{release.namespace}-drill")) as drill, members:
        restore_beside(release, drill, folders)
        for pod in PODS:
            until(f"the reason of {pod}", lambda pod=pod: "the data folder is a copy" in drill.log(pod))
        addresses = [drill.field(f"pod/{pod}", ".status.podIP") for pod in PODS]
        until("the incident", lambda: any(f"{address}:" in incidents(release) for address in addresses))
        assert not any(drill.is_ready(pod) for pod in PODS)
        drill.kubectl("delete", "statefulset/muster", "--cascade=foreground")
    release.wait_voters(3)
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
