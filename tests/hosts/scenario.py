"""Follows docs/guides/installation.md from the packages to a restore, with the mishaps of a first year."""

import re
import sys
import time
from pathlib import Path

import clients
import network
import page
from network import PROXIES, REPLICAS, Host, attempt, shell
from provider import Provider

from cluster import until

MAX_COMMANDS = 5
MAX_FAILED_REQUESTS = 3
LOCKED_USER = "bob@company.example"


def install(replicas):
    commands = page.commands("Install")
    assert len(commands) <= MAX_COMMANDS
    install_packages, init, *steps, login = commands

    page.run(install_packages)
    # The license of the test is not from Pachyderm.
    page.run(f"{init} --license-public-key authority.pub", *steps)
    clients.log_in(login)
    assert "clusterAdmin" in shell("muster auth get enterprise | grep group:platform")
    shell("muster login --token-file installation/root-token")

    for host in replicas:
        check_unit(host)


def check_unit(host):
    complaints = host.run("systemd-analyze verify --man=no muster.service 2>&1")
    assert "muster" not in complaints, complaints
    host.run("systemctl is-enabled muster")


def add_setting(line):
    settings = Path("installation/muster.toml")
    before = settings.read_text()
    settings.write_text(f"{before}{line}\n")
    return lambda: settings.write_text(before)


def mistype_setting(replicas):
    """The check before the start cannot find this one: only the unit hides that directory."""
    for host in replicas:
        host.run("install --directory --owner muster /home/audit")
    later_processes = [host.process_id() for host in replicas[1:]]
    undo = add_setting('audit-file = "/home/audit/audit.jsonl"')

    pack, install_all = page.commands("Change settings")
    page.run(pack)
    result = attempt(install_all)
    print(result.stderr)
    assert result.returncode == 78 and "runs with its previous files again" in result.stderr
    assert "/home/audit" in result.stderr, "the error of the replica is missing"
    assert [host.process_id() for host in replicas[1:]] == later_processes, "the loop has continued"
    assert "audit.jsonl" in replicas[0].run("journalctl --priority err --identifier muster")
    assert " INFO " not in replicas[0].run("journalctl --priority warning --identifier muster")
    shell("muster status --wait 1m")
    undo()


def change_settings(replicas):
    """The more frequent backups have everything that happens until the restore."""
    for host in replicas:
        host.run("install --directory --owner muster /var/log/muster")
    add_setting('audit-file = "/var/log/muster/audit.jsonl"')
    shell("sed -i 's/@hourly/@every 5s/' installation/muster.toml")

    pack, install_all = page.commands("Change settings")
    page.run(pack, "ssh a.example sudo muster install < installation/bundles/a.tar")
    until("the advice of doctor", lambda: re.search(r"different bundles.* on a\b", attempt("muster doctor").stdout))
    page.run(install_all, "muster status --wait 2m")
    for host in replicas:
        until(
            "the audit file",
            lambda host=host: attempt(f"ssh {host.name} test -s /var/log/muster/audit.jsonl").returncode == 0,
        )


def upgrade_and_reboot(host):
    """Without a terminal, as in the guide to upgrades."""
    settings = host.run("cat /etc/muster/muster.toml")
    host.run(f"'cat > muster.deb && sudo dpkg -i muster.deb' < {page.PACKAGES}/next.deb")
    assert host.run("cat /etc/muster/muster.toml") == settings

    host.reboot()
    wait_until_ready(host)


def start_agent_unit(host):
    """With the example settings, the agent runs and waits for a valid enrollment token."""
    host.run("cp /usr/share/doc/muster/examples/agent.environment /etc/muster")
    # The files that it names are missing. A busy machine may not find that out within the unit's three seconds.
    until("a failed start", lambda: attempt(f"ssh {host.name} systemctl restart muster-agent").returncode != 0)

    store = "install -D -o muster -m 400 /dev/stdin /etc/muster/agent"
    shell(f"cat {clients.CA} | ssh {host.name} {store}/ca.crt")
    for name in ("enrollment-token", "root-token"):
        shell(f"openssl rand -hex 32 | ssh {host.name} {store}/{name}")
    host.run("systemctl enable --now muster-agent")
    host.run("systemctl is-active muster-agent")
    host.run("systemctl disable --now muster-agent")


def spare_the_quorum(host):
    """Another host is dead."""
    process = host.process_id()
    undo = add_setting('log-level = "debug"')
    shell("muster bundle installation")
    result = attempt(f"ssh {host.name} sudo muster install < installation/bundles/a.tar")
    assert "a restart would stop the group" in result.stderr and "c.example" in result.stderr, result
    assert host.process_id() == process

    undo()
    shell("muster bundle installation")


def lose_host(host, pachd):
    traffic = clients.Traffic(pachd)
    traffic.start()
    traffic.wait_for(5)

    host.die()
    traffic.wait_for(5)
    clients.check_lock(pachd, LOCKED_USER)
    traffic.wait_for(20)
    traffic.stop()

    print(f"{traffic.successes} requests succeeded, and {len(traffic.failures)} failed")
    assert len(traffic.failures) <= MAX_FAILED_REQUESTS, traffic.failures


def prepare(host):
    page.install_package(host)
    host.run("install --directory --owner muster /var/log/muster")


def replace_host(host):
    host.boot()
    prepare(host)
    page.run(*page.commands("Replace a host"))
    wait_until_ready(host)


def wait_until_ready(host):
    until(f"the replica on {host.name}", lambda: attempt(f"ssh {host.name} muster health").returncode == 0)


def renew(replicas):
    def certificates():
        return {clients.served_certificate(host.address, 443) for host in replicas}

    def processes():
        return [host.process_id() for host in replicas]

    old_certificates = certificates()
    old_processes = processes()
    renew_all, install_all, *_ = page.commands("Certificate renewal", page.CERTIFICATES_PAGE)
    page.run(renew_all, install_all)
    until("the new certificates", lambda: certificates().isdisjoint(old_certificates))
    assert processes() == old_processes, "the renewal has restarted a replica"
    shell("muster status --wait 2m")


def wait_for_backups():
    def backups():
        return set(re.findall(r"(?m)^\S+\.snap", shell("muster backup list")))

    earlier = backups()
    # The first one may have begun earlier.
    until("two new backups", lambda: len(backups() - earlier) >= 2)


def restore(replicas, pachd):
    for host in replicas:
        host.die()
    for host in replicas:
        host.boot()
        prepare(host)

    steps = page.commands("Restore a group", page.RESTORE_PAGE)
    page.run(*(step for step in steps if "muster install --restore" in step))
    until("the restored group", lambda: attempt("muster login --token-file installation/root-token").returncode == 0)
    page.run(*(step for step in steps if step.startswith("muster restore")))
    shell("muster status --wait 5m")
    for host in replicas:
        wait_until_ready(host)
        check_unit(host)

    clients.log_in("muster login")
    assert LOCKED_USER in shell("muster user list-locks")
    pachd.send_heartbeat(pachd.registration)
    clients.check_lock(pachd, "carol@company.example")


def step(function, *arguments):
    started = time.monotonic()
    result = function(*arguments)
    print(f"{function.__name__}: passed in {time.monotonic() - started:.0f} s")
    return result


def print_logs(hosts):
    print(attempt("tail --verbose --lines 20 *.log").stdout)
    for host in hosts:
        print(f"==> {host.name} <==", attempt(f"ssh {host.name} journalctl --lines 20").stdout, sep="\n")


def main():
    network.create(public_addresses=PROXIES[:1])
    replicas = [Host(name, address) for name, address in REPLICAS.items()]
    balancer = network.tcp_balancer()
    page.start_bucket()
    page.write_files(Provider(network.OWN_ADDRESS, network.WORK))

    try:
        step(install, replicas)
        pachd = step(clients.enroll_cluster)
        if "--short" in sys.argv:
            step(lose_host, replicas[-1], pachd)
            return

        step(mistype_setting, replicas)
        step(change_settings, replicas)
        step(upgrade_and_reboot, replicas[1])
        step(lose_host, replicas[-1], pachd)
        step(spare_the_quorum, replicas[0])
        step(replace_host, replicas[-1])
        step(renew, replicas)
        step(wait_for_backups)
        step(restore, replicas, pachd)
        step(start_agent_unit, replicas[1])
    except Exception:
        print_logs([*replicas, balancer])
        raise


if __name__ == "__main__":
    main()
