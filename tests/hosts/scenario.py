"""Follows docs/guides/installation.md from the packages to a restore."""

import contextlib
import time
from pathlib import Path

import clients
import network
import page
from cluster import until
from network import PROXIES, REPLICAS, Host, attempt, shell
from provider import Provider

MAX_COMMANDS = 10
MAX_FAILED_REQUESTS = 3
LOCKED_USER = "bob@company.example"


def install(replicas):
    commands = page.commands("Install")
    assert len(commands) <= MAX_COMMANDS
    install_packages, init, *steps, login = commands

    page.run(install_packages)
    replicas[0].run("chown muster /mnt/backups")
    # The license of the test is not from Pachyderm.
    page.run(f"{init} --license-public-key authority.pub", *steps)
    clients.log_in(login)

    for host in replicas:
        check_unit(host)


def check_unit(host):
    complaints = host.run("systemd-analyze verify --man=no muster.service 2>&1")
    assert "muster" not in complaints, complaints
    host.run("test -e /run/muster.enabled")
    # The sandbox of the real systemd makes the directory read-only otherwise.
    host.run("grep '^ReadWritePaths=.*/mnt/backups' /run/muster.loaded")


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


def replace_host(host):
    host.boot()
    page.install_package(host)
    page.run(*page.commands("Replace a host"))
    wait_until_ready(host)


def wait_until_ready(host):
    until(f"the replica on {host.name}", lambda: attempt(f"ssh {host.name} muster health").returncode == 0)


def renew(replicas):
    listeners = [(proxy, 443) for proxy in PROXIES] + [(host.address, 31660) for host in replicas]

    def certificates():
        return {clients.served_certificate(address, port) for address, port in listeners}

    def processes():
        return [host.read("/run/muster.pid") for host in replicas]

    old_certificates = certificates()
    old_processes = processes()
    page.run(*page.commands("Renew the certificates"))
    until("the new certificates", lambda: certificates().isdisjoint(old_certificates))
    assert processes() == old_processes, "the renewal has restarted a replica"
    shell("muster status --wait 2m")


def back_up_more_often(replicas):
    """Follows "Change settings", and so gets a backup of everything that has happened."""

    def backups():
        return set(Path("backups").glob("*.snap"))

    settings = Path("installation/muster.toml")
    settings.write_text(settings.read_text().replace("@hourly", "@every 5s"))
    earlier = backups()

    page.run("muster bundle installation")
    for host in replicas:
        name = host.name.removesuffix(".example")
        page.run(f"ssh {host.name} sudo muster install < installation/bundles/{name}.tar", "muster status --wait 2m")
    # The first one may have begun earlier.
    until("two new backups", lambda: len(backups() - earlier) >= 2)


def restore(replicas, pachd):
    for host in replicas:
        host.die()
    for host in replicas:
        host.boot()
        page.install_package(host)

    page.run(*page.commands("Restore the group"))
    shell("muster status --wait 5m")
    for host in replicas:
        wait_until_ready(host)
        check_unit(host)

    clients.log_in("muster login")
    assert LOCKED_USER in shell("muster auth list-locks")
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
        with contextlib.suppress(FileNotFoundError):
            print(f"==> {host.name} <==", *host.read("/var/log/service.log").splitlines()[-20:], sep="\n")


def main():
    network.create(public_addresses=PROXIES[:1])
    replicas = [Host(name, address) for name, address in REPLICAS.items()]
    proxies = [Host(address, address) for address in PROXIES]
    page.write_files(Provider(network.OWN_ADDRESS, network.WORK))

    try:
        step(install, replicas)
        pachd = step(clients.enroll_cluster)
        step(lose_host, replicas[-1], pachd)
        step(replace_host, replicas[-1])
        step(renew, replicas)
        step(back_up_more_often, replicas)
        step(restore, replicas, pachd)
    except Exception:
        print_logs(replicas + proxies)
        raise


if __name__ == "__main__":
    main()
