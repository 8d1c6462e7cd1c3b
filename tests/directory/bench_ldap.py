#!/usr/bin/env python3
"""Measures what `followDirectory` costs, with one replica and an indexed OpenLDAP on this machine.

Needs slapd, ldap-utils and openssl. Each account is in ten groups of 100 members.
"""

import argparse
import contextlib
import http.client
import json
import os
import re
import secrets
import socket
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode, urljoin, urlsplit

HOST = "127.0.0.1"
SUFFIX = "o=bench"
MANAGER = f"cn=manager,{SUFFIX}"
PASSWORD = secrets.token_hex(8)
REDIRECT = f"http://{HOST}/never-opened"
GROUPS_EACH = 10
GROUP_SIZE = 100
BROWSERS = 16
ROUND_SECONDS = 20
SAMPLES = 5
LISTENERS = ("grpc", "ops", "login", "identity", "peer")

SLAPD_CONFIG = f"""\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
loglevel 0
database mdb
directory entries
maxsize {2**30}
suffix {SUFFIX}
rootdn {MANAGER}
rootpw {PASSWORD}
index objectClass,entryUUID,uid,mail,member eq
database monitor
"""


def report(text):
    print(f"[load {os.getloadavg()[0]:4.1f}] {text}", flush=True)


def wait_for(condition, what):
    deadline = time.monotonic() + 600
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting for {what}")
        time.sleep(0.1)


def free_ports(names):
    with contextlib.ExitStack() as stack:
        return {name: stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for name in names}


def user_dn(user):
    return f"uid=u{user},ou=users,{SUFFIX}"


def group_dn(user, kind):
    return f"cn=g{kind}-{user // GROUP_SIZE},ou=teams,{SUFFIX}"


def entries(accounts):
    yield f"dn: {SUFFIX}\nobjectClass: organization\n"
    yield f"dn: cn=reader,{SUFFIX}\nobjectClass: person\nsn: reader\nuserPassword: {PASSWORD}\n"
    for unit in ("users", "teams"):
        yield f"dn: ou={unit},{SUFFIX}\nobjectClass: organizationalUnit\n"
    for user in range(accounts):
        yield (
            f"dn: {user_dn(user)}\nobjectClass: inetOrgPerson\ncn: User {user}\nsn: {user}\n"
            f"mail: u{user}@example.com\nuserPassword: {PASSWORD}\n"
        )
    for first in range(0, accounts, GROUP_SIZE):
        members = "".join(f"member: {user_dn(first + n)}\n" for n in range(GROUP_SIZE))
        for kind in range(GROUPS_EACH):
            yield f"dn: {group_dn(first, kind)}\nobjectClass: groupOfNames\n{members}"


class Bench:
    def __init__(self, stack, binary, accounts):
        self.stack = stack
        self.binary = binary
        self.accounts = accounts
        self.work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-ldap-")))
        self.address = {name: f"{HOST}:{port}" for name, port in free_ports((*LISTENERS, "ldap")).items()}
        self.issuer = f"http://{self.address['identity']}/dex"
        self.env = {"HOME": str(self.work), "PATH": os.environ["PATH"] + ":/usr/sbin"}

    def run(self, command, stdin=""):
        done = subprocess.run(
            command,
            input=stdin,
            cwd=self.work,
            env=self.env,
            text=True,
            capture_output=True,
            check=False,
        )
        if done.returncode:
            raise SystemExit(f"{command[:3]} failed: {done.stderr}")
        return done.stdout

    def muster(self, arguments, stdin=""):
        return self.run([self.binary, *arguments.split()], stdin)

    def ldap(self, tool, *arguments, stdin=""):
        url = f"ldap://{self.address['ldap']}"
        return self.run([tool, "-x", "-H", url, "-D", MANAGER, "-w", PASSWORD, *arguments], stdin)

    def get(self, path):
        with contextlib.closing(http.client.HTTPConnection(self.address["ops"], timeout=60)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def spawn(self, name, command, is_ready):
        log = self.work / f"{name}.log"
        with log.open("w") as file:
            process = subprocess.Popen(command, cwd=self.work, env=self.env, stderr=file)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)

        def has_started():
            if process.poll() is not None:
                raise SystemExit(f"{name} has ended: {log.read_text()}")
            try:
                return is_ready()
            except OSError, SystemExit:
                return False

        wait_for(has_started, name)

    def start_directory(self):
        (self.work / "entries").mkdir()
        (self.work / "slapd.conf").write_text(SLAPD_CONFIG)
        self.run(["slapadd", "-q", "-f", "slapd.conf"], "\n".join(entries(self.accounts)))
        command = [
            "slapd",
            "-d",
            "0",
            "-f",
            "slapd.conf",
            "-h",
            f"ldap://{self.address['ldap']}",
        ]
        self.spawn("slapd", command, lambda: self.ldap("ldapwhoami"))

    def start_muster(self):
        token = secrets.token_hex(32)
        (self.work / "token").write_text(token)
        (self.work / "data.key").write_text(secrets.token_hex(32))
        self.run(["openssl", "genrsa", "-out", "license.key", "2048"])
        self.run(["openssl", "pkey", "-in", "license.key", "-pubout", "-out", "license.pub"])
        flags = (
            "--name bench --data data --data-key-file data.key --license-public-key license.pub "
            "--no-rate-limits --log-format json --log-level warn,muster_server::actors::directory=debug"
        )
        listeners = [f"--{name}-listen={self.address[name]}" for name in LISTENERS]
        self.spawn(
            "muster",
            [self.binary, "serve", *flags.split(), *listeners],
            lambda: self.get("/readyz")[0] == 200,
        )
        self.muster(
            "config set context bench",
            json.dumps({"pachd_address": f"grpc://{self.address['grpc']}"}),
        )
        self.muster("config set active-context bench")
        self.muster("config set active-enterprise-context bench")
        self.muster(
            "license activate",
            self.muster("license issue --key license.key --expires 2100-01-01"),
        )
        callback = f"http://{self.address['login']}/authorization-code/callback"
        self.muster(
            f"auth activate --enterprise --supply-root-token --issuer {self.issuer} --redirect {callback}",
            token + "\n",
        )
        self.muster(
            "idp create-client",
            json.dumps({"id": "app", "name": "App", "redirect_uris": [REDIRECT]}),
        )
        self.muster("idp create-connector", self.connector(follow=False))

    def connector(self, follow):
        config = {
            "followDirectory": follow,
            "host": self.address["ldap"],
            "insecureNoSSL": True,
            "bindDN": f"cn=reader,{SUFFIX}",
            "bindPW": PASSWORD,
            "userSearch": {
                "baseDN": f"ou=users,{SUFFIX}",
                "username": "uid",
                "idAttr": "entryUUID",
                "emailAttr": "mail",
                "nameAttr": "cn",
            },
            "groupSearch": {
                "baseDN": f"ou=teams,{SUFFIX}",
                "userMatchers": [{"userAttr": "DN", "groupAttr": "member"}],
                "nameAttr": "cn",
            },
        }
        return json.dumps(
            {
                "id": "bench",
                "name": "Bench",
                "type": "ldap",
                "version": int(follow),
                "config": config,
            }
        )

    def sign_in(self, connection, user):
        """Goes as far as the authorization code, which creates the account."""
        query = {
            "client_id": "app",
            "connector_id": "bench",
            "redirect_uri": REDIRECT,
            "response_type": "code",
            "scope": "openid email groups",
        }
        url, form, cookies = f"{self.issuer}/auth?{urlencode(query)}", None, {}
        while not url.startswith(REDIRECT):
            parts = urlsplit(url)
            headers = {
                "Cookie": "; ".join(cookies.values()),
                "Content-Type": "application/x-www-form-urlencoded",
            }
            connection.request("POST" if form else "GET", f"{parts.path}?{parts.query}", form, headers)
            response = connection.getresponse()
            response.read()
            for cookie in response.headers.get_all("Set-Cookie", []):
                cookies[cookie.partition("=")[0]] = cookie.partition(";")[0]
            if location := response.getheader("Location"):
                url, form = urljoin(url, location), None
            elif form or response.status != 200:
                raise SystemExit(f"u{user} cannot sign in: status {response.status}")
            else:
                form = urlencode({"login": f"u{user}", "password": PASSWORD}).encode()
        if "code=" not in url:
            raise SystemExit(f"u{user} cannot sign in: {url}")

    def create_accounts(self):
        def browser(first):
            with contextlib.closing(http.client.HTTPConnection(self.address["identity"], timeout=60)) as connection:
                for user in range(first, self.accounts, BROWSERS):
                    self.sign_in(connection, user)

        start = time.monotonic()
        with ThreadPoolExecutor(BROWSERS) as pool:
            list(pool.map(browser, range(BROWSERS)))
        report(f"{self.accounts} logins in {time.monotonic() - start:.0f} s")

    def rounds(self):
        """The durations of the finished rounds."""
        lines = (self.work / "muster.log").read_text().split("\n")[:-1]
        return [json.loads(line)["duration"] for line in lines if "checked the directory" in line]

    def finish_round(self):
        before = len(self.rounds())
        wait_for(lambda: len(self.rounds()) > before, "a round")

    def counters(self):
        monitor = self.ldap(
            "ldapsearch",
            "-b",
            "cn=Search,cn=Operations,cn=Monitor",
            "monitorOpCompleted",
        )
        searches = re.search(r"monitorOpCompleted: (\d+)", monitor)
        index = re.search(r"\nmuster_raft_last_log_index (\d+)", self.get("/metrics")[1])
        return int(searches[1]), int(index[1])

    def measure_idle(self):
        """An idle replica also writes log entries, which the figures of the rounds include."""
        _, before = self.counters()
        time.sleep(3 * ROUND_SECONDS)
        _, after = self.counters()
        report(f"followDirectory off: {after - before} log entries in the time of three rounds")

    def measure_rounds(self):
        self.finish_round()
        before = self.counters()
        for _ in range(3):
            self.finish_round()
            after = self.counters()
            # Reading the counter is a search, too.
            searches, written = after[0] - before[0] - 1, after[1] - before[1]
            report(f"round without changes: {self.rounds()[-1]}, {searches} searches, {written} log entries")
            before = after

    def measure_heartbeats(self, label):
        """One client, for one period of the rounds. Unlike `bench heartbeat`, `bench session` works with auth."""
        output = self.muster(
            f"bench session --target {self.address['grpc']} --token-file token --clients 1 --connections 1 "
            f"--clusters 1 --tokens 1 --bindings 1 --rounds 1 --warm-up 0 --seconds {ROUND_SECONDS}"
        )
        report(f"followDirectory {label}:\n{output.rstrip()}")

    def measure_removals(self):
        """Changes users from all parts of the directory, just after a round."""
        self.finish_round()
        pending, changes = {}, []
        for sample in range(SAMPLES):
            leaver = sample * self.accounts // SAMPLES
            mover = leaver + 1
            changes.append(f"dn: {user_dn(leaver)}\nchangetype: delete\n")
            changes.append(f"dn: {group_dn(mover, 0)}\nchangetype: modify\ndelete: member\nmember: {user_dn(mover)}\n")
            pending |= {
                f"u{leaver}@example.com": "leaver",
                f"u{mover}@example.com": "group",
            }
        self.ldap("ldapmodify", stdin="\n".join(changes))
        start = time.monotonic()

        def all_removed():
            time.sleep(1)
            removed = json.loads(self.muster("directory describe bench -o json"))["removed"]
            if removed["total"] > len(changes):
                raise SystemExit(f"too many removals: {removed}")
            for removal in removed["listed"]:
                if kind := pending.pop(removal["address"], None):
                    report(f"{kind} removed after {time.monotonic() - start:.0f} s: {removal['address']}")
            return not pending

        wait_for(all_removed, "the removals")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("muster", type=Path, help="the binary to measure")
    parser.add_argument("--accounts", type=int, default=10_000)
    arguments = parser.parse_args()
    if arguments.accounts < GROUP_SIZE:
        parser.error(f"--accounts must be at least {GROUP_SIZE}")
    os.umask(0o077)
    with contextlib.ExitStack() as stack:
        bench = Bench(stack, arguments.muster.resolve(), arguments.accounts)
        bench.start_directory()
        bench.start_muster()
        bench.create_accounts()
        bench.measure_heartbeats("off")
        bench.measure_idle()
        bench.muster("idp update-connector", bench.connector(follow=True))
        bench.measure_heartbeats("on")
        bench.measure_rounds()
        bench.measure_removals()
        report(f"all rounds: {', '.join(bench.rounds())}")


if __name__ == "__main__":
    main()
