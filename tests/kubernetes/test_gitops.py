"""The chart in a Git repository, in a parent chart and under the policies of a company."""

import json
import os
import re
import shutil
import subprocess

import pytest
from rendering import (
    CHART,
    GUIDE,
    HELM_3,
    PACHYDERM_VALUES,
    ROOT,
    VALUES,
    RenderError,
    content,
    guide_values,
    load,
    merged,
    notes,
    render,
    rendered,
    server_pod,
    variables,
)

GATEWAY = "gateway.networking.k8s.io"
HELMS = [HELM_3, "helm"]
INSTALLATION = guide_values("## The installation directory")


def pods(objects):
    """A replica, the upgrade check and the test."""
    return [server_pod(objects), objects["Job/muster-upgrade-check"]["spec"]["template"], objects["Pod/muster-test"]]


def test_finalization_is_deferred_by_a_variable():
    deferred = {"upgrade": {"deferFinalization": True}}
    assert variables(render(deferred))["MUSTER_DEFER_FINALIZATION"] == "true"
    assert "muster upgrade finalize" in notes(deferred)
    assert "MUSTER_DEFER_FINALIZATION" not in variables(render({}))


def test_helm_never_removes_the_guard():
    guard = [it for it in render({"upgrade": {"guard": True}}).values() if "AdmissionPolicy" in it["kind"]]
    assert [it["metadata"]["annotations"]["helm.sh/resource-policy"] for it in guard] == ["keep", "keep"]


def test_chart_has_no_links_and_current_copies():
    assert [path for path in CHART.rglob("*") if path.is_symlink()] == []
    for readme in CHART.parent.glob("*/README.md"):
        assert "](../" not in readme.read_text(), "a packaged chart has only its own files"
    remedy = "run deploy/helm/copy-files"
    assert load((CHART / "files/defaults.yaml").read_text()) == load((CHART / "values.yaml").read_text()), remedy
    originals = [*ROOT.glob("deploy/monitoring/**/*.rules.yml"), *ROOT.glob("deploy/monitoring/*.json")]
    copies = {path.name: path.read_text() for path in CHART.glob("files/monitoring/*")}
    assert copies == {path.name: path.read_text() for path in originals}, remedy


@pytest.mark.parametrize("helm", HELMS)
def test_empty_keys_have_their_defaults(helm):
    def emptied(value, depth):
        """Only the switches that are on keep their values."""
        if depth and isinstance(value, dict):
            return {key: emptied(it, depth - 1) for key, it in value.items()}
        return value is True or None

    defaults = load((CHART / "values.yaml").read_text())
    for depth in (1, 2, 3):
        assert render(emptied(defaults, depth), helm=helm) == rendered("default"), depth

    pachyderm = load(
        "enterpriseServer: {enabled: true, tolerations: , podLabels: {a: }, tls: }\npachd:\noidc:\nglobal:"
    )
    pachyderm["externalService"] = {"enabled": False}
    assert render(pachyderm, helm=helm) == rendered("pachyderm-minimal")

    values = (
        "podDisruptionBudget: {enabled: }\nmonitoring: {dashboards: {enabled: true, labels: {grafana_dashboard: }}}"
    )
    objects = render(load(values), helm=helm)
    assert "PodDisruptionBudget/muster" not in objects
    assert "grafana_dashboard" not in objects["ConfigMap/muster-dashboards"]["metadata"]["labels"]


@pytest.mark.parametrize("helm", HELMS)
def test_as_a_dependency(helm, tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/muster", symlinks=True)
    dependency = {"name": "muster", "version": "*", "condition": "muster.enabled"}
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    values = {
        "global": {"imagePullSecrets": ["a", {"name": "b"}], "proxy": {"http": "of another chart"}},
        "muster": {"enabled": True, "image": {"pullSecrets": ["b", "c"]}, "service": None},
    }
    objects = render(values, helm=helm, chart=tmp_path)
    assert objects.keys() == rendered("default").keys()
    for pod in pods(objects):
        assert [it["name"] for it in pod["spec"]["imagePullSecrets"]] == ["b", "c", "a"]
    assert render({"muster": {"enabled": False}}, helm=helm, chart=tmp_path) == {}


def test_labels_and_annotations_reach_all_pods_and_objects():
    objects = rendered("company")
    own = [it for name, it in objects.items() if name not in ("ConfigMap/unchanged", "ConfigMap/template")]
    for metadata in (it["metadata"] for it in own + pods(objects)):
        assert metadata["labels"].items() >= {"cost-center": "42", "app.kubernetes.io/name": "muster"}.items()
        assert metadata["annotations"]["owner.example/team"] == "platform"
    found = [
        (it["metadata"]["labels"].get("task"), it["metadata"]["annotations"]["mesh.example/inject"])
        for it in pods(objects)
    ]
    assert found == [(None, "true"), ("true", "false"), ("true", "false")]


def test_an_upgrade_can_add_labels_and_annotations():
    def immutable(objects):
        spec = objects["StatefulSet/muster"]["spec"]
        return [spec[it] for it in ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates")]

    assert immutable(render(VALUES["company"] | {"persistence": {}})) == immutable(rendered("default"))


def test_the_deadline_of_the_upgrade_check_leaves_it_its_time():
    patient = render({"upgrade": {"timeout": "1d1.5h500ms"}})
    deadlines = [
        it["Job/muster-upgrade-check"]["spec"]["activeDeadlineSeconds"] for it in (rendered("default"), patient)
    ]
    margin = 600
    assert deadlines == [margin + 2 * 60, margin + 2 * 25.5 * 3600]


def test_service_account():
    def accounts(objects):
        created = [name for name in objects if name.startswith("ServiceAccount/")]
        return created, [it["spec"].get("serviceAccountName") for it in pods(objects)]

    assert accounts(rendered("default")) == ([], [None, None, None])
    assert accounts(rendered("backup-s3")) == ([], ["backups", None, None])
    assert accounts(rendered("company")) == (["ServiceAccount/muster"], ["muster", "hooks", "hooks"])
    assert accounts(render({"serviceAccount": {"create": True}})) == (["ServiceAccount/muster"], ["muster", None, None])
    objects = render({"serviceAccountName": "own", "serviceAccount": {"annotations": {"role": "a"}}})
    assert accounts(objects) == (["ServiceAccount/own"], ["own", None, None])
    assert objects["ServiceAccount/own"]["metadata"]["annotations"] == {"role": "a"}
    assert server_pod(objects)["metadata"] != server_pod(rendered("default"))["metadata"], "the pods must restart"


def test_only_extra_objects_in_strings_are_templates():
    objects = rendered("company")
    assert content(objects["ConfigMap/unchanged"]) == {"text": "{{ .token }}"}
    assert content(objects["ConfigMap/template"]) == {
        "text": "grpcs://pach-enterprise.enterprise.svc.cluster.local:31650"
    }


def test_addresses():
    for name, host in [("default", "0.0.0.0"), ("company", "[::]")]:
        listeners = [it for key, it in variables(rendered(name)).items() if key.endswith("_LISTEN")]
        assert [it.rsplit(":", 1)[0] for it in listeners] == [host] * 5
    assert variables(rendered("company"))["MUSTER_TRUSTED_PROXY"] == "10.1.0.0/24,2001:db8::/64"
    for version, name in [("1.33", "PreferClose"), ("1.34", "PreferSameZone")]:
        assert rendered("company", version)["Service/pach-enterprise"]["spec"]["trafficDistribution"] == name


def test_gateway():
    def routes(objects):
        """The port for each path, by version, kind, host and Gateway."""
        found = {}
        for route in objects.values():
            group, _, version = route["apiVersion"].partition("/")
            if group == GATEWAY:
                spec = route["spec"]
                found[version, route["kind"], *spec["hostnames"], spec["parentRefs"][0]["name"]] = {
                    rule["matches"][0]["path"]["value"] if "matches" in rule else "": rule["backendRefs"][0]["port"]
                    for rule in spec["rules"]
                }
        return found

    paths = {"/dex": 31658, "/authorization-code/callback": 31657, "/console": 31657, "/api": 31657}
    assert routes(rendered("company")) == {
        ("v1", "HTTPRoute", "login.example", "public"): paths,
        ("v1", "TLSRoute", "enterprise.example", "internal"): {"": 31650},
    }
    (parent,) = rendered("company")["HTTPRoute/muster"]["spec"]["parentRefs"]
    given = {"name": "public", "namespace": "gateways", "sectionName": "https"}
    assert parent == {"group": GATEWAY, "kind": "Gateway"} | given
    assert routes(render(VALUES["company"] | {"sideBySide": True})) == {}

    values = {"gateway": {"enabled": True, "parentRefs": [{"name": "a"}], "grpc": {"host": "b.example"}}}
    older = render(values, flags=["--api-versions", f"{GATEWAY}/v1,{GATEWAY}/v1alpha2"])
    assert routes(older) == {("v1alpha2", "TLSRoute", "b.example", "a"): {"": 31650}}
    licensed = {"license": {"key": {"existingSecret": "license"}}}
    with pytest.raises(RenderError, match="plaintext listeners"):
        render(values | licensed | {"tls": {"enabled": False}})
    values["gateway"]["parentRefs"] = [{"name": "a", "port": 443}]
    plaintext = render(values | licensed | {"tls": {"enabled": False}})
    assert routes(plaintext) == {("v1", "GRPCRoute", "b.example", "a"): {"": 31650}}
    assert plaintext["Service/pach-enterprise"]["spec"]["ports"][0]["appProtocol"] == "kubernetes.io/h2c"

    values = {"gateway": {"enabled": True, "parentRefs": [{"name": "a", "sectionName": "https"}]}}
    values |= licensed | {"identity": {"host": "b.example"}}
    shared = render(values | {"sharedPort": {"enabled": True}})
    assert routes(shared) == {("v1", "HTTPRoute", "b.example", "a"): {"/": 80}}
    assert shared["HTTPRoute/muster"]["spec"]["rules"][0]["backendRefs"][0]["name"] == "pachyderm-proxy"
    assert shared["Service/pachyderm-proxy"]["spec"]["ports"][0]["appProtocol"] == "kubernetes.io/h2c"
    passthrough = render(values | {"sharedPort": {"enabled": True, "tls": {"enabled": True}}})
    assert routes(passthrough) == {("v1", "TLSRoute", "b.example", "a"): {"": 443}}


def test_shared_port():
    values = merged(INSTALLATION, guide_values("## One port"))
    objects = render(values)
    service = objects["Service/pachyderm-proxy"]["spec"]
    assert (service["externalTrafficPolicy"], [it["port"] for it in service["ports"]]) == ("Local", [80, 443])
    assert "MUSTER_SHARED_TLS_CERT" in variables(objects) and "MUSTER_INSECURE" not in variables(objects)
    assert "https://muster.example/dex" in content(objects["Secret/pachyderm-auth"])["auth-config"]
    assert {"port": 31660} in objects["NetworkPolicy/muster"]["spec"]["ingress"][1]["ports"]
    assert re.findall("WARNING: (.{9})", notes(values)) == []

    values = {"sharedPort": {"enabled": True, "tls": {"enabled": False}, "service": {"type": "NodePort"}}}
    assert variables(render(values))["MUSTER_INSECURE"] == "true"
    assert re.findall("WARNING: (.{9})", notes(values)) == ["all clien", "clients o", "the share", "the image"]


def needed_secrets(objects):
    """The Secrets without which the pods do not start, and which the chart does not create."""
    volumes = [it["secret"] for it in server_pod(objects)["spec"]["volumes"] if "secret" in it]
    issued = {it["spec"]["secretName"] for it in objects.values() if it["kind"] == "Certificate"}
    names = {it["secretName"] for it in volumes if not it.get("optional")}
    return {name for name in names - issued if f"Secret/{name}" not in objects}


def test_each_block_of_the_guide_can_be_merged_into_the_installation():
    blocks = [load(it) for it in re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)]
    for block in [it for it in blocks if isinstance(it, dict) and "kind" not in it]:
        values = merged(INSTALLATION, block)
        if "auth" in block:
            del values["setup"]
        objects = render(values)
        assert values["license"] == INSTALLATION["license"], block
        assert "https://muster.example/dex" in content(objects["Secret/pachyderm-auth"])["auth-config"], block
        further = needed_secrets(objects) - needed_secrets(render(INSTALLATION)) - {"muster-backup"}
        assert all(name in str(block) for name in further), block


def test_a_drill_needs_only_the_secrets_of_the_installation():
    drill = guide_values("### Practice a restore", ROOT / "docs/guides/backups.md")
    production = merged(INSTALLATION, guide_values("## Backups"))
    assert needed_secrets(render(drill)) <= needed_secrets(render(production))


@pytest.mark.parametrize("name", PACHYDERM_VALUES)
def test_a_migration_keeps_its_address_in_the_values_of_the_installation(name, tmp_path):
    (tmp_path / "old.yaml").write_text(json.dumps(VALUES[name]))
    converted = load(subprocess.check_output([os.environ["MUSTER"], "migrate", "values", tmp_path / "old.yaml"]))
    kept = {key: INSTALLATION[key] for key in ["image", "upgrade"]} | guide_values("## Backups")
    old, new = rendered(name), render(merged(converted, kept))
    for key, service in old.items():
        if service["kind"] == "Service":
            assert new[key]["spec"] == service["spec"]
    assert variables(new).get("MUSTER_INSECURE") == variables(old).get("MUSTER_INSECURE")


def test_the_installation_of_the_guide_follows_its_secrets_and_names_the_console():
    values = guide_values("## The installation directory")
    assert "sign in at https://muster.example/console" in notes(values)
    assert "WARNING" not in notes(values)

    pod = server_pod(render(values))["spec"]
    container = pod["containers"][0]
    folders = {it["name"]: it["mountPath"] for it in container["volumeMounts"]}
    secret_of_path = {}
    for volume in pod["volumes"]:
        for item in volume.get("secret", {}).get("items", []):
            secret_of_path[f"{folders[volume['name']]}/{item['path']}"] = volume["secret"]["secretName"]
    setting = next(it["value"] for it in container["env"] if it["name"] == "MUSTER_VARIABLE_FILE")
    paths = dict(it.split("=") for it in setting.split(","))
    assert secret_of_path[paths["AUTH_ROOT_TOKEN"]] == "muster"
    assert secret_of_path[paths["LICENSE_KEY"]] == "muster-licensing"

    # The installation only seeds the roles and connectors, so that commands can change them.
    variables = {it["name"]: it.get("value") for it in container["env"]}
    assert secret_of_path[variables["MUSTER_SETUP_CONNECTORS_FILE"]] == "muster-login"
    assert load(variables["MUSTER_SETUP_ROLES"]) == {"group:platform": ["clusterAdmin"]}
    assert not {"IDP_CONNECTORS", "AUTH_CLUSTER_RBAC"} & {*paths, *variables}


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("enabled: false", "condition of this dependency"),
        ("service: {ipFamilyPolicy: RequireDualStack}", "needs ipv6"),
        ("extraObjects: [{kind: ConfigMap}]", "apiVersion"),
        ("{enterpriseServer: {enabled: true}, global: {proxy: {http: a}}}", "global.proxy"),
        ("gateway: {enabled: true, parentRefs: [{name: a}]}", "identity.host or gateway.grpc.host"),
        ("gateway: {webConsole: true}", "everybody is an administrator"),
        ("{identity: {host: a}, gateway: {enabled: true, parentRefs: [{name: a}]}}", "tls.plaintextLogin"),
        ("{identity: {host: a}, gateway: {enabled: true, parentRefs: [{name: a}], grpc: {host: a}}}", "must differ"),
        ("gateway: {enabled: true, parentRefs: [{name: a}], grpc: {host: a}}", f"needs the API {GATEWAY}/v1"),
    ],
)
def test_wrong_values_are_rejected(values, message):
    with pytest.raises(RenderError, match=message):
        render(load(values), flags=[])


def test_an_ingress_has_tls_unless_that_is_turned_off():
    def rendered_with(**tls):
        return json.dumps(render({"ingress": {"enabled": True, "host": "login.example", "tls": tls}}))

    assert '"tls": [{"hosts": ["login.example"]}]' in rendered_with()
    assert '"hosts": ["login.example"]' in rendered_with(secretName="login")
    assert '"hosts"' not in rendered_with(enabled=False)


@pytest.mark.parametrize("name", VALUES)
def test_only_one_service_has_the_metrics_port(name):
    services = [it for it in render(VALUES[name]).values() if it["kind"] == "Service"]
    (service,) = [it for it in services if "prom-metrics" in json.dumps(it["spec"]["ports"])]
    assert service["metadata"]["name"].endswith("-metrics") and "type" not in service["spec"]


def test_warnings():
    values = {"ingress": {"enabled": True, "host": "login.example", "tls": {"secretName": "login"}}}
    assert re.findall("WARNING: (all users|the image)", notes(values)) == ["all users", "the image"]
    assert "WARNING" not in notes(values | {"trustedProxies": ["10.1.0.0/24"], "image": {"repository": "a.example/b"}})


def test_the_guide_provides_all_secrets_without_the_script():
    guide = GUIDE.read_text().split("## Use an external secret store")[1]
    values = guide_values("## Use an external secret store")
    objects = render(values | {"license": {"key": {"value": "a-code"}}})
    pod = server_pod(objects)["spec"]
    secrets = [it["secret"] for it in pod["volumes"] if "secret" in it]
    volumes = {it["secretName"]: it for it in secrets if not it.get("optional")}
    issued = {it["spec"]["secretName"] for it in objects.values() if it["kind"] == "Certificate"}
    assert volumes.keys() - issued == {objects["ExternalSecret/muster"]["spec"]["target"]["name"]}

    sources = [it.get("valueFrom", {}).get("secretKeyRef") for it in pod["containers"][0]["env"]]
    keys = {it["key"] for it in sources if it and f"Secret/{it['name']}" not in objects}
    keys |= {it["key"] for it in volumes["muster"]["items"]}
    assert keys == set(re.findall(r"^\| `([a-z-]+)` \|", guide.split("\n## ")[0], re.MULTILINE))
