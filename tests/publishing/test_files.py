"""The files of a release, as the tools of their users read them."""

import gzip
import hashlib
import json
import os

import pytest
import yaml
from project import MACHINES, NATIVE, ROOT, VERSION, compile_program, contents, failure, run

ARCHIVE = f"muster-{VERSION}-image.tar"


def test_the_checksums_cover_all_files(release):
    expected = {ARCHIVE, f"muster-{VERSION}.tgz", f"muster-agent-{VERSION}.tgz"}
    for name, machine in MACHINES.items():
        expected |= {f"muster-{VERSION}-linux-{name}.{kind}" for kind in ["tar.gz", "cdx.json"]}
        expected |= {f"muster_{VERSION}-1_{name}.deb", f"muster-{VERSION}-1.{machine}.rpm"}
    checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=release, LC_ALL="C")
    assert set(checked.splitlines()) == {f"{name}: OK" for name in expected}
    assert set(contents(release)) == expected | {"SHA256SUMS"}
    assert list(release.parent.glob("*artifacts*")) == [release]


@pytest.mark.parametrize(("name", "machine"), MACHINES.items())
def test_all_formats_have_the_same_binary(release, tmp_path, name, machine):
    folder = tmp_path / f"muster-{VERSION}-linux-{name}"
    run("tar", "-xf", release / f"{folder.name}.tar.gz", "-C", tmp_path)
    assert run(f"qemu-{machine}", folder / "muster", "--version") == f"muster {VERSION}\n"
    assert contents(folder / "systemd") == contents(ROOT / "deploy/systemd")
    binary = (folder / "muster").read_bytes()
    digest = hashlib.sha256(binary).hexdigest()
    assert b".debug_info" not in binary

    deb = release / f"muster_{VERSION}-1_{name}.deb"
    assert run("dpkg-deb", "--show", "--showformat=${Version} ${Architecture}", deb) == f"7.8.9~rc.1-1 {name}"
    assert "libc6" not in run("dpkg-deb", "--field", deb, "Depends")
    run("dpkg-deb", "--extract", deb, tmp_path / "deb")
    assert (tmp_path / "deb/usr/bin/muster").read_bytes() == binary

    query = ["rpm", "--dbpath", tmp_path / "rpmdb", "-qp", release / f"muster-{VERSION}-1.{machine}.rpm", "--qf"]
    assert run(*query, "%{VERSION} %{ARCH} %{OS}") == f"7.8.9~rc.1 {machine} linux"
    assert f"/usr/bin/muster {digest}\n" in run(*query, "[%{FILENAMES} %{FILEDIGESTS}\n]")

    described = json.loads((release / f"{folder.name}.cdx.json").read_text())["metadata"]["component"]
    assert (described["version"], described["hashes"][0]["content"]) == (VERSION, digest)

    layout = f"{tmp_path}/layout:muster"
    run("skopeo", "--override-arch", name, "copy", f"oci-archive:{release / ARCHIVE}:{VERSION}", f"oci:{layout}")
    as_root = os.geteuid() == 0
    run("umoci", "unpack", *([] if as_root else ["--rootless"]), "--image", layout, tmp_path / "bundle")
    root = tmp_path / "bundle/rootfs"
    files = {str(file.relative_to(root)): file.stat().st_mode & 0o777 for file in root.rglob("*") if file.is_file()}
    licenses = "usr/share/doc/muster/third-party-licenses.gz"
    readable = ["etc/ssl/certs/ca-certificates.crt", "usr/share/doc/muster/LICENSE", licenses]
    assert files == {"usr/bin/muster": 0o755} | dict.fromkeys(readable, 0o644)
    copies = [root / licenses, tmp_path / "deb" / licenses, folder / "third-party-licenses.gz"]
    [texts] = {gzip.decompress(file.read_bytes()) for file in copies}
    assert b"GNU LESSER GENERAL PUBLIC LICENSE" in texts
    assert f"/{licenses}" in run(*query[:-1], "--licensefiles")
    assert (root / "usr/bin/muster").read_bytes() == binary
    if as_root:
        assert [(root / path).stat().st_uid for path in ["usr/bin/muster", "var/lib", "var/lib/muster"]] == [
            0,
            0,
            65532,
        ]
    process = json.loads((tmp_path / "bundle/config.json").read_text())["process"]
    assert process["args"] == ["/usr/bin/muster", "serve"]
    assert "MUSTER_DATA=/var/lib/muster" in process["env"]


@pytest.mark.parametrize("name", MACHINES)
def test_the_image_has_the_settings_of_the_dockerfile(release, name):
    inspect = ["skopeo", "--override-arch", name, "inspect", "--config", "--raw"]
    image = json.loads(run(*inspect, f"oci-archive:{release / ARCHIVE}"))
    config = image["config"]
    assert (image["architecture"], image["created"]) == (name, "2020-01-02T03:04:05Z")
    assert (config["User"], config["StopSignal"]) == ("65532:65532", "SIGTERM")
    assert config["Volumes"] == {"/var/lib/muster": {}}
    assert "1650/tcp" in config["ExposedPorts"]
    assert config["Labels"]["org.opencontainers.image.version"] == VERSION
    assert config["Labels"]["org.opencontainers.image.description"].startswith("A highly available")
    assert config["Healthcheck"]["Test"] == ["CMD", "/usr/bin/muster", "health"]
    assert config["Healthcheck"]["StartPeriod"] == 60 * 10**9


@pytest.mark.parametrize("helm", ["helm", os.environ["HELM_3"]], ids=["helm 4", "helm 3"])
@pytest.mark.parametrize("chart", ["muster", "muster-agent"])
def test_the_charts_use_the_published_image(release, image, helm, chart):
    package = release / f"{chart}-{VERSION}.tgz"
    rendered = run(helm, "template", "muster", package, "--kube-version", "1.34.0")
    pods = [item["spec"]["template"] for item in yaml.safe_load_all(rendered) if item and item["kind"] == "StatefulSet"]
    assert [container["image"] for pod in pods for container in pod["spec"]["containers"]] == [f"{image}:{VERSION}"]


def test_one_command_builds_only_the_image(project, tmp_path):
    script = project.root / "deploy/image"
    assert "without a tag" in failure(script, "images.example/muster:1")

    binary = compile_program(tmp_path / "program", NATIVE)
    printed = run(script, "images.example/muster", binary)
    assert f"docker://images.example/muster:{VERSION}" in printed
    assert run(project.root / "target/static/muster", "--version") == f"muster {VERSION}\n"
    image = json.loads(run("skopeo", "inspect", f"oci-archive:{project.root / 'target/static' / ARCHIVE}"))
    assert image["Architecture"] == NATIVE
