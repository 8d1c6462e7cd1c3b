"""The replicas of the compose file run as pods, with its variables, secrets, host names and health check."""

import json
import shutil
import stat
from pathlib import Path

from rendering import ROOT

from cluster import REPOSITORY, VERSION, until


def test_the_replicas_become_healthy(release):
    folder = release.folder / "compose"
    shutil.copytree(ROOT / "deploy/docker", folder, ignore=shutil.ignore_patterns("secrets", ".env"))
    release.run(folder / "create-secrets")
    compose = ["docker-compose", "--file", folder / "compose.yaml", "--profile", "monitoring"]
    project = json.loads(release.run(*compose, "config", "--format", "json"))
    replicas = {name: project["services"][name] for name in "abc"}

    hosts = []
    for name, service in replicas.items():
        create_secret(release, name, project)
        release.kubectl("create", "service", "clusterip", name, "--tcp=1650,31659")
        hosts.append({"ip": release.service_address(name), "hostnames": service["networks"]["default"]["aliases"]})
    for name, service in replicas.items():
        release.create(pod(name, service, hosts))

    for name, service in replicas.items():
        check = ["kubectl", "--namespace", release.namespace, "exec", name, "--", *service["healthcheck"]["test"][1:]]
        until(f"the health of {name}", lambda check=check: release.attempt(*check).returncode == 0)


def create_secret(release, name, project):
    service = project["services"][name]
    options = []
    for secret in service["secrets"]:
        # Compose mounts a file with its owner and mode, so the container's group must be able to read it.
        file = Path(project["secrets"][secret["source"]]["file"])
        assert file.stat().st_mode & stat.S_IRGRP
        assert str(file.stat().st_gid) in service["group_add"]
        options.append(f"--from-file={Path(secret['target']).relative_to('/run/secrets')}={file}")
    release.kubectl("create", "secret", "generic", name, *options)


def pod(name, service, hosts):
    container = {
        "name": "muster",
        "image": f"{REPOSITORY}:{VERSION}",
        "env": [{"name": key, "value": value} for key, value in service["environment"].items()],
        "volumeMounts": [
            {"name": "secrets", "mountPath": "/run/secrets"},
            {"name": "data", "mountPath": service["volumes"][0]["target"]},
        ],
        "securityContext": {
            "readOnlyRootFilesystem": service["read_only"],
            "capabilities": {"drop": service["cap_drop"]},
            "allowPrivilegeEscalation": False,
        },
    }
    spec = {
        "containers": [container],
        "hostAliases": hosts,
        "automountServiceAccountToken": False,
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "volumes": [{"name": "secrets", "secret": {"secretName": name}}, {"name": "data", "emptyDir": {}}],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}
