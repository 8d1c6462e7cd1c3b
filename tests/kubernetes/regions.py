"""Separate Kubernetes clusters, and what a cloud puts between them: a network, load balancers, a DNS and a bucket."""

import contextlib
import json
import os
import ssl
import subprocess
import threading
import urllib.request
from pathlib import Path

from guide import HOST, NAMESPACE, PROXY
from rendering import HERE, ROOT

from cluster import MUSTER, VERSION, build_image, until

REGIONS = ["eu", "us", "ap"]
# The test's own address, which also routes between the clusters.
ROUTER = "10.201.0.100"
S3_ENDPOINT = f"http://{ROUTER}:9000"
HOSTNAME = "external-dns.kubernetes.io/hostname"


def shell(script, *prefix):
    subprocess.run([*prefix, "sh", "-ec", script], check=True, stdout=subprocess.DEVNULL)


class RegionalCluster:
    def __init__(self, name, number):
        self.name = name
        self.state = Path(os.environ["NODE"], "clusters", name)
        self.address = f"10.201.0.{number}"
        self.balancers = f"10.201.{number}.0/24"
        self.token = None
        # The address of the shared port, once it has one.
        self.proxy = None
        # No address is used twice, so a reinstalled region has new ones, as in a cloud.
        self.free_addresses = (f"10.201.{number}.{it}" for it in range(1, 255))

    def script(self, name):
        return ["env", f"NODE={self.state}", "NODE_DNS_SECONDS=5", HERE / "node" / name]

    def start(self, image, kubeconfig):
        subprocess.run(self.script("up"), check=True)
        subprocess.run([*self.script("load"), image], check=True, stdout=subprocess.DEVNULL)
        self.token = (self.state / "tokens").read_text().split(",")[0]
        pid = (self.state / "init").read_text().split()[0]
        config = f"kubectl config --kubeconfig '{kubeconfig}'"
        shell(f"""
            ip link add to-{self.name} up master wan type veth peer name wan netns {pid}
            ip route add {self.balancers} via {self.address}
            {config} set-cluster {self.name} --server https://{self.address}:6443 \
                --tls-server-name kubernetes.default.svc --certificate-authority '{self.state}/crt' --embed-certs
            {config} set-credentials {self.name} --token {self.token}
            {config} set-context {self.name} --cluster {self.name} --user {self.name} --namespace {NAMESPACE}
        """)
        self.on_node(f"""
            ip link set wan up
            ip address add {self.address}/24 dev wan
            ip route add 10.201.0.0/16 via {ROUTER}
            ip route add {self.balancers} dev eth0
            iptables -t nat -A POSTROUTING -o wan -j MASQUERADE
        """)

    def on_node(self, script):
        shell(script, *self.script("run"))

    def request(self, path, patch=None):
        """Polling with kubectl would take much of the machine's processor time."""
        tls = ssl.create_default_context(cafile=self.state / "crt")
        tls.check_hostname = False
        request = urllib.request.Request(
            f"https://{self.address}:6443/api/v1/namespaces/{NAMESPACE}/{path}",
            data=patch and json.dumps(patch).encode(),
            headers={"Authorization": f"Bearer {self.token}", "Content-Type": "application/merge-patch+json"},
            method="PATCH" if patch else "GET",
        )
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        with opener.open(request, timeout=30) as response:
            return json.load(response)

    def records(self):
        """Gives each load balancer an address, which kube-proxy then serves. Returns the healthy ones by host name."""
        found = {}
        for service in self.request("services?fieldSelector=spec.type=LoadBalancer")["items"]:
            name = service["metadata"]["name"]
            if not (ingress := service["status"]["loadBalancer"].get("ingress")):
                ingress = [{"ip": next(self.free_addresses)}]
                self.request(f"services/{name}/status", {"status": {"loadBalancer": {"ingress": ingress}}})
            if name != PROXY:
                found[service["metadata"]["annotations"][HOSTNAME]] = ingress[0]["ip"]
            else:
                self.proxy = ingress[0]["ip"]
                if any("addresses" in it for it in self.request(f"endpoints/{name}").get("subsets", [])):
                    found[HOST] = self.proxy
        return found


class Cloud(contextlib.ExitStack):
    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        self.kubeconfig = folder / "kubeconfig"
        self.clusters = {name: RegionalCluster(name, number) for number, name in enumerate(REGIONS, 1)}
        self.stopped = threading.Event()

    def start(self):
        assert not subprocess.check_output(["ip", "route"]), "this needs the empty network that `run --long` gives it"
        shell(f"""
            ip link set lo up
            ip link add wan up address 02:00:00:00:01:00 type bridge
            ip address add {ROUTER}/24 dev wan
            sysctl net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.wan.send_redirects=0
        """)
        image = self.folder / "image.tar"
        image.write_bytes(build_image(self.folder / "image", MUSTER, [VERSION, "next"]))
        for cluster in self.clusters.values():
            self.callback(subprocess.run, cluster.script("down"), check=True)
            cluster.start(image, self.kubeconfig)
        shell(f"kubectl config --kubeconfig '{self.kubeconfig}' use-context {REGIONS[0]}")

        server = [ROOT / "target/python/moto/bin/python", ROOT / "tests/s3/serve.py", "--host", ROUTER, "--port=9000"]
        bucket = self.enter_context(subprocess.Popen(server, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.callback(bucket.kill)
        self.empty_bucket()

        threading.Thread(target=self.publish_names, daemon=True).start()
        self.callback(self.stopped.set)

    def empty_bucket(self):
        curl = ["curl", "--silent", "--fail", "--noproxy", "*", "--output", os.devnull, "--request"]
        until("the S3 server", lambda: subprocess.call([*curl, "POST", f"{S3_ENDPOINT}/moto-api/reset"]) == 0)
        subprocess.check_call([*curl, "PUT", f"{S3_ENDPOINT}/backups"])

    def publish_names(self):
        records = {name: {} for name in REGIONS}
        while not self.stopped.wait(2):
            for name, cluster in self.clusters.items():
                # A Service may be deleted between two requests.
                with contextlib.suppress(OSError):
                    records[name] = cluster.records()
            everywhere = {host: address for found in records.values() for host, address in found.items()}
            for name, cluster in self.clusters.items():
                nearest = everywhere | records[name]
                draft = cluster.state / "hosts.new"
                draft.write_text("".join(f"{address} {host}\n" for host, address in nearest.items()))
                draft.replace(cluster.state / "hosts")

    @contextlib.contextmanager
    def partition(self, region):
        """Cuts a region off from the others, but not from the test and the bucket."""
        cluster = self.clusters[region]
        shell(f"iptables -A FORWARD -s {cluster.address} -j DROP; iptables -A FORWARD -d {cluster.balancers} -j DROP")
        try:
            yield
        finally:
            shell("iptables -F FORWARD")
