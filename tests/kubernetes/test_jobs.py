"""A service account signs in as a job, with a token of the real API server. This needs no pods."""

import json
import socket
import subprocess

import pytest


@pytest.fixture
def url(release):
    """A single server on this machine, at which the commands of the release are signed in as root."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        url = f"http://localhost:{probe.getsockname()[1]}"
    release.run("muster", "init", "--url", url)

    command = ["muster", "serve", "--config", "installation/server/muster.toml"]
    with subprocess.Popen(command, cwd=release.folder, env=release.environment) as server:
        try:
            release.run("muster", "status", "--wait", "2m")
            yield url
        finally:
            server.kill()


def test_a_service_account_signs_in_as_a_job(release, url):
    config = {
        "issuer": json.loads(release.kubectl("get", "--raw", "/.well-known/openid-configuration"))["issuer"],
        "audience": "muster",
        "jwks": release.kubectl("get", "--raw", "/openid/v1/jwks"),
        "claims": {"/kubernetes.io/namespace": release.namespace, "/kubernetes.io/serviceaccount/name": "etl"},
    }
    connector = {"id": "etl", "name": "ETL", "type": "job", "config": config}
    release.run("muster", "idp", "create-connector", text=json.dumps(connector))
    for account in ("etl", "other"):
        release.kubectl("create", "serviceaccount", account)

    def sign_in(account, audience):
        release.write("job-token", release.kubectl("create", "token", account, "--audience", audience))
        done = release.attempt("muster", "login", url, "--job", "etl", "--job-token-file", "job-token")
        return done.stdout + done.stderr

    assert "the claim aud does not match" in sign_in("etl", "vault")
    assert "the claim /kubernetes.io/serviceaccount/name does not match" in sign_in("other", "muster")
    assert "Signed in as user:etl@jobs.muster.invalid" in sign_in("etl", "muster")
