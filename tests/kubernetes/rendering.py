"""Renders charts with Helm, and finds things in the result."""

import base64
import functools
import json
import os
import re
import subprocess
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
CHART = ROOT / "deploy/helm/muster"
GUIDE = ROOT / "docs/guides/kubernetes.md"
REGIONS_GUIDE = ROOT / "docs/guides/regions.md"
HELM_3 = os.environ.get("HELM_3", "helm")
CUSTOM_APIS = ("cert-manager.io/v1", "monitoring.coreos.com/v1", "gateway.networking.k8s.io/v1")
CRD_APIS = ["--api-versions", ",".join([*CUSTOM_APIS, "gateway.networking.k8s.io/v1/TLSRoute"])]


class RenderError(Exception):
    """Helm rejected the values."""


def load(text):
    return yaml.load(text, yaml.CSafeLoader)


VALUES = {path.stem: load(path.read_text()) for path in sorted(HERE.glob("values/*.yaml"))}
PACHYDERM_VALUES = [name for name in VALUES if name.startswith("pachyderm-")]


def guide_values(heading, page=GUIDE):
    """The first YAML block below a heading of the guide."""
    return load(re.search(r"```yaml\n(.*?)```", page.read_text().split(f"\n{heading}\n")[1], re.DOTALL)[1])


def merged(base, further):
    """As Helm merges two files, and as the guides tell their readers to."""
    if not (isinstance(base, dict) and isinstance(further, dict)):
        return further
    return base | {key: merged(base.get(key), value) for key, value in further.items()}


def render(values, helm="helm", version="1.34", chart=CHART, flags=CRD_APIS):
    """The objects for these values, by `Kind/name`."""
    command = [helm, "template", "test", chart, "--namespace", "enterprise", "--kube-version", f"{version}.0", *flags]
    done = subprocess.run([*command, "-f", "-"], input=json.dumps(values), capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RenderError(done.stderr)
    documents = [it for it in yaml.load_all(done.stdout, yaml.CSafeLoader) if it]
    objects = {f"{it['kind']}/{it['metadata']['name']}": it for it in documents}
    assert chart != CHART or len(objects) == len(documents), "two objects have the same name"
    return objects


@functools.cache
def rendered(name, version="1.34"):
    """The objects for a file in values/."""
    return render(VALUES[name], version=version)


def notes(values):
    command = ["helm", "install", "--dry-run=client", "test", CHART, "-f", "-"]
    return subprocess.check_output(command, input=json.dumps(values), text=True).split("\nNOTES:\n")[1]


def server_pod(objects):
    """The pod template of Muster's or Pachyderm's server."""
    found = [it for name, it in objects.items() if name == "Deployment/pach-enterprise"]
    found += [it for it in objects.values() if it["kind"] == "StatefulSet"]
    return found[0]["spec"]["template"]


def variables(objects):
    """The variables of the server that have a literal value."""
    return {it["name"]: it["value"] for it in server_pod(objects)["spec"]["containers"][0]["env"] if "value" in it}


def content(secret_or_config_map):
    data = secret_or_config_map.get("data") or {}
    if secret_or_config_map["kind"] == "Secret":
        data = {key: base64.b64decode(value).decode() for key, value in data.items()}
    return data | (secret_or_config_map.get("stringData") or {})
