"""One installation goes through the guide. The tests run in this order, and each leaves a healthy group."""

import json

import guide
import pytest
from members import Members
from release import PODS, identities

from cluster import REPOSITORY, until


@pytest.fixture
def release(installation):
    return installation


def test_the_guide_leads_to_the_console(release):
    headings = ["## Build the image", guide.INSTALL, "## Sign in", "## Enroll a cluster"]
    assert sum(len(guide.commands(heading, guide.START)) for heading in headings) <= 10
    assert len(guide.START.read_text().split()) <= 900
    guide.sign_in(release)
    guide.run(release, "kubectl exec muster-0 -- muster status --wait 4m")


def test_the_restore_procedure_finds_the_root_token(release):
    guide.read_root_token(release)


def test_an_upgrade_loses_no_heartbeat(release):
    before = release.wait_voters(3)

    def muster(*arguments):
        return release.run(*release.command(*arguments))

    muster("auth", "set", "enterprise", "onCall", "group:operations")
    claims = {"project_id": "7", "ref": "main"}
    job = {"issuer": "https://ci.example", "audience": "https://muster.example/dex", "claims": claims}
    release.write("job.json", json.dumps({"connectors": {"ci": {"name": "CI", "type": "job", "config": job}}}))
    muster("apply", "-f", "job.json", "--yes")

    # The upgrade also turns on the backups, which saves the test of the restore a rollout.
    with Members(release).register(), release.orderly_rollout():
        image = {"repository": REPOSITORY, "tag": "next"}
        # The ConfigMap for this CA does not exist yet when the check runs.
        identity = release.values["identity"] | {"caCertificates": release.read("installation/tls/api-ca.crt")}
        release.upgrade(image=image, identity=identity, **guide.backup_values())

    assert identities(release.wait_voters(3)) == identities(before)
    assert "group:operations: [onCall]" in muster("auth", "get", "enterprise")
    assert muster("connector", "list", "-o", "name").split() == ["ci", "company"]
    assert "device_flow: true" in muster("idp", "get-client", "muster-cli")


def test_values_that_would_delete_what_commands_have_made_reach_no_pod(release):
    release.run(*release.command("auth", "set", "enterprise", "accessViewer", "group:audit"))
    log = release.refused_upgrade(setup=None, auth={"roleBindings": {"group:platform": ["clusterAdmin"]}})
    assert "group:audit would lose accessViewer" in log and "acceptLockouts" in log, log


def test_an_invalid_value_reaches_no_pod(release):
    pods = [release.uid(pod) for pod in PODS]
    identity = release.values["identity"]
    for values, reason in [
        ({"settings": {"drain-delay": 10}}, "drain-delay"),
        ({"setup": None, "auth": {"roleBindings": {"group:platform": ["clusterAdmn"]}}}, "clusterAdmn"),
        ({"setup": None, "identity": identity | {"connectors": {"value": [{"id": "a", "type": "oidc"}]}}}, "connector"),
        ({"identity": identity | {"clients": {"value": [{"id": "wiki", "redirect_uris": "one"}]}}}, "CLIENTS"),
        ({"identity": identity | {"caCertificates": "no certificate"}}, "issuer-ca"),
        ({"license": release.values["license"] | {"key": {"value": "eyJUb2tlbiI6"}}}, "LICENSE_KEY"),
    ]:
        log = release.refused_upgrade(**values)
        assert "no pod was changed" in log and reason in log, log
    assert [release.uid(pod) for pod in PODS] == pods


def test_a_wrong_value_stops_the_rollout_until_a_rollback(release):
    # The rollback returns to this revision, and not to one that the check has refused.
    release.upgrade()
    serving = [release.uid("muster-0"), release.uid("muster-1")]
    status = release.command_in("muster-0", "status")

    with Members(release).register():
        release.start_upgrade("--no-hooks", "--set", "setup=null,auth.roleBindings.group:platform={clusterAdmn}")
        until("the refusal", lambda: "the role binding of" in release.attempt(*status).stdout)
        guide.sign_in(release)
        assert not release.is_ready("muster-2")

        guide.run(release, "helm rollback muster")
        release.wait_rollout()
        release.wait_voters(3)

    assert [release.uid("muster-0"), release.uid("muster-1")] == serving


def test_a_backup_is_restored_after_the_loss_of_all_volumes(release):
    if "backup" not in release.values:
        Members(release).register()
        release.upgrade(**guide.backup_values())
    lost = release.wait_voters(3)["group"]
    until("a backup", release.backups)

    guide.lose_all_volumes(release)
    guide.restore(release)

    assert release.wait_voters(3)["group"] != lost
    with Members(release):
        guide.sign_in(release)


def test_a_mistake_is_undone_with_an_earlier_backup(release):
    if "backup" not in release.values:
        release.upgrade(**guide.backup_values())
    if release.values.pop("restore", None):
        # The last step of the earlier restore.
        release.upgrade()

    def muster(*arguments):
        return release.run(*release.command(*arguments))

    muster("policy", "create", "readers", "--selector=team=hr", "--group=hr", "--role=repoReader", "--yes")
    before = muster("backup", "create").strip()
    muster("policy", "delete", "readers", "--yes")

    guide.go_back_to(release, before)

    release.wait_voters(3)
    assert "readers" in muster("policy", "list")
