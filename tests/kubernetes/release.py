"""A Helm release in its own namespace, as an operator uses it."""

import contextlib
import json
import os
import re
import secrets
import shutil
import subprocess

import grpc
from rendering import CHART, load

from cluster import MUSTER, REPOSITORY, TIMEOUT_S, until

PODS = ["muster-0", "muster-1", "muster-2"]
SERVERS = "--selector=app.kubernetes.io/component=server"
CHECK = "job/muster-upgrade-check"
TIMEOUT = f"--timeout={TIMEOUT_S}s"
ONE_REPLICA = {"replicas": 1, "upgrade": {"timeout": "5s"}}


class Release:
    def __init__(self, cluster, namespace):
        self.namespace = namespace
        self.helm_binary = "helm"
        self.chart = CHART
        self.values = {"image": {"repository": REPOSITORY, "pullPolicy": "Never"}}
        self.certificate = "installation/tls/muster-0/api.crt"
        self.has_failed = False

        # Several tests use the namespace of the guide, one after the other.
        self.folder = cluster.folder / f"{namespace}-{secrets.token_hex(3)}"
        self.folder.mkdir()
        self.environment = {
            "PATH": f"{os.path.dirname(MUSTER)}:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "KUBECONFIG": shutil.copy(cluster.kubeconfig, self.folder),
        }
        self.own_namespaces = []
        self.reserve(namespace)

    def reserve(self, namespace):
        """Makes sure that a namespace does not exist yet, so that `close` may delete it."""
        found = self.kubectl("get", "namespace", namespace, "--ignore-not-found")
        assert not found, f"the test cluster already has the namespace {namespace}"
        self.own_namespaces.append(namespace)

    def create_namespace(self):
        self.kubectl("create", "namespace", self.namespace)
        self.kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/enforce=restricted")
        self.kubectl("wait", "serviceaccount/default", "--for=create", TIMEOUT)

    def close(self):
        # The objects of upgrade.guard belong to no namespace.
        kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings"
        self.kubectl("delete", kinds, f"{self.namespace}.muster", "--ignore-not-found")
        self.kubectl("delete", "namespace", *self.own_namespaces, "--ignore-not-found", "--wait=false")
        # The last voters would wait for a quorum that does not return.
        for namespace in self.own_namespaces:
            self.attempt("kubectl", "--namespace", namespace, "delete", "pods", "--all", "--now", "--wait=false")

    def describe(self):
        kubectl = ["kubectl", "--namespace", self.namespace]
        text = self.attempt(*kubectl, "get", "pods,pvc").stdout
        text += self.attempt(*kubectl, "events", "--types=Warning").stdout[-2000:]
        for pod in self.attempt(*kubectl, "get", "pods", "--output=name").stdout.split():
            text += f"\n{pod}:\n{self.log(pod, '--tail=12')}"
        return text

    def read(self, name):
        return (self.folder / name).read_text()

    def write(self, name, text):
        (self.folder / name).write_text(text)

    def attempt(self, *command, text=None):
        options = {"cwd": self.folder, "env": self.environment, "capture_output": True, "text": True}
        return subprocess.run(command, input=text or "", check=False, **options)

    def run(self, *command, text=None):
        done = self.attempt(*command, text=text)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def kubectl(self, *arguments, text=None):
        return self.run("kubectl", "--namespace", self.namespace, *arguments, text=text)

    def field(self, resource, path):
        """A field of an object as text, which is empty if either is missing."""
        return self.kubectl("get", resource, "--ignore-not-found", f"--output=jsonpath={{{path}}}")

    def create(self, resource):
        self.kubectl("create", "-f", "-", text=json.dumps(resource))

    def init(self, *arguments, host="muster.example"):
        backups = () if any(str(it).startswith("--backup-to") for it in arguments) else ("--backup-to", "none")
        self.run(
            MUSTER,
            "init",
            "--kubernetes",
            "--url",
            f"https://{host}",
            "--namespace",
            self.namespace,
            *backups,
            *arguments,
        )

    def create_secrets(self, *arguments, host="muster.example"):
        """Installs the Secrets of the release's directory, which it first creates if necessary."""
        if not (self.folder / "installation").exists():
            self.init(host=host)
        return self.run(MUSTER, "install-secrets", "installation", *arguments)

    def issue_license(self):
        """Returns the chart's values under `license`, from a new authority."""
        self.run(MUSTER, "license", "keygen", "--out", "authority")
        code = self.run(MUSTER, "license", "issue", "--key", "authority.key", "--expires", "2099-01-31")
        self.write("license.txt", code)
        return {"key": {"value": code.strip()}, "publicKeys": [self.read("authority.pub")]}

    def helm(self, *arguments):
        return [self.helm_binary, *arguments, "--namespace", self.namespace, TIMEOUT]

    def upgrade(self, *flags, **values):
        self.start_upgrade(*flags, **values)
        self.wait_rollout()

    def start_upgrade(self, *flags, **values):
        """Installs or upgrades the release."""
        self.values |= values
        command = self.helm("upgrade", "--install", "muster", self.chart, *flags, "-f", "-")
        self.run(*command, text=json.dumps(self.values))

    def wait_rollout(self):
        self.kubectl("rollout", "status", "statefulset/muster", TIMEOUT)

    def refused_upgrade(self, **values):
        """The log of the hook that refuses an upgrade before it changes anything."""
        before = self.field("statefulset/muster", ".metadata.generation")
        command = self.helm("upgrade", "muster", self.chart, "-f", "-")
        done = self.attempt(*command, text=json.dumps(self.values | values))
        assert done.returncode != 0
        assert self.field("statefulset/muster", ".metadata.generation") == before
        return self.log(CHECK)

    def template(self, file):
        options = ["--show-only", f"templates/{file}", "-f", "-"]
        return load(self.run(*self.helm("template", "muster", self.chart, *options), text=json.dumps(self.values)))

    def run_check(self, exit_code=0, **pod_spec):
        """Runs the upgrade check alone and returns its log, which Helm would delete after a success."""
        job = self.template("upgrade-check.yaml")
        job["spec"]["template"]["spec"] |= pod_spec
        self.create(job)

        query = ["--selector=app.kubernetes.io/component=upgrade-check", "--output=jsonpath={..state..exitCode}"]
        code = until("the end of the check", lambda: self.kubectl("get", "pods", *query))
        log = self.log(CHECK)
        assert int(code) == exit_code, log

        self.kubectl("delete", CHECK, "--cascade=foreground", TIMEOUT)
        return log

    def test(self):
        self.run(*self.helm("test", "muster"))

    def uid(self, pod):
        return self.field(f"pod/{pod}", ".metadata.uid")

    def is_ready(self, pod):
        return self.field(f"pod/{pod}", ".status.containerStatuses[0].ready") == "true"

    def restarts(self, pod):
        return int(self.field(f"pod/{pod}", ".status.containerStatuses[0].restartCount") or 0)

    def log(self, pod, *flags):
        """The log of a pod or Job, which is empty until its container has started."""
        return self.attempt("kubectl", "--namespace", self.namespace, "logs", pod, *flags).stdout

    @contextlib.contextmanager
    def orderly_rollout(self):
        """Checks that a block replaces the pods from the highest down, one at a time, and that each exits with 0."""
        container = ".status.containerStatuses[0]"
        paths = [".metadata.name", ".metadata.deletionTimestamp", f"{container}.ready", f"{container}.state..exitCode"]
        template = ",".join(f"{{{path}}}" for path in paths) + '{"\\n"}'
        command = ["kubectl", "get", "pods", "-n", self.namespace, SERVERS, "--watch", f"--output=jsonpath={template}"]
        with subprocess.Popen(command, env=self.environment, stdout=subprocess.PIPE, text=True) as watch:
            try:
                yield
            finally:
                watch.terminate()
            changes = watch.stdout.read().splitlines()

        serving = {}
        stopped = []
        for change in changes:
            pod, deleted, ready, exit_code = change.split(",")
            serving[pod] = ready == "true" and not deleted
            assert exit_code in ("", "0"), changes
            if deleted and pod not in stopped:
                assert all(serving[it] for it in stopped[-1:]), changes
                stopped.append(pod)
        assert stopped == PODS[::-1], changes

    def lose_volumes(self, *pods):
        self.kubectl("delete", "pvc", *(f"data-{pod}" for pod in pods), "--wait=false")
        self.kubectl("delete", "pods", *pods, "--now", TIMEOUT)

    def service_address(self, name="pach-enterprise"):
        return self.field(f"service/{name}", ".spec.clusterIP")

    def command(self, *arguments):
        """A command of `muster` that connects through the Service."""
        files = ["--server-cert", self.certificate, "--token-file", "installation/root-token"]
        return [MUSTER, *arguments, "--address", f"grpcs://{self.service_address()}:31650", *files]

    def command_in(self, pod, *arguments):
        return ["kubectl", "--namespace", self.namespace, "exec", pod, "--", "muster", *arguments]

    def wait_voters(self, count, without=None):
        """Waits for a healthy group of so many voters, none with the ID `without`, and returns it."""
        command = self.command("replica", "list", "-o", "json")

        def settled():
            group = json.loads(self.attempt(*command).stdout or "{}")
            members = [(it["name"], it["voter"], it["id"] == without) for it in group.get("replicas", [])]
            is_complete = members == [(f"muster-{it}", True, False) for it in range(count)]
            return is_complete and group["health"] == "healthy" and group

        return until(f"{count} voters", settled)

    def backups(self):
        listing = self.attempt(*self.command_in("muster-0", "backup", "list", "--from", "/backups")).stdout
        return set(re.findall(r"muster-\d{4}\S+", listing))

    def end_quarantine(self):
        command = self.command("restore", "confirm", "--yes")
        until("the end of the quarantine", lambda: self.attempt(*command).returncode == 0)

    def channel(self, host, address):
        """A new connection; `host` is a name in the certificate."""
        roots = grpc.ssl_channel_credentials(self.read(self.certificate.replace("api.crt", "api-ca.crt")).encode())
        options = {"ssl_target_name_override": host, "use_local_subchannel_pool": 1, "enable_http_proxy": 0}
        return grpc.secure_channel(address, roots, [(f"grpc.{key}", value) for key, value in options.items()])


def identities(group):
    return group["group"], [it["id"] for it in group["replicas"]]
