"""What reaches Muster through its public address: a browser, a cluster, and a steady stream of requests."""

import json
import re
import shlex
import ssl
import subprocess
import threading
from pathlib import Path

import grpc
import guide
from network import COMMAND_SECONDS, PROXIES, attempt, shell
from pachd import Pachd
from page import ROOT
from provider import USER

from cluster import until

CA = Path("installation/tls/api-ca.crt")
MANAGEMENT = ROOT / "docs/guides/management.md"


def log_in(command):
    """Runs `muster login`, and plays the browser."""
    print(f"$ {command}")
    output = Path("login.log")
    with output.open("w") as file:
        login = subprocess.Popen([*shlex.split(command), "--no-browser"], stdout=file, stderr=file)

    url = until("the URL of the login", lambda: re.search(r"(https://\S+\?\S+)\s", output.read_text()))[1]
    shell(f"curl --silent --show-error --fail-with-body --cacert {CA} --location --cookie '' {shlex.quote(url)}")
    assert login.wait(COMMAND_SECONDS) == 0, output.read_text()
    assert USER["email"] in shell("muster whoami")


def served_certificate(address, port):
    return ssl.get_server_certificate((address, port), ca_certs=CA, timeout=60)


class Route:
    """Tells the stand-in for pachd how to reach Muster."""

    def service_address(self):
        return PROXIES[0]

    def channel(self, name, address):
        credentials = grpc.ssl_channel_credentials(CA.read_bytes())
        return grpc.secure_channel(address, credentials, [("grpc.ssl_target_name_override", name)])


def enroll_cluster():
    pachd = Pachd("127.0.0.1", Route())
    enroll = guide.commands("## Enroll a cluster", MANAGEMENT)[0]
    written = attempt(f"{enroll} --pachd grpc://{pachd.address}:{pachd.port} --out . -o json")
    assert written.returncode == 0, written
    (start_agent,) = json.loads(written.stdout)["commands"]
    shell(f"{start_agent} > agent.log 2>&1 &")
    until("the enrollment", lambda: "payroll" in attempt("muster cluster list --managed=true").stdout)
    return pachd


def check_lock(pachd, email):
    """The user has never signed in, so the command exits with 7, although the cluster revokes the token."""
    token = pachd.issue_token(f"user:{email}")
    result = attempt(f"muster user lock {email} --wait 3m")
    assert result.returncode == 7 and "matches nobody" in result.stderr, result
    assert re.search(r"(?m)^clusters: +1 confirmed, 0 pending, 0 unreachable", result.stdout), result
    assert token not in pachd.subjects_by_token


class Traffic(threading.Thread):
    """Sends the heartbeats of a cluster, one after the other and without retries."""

    def __init__(self, pachd):
        super().__init__(daemon=True)
        self.pachd = pachd
        self.successes = 0
        self.failures = []
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.wait(0.3):
            try:
                self.pachd.send_heartbeat(self.pachd.registration)
                self.successes += 1
            except grpc.RpcError as error:
                self.failures.append(error.details())

    def wait_for(self, count):
        goal = self.successes + count
        until(f"{count} more heartbeats", lambda: self.successes >= goal)

    def stop(self):
        self.stopping.set()
        self.join()
