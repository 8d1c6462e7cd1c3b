"""An installation by the guide of 0.12.0 is upgraded by the changelog's steps. Delete this file in 0.14.0."""

import contextlib
import json
import os
import re

import guide
import pytest
import yaml
from release import CHECK, Release
from rendering import CHART, ROOT, load
from test_operations import LEVEL, RELEASED, RELEASED_COMMIT, RELEASED_LEVEL, SHORT_DELAYS, reported

from cluster import VERSION, until

CHANGELOG = ROOT / "CHANGELOG.md"
PIPELINE = "robot:pipeline"


@pytest.fixture
def release(cluster):
    with contextlib.closing(Release(cluster, guide.NAMESPACE)) as release:
        yield release


@pytest.mark.skipif(not RELEASED, reason="MUSTER_TEST_RELEASED does not name the previous release")
def test_nobody_loses_access_in_the_upgrade_or_the_rollback(cluster, provider, release):
    cluster.load_image(RELEASED, "released")
    current = release.values["image"]
    connector = install_by_the_released_guide(release, provider)
    take_over_the_secrets(release)
    set_up_a_pipeline(release)
    released_versions = reported(release, "version")
    assert_access(release, RELEASED)

    release.chart = CHART
    findings = release.refused_upgrade(image=current, upgrade={"timeout": "5s"})
    assert PIPELINE in findings and "trustAddresses" in findings, findings

    # The rows of the changelog for declared roles, for `insecureSkipEmailVerified` and for `apply`.
    release.values["auth"]["roleBindings"][PIPELINE] = ["clusterAdmin"]
    release.chart = "deploy/helm/muster"
    release.upgrade()
    revision = json.loads(release.run("helm", "status", "muster", "--output=json"))["version"]

    connector["config"]["trustAddresses"] = True
    release.write("connectors.yaml", yaml.dump([connector]))
    release.kubectl("create", "secret", "generic", "muster-login-2", "--from-file=upstream-idps=connectors.yaml")
    release.values["identity"]["connectors"] = {"existingSecret": "muster-login-2"}
    exported = load(release.read("fleet.yaml"))
    exported.pop("connectors", None)
    exported.get("clients", {}).pop("pachd", None)
    release.write("fleet.yaml", yaml.dump(exported))

    release.chart = CHART
    release.upgrade(image=current)
    assert reported(release, "version") == {VERSION}
    assert reported(release, "feature_level") == {RELEASED_LEVEL}
    assert_access(release)

    rollback = release.attempt(*release.helm("rollback", "muster", str(revision)))
    assert rollback.returncode == 0, rollback.stderr + release.log(CHECK)
    release.wait_rollout()
    assert reported(release, "version") == released_versions
    assert_access(release, RELEASED)

    release.upgrade()
    release.run(*release.command("upgrade", "finalize", "--yes"))
    until("the newest feature level", lambda: reported(release, "feature_level") == {LEVEL})
    del release.values["auth"]["roleBindings"], release.values["identity"]["connectors"]
    release.upgrade()
    assert_access(release)


def install_by_the_released_guide(release, provider):
    """Returns the connector, which has a key from Pachyderm's examples."""
    files = ["deploy/helm", "docs/guides/kubernetes.md"]
    release.run("git", "--git-dir", ROOT / ".git", "archive", "--output=released.tar", RELEASED_COMMIT, *files)
    release.run("tar", "--extract", "--file=released.tar")
    page = release.folder / files[1]

    values, (connector,) = map(load, guide.blocks("## Install", "yaml", page))
    # The test has its own provider, and only one node.
    release.values = values | SHORT_DELAYS | {"image": release.values["image"] | {"tag": "released"}}
    release.values["nodeSpread"] = "preferred"
    connector["config"] |= {"issuer": provider.issuer, "insecureSkipEmailVerified": True}
    release.write("muster.yaml", yaml.dump(release.values))
    release.write("connectors.yaml", yaml.dump([connector]))

    path = f"PATH={os.path.dirname(RELEASED)}:$PATH"
    guide.install(release, [f"{path} {step}" for step in guide.commands("## Install", page)])
    return connector


def take_over_the_secrets(release):
    secrets = release.kubectl("get", "secrets", "--output=json", "--field-selector=type!=helm.sh/release.v1")
    (steps,) = guide.blocks("### Take over muster-secrets", "sh", CHANGELOG)
    guide.run(release, f"set -e\n{steps}")
    for secret in json.loads(secrets)["items"]:
        assert json.loads(release.field(f"secret/{secret['metadata']['name']}", ".data")) == secret["data"]


def set_up_a_pipeline(release):
    """Its role comes from a command, and its file from an export."""

    def run(*arguments):
        return release.run(RELEASED, *release.command(*arguments)[1:])

    run("auth", "set", "enterprise", "clusterAdmin", PIPELINE)
    release.write("pipeline-token", run("auth", "get-robot-token", "pipeline", "--enterprise", "--quiet"))
    run("policy", "create", "readers", "--selector=team=hr", "--principal=group:hr", "--role=repoReader", "--yes")
    release.write("fleet.yaml", run("export"))


def assert_access(release, program=None):
    """The administrator signs in, and the pipeline may apply its file, which changes nothing."""
    guide.sign_in(release)
    default, *arguments = release.command("apply", "--file=fleet.yaml", "--prune", "--yes")
    arguments[arguments.index("installation/root-token")] = "pipeline-token"
    output = release.run(program or default, *arguments)
    # After the rollback, the pipeline prunes the client that only the new chart declares.
    assert set(re.findall(r"(?m)^[-+~] .*", output)) <= ({"- client muster-cli"} if program else set()), output
