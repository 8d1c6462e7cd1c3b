"""Crosses the front ends of docs/guides/one-port.md with the failures of replicas: front_ends.py LAYOUT

A replica looks at its public address before it closes its port. So the two front ends that depend on the
closed port, nginx and DNS, each are the public address of a group. The other two run beside them.
"""

import json
import re
import secrets
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import network
import page
from network import PROXIES, REPLICAS, Host, attempt, shell
from provider import Provider
from scenario import print_logs, wait_until_ready

from cluster import until

URL = "https://muster.example"
CA = "installation/tls/api-ca.crt"
GRACE_SECONDS = 15
ROUNDS = 9
MAX_FAILED_REQUESTS = 3
# Heartbeat{id: "payroll", secret: "s"} in the frame of gRPC.
HEARTBEAT = b"\0\0\0\0\x0c\x0a\x07payroll\x12\x01s"


@dataclass
class FrontEnd:
    name: str
    addresses: list[str]

    def curl(self, turn, *arguments, data=b""):
        """Each turn begins with another address, as with round-robin DNS."""
        first = turn % len(self.addresses)
        addresses = ",".join(self.addresses[first:] + self.addresses[:first])
        options = ["--silent", "--show-error", "--cacert", CA, "--resolve", f"muster.example:443:{addresses}"]
        limits = ["--connect-timeout", "6", "--max-time", "20"]
        result = subprocess.run(["curl", *options, *limits, *arguments], input=data, capture_output=True, check=False)
        assert result.returncode == 0, (result.stderr + result.stdout).decode()
        return result.stdout.decode(errors="replace")

    def call(self, turn, method, request):
        headers = ["--header", "content-type: application/json", "--fail-with-body"]
        return json.loads(self.curl(turn, *headers, "--data", json.dumps(request), f"{URL}/api/{method}"))

    def heartbeat(self, turn):
        """With a new connection, as pachd does."""
        headers = ["--header", "content-type: application/grpc", "--header", "te: trailers"]
        output = ["--dump-header", "-", "--output", "/dev/null"]
        url = f"{URL}/license_v2.API/Heartbeat"
        response = self.curl(turn, *headers, *output, "--data-binary", "@-", url, data=HEARTBEAT)
        assert "grpc-status: 0" in response, response

    def login(self, turn):
        login = self.call(turn, "auth_v2.API/GetOIDCLogin", {})
        self.curl(turn, "--fail", "--location", "--cookie", "", login["loginUrl"])
        assert self.call(turn, "auth_v2.API/Authenticate", {"oidcState": login["state"]})["pachToken"]


def behind_proxies():
    shell(f"echo {PROXIES[0]} muster.example >> names")
    replicas = install(f"--proxy {','.join(PROXIES)}")
    nginx, haproxy = (Host(address, address) for address in PROXIES)

    shell(page.commands("With a proxy")[-1].replace(" ".join(PROXIES), nginx.name))
    haproxy.run("'tar -xC /etc/haproxy && haproxy -D -f /etc/haproxy/haproxy.cfg' < installation/proxy/haproxy.tar")
    return replicas, [FrontEnd("nginx", [nginx.address]), FrontEnd("HAProxy", [haproxy.address])]


def without_proxies():
    for address in REPLICAS.values():
        shell(f"echo {address} muster.example >> names")
    replicas = install("")
    balancer = network.tcp_balancer()
    return replicas, [FrontEnd("DNS", list(REPLICAS.values())), FrontEnd("TCP balancer", [balancer.address])]


LAYOUTS = {"proxies": behind_proxies, "direct": without_proxies}


def install(options):
    replicas = [Host(name, address) for name, address in REPLICAS.items()]
    shell(f"muster init --url {URL} --replica {','.join(REPLICAS)} --backup-to /mnt/backups {options}")
    # All requests of the test come from one address.
    shell("""echo 'unlimited-address = ["10.0.0.0/24"]' >> installation/muster.toml && muster bundle installation""")

    for host in replicas:
        page.install_package(host)
        host.run("chown muster /mnt/backups")
        host.run(f"muster install < installation/bundles/{host.name.removesuffix('.example')}.tar")
    return replicas


def replace_data_key(host, key):
    host.run(f"'echo {key} > /etc/muster/data-key && systemctl stop muster'")
    # The start of an unready replica would use up the time that the failure may last.
    host.run("systemctl start --no-block muster")


def lose_majority(group):
    group[1].run("systemctl stop muster")
    group[2].unplug()


def regain_majority(group):
    group[2].plug_in()
    group[1].run("systemctl restart muster")


@dataclass
class Failure:
    name: str
    begin: Callable[[list[Host]], None]
    end: Callable[[list[Host]], None]
    keeps_quorum: bool = True


FAILURES = [
    Failure("dead", lambda group: group[2].unplug(), lambda group: group[2].plug_in()),
    Failure("cut off", lambda group: group[2].lose_route_to(group[:2]), lambda group: group[2].learn_routes()),
    Failure(
        "unready",
        lambda group: replace_data_key(group[2], secrets.token_hex(32)),
        lambda group: replace_data_key(group[2], Path("installation/keys/data-key").read_text().strip()),
    ),
    Failure("no quorum", lose_majority, regain_majority, keeps_quorum=False),
]


def failures_of(request):
    def failure(turn):
        # Spreads the requests over some rounds of the checks and timeouts of the front ends.
        time.sleep(turn * 0.7)
        try:
            request(turn)
        except AssertionError as error:
            return str(error)
        return None

    with ThreadPoolExecutor(ROUNDS) as threads:
        return [error for error in threads.map(failure, range(ROUNDS)) if error]


def count_failures(front):
    with ThreadPoolExecutor() as threads:
        heartbeats, logins = threads.map(failures_of, [front.heartbeat, front.login])
    print(f"  {front.name}: {len(heartbeats)} of {ROUNDS} heartbeats and {len(logins)} of {ROUNDS} logins failed")
    return heartbeats + logins


def check_service(front):
    failures = count_failures(front)
    assert len(failures) <= MAX_FAILED_REQUESTS, (front.name, failures)


def check_explanation(front):
    console = front.curl(0, "--location", "--cookie", "console.cookies", f"{URL}/console")
    assert re.search("quorum|majority", console), (front.name, console)
    print(f"  {front.name}: the console explains it")


def check_status():
    # Without the addresses that it has learnt, the command depends on the public address.
    status = attempt("XDG_CACHE_HOME=$(mktemp -d -p .) muster status")
    assert status.returncode == 8 and "1 of 3 voters respond" in status.stdout, status


def check_error_page(replicas):
    for host in replicas:
        host.run("systemctl stop muster")
    for command in ("status", "doctor"):
        result = attempt(f"muster {command}")
        assert result.returncode == 8 and "HTTP status 502" in result.stderr, result


def wait_until_all_serve(replicas, fronts):
    for host in replicas:
        wait_until_ready(host)
    shell("muster status --wait 3m")
    for front in fronts:
        until(f"heartbeats through {front.name}", lambda front=front: works(front))


def works(front):
    try:
        for turn in range(len(REPLICAS)):
            front.heartbeat(turn)
    except AssertionError:
        return False
    return True


def set_up_clients(replicas, fronts):
    shell("muster status --wait 3m --voters 3")
    shell("muster idp create-connector --config connector.yaml")
    shell("muster license add-cluster --id payroll --address grpc://payroll.example:30650 --secret s")
    wait_until_all_serve(replicas, fronts)

    link = re.search(r"https://\S+", shell("muster console --no-browser"))[0]
    fronts[0].curl(0, "--fail", "--location", "--cookie-jar", "console.cookies", link)


def main():
    network.create(public_addresses=[])
    page.write_files(Provider(network.OWN_ADDRESS, network.WORK))
    replicas, fronts = LAYOUTS[sys.argv[1]]()

    try:
        set_up_clients(replicas, fronts)
        for failure in FAILURES:
            print(f"{failure.name}:")
            failure.begin(replicas)
            time.sleep(GRACE_SECONDS)
            with ThreadPoolExecutor() as threads:
                list(threads.map(check_service if failure.keeps_quorum else check_explanation, fronts))
            if not failure.keeps_quorum:
                check_status()

            failure.end(replicas)
            wait_until_all_serve(replicas, fronts)

        if sys.argv[1] == "proxies":
            check_error_page(replicas)
    except Exception:
        print_logs(replicas)
        raise


if __name__ == "__main__":
    main()
