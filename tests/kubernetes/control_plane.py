"""A real Kubernetes control plane: etcd, kube-apiserver and kube-controller-manager."""

import json
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request

from network import GATEWAY, background, until

URL = "https://127.0.0.1:6443"
CONTROLLERS = "statefulset,job,endpointslice,disruption,garbagecollector,serviceaccount"


class ControlPlane:
    def __init__(self, folder):
        self.folder, self.token = folder, secrets.token_hex()
        self.kubeconfig = folder / "kubeconfig"
        certificate, key = folder / "server.crt", folder / "server.key"
        options = [
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            "/CN=test",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
        ]
        subprocess.run(
            ["openssl", "req", *options, "-keyout", key, "-out", certificate], check=True, capture_output=True
        )
        self.tls = ssl.create_default_context(cafile=certificate)
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        )
        (folder / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        configuration = {
            "clusters": [{"name": "test", "cluster": {"server": URL, "certificate-authority": str(certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps(configuration))
        self.kubeconfig.chmod(0o600)
        # /run is a tmpfs.
        self.start("etcd", "--data-dir=/run/etcd")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={GATEWAY}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={folder / 'tokens'}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={URL}",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--disable-admission-plugins=StorageObjectInUseProtection",
        )
        until("the API server", self.is_ready)
        options = [f"--kubeconfig={self.kubeconfig}", f"--controllers={CONTROLLERS}"]
        self.start("kube-controller-manager", *options, "--leader-elect=false", "--secure-port=0")

    def start(self, *command):
        with (self.folder / f"{command[0]}.log").open("w") as log:
            subprocess.Popen(command, stdout=log, stderr=log)

    def is_ready(self):
        try:
            return self.open("GET", "/readyz").status == 200
        except OSError:
            return False

    def open(self, method, path, body=None):
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        return self.opener.open(urllib.request.Request(URL + path, data, headers, method=method))

    def request(self, method, path, body=None):
        """The response; None if the object does not exist, or was replaced."""
        try:
            with self.open(method, path, body) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code in (404, 409):
                return None
            raise RuntimeError(f"{method} {path}: {error.read()}") from None

    def watch(self, path, handle):
        """Calls `handle` with the type and object of each event. After a reconnection, all objects are added again."""

        def follow():
            while True:
                with self.open("GET", f"{path}?watch=true") as events:
                    for event in map(json.loads, events):
                        if event["type"] != "ERROR":
                            handle(event["type"], event["object"])

        background(follow)
