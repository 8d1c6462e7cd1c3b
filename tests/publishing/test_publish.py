"""deploy/publish, with a real registry that needs TLS and a password, and a replacement for GitHub's client."""

import base64
import hashlib
import json
import os
import shutil
import subprocess

import pytest
from project import HERE, MACHINES, ROOT, VERSION, contents, failure, run

PUBLISH = ROOT / "deploy/publish"
# The password is "secret".
HTPASSWD = "publisher:$2b$04$lu6btLWVrwOTl9firhz9muuFelj9qm9J9co0/8N1EC7nIOKJJCBkG"


@pytest.fixture
def registry(tmp_path, reserved_port):
    """The variables of a client that is logged in to an empty registry."""
    address = f"127.0.0.1:{reserved_port}"
    certificate, key = tmp_path / "tls.crt", tmp_path / "tls.key"
    request = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=registry"
    run("openssl", *request.split(), "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate)
    (tmp_path / "htpasswd").write_text(HTPASSWD)
    settings = {
        "version": "0.1",
        "log": {"accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "storage")}},
        "auth": {"htpasswd": {"realm": "test", "path": str(tmp_path / "htpasswd")}},
        "http": {"addr": address, "tls": {"certificate": str(certificate), "key": str(key)}},
    }
    (tmp_path / "registry.yaml").write_text(json.dumps(settings))
    login = tmp_path / "home/.docker/config.json"
    login.parent.mkdir(parents=True)
    login.write_text(json.dumps({"auths": {address: {"auth": base64.b64encode(b"publisher:secret").decode()}}}))
    command = ["docker-registry", "serve", tmp_path / "registry.yaml"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert any("listening on" in line for line in server.stderr)
            # The server would block on a full pipe.
            log = subprocess.Popen(["cat"], stdin=server.stderr, stdout=subprocess.DEVNULL)
            yield {
                "HOME": tmp_path / "home",
                "DOCKER_CONFIG": login.parent,
                "REGISTRY_AUTH_FILE": login,
                "SSL_CERT_FILE": certificate,
            }
        finally:
            server.kill()
    log.wait()


def with_program(folder, name, program):
    """A PATH in which a program has this name."""
    folder.mkdir()
    (folder / name).symlink_to(program)
    return f"{folder}:{os.environ['PATH']}"


def changed(release, folder, change):
    """A copy of the release with valid checksums, after a change by a shell command."""
    shutil.copytree(release, folder)
    run("sh", "-ec", f"{change}; sha256sum muster* >SHA256SUMS", cwd=folder)
    return folder


def test_a_repetition_completes_the_registry_and_replaces_nothing(release, image, registry, tmp_path):
    def manifest(repository):
        return run("skopeo", "inspect", "--raw", f"docker://{repository}:{VERSION}", **registry)

    failure(PUBLISH, "registry", release, **registry, PATH=with_program(tmp_path / "broken", "helm", "/bin/false"))
    assert [entry["platform"]["architecture"] for entry in json.loads(manifest(image))["manifests"]] == [*MACHINES]

    printed = run(
        PUBLISH, "registry", release, **registry, PATH=with_program(tmp_path / "3", "helm", os.environ["HELM_3"])
    )
    outputs = dict(line.split("=") for line in printed.splitlines())
    assert outputs.pop("image") == image
    charts = {f"{chart}-chart-digest": f"{image}/charts/{chart}" for chart in ["muster", "muster-agent"]}
    for output, repository in {"image-digest": image, **charts}.items():
        assert outputs.pop(output) == f"sha256:{hashlib.sha256(manifest(repository).encode()).hexdigest()}"
        assert f"steps.registry.outputs.{output} " in (ROOT / ".github/workflows/release.yml").read_text()
    assert not outputs

    run("skopeo", "copy", "--all", f"docker://{image}:{VERSION}", f"dir:{tmp_path}/pulled", **registry)
    for chart in ["muster", "muster-agent"]:
        run("helm", "pull", f"oci://{image}/charts/{chart}", "--version", VERSION, cwd=tmp_path, **registry)
        assert (tmp_path / f"{chart}-{VERSION}.tgz").read_bytes() == (release / f"{chart}-{VERSION}.tgz").read_bytes()

    archive = f"muster-{VERSION}-image.tar"
    for name, change in {
        "owner/muster": f"mkdir etc usr data; {ROOT}/deploy/docker/archive {archive} {VERSION} amd64=.",
        "muster-agent": f"echo >>muster-agent-{VERSION}.tgz",
    }.items():
        other = changed(release, tmp_path / "changed" / name, change)
        assert f"{name}:{VERSION} is already published" in failure(PUBLISH, "registry", other, **registry)
    assert run(PUBLISH, "registry", release, **registry) == printed


def test_an_unreadable_registry_is_not_taken_as_empty(release, image, registry):
    registry["REGISTRY_AUTH_FILE"].write_text("{}")
    assert f"cannot read {image}:{VERSION}" in failure(PUBLISH, "registry", release, **registry)


def test_a_damaged_release_is_not_published(release, tmp_path):
    assert "is not a release" in failure(PUBLISH, "registry", tmp_path)
    shutil.copytree(release, tmp_path / "copy")
    (tmp_path / f"copy/muster_{VERSION}-1_arm64.deb").write_text("damaged")
    assert "have changed" in failure(PUBLISH, "registry", tmp_path / "copy")


def test_a_release_on_github_is_a_draft_until_it_is_complete(release, image, tmp_path):
    github = {"PATH": with_program(tmp_path / "bin", "gh", HERE / "gh"), "RELEASES": tmp_path}
    published = tmp_path / f"v{VERSION}"
    assert "cannot read the release" in failure(PUBLISH, "github", release, **github, FAILING="view")
    assert not published.exists()
    failure(PUBLISH, "github", release, **github, FAILING="upload")
    assert (published / ".draft").read_text() == "true\n"

    run(PUBLISH, "github", release, **github)
    assert contents(published) == contents(release)
    assert [(published / name).read_text() for name in [".draft", ".prerelease"]] == ["false\n", "true\n"]
    assert f"{image}:{VERSION}" in (published / ".notes").read_text()

    assert "already published" in run(PUBLISH, "github", release, **github, FAILING="upload")
    other = changed(release, tmp_path / "other", f"echo >>muster_{VERSION}-1_arm64.deb")
    assert "with other content" in failure(PUBLISH, "github", other, **github)
    assert contents(published) == contents(release)

    final = changed(release, tmp_path / "final", "for f in *-rc.1*; do mv $f $(echo $f | sed s/-rc.1//); done")
    run(PUBLISH, "github", final, **github)
    assert (tmp_path / "v7.8.9/.prerelease").read_text() == "false\n"
