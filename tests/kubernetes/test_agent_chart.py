"""Checks of the agent's chart that need no cluster."""

import copy
import functools
import re

import pytest
from rendering import HELM_3, ROOT, RenderError, load, render, server_pod, variables
from test_chart import MUSTER, leaves, run, validator

CHART = ROOT / "deploy/helm/muster-agent"
ALL_VALUES = load(f"""
fullnameOverride: agent
image: {{repository: registry.example/muster, digest: "sha256:{"0" * 64}", pullPolicy: Always, pullSecrets: [pull]}}
credentials: {{existingSecret: enrolled}}
enrollment:
  id: payroll
  url: https://payroll.example
  redirect: https://a.example/b
  replaceLogin: true
  console: true
  consoleRedirect: https://a.example/c
server: {{address: "grpcs://muster.example:443", caCertKey: ca.crt}}
pachd: {{address: "grpcs://pachd.data:30650", caCertKey: cluster-ca.crt}}
probes: {{disable: [storage, url]}}
persistence: {{storageClass: fast, size: 2Gi}}
networkPolicy: false
fixedUser: false
logLevel: debug
resources: {{requests: {{cpu: 20m, memory: 32Mi}}, limits: {{memory: 1Gi}}}}
podLabels: {{team: data}}
podAnnotations: {{note: "a: b"}}
priorityClassName: high
nodeSelector: {{pool: system}}
tolerations: [{{key: system, operator: Exists}}]
affinity: {{podAffinity: {{}}}}
extraEnv: [{{name: MUSTER_AGENT_INTERVAL, value: 1m}}]
""")
# test_enrollment.py has these.
NEED_A_CLUSTER = [
    ("credentials", "enrollmentToken"),
    ("credentials", "rootToken"),
    ("server", "caCert"),
    ("pachd", "tlsSecret"),
    ("pachd", "hasDexDatabase"),
]
REQUIRED_FOR_ENROLLMENT = [("enrollment", "id"), ("enrollment", "url"), ("server", "address")]


def agent(values, **options):
    return render(values, chart=CHART, **options)


@pytest.mark.parametrize("helm", [HELM_3, "helm"])
def test_lint(helm):
    run(helm, "lint", "--strict", "--kube-version", "1.34.0", CHART)


def test_app_version_is_that_of_the_binary():
    assert run(MUSTER, "--version").stdout.split()[1] == load((CHART / "Chart.yaml").read_text())["appVersion"]


@pytest.mark.parametrize("values", [{}, ALL_VALUES])
def test_objects_are_valid_with_helm_3_and_4(values):
    objects = agent(values)
    assert agent(values, helm=HELM_3) == objects
    for version in ("1.29", "1.37"):
        for resource in objects.values():
            validator(version)(resource)


def test_one_restricted_pod_keeps_its_record():
    objects = agent({})
    spec, pod = objects["StatefulSet/muster-agent"]["spec"], server_pod(objects)["spec"]
    (container,) = pod["containers"]
    assert spec["replicas"] == 1
    assert pod["automountServiceAccountToken"] is False
    assert pod["securityContext"]["runAsNonRoot"] is True
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    mounts = {it["name"]: it["mountPath"] for it in container["volumeMounts"]}
    (claim,) = spec["volumeClaimTemplates"]
    assert variables(objects)["MUSTER_AGENT_RECORD"].startswith(mounts[claim["metadata"]["name"]] + "/")
    assert variables(objects)["MUSTER_AGENT_CREDENTIALS"] == mounts["credentials"] + "/credentials.json"
    assert "ingress" not in objects["NetworkPolicy/muster-agent"]["spec"]


def test_every_value_changes_the_result():
    complete = agent(ALL_VALUES)
    for path, _ in leaves(load((CHART / "values.yaml").read_text())):
        if path not in [("image", "tag"), ("url",), *NEED_A_CLUSTER]:
            values = copy.deepcopy(ALL_VALUES)
            del functools.reduce(dict.get, path[:-1], values)[path[-1]]
            if path in REQUIRED_FOR_ENROLLMENT:
                with pytest.raises(RenderError, match=f"an enrollment needs {'.'.join(path)}"):
                    agent(values)
            else:
                assert agent(values) != complete, path
    (container,) = server_pod(agent({"image": {"tag": "1.10"}}))["spec"]["containers"]
    assert (container["image"], container["imagePullPolicy"]) == ("docker.io/library/muster:1.10", "Never")


def test_variables_are_those_of_the_agent():
    known = set(re.findall(r"(?:MUSTER|ENTERPRISE)_[A-Z_]+", run(MUSTER, "agent", "--help").stdout))
    assert set(variables(agent(ALL_VALUES))) - known == set()


def test_probes_add_variables_only_if_set():
    plain = variables(agent({"url": None, "probes": None}))
    assert plain == variables(agent({}))
    changed = variables(agent({"url": "https://payroll.example", "probes": {"disable": ["login", "storage"]}}))
    assert {name: changed[name] for name in changed.keys() - plain.keys()} == {
        "MUSTER_AGENT_URL": "https://payroll.example",
        "MUSTER_AGENT_DISABLE_PROBE": "login,storage",
    }


def test_an_enrollment_has_one_url():
    assert agent(ALL_VALUES | {"url": ALL_VALUES["enrollment"]["url"]}) == agent(ALL_VALUES)
    with pytest.raises(RenderError, match="url differs from enrollment.url"):
        agent(ALL_VALUES | {"url": "https://other.example"})


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("replicas: 2", "replicas"),
        ("pachd: {address: ''}", "address"),
        ("probes: {disable: [logins]}", "disable"),
        ("url: payroll.example", "url"),
        ("credentials: {enrollmentToken: a}", "with Argo CD or helm template, use credentials.existingSecret"),
    ],
)
def test_wrong_values_are_rejected(values, message):
    with pytest.raises(RenderError, match=message):
        agent(load(values))
