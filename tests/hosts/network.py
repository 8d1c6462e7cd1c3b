"""The hosts and their network. The namespaces of this process are the administrator's machine."""

import contextlib
import os
import signal
import subprocess
import tempfile
from pathlib import Path

from cluster import until

HERE = Path(__file__).resolve().parent
WORK = Path(os.environ["WORK"])
OWN_ADDRESS = "10.0.0.1"
REPLICAS = {"a.example": "10.0.0.2", "b.example": "10.0.0.3", "c.example": "10.0.0.4"}
PROXIES = ["10.0.0.5", "10.0.0.6"]
COMMAND_SECONDS = 360


def attempt(command):
    bash = ["bash", "-e", "-o", "pipefail", "-c", command]
    return subprocess.run(
        bash, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_SECONDS, check=False
    )


def shell(command):
    result = attempt(command)
    assert result.returncode == 0, f"{command}\nexit code {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stdout


def create(public_addresses):
    assert os.getppid() == 1, "start the test with tests/hosts/run, which isolates it"
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "work", WORK], check=True)
    os.chdir(WORK)
    shell("mkdir bin backups")

    Path("bin/muster").symlink_to(os.environ["MUSTER"])
    Path("bin/ssh").symlink_to(HERE / "stand-ins/ssh")
    os.environ["HOME"] = str(WORK)
    os.environ["PATH"] = f"{WORK}/bin:{os.environ['PATH']}"

    names = [*REPLICAS.items(), ("localhost", "127.0.0.1"), *(("muster.example", it) for it in public_addresses)]
    Path("names").write_text("".join(f"{address} {name}\n" for name, address in names))
    shell("mount --bind names /etc/hosts")
    shell("ip link set lo up")
    shell(f"ip link add switch address {hardware_address(OWN_ADDRESS)} up type bridge")
    shell(f"ip address add {OWN_ADDRESS}/24 dev switch")
    shell(fixed_neighbours("switch"))


def fixed_neighbours(device):
    """Without ARP, a dead host is silent, as behind a router. With it, callers would get an error in 3 seconds."""
    entries = [f"{address} lladdr {hardware_address(address)}" for address in REPLICAS.values()]
    return " && ".join(f"ip neighbour replace {entry} dev {device} nud permanent" for entry in entries)


def hardware_address(address):
    """A replacement gets the same one, so that nobody waits for a stale ARP entry to expire."""
    return "02:00:" + ":".join(f"{int(part):02x}" for part in address.split("."))


class Host:
    def __init__(self, name, address):
        self.name = name
        self.address = address
        self.boot()

    def boot(self):
        disk = tempfile.mkdtemp(prefix="disk-", dir=WORK)
        command = ["unshare", "--net", "--mount", HERE / "boot", self.name, disk]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert self.process.stdout.readline() == "booting\n"
        (WORK / f"{self.name}.pid").write_text(str(self.process.pid))
        self.wait_for_systemd()

        self.port = f"port{self.process.pid}"
        shell(f"ip link add {self.port} master switch up type veth peer name eth0 netns {self.process.pid}")
        self.run("ip link set lo up")
        self.run(f"ip link set eth0 address {hardware_address(self.address)} up")
        self.run(f"ip address add {self.address}/24 dev eth0")
        self.learn_routes()

    def wait_for_systemd(self):
        probe = f"ssh {self.name} systemctl is-active multi-user.target"
        until(f"systemd on {self.name}", lambda: attempt(probe).returncode == 0)

    def reboot(self):
        def boot_id():
            return attempt(f"ssh {self.name} cat /proc/sys/kernel/random/boot_id").stdout

        before = boot_id()
        attempt(f"ssh {self.name} systemctl reboot")
        until(f"the reboot of {self.name}", lambda: boot_id() not in ("", before))
        self.wait_for_systemd()

    def learn_routes(self):
        self.run(f"'{fixed_neighbours('eth0')}'")

    def lose_route_to(self, hosts):
        for host in hosts:
            self.run(f"ip neighbour replace {host.address} lladdr {hardware_address('10.0.0.99')} dev eth0")

    def unplug(self):
        shell(f"ip link set {self.port} nomaster")

    def plug_in(self):
        shell(f"ip link set {self.port} master switch")

    def run(self, command):
        return shell(f"ssh {self.name} {command}")

    def process_id(self):
        return self.run("systemctl show --property MainPID --value muster")

    def die(self):
        """The host is unplugged first, so its packets are dropped, and no peer sees a connection close."""
        shell(f"ip link delete {self.port}")
        namespace = Path(f"/proc/{self.process.pid}/ns/net").readlink()
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (process / "ns/net").readlink() == namespace:
                    os.kill(int(process.name), signal.SIGKILL)
        self.process.wait()


def tcp_balancer():
    host = Host(PROXIES[0], PROXIES[0])
    host.run(f"'cat > balancer.cfg && haproxy -D -f balancer.cfg' < {HERE}/tcp-balancer.cfg")
    return host
