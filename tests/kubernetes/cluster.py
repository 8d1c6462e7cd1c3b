"""The test cluster that tests/kubernetes/run has started, or that the user has named."""

import json
import os
import re
import runpy
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path, PurePosixPath

from rendering import CHART, ROOT, load

MUSTER = os.environ["MUSTER"]
REPOSITORY = "images.example/muster"
VERSION = load((CHART / "Chart.yaml").read_text())["appVersion"]
TIMEOUT_S = 300


def until(what, probe):
    """Polls `probe` until it returns a true value."""
    deadline = time.monotonic() + TIMEOUT_S
    while not (found := probe()):
        assert time.monotonic() < deadline, f"timeout after {TIMEOUT_S} s, waiting for {what}"
        time.sleep(1)
    return found


class Cluster:
    def __init__(self, folder):
        self.folder = folder

        # The tests change only copies of the kubeconfig, which have no other context than the named one.
        file = os.environ["MUSTER_TEST_KUBECONFIG"]
        context = os.environ["MUSTER_TEST_CONTEXT"]
        assert file and context, "the test cluster is not named"
        view = ["kubectl", "config", "view", "--minify", "--flatten", "--kubeconfig", file, "--context", context]
        self.kubeconfig = folder / "kubeconfig"
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_bytes(subprocess.check_output(view))

    def own_address(self):
        """The address at which pods reach a server of the test."""
        command = ["kubectl", "--kubeconfig", self.kubeconfig, "--cache-dir", self.folder / "cache", "get", "nodes"]
        output = "jsonpath={.items[0].status.addresses[?(@.type=='InternalIP')].address}"
        node = subprocess.check_output([*command, "--output", output], text=True).split()[0]
        with socket.socket(type=socket.SOCK_DGRAM) as route:
            # This only selects the route, and sends nothing.
            route.connect((node, 1))
            return route.getsockname()[0]

    def load_image(self, binary, *tags):
        with tempfile.TemporaryDirectory(dir=self.folder) as folder:
            archive = Path(folder, "image.tar")
            archive.write_bytes(build_image(Path(folder), binary, tags))
            command = shlex.split(os.environ["MUSTER_TEST_LOAD_IMAGE"])
            subprocess.run([*command, archive], check=True, stdout=subprocess.DEVNULL)


def build_image(context, binary, tags):
    """The image of the Dockerfile with the binary's shared libraries, in the uncompressed format of `docker save`."""
    for name in ("usr/bin", "etc/ssl/certs", "data", "libraries"):
        (context / name).mkdir(parents=True)
    subprocess.run(["strip", "-o", context / "usr/bin/muster", binary], check=True)
    shutil.copy("/etc/ssl/certs/ca-certificates.crt", context / "etc/ssl/certs")

    # ldd fails for a static binary.
    libraries = subprocess.run(["ldd", binary], capture_output=True, text=True, check=False).stdout
    # With the cache, the loader also finds those of a compiler that is not the system's.
    for library in [*re.findall(r"/\S+", libraries), "/etc/ld.so.cache"]:
        subprocess.run(["install", "-D", library, f"{context}/libraries{library}"], check=True)

    builder = runpy.run_path(str(ROOT / "deploy/docker/archive"))
    config, copies = builder["read_dockerfile"]()
    copies.append(builder["Copy"]("libraries", PurePosixPath("."), (0, 0)))
    layer = builder["layer"](context, copies)

    image = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [builder["digest"](layer)]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [f"{REPOSITORY}:{tag}" for tag in tags], "Layers": ["layer"]}]
    files = {"layer": layer, "config.json": json.dumps(image).encode(), "manifest.json": json.dumps(manifest).encode()}
    return builder["tar"]({PurePosixPath(name): builder["Entry"](content) for name, content in files.items()})
