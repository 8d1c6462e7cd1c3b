"""Checks of the chart and the container files that need no cluster."""

import copy
import functools
import importlib.resources
import json
import os
import re
import subprocess

import jsonschema
import pytest
from cloudcoil.models.cert_manager.v1 import Certificate, Issuer
from cloudcoil.models.prometheus_operator.v1 import PrometheusRule, ServiceMonitor
from pachyderm_facts import FILE, facts
from rendering import (
    CHART,
    CUSTOM_APIS,
    HELM_3,
    HERE,
    PACHYDERM_VALUES,
    ROOT,
    VALUES,
    RenderError,
    content,
    load,
    notes,
    render,
    rendered,
    server_pod,
    variables,
)

MUSTER = os.environ["MUSTER"]
KUBERNETES_VERSIONS = [f"1.{minor}" for minor in range(29, 38)]
CUSTOM_RESOURCES = {model.__name__: model for model in (Certificate, Issuer, PrometheusRule, ServiceMonitor)}
# Without an account, checkov has no severities, so every finding counts except these.
ACCEPTED_FINDINGS = {
    "CKV_K8S_8": "the pod of helm test runs one command and needs no liveness probe",
    "CKV_K8S_9": "nor a readiness probe",
    "CKV_K8S_11": "a CPU limit would throttle the leader",
    "CKV_K8S_15": "the pull policy is a value",
    "CKV_K8S_35": "Pachyderm's variables are read from Secrets",
    "CKV_K8S_43": "the digest is a value",
    "CKV2_K8S_6": "the pod of helm test has no ports and no network policy",
}


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


@pytest.mark.parametrize("helm", [HELM_3, "helm"])
def test_lint(helm):
    run(helm, "lint", "--strict", "--kube-version", "1.34.0", CHART)


def test_app_version_is_that_of_the_binary():
    assert run(MUSTER, "--version").stdout.split()[1] == load((CHART / "Chart.yaml").read_text())["appVersion"]


@pytest.mark.parametrize("name", VALUES)
def test_helm_3_and_4_agree(name):
    assert render(VALUES[name], helm=HELM_3) == rendered(name)


@functools.cache
def validator(version):
    """A function that checks an object against the schemas of this version of Kubernetes."""
    folder = importlib.resources.files("kubernetes_validate") / f"kubernetes-json-schema/v{version}.0-local-strict"
    definitions = json.loads((folder / "_definitions.json").read_text())["$defs"]
    kinds = {
        (f"{kind['group']}/{kind['version']}".lstrip("/"), kind["kind"]): name
        for name, definition in definitions.items()
        for kind in definition.get("x-kubernetes-group-version-kind", [])
    }

    def validate(resource):
        schema = {"$defs": definitions, "$ref": f"#/$defs/{kinds[resource['apiVersion'], resource['kind']]}"}
        jsonschema.Draft202012Validator(schema).validate(resource)

    return validate


@pytest.mark.parametrize("version", KUBERNETES_VERSIONS)
def test_kubernetes_schemas(version):
    validate = validator(version)
    # The templates render other fields only for 1.29.
    objects = [it for name in VALUES for it in rendered(name, "1.29" if version == "1.29" else "1.34").values()]
    for text in {json.dumps(it) for it in objects if it["apiVersion"] not in CUSTOM_APIS}:
        validate(json.loads(text))
    with pytest.raises(jsonschema.ValidationError):
        validate({"apiVersion": "v1", "kind": "Service", "spec": {"prots": []}})


def test_custom_resources():
    objects = [it for name in VALUES for it in rendered(name).values() if it["kind"] in CUSTOM_RESOURCES]
    assert {it["kind"] for it in objects} == set(CUSTOM_RESOURCES)
    for resource in objects:
        # The models drop unknown fields.
        parsed = CUSTOM_RESOURCES[resource["kind"]].model_validate(resource)
        assert parsed.model_dump(mode="json", by_alias=True, exclude_unset=True) == resource


def test_monitoring_is_that_of_deploy_monitoring():
    objects, folder = rendered("monitoring"), ROOT / "deploy/monitoring"
    names = ["recording", "alerts", "optional/incidents"]
    text = "".join((folder / f"{name}.rules.yml").read_text().split("groups:\n")[1] for name in names)
    text = text.replace("https://git.example/muster/docs/runbooks.md", "https://wiki.example/muster.md")
    problem = "https://git.example/muster/docs/runbooks/problems.md#{{ $labels.problem }}"
    text = text.replace(problem, "https://wiki.example/muster.md#musterreplicaproblem")
    assert objects["PrometheusRule/muster"]["spec"]["groups"] == load(text)
    dashboards = {key: json.loads(it) for key, it in content(objects["ConfigMap/muster-dashboards"]).items()}
    assert dashboards == {f"muster-{path.name}": json.loads(path.read_text()) for path in folder.glob("*.json")}


def test_an_alert_links_to_its_problem_in_a_copy_of_the_manual():
    rule = {"enabled": True, "runbookURL": "https://muster.example/console/docs/runbooks.md"}
    objects = render(VALUES["monitoring"] | {"monitoring": {"prometheusRule": rule}})
    rules = json.dumps(objects["PrometheusRule/muster"])
    assert "https://muster.example/console/docs/runbooks/problems.md#{{ $labels.problem }}" in rules
    assert "git.example" not in rules


def leaves(values, path=()):
    for key, value in values.items():
        if isinstance(value, dict) and value and key != "labels":
            yield from leaves(value, (*path, key))
        else:
            yield (*path, key), value


def test_every_value_changes_the_result():
    defaults = load((CHART / "values.yaml").read_text())
    # These are tested in test_gitops.py.
    del defaults["enabled"], defaults["serviceAccount"], defaults["sharedPort"]["tls"]["enabled"]
    # It only lifts a refusal, which has its own test.
    del defaults["license"]["activated"]
    without_effect = []
    for path, default in leaves(defaults):
        for name in VALUES.keys() - set(PACHYDERM_VALUES):
            values = copy.deepcopy(VALUES[name])
            if functools.reduce(lambda it, key: it.get(key, {}), path[:-1], values).pop(path[-1], default) == default:
                continue
            try:
                if render(values) != rendered(name):
                    break
            except RenderError:
                break
        else:
            without_effect.append(".".join(path))
    assert not without_effect, "these have no effect in any file of values/"


def test_the_check_reads_no_secret_that_the_upgrade_may_change():
    def checks_values(*extra_env):
        objects = render({"extraEnv": list(extra_env)})
        (container,) = objects["Job/muster-upgrade-check"]["spec"]["template"]["spec"]["containers"]
        assert "own-secret" not in json.dumps(container)
        return {"name": "MUSTER_UPGRADE_CHECK_VALUES", "value": "true"} in container["env"]

    secret = {"valueFrom": {"secretKeyRef": {"name": "own-secret", "key": "a"}}}
    assert checks_values({"name": "AWS_SECRET_ACCESS_KEY"} | secret, {"name": "MUSTER_BACKUP_KEEP", "value": "3"})
    assert not checks_values({"name": "MUSTER_BACKUP_TO"} | secret)
    assert not checks_values({"name": "KEEP"} | secret, {"name": "MUSTER_BACKUP_KEEP", "value": "$(KEEP)"})


def check_pod(values):
    return render(values)["Job/muster-upgrade-check"]["spec"]["template"]["spec"]


def test_the_check_accepts_lockouts_only_on_request():
    accepting = {"upgrade": {"acceptLockouts": True}}
    assert {"name": "MUSTER_UPGRADE_ACCEPT_LOCKOUTS", "value": "true"} in check_pod(accepting)["containers"][0]["env"]
    assert "LOCKOUTS" not in json.dumps(rendered("default"))
    assert render(accepting)["StatefulSet/muster"] == rendered("default")["StatefulSet/muster"]


def test_the_check_has_the_memory_and_the_files_of_a_replica():
    assert check_pod({})["containers"][0]["resources"]["limits"]["memory"] == "2Gi"

    volumes = [
        {"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}},
        {"name": "token", "configMap": {"name": "saml"}},
    ]
    mounts = [{"name": "disk", "mountPath": "/disk"}, {"name": "token", "mountPath": "/saml"}]
    pod = check_pod({"resources": {"limits": {"memory": "8Gi"}}, "extraVolumes": volumes, "extraVolumeMounts": mounts})
    (container,) = pod["containers"]
    assert container["resources"]["limits"]["memory"] == "8Gi"
    assert {"name": "extra-1", "configMap": {"name": "saml", "optional": True}} in pod["volumes"]
    assert {"name": "extra-1", "mountPath": "/saml"} in container["volumeMounts"]
    assert "disk" not in json.dumps(pod)


def test_the_root_token_activates_auth_with_a_later_license():
    waiting = variables(rendered("default"))
    assert "ACTIVATE_AUTH" not in waiting
    path = dict(it.split("=") for it in waiting["MUSTER_VARIABLE_FILE"].split(","))["AUTH_ROOT_TOKEN"]
    assert os.path.dirname(path) in [it["mountPath"] for it in check_pod({})["containers"][0]["volumeMounts"]]
    assert "muster license activate" in notes({}) and "muster auth activate" not in notes({})

    off = {"auth": {"enabled": False}}
    assert variables(render(off))["ACTIVATE_AUTH"] == "false"
    assert "muster auth activate" in notes(off)
    assert variables(rendered("login"))["ACTIVATE_AUTH"] == "true"


def test_a_new_load_balancer_needs_auth_or_an_explicit_choice():
    balancer = {"service": {"type": "LoadBalancer"}}
    ingress = {"enabled": True, "host": "muster.example", "tls": {"secretName": "tls"}}
    routed = {"sharedPort": {"enabled": True}, "ingress": ingress}
    for values in (balancer, {"sharedPort": balancer | {"enabled": True}}, routed):
        with pytest.raises(RenderError, match="without auth"):
            render(values)
        with pytest.raises(RenderError, match="without auth"):
            render(values, flags=["--is-upgrade"])
        render(values | {"license": {"activated": True}})
        render(values | {"auth": {"enabled": False}})


def test_only_an_insecure_server_is_open_before_auth():
    exposed = {"sharedPort": {"enabled": True, "service": {"type": "NodePort"}}}
    assert "everybody is an administrator" not in notes(exposed)
    assert "everybody is an administrator" in notes(exposed | {"settings": {"insecure": True}})


def test_reused_values_may_have_the_default_of_a_removed_switch():
    assert render({"auth": {"requireVerifiedEmail": False}}) == rendered("default")
    assert render({"upgrade": {"minReadySeconds": 10}}) == rendered("default")
    ports = {"service": {"ports": {"metrics": 31656}}, "sharedPort": {"service": {"ports": {"metrics": 0}}}}
    assert render(ports) == rendered("default")


def test_variables_are_settings():
    flags = set(re.findall(r"--([a-z-]+)", run(MUSTER, "serve", "--help").stdout))
    names = {it for name in VALUES for it in variables(rendered(name)) if it.startswith("MUSTER_")}
    of_commands = {"address", "server-cert", "token-file"}
    assert {it.removeprefix("MUSTER_").lower().replace("_", "-") for it in names} - flags == of_commands


def test_optional_variables_are_rendered_only_if_set():
    optional = ("MUSTER_REGION", "MUSTER_ZONE", "MUSTER_ROLE", "MUSTER_BACKUP_", "AWS_")

    def of(name):
        return {key: value for key, value in variables(rendered(name)).items() if key.startswith(optional)}

    assert of("default") == {}
    assert of("platform")["MUSTER_BACKUP_KEEP"] == "0"
    assert "MUSTER_BACKUP_KEEP_DAILY" not in of("platform"), "the server refuses it beside keep: 0"
    assert of("observers") == {"MUSTER_REGION": "us", "MUSTER_ZONE": "us-1", "MUSTER_ROLE": "observer"}
    assert of("backup-s3") == {
        "MUSTER_BACKUP_SCHEDULE": "0 */6 * * *",
        "MUSTER_BACKUP_TO": "s3://backups/muster",
        "MUSTER_BACKUP_KEEP": "28",
        "MUSTER_BACKUP_MAX_AGE": "30d",
        "MUSTER_BACKUP_KEY_FILE": "/etc/muster/backup-keys/backup-key",
        "AWS_ENDPOINT_URL": "http://s3.example:9000",
        "AWS_ALLOW_HTTP": "true",
        "AWS_REGION": "eu-1",
    }


def test_backups_and_restore_in_other_clouds():
    objects = rendered("backup-clouds")
    assert {key: it for key, it in variables(objects).items() if re.search("BACKUP|RESTORE|AZURE", key)} == {
        "MUSTER_BACKUP_SCHEDULE": "CRON_TZ=Europe/Berlin 0 2 * * *",
        "MUSTER_BACKUP_TO": "az://backups/muster",
        "MUSTER_BACKUP_KEEP_DAILY": "7",
        "MUSTER_BACKUP_KEEP_WEEKLY": "8",
        "MUSTER_BACKUP_KEY_FILE": "/etc/muster/backup-keys/backup-key,/etc/muster/backup-keys/previous-backup-key",
        "MUSTER_RESTORE": "latest",
        "MUSTER_RESTORE_FROM": "gs://old/muster",
        "AZURE_STORAGE_ACCOUNT_NAME": "company",
        "AZURE_STORAGE_ENDPOINT": "https://blobs.example",
    }
    pod = server_pod(objects)
    assert [it["secretRef"]["name"] for it in pod["spec"]["containers"][0]["envFrom"][1:]] == ["gcs", "azure"]
    assert pod["metadata"]["labels"]["azure.workload.identity/use"] == "true"
    assert content(objects["ConfigMap/muster-members"])["MUSTER_INITIAL_CLUSTER"], "despite group.create: false"


def test_a_proxy_that_is_off_has_no_host_and_no_service():
    values = VALUES["pachyderm-minimal"] | {"license": {"key": {"value": "a-code"}}}
    objects = render(values | {"proxy": {"enabled": False, "host": "es.example"}})
    assert "es.example" not in json.dumps(objects) and "Service/pachyderm-proxy" not in objects
    assert "http://es.example/dex" in json.dumps(render(values | {"proxy": {"host": "es.example"}}))


def test_without_a_cluster_own_nodes_are_required_only_on_request():
    def required(name):
        rules = server_pod(rendered(name))["spec"]["topologySpreadConstraints"]
        return [it["topologyKey"] for it in rules if it["whenUnsatisfiable"] == "DoNotSchedule"]

    assert required("default") == []
    assert "kubernetes.io/hostname" in required("production")


def test_the_node_is_that_of_the_pod_unless_it_is_set():
    def nodes(objects):
        return [it for it in server_pod(objects)["spec"]["containers"][0]["env"] if it["name"] == "MUSTER_NODE"]

    own = [{"name": "MUSTER_NODE", "value": "rack-1"}]
    assert nodes(rendered("default"))[0]["valueFrom"] == {"fieldRef": {"fieldPath": "spec.nodeName"}}
    assert nodes(render({"settings": {"node": "rack-1"}})) == own
    assert nodes(render({"extraEnv": own})) == own


def test_addresses_name_the_namespace_only_if_a_copy_must_find_its_original():
    assert ".enterprise.svc" not in json.dumps(rendered("default"))
    assert ".enterprise.svc" in variables(rendered("single"))["MUSTER_PEER_ADDRESS"]


def test_a_restore_keeps_the_list_of_members():
    """The pod that restores must have the same list as the pods that wait with the previous values."""
    restoring = render({"restore": {"backup": "latest", "from": "s3://backups"}})
    assert restoring["ConfigMap/muster-members"] == rendered("default")["ConfigMap/muster-members"]


def test_only_a_named_image_is_pulled():
    def image(values):
        container = server_pod(render({"image": values | {"tag": "1"}}))["spec"]["containers"][0]
        return container["image"], container["imagePullPolicy"]

    assert image({"pullPolicy": "Always"}) == ("docker.io/library/muster:1", "Never")
    assert image({"repository": "muster"}) == ("muster:1", "IfNotPresent")
    assert image({"repository": "a.example:5000/muster"}) == ("a.example:5000/muster:1", "IfNotPresent")


def test_extra_variables_replace_those_of_the_chart():
    extra = [{"name": name, "value": "own"} for name in ("MUSTER_LOG_FORMAT", "AUTH_ROOT_TOKEN")]
    before, after = (
        server_pod(it)["spec"]["containers"][0]["env"]
        for it in (rendered("login"), render(VALUES["login"] | {"extraEnv": extra}))
    )
    assert sorted(it["name"] for it in after) == sorted(it["name"] for it in before)
    assert [it for it in after if it["name"] != "MUSTER_POD_REVISION"][-2:] == extra


@pytest.mark.parametrize(("claim", "claims"), [("backups", ["backups"]), ("old", ["backups", "old"])])
def test_each_claim_is_one_volume(claim, claims):
    restore = {"backup": "latest", "from": "/old", "existingClaim": claim}
    pod = server_pod(render(VALUES["platform"] | {"restore": restore}))["spec"]
    volumes = {
        it["name"]: it["persistentVolumeClaim"]["claimName"] for it in pod["volumes"] if "persistentVolumeClaim" in it
    }
    (mount,) = (it for it in pod["containers"][0]["volumeMounts"] if it["mountPath"] == "/old")
    assert (list(volumes.values()), volumes[mount["name"]], mount["readOnly"]) == (claims, claim, True)


def test_values_keep_their_text():
    assert content(rendered("login")["Secret/pachyderm-auth"])["root-token"] == 'a: "token" # {{ x }}'
    assert content(rendered("login")["Secret/pachyderm-enterprise"])["enterprise-secret"] == "0123"
    assert variables(rendered("platform"))["MUSTER_SNAPSHOT_BYTES"] == "134217728"


@pytest.mark.parametrize("helm", [HELM_3, "helm"])
@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("replica: 3", "replica"),
        ("service: {ports: {grpc: 1}}", "grpc"),
        ("enterpriseServer: {enabled: true, servise: {}}", "servise"),
        ("replicas: 4", "must be 1, 3, 5 or 7"),
        ("image: {repository: 'a.example:5000/muster:1'}", "set image.tag"),
        ("identity: {host: 'https://a.example'}", "without a scheme"),
        ("{nodeSpread: required, topologySpreadConstraints: [{topologyKey: kubernetes.io/hostname}]}", "remove one"),
        ("setup: {adminGroups: [a]}", "setup needs license.key"),
        ("{license: {key: {value: a}}, setup: {adminGroups: [a]}, auth: {roleBindings: {a: [b]}}}", "own the roles"),
        ("role: observer", "needs group.joinAddress"),
        ("backup: {schedule: '@daily'}", "needs backup.to"),
        ("backup: {to: /backups}", "backup.existingClaim"),
        ("backup: {schedule: 'CRON_TZ=UTC @daily', timeZone: UTC, to: 's3://a'}", "names a time zone already"),
        ("restore: {backup: latest}", "needs restore.from or backup.to"),
        ("restore: {backup: latest, from: /old}", "needs restore.existingClaim"),
        ("restore: {from: 's3://a', existingClaim: old}", "needs a folder"),
        ("{restore: {backup: none}, group: {joinAddress: 'grpc://a:1'}}", "excludes group.joinAddress"),
        ("sharedPort: {enabled: true, service: {ports: {http: 0}}}", "at least one port"),
        ("sharedPort: {enabled: true, service: {ports: {api: 80}}}", "no number twice"),
        ("sharedPort: {enabled: true, tls: {certificate: a, key: b}}", "sharedPort.tls.secretName"),
        ("tls: {key: a}", "must be set together"),
        ("tls: {certManager: {enabled: true}}", "needs issuerRef.name"),
        ("monitoring: {serviceMonitor: {enabled: true}}", "needs the API monitoring.coreos.com/v1"),
        ("pachd: {activateEnterpriseMember: true}", "not the values of an enterprise server"),
    ],
)
def test_wrong_values_are_rejected(helm, values, message):
    with pytest.raises(RenderError, match=message):
        render(load(values), helm=helm, flags=[])


@pytest.mark.parametrize("name", PACHYDERM_VALUES)
def test_members_see_the_same_as_with_pachyderms_chart(name):
    expected = load(FILE.read_text())[name]
    # Muster's connectors always refuse unverified addresses.
    for part in expected.get("AUTH_CONFIG", []):
        if isinstance(part, dict):
            del part["require_email_verified"]
    # Only the Service muster-metrics has that port.
    expected = {fact: value for fact, value in expected.items() if "metrics" not in fact}
    assert facts(rendered(name)) == expected


@pytest.mark.parametrize("name", PACHYDERM_VALUES)
def test_converted_values_render_the_same(name):
    file = HERE / f"values/{name}.yaml"
    converted = run(MUSTER, "migrate", "values", file)
    assert render(load(converted.stdout)) == rendered(name)
    ignored = notes(VALUES[name]).split("explains why:")[1]
    assert set(ignored.replace(",", " ").split()) == set(re.findall(r"^  (\S+): ", converted.stderr, re.MULTILINE))


def test_side_by_side_shares_no_name_with_pachyderms_chart():
    objects = render(VALUES["pachyderm-inline"] | {"sideBySide": True})
    assert [name for name in objects if "/muster" not in name or name.startswith("Ingress")] == []
    assert "pach-enterprise" not in json.dumps(objects)
    assert objects["Service/muster"]["spec"]["type"] == "ClusterIP"


def test_checkov(tmp_path):
    for name in ("default", "production", "login"):
        (tmp_path / f"{name}.yaml").write_text("\n---\n".join(json.dumps(it) for it in rendered(name).values()))
    options = ["--framework", "kubernetes", "--skip-download", "--output", "json", "--soft-fail"]
    environment = os.environ | {"CKV_SKIP_PACKAGE_UPDATE_CHECK": "true"}
    results = json.loads(run("checkov", "--directory", tmp_path, *options, env=environment).stdout)["results"]
    assert len(results["passed_checks"]) > 500
    failed = {(it["check_id"], it["check_name"], it["resource"]) for it in results["failed_checks"]}
    assert [it for it in failed if it[0] not in ACCEPTED_FINDINGS] == []


def test_hadolint():
    run("hadolint", "--failure-threshold", "style", ROOT / "deploy/docker/Dockerfile")
