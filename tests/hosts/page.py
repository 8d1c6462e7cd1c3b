"""The commands of the page, and the files that it asks for."""

import json
import os
import re
import subprocess
from pathlib import Path

import guide
from network import HERE, OWN_ADDRESS, attempt, shell
from provider import CLIENT_ID, CLIENT_SECRET, REDIRECT_URI

from cluster import until

ROOT = HERE.parents[1]
PAGE = ROOT / "docs/guides/installation.md"
RESTORE_PAGE = ROOT / "docs/runbooks/recovery.md"
CERTIFICATES_PAGE = ROOT / "docs/runbooks/certificates.md"
PACKAGES = Path(os.environ["PACKAGES"])


def commands(heading, page=PAGE):
    found = guide.commands(f"## {heading}", page)
    assert found, f"the section {heading} has no commands"
    return found


def run(*steps):
    for step in steps:
        print(f"$ {step}")
        shell(step)


def package_name():
    return re.search(r"muster_\S+\.deb", PAGE.read_text())[0]


def install_package(host):
    host.run(f"'cat > muster.deb && dpkg -i muster.deb' < {package_name()}")


def start_bucket():
    """Also writes the file with its variables."""
    endpoint = f"http://{OWN_ADDRESS}:9000"
    server = [
        ROOT / "target/python/moto/bin/python",
        ROOT / "tests/s3/serve.py",
        "--host",
        OWN_ADDRESS,
        "--port",
        "9000",
    ]
    with Path("s3.log").open("w") as log:
        subprocess.Popen(server, stdout=log, stderr=log)
    until("the bucket", lambda: attempt(f"curl --fail --request PUT {endpoint}/backups").returncode == 0)

    variables = {"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "made-up", "AWS_SECRET_ACCESS_KEY": "made-up"}
    Path("bucket.env").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))


def write_files(provider):
    Path(package_name()).symlink_to(PACKAGES / "first.deb")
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
