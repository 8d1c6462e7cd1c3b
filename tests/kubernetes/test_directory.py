"""The installation directory is the original of the Secrets."""

import base64
import json
import secrets
import shutil

import guide
import yaml
from release import ONE_REPLICA, TIMEOUT
from rendering import load

from cluster import MUSTER, until


def secret(release, name, namespace=None):
    namespace = namespace or release.namespace
    found = json.loads(release.run("kubectl", "--namespace", namespace, "get", "secret", name, "--output", "json"))
    return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}


def names(release, name="muster-tls", namespace=None):
    certificate = secret(release, name, namespace)["tls.crt"]
    text = release.run("openssl", "x509", "-noout", "-ext", "subjectAltName", text=certificate)
    return {it.strip().split(":", 1)[1] for it in text.splitlines()[1].split(",")}


def refusal(release, *arguments, folder="installation"):
    done = release.attempt(MUSTER, "install-secrets", folder, *arguments)
    assert done.returncode != 0, done
    return done.stderr


def copy_directory(release, name):
    shutil.copytree(release.folder / "installation", release.folder / name)


def issue_license(release, year):
    code = release.run(MUSTER, "license", "issue", "--key=installation/authority.key", f"--expires={year}-01-31")
    release.write("installation/license", code)


def rotate(release):
    keys = release.folder / "installation/keys"
    (keys / "backup-key").rename(keys / "previous-backup-key")
    release.write("installation/keys/backup-key", secrets.token_hex(32) + "\n")
    release.write("installation/root-token", secrets.token_hex(32) + "\r\n")
    issue_license(release, 2077)
    return release.create_secrets()


def test_an_outdated_copy_replaces_nothing_and_can_catch_up(release):
    release.create_secrets()
    copy_directory(release, "outdated")
    assert "backup.encryption.previousKey" in rotate(release)
    current = [secret(release, name) for name in ("muster", "muster-backup", "muster-licensing")]

    refused = refusal(release, folder="outdated")
    assert all(f"{file}: " in refused for file in ("root-token", "keys/backup-key", "license")), refused
    issue_license(release, 2066)
    assert "expires later" in refusal(release)

    release.run(MUSTER, "install-secrets", "outdated", "--adopt")
    assert release.read("outdated/keys/backup-key") == release.read("installation/keys/backup-key")
    assert len(list((release.folder / "outdated/keys/replaced").iterdir())) == 3
    assert [secret(release, name) for name in ("muster", "muster-backup", "muster-licensing")] == current


def test_installations_are_kept_apart(release):
    release.reserve("second")
    release.create_secrets()
    assert "--reuse" in refusal(release, "--namespace=second")
    assert "kubectl" in refusal(release, "--kube-context=missing")
    release.init("--out=other")
    for flag in ("--adopt", "--force"):
        assert "another installation" in refusal(release, flag, folder="other")

    release.create_secrets("--namespace=second", "--reuse")
    assert secret(release, "muster", "second") == secret(release, "muster")
    assert "muster.second.svc" in names(release, namespace="second")


def test_certificates_get_other_names_and_another_ca(release):
    release.create_secrets()
    before, peers = names(release), secret(release, "muster-peer-tls")["ca.crt"]
    release.run(MUSTER, "tls", "renew", "installation", "--client-host=a.example,b.example")
    release.run(MUSTER, "tls", "renew", "installation", "--remove-client-host=a.example")
    release.create_secrets()
    assert names(release) == before | {"b.example"}

    release.run(MUSTER, "tls", "init", "--out=tls-new", "--replica=next")
    release.run("cp", "tls-new/api-ca.crt", "tls-new/api-ca.key", "installation/tls")
    assert "muster tls renew" in refusal(release)
    release.run(MUSTER, "tls", "renew", "installation")
    release.create_secrets()
    release.run("openssl", "verify", "-CAfile", "tls-new/api-ca.crt", text=secret(release, "muster-tls")["tls.crt"])
    assert secret(release, "muster-peer-tls")["ca.crt"] == peers


def test_the_directory_and_the_backups_restore_a_deleted_namespace(release):
    release.create_secrets()
    values = load(release.read(guide.VALUES))
    release.upgrade(**guide.backup_values(), **ONE_REPLICA, license=values["license"])
    release.run(*release.command("policy", "create", "kept", "--all", "--group=hr", "--role=repoReader", "--yes"))

    assert "accept the new root token within two minutes" in rotate(release)
    until("the new license", lambda: "2077" in release.attempt(*release.command("license", "describe")).stdout)
    release.values["backup"]["encryption"] = {"previousKey": True}
    release.write(guide.VALUES, yaml.dump(release.values))
    release.upgrade()
    release.run(*release.command("backup", "create"))

    volume = release.field("pvc/muster-backups", ".spec.volumeName")
    release.kubectl("patch", "pv", volume, "--patch", '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}')
    release.kubectl("delete", "namespace", release.namespace, TIMEOUT)
    release.kubectl("patch", "pv", volume, "--patch", '{"spec": {"claimRef": {"uid": null, "resourceVersion": null}}}')

    release.create_secrets()
    guide.restore(release)
    assert "kept" in release.run(*release.command("policy", "list"))
    assert "2077" in release.run(*release.command("license", "describe"))
