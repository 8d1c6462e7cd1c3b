"""These tests need no pods: deploy/helm/create-secrets, and the validation of all values."""

import base64
import json
import shutil

from rendering import CUSTOM_APIS, ROOT, VALUES, render


def secret(release, name, namespace=None):
    namespace = namespace or release.namespace
    found = json.loads(release.run("kubectl", "--namespace", namespace, "get", "secret", name, "--output", "json"))
    return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}


def names(release, name="muster-tls", namespace=None):
    certificate = secret(release, name, namespace)["tls.crt"]
    text = release.run("openssl", "x509", "-noout", "-ext", "subjectAltName", text=certificate)
    return sorted(it.strip().split(":", 1)[1] for it in text.splitlines()[1].split(","))


def refusal(release, *arguments):
    done = release.attempt(ROOT / "deploy/helm/create-secrets", "--namespace", release.namespace, *arguments)
    assert done.returncode == 1, done
    return done.stderr


def test_create_secrets_issues_a_license_and_replaces_the_ca(release):
    """The certificate changes only at the switch, and the peers keep their CA."""
    release.create_secrets("--issue-license", "--host", "muster.example")
    license_ = secret(release, "muster-license")
    assert sorted(license_) == ["authority.pub", "enterprise-license-key"]
    before, peers, hosts = secret(release, "muster-tls"), secret(release, "muster-peer-tls"), names(release)
    assert "no next CA" in refusal(release, "--switch-ca")

    release.create_secrets("--next-ca")
    announced = release.run("cat", "muster-secrets/next-api-ca.crt")
    release.create_secrets("--next-ca")
    release.create_secrets("--issue-license")
    assert (secret(release, "muster-tls"), secret(release, "muster-license")) == (before, license_)

    release.create_secrets("--switch-ca")
    after = secret(release, "muster-tls")
    assert after["ca.crt"].strip() == announced.strip() != before["ca.crt"].strip()
    release.run("openssl", "verify", "-CAfile", "muster-secrets/tls/api-ca.crt", text=after["tls.crt"])
    assert (names(release), secret(release, "muster-peer-tls")["ca.crt"]) == (hosts, peers["ca.crt"])


def test_create_secrets_keeps_installations_apart(release):
    """A folder is used for one installation, unless the user asks for the same keys."""
    release.reserve("second")
    release.reserve("third")
    release.create_secrets()
    keys = secret(release, "muster")
    for other in (["--namespace", "second"], ["--name", "other"], ["--namespace", "second", "--renew"]):
        assert f"namespace={release.namespace} name=muster" in refusal(release, *other)
    release.create_secrets("--namespace=second", "--out", "second")
    done = release.attempt(ROOT / "deploy/helm/create-secrets", "--host", "--renew")
    assert done.returncode == 1 and "--host needs a value" in done.stderr, done
    backup_key = secret(release, "muster-backup")
    assert backup_key == {"backup-key": release.read("muster-secrets/backup-key")}
    assert backup_key != secret(release, "muster-backup", "second")
    assert not set(keys.values()) & set(secret(release, "muster", "second").values())

    release.kubectl("config", "rename-context", release.kubectl("config", "current-context").strip(), "another")
    assert "context=another" in refusal(release)
    release.create_secrets("--reuse", "--namespace", "third", "--name", "us")
    assert secret(release, "us", "third") == keys and secret(release, "us-backup", "third") == backup_key
    assert secret(release, "us-peer-tls", "third")["ca.crt"] == secret(release, "muster-peer-tls")["ca.crt"]
    assert "us.third.svc" in names(release, "us-tls", "third")


def test_create_secrets_gives_a_further_region_all_secrets(release):
    release.reserve("region")
    release.create_secrets("--issue-license", "--host", "muster.example")
    release.write("a file", "A=1\nB=2\n")
    assert "cannot read" in refusal(release, "--secret", "login/a=missing")
    assert "no context" in refusal(release, "--context", "missing")

    further = ["--secret", "login/a=a file", "--env-secret", "s3=a file", "--secret=login/b=a file"]
    release.create_secrets("--namespace=region", "--region=us", "--reuse", *further)
    assert secret(release, "muster-us", "region") == secret(release, "muster")
    assert secret(release, "muster-license", "region") == secret(release, "muster-license")
    assert secret(release, "s3", "region") == {"A": "1", "B": "2"}
    assert sorted(secret(release, "login", "region")) == ["a", "b"]
    hosts = names(release, "muster-us-tls", "region")
    assert "muster.example" in hosts and not {"muster-0", f"muster.{release.namespace}"} & set(hosts)
    assert "secret/s3 exists" in release.create_secrets("--namespace=region", "--region=us", *further)


def test_create_secrets_renews_with_all_names(release):
    """In a folder that does not name its installation."""
    release.reserve("elsewhere")
    release.create_secrets("--host", "a.example", "--host", "*.b.example,192.0.2.1", "--host", "2001:db8::1")
    before = names(release)
    keys = secret(release, "muster")
    (release.folder / "muster-secrets/installations").unlink()
    assert "--reuse" in refusal(release, "--namespace", "elsewhere")
    # The same names with other keys, as in another Kubernetes cluster.
    shutil.copytree(release.folder / "muster-secrets", release.folder / "foreign")
    (release.folder / "foreign/keys/bootstrap-token").write_text("another")
    assert "--reuse" in refusal(release, "--out", "foreign", "--renew")

    previous = secret(release, "muster-tls")
    release.create_secrets("--renew")
    renewed = secret(release, "muster-tls")
    assert renewed["tls.crt"] != previous["tls.crt"] and renewed["ca.crt"] == previous["ca.crt"]
    assert names(release) == before and "*.b.example" in before
    assert "no name c.example" in refusal(release, "--renew", "--remove-host", "c.example")
    release.create_secrets("--renew", "--host", "c.example", "--remove-host", "a.example")
    assert set(names(release)) ^ set(before) == {"a.example", "c.example"}

    release.kubectl("delete", "secret", "muster", "muster-tls")
    release.create_secrets("--host", "d.example")
    assert secret(release, "muster") == keys and {"c.example", "d.example"} < set(names(release))


def test_all_values_are_valid(release):
    """The API server validates more than the schemas do, including the restricted Pod Security Standard."""
    release.kubectl("label", "namespace", release.namespace, "pod-security.kubernetes.io/warn=restricted")
    release.kubectl("create", "serviceaccount", VALUES["company"]["hooks"]["serviceAccountName"])
    objects = [it for values in VALUES.values() for it in render(values).values()]
    for it in objects:
        it["metadata"]["namespace"] = release.namespace

    builtin = {json.dumps(it) for it in objects if it["apiVersion"] not in CUSTOM_APIS}
    done = release.attempt("kubectl", "create", "--dry-run=server", "-f", "-", text="\n".join(builtin))
    # The values have placeholders instead of certificates.
    assert (done.returncode, done.stderr) == (0, "Warning: tls: failed to find any PEM data in certificate input\n")
