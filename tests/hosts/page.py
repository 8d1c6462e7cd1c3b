"""The commands of the page, and the files that it asks for."""

import json
import re
import tarfile
from pathlib import Path

import guide
from network import HERE, shell
from provider import CLIENT_ID, CLIENT_SECRET, REDIRECT_URI

ROOT = HERE.parents[1]
PAGE = ROOT / "docs/guides/installation.md"
PACKAGE_FILES = {
    "deploy/systemd/muster.service": "usr/lib/systemd/system/muster.service",
    "deploy/packages/muster.sysusers": "usr/lib/sysusers.d/muster.conf",
    "deploy/packages/muster.toml": "etc/muster/muster.toml",
    "deploy/packages/environment": "etc/muster/environment",
}


def commands(heading):
    found = guide.commands(f"## {heading}", PAGE)
    assert found, f"the section {heading} has no commands"
    return found


def run(*steps):
    for step in steps:
        print(f"$ {step}")
        shell(step)


def package_name():
    return re.search(r"muster_\S+\.deb", PAGE.read_text())[0]


def install_package(host):
    host.run(f"dpkg -i - < {package_name()}")


def write_files(provider):
    # The hosts have the binary already. tests/packages/run tests the real package.
    with tarfile.open(package_name(), "w") as package:
        for source, destination in PACKAGE_FILES.items():
            package.add(ROOT / source, destination)

    shell("muster license keygen --out authority")
    shell("muster license issue --key authority.key --expires 2099-01-31 > license.txt")

    config = {
        "issuer": provider.issuer,
        "clientID": CLIENT_ID,
        "clientSecret": CLIENT_SECRET,
        "redirectURI": REDIRECT_URI,
        "insecureEnableGroups": True,
    }
    connector = {"id": "company", "name": "Company", "type": "oidc", "config": config}
    Path("connector.yaml").write_text(json.dumps(connector))
