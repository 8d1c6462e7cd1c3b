"""The steps of docs/get-started.md and of other guides, with the files and commands that the pages have."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import yaml
from provider import USER
from release import PODS
from rendering import GUIDE, ROOT, guide_values, load

from cluster import until

NAMESPACE = "enterprise"
HOST = "muster.example"
PROXY = "pachyderm-proxy"
START = ROOT / "docs/get-started.md"
INSTALL = "## Install Muster"
VALUES = "installation/values.yaml"
RECOVERY = ROOT / "docs/runbooks/recovery.md"
UPGRADE = ROOT / "docs/guides/upgrade.md"


def section(heading, page=GUIDE):
    return page.read_text().split(f"\n{heading}\n")[1].split("\n##")[0]


def blocks(heading, language, page=GUIDE):
    return re.findall(rf"```{language}\n(.*?)```", section(heading, page), re.DOTALL)


def commands(heading, page=GUIDE):
    text = "".join(blocks(heading, "console", page)).replace("\\\n", "")
    return re.findall(r"(?m)^\$ (.*)", text)


def run(release, command):
    print(f"\n$ {command}", end="", flush=True)
    return release.run("bash", "-o", "pipefail", "-c", command)


def write_files(release, provider):
    """Writes the connector of the guide, with the test's own provider."""
    (connector,) = blocks(INSTALL, "yaml", START)
    release.write("connector.yaml", connector.replace(load(connector)["config"]["issuer"], provider.issuer))
    (release.folder / "deploy").symlink_to(ROOT / "deploy")


def install(release, steps):
    """Runs the commands, and meanwhile gives the load balancer an address, for which Helm waits."""
    with ThreadPoolExecutor() as pool:
        running = pool.submit(lambda: [run(release, step) for step in steps])
        until("the Service", lambda: running.done() or release.service_address(PROXY))
        if address := release.service_address(PROXY):
            status = {"status": {"loadBalancer": {"ingress": [{"ip": address, "ipMode": "Proxy"}]}}}
            release.kubectl("patch", "service", PROXY, "--subresource=status", "--patch", json.dumps(status))
        running.result()


def curl(release):
    """The start of a command that reaches the guide's host name at the load balancer."""
    address = release.service_address(PROXY)
    command = ["curl", "--silent", "--show-error", "--max-time", "120", "--fail-with-body"]
    return [*command, "--cacert", "installation/tls/api-ca.crt", "--resolve", f"{HOST}:443:{address}"]


def sign_in(release):
    """Signs in at the console as a new browser does, and checks that the user may read the roles."""
    browser = [*curl(release), "--location", "--cookie", ""]

    # kube-proxy learns of ready pods a little later than Helm does.
    def find_link():
        page = release.attempt(*browser, f"https://{HOST}/console").stdout
        return re.search(r'/console/sign-in/provider[^"]*', page)

    link = until("the link to the provider", find_link)[0]
    page = release.run(*browser, f"https://{HOST}{link}", f"https://{HOST}/console/access")
    assert re.search(r"<title>(\(\d+\) )?Overview", page), re.sub(r"(<[^>]*>\s*)+", " ", page)
    assert "group:platform" in page
    assert USER["email"] in page


def backup_values():
    """The values for frequent backups on a volume. On a single node, the pods can share one of the default class."""
    values = guide_values("### Backups on a volume")
    values["backup"]["schedule"] = "@every 5s"
    claim = values["extraObjects"][0]["spec"]
    claim["accessModes"] = ["ReadWriteOnce"]
    del claim["storageClassName"]
    return values


def lose_all_volumes(release):
    """The new pods find the backups, and so wait for the operator."""
    release.lose_volumes(*PODS)
    until("the refusal to start empty", lambda: any("no empty group" in release.log(pod) for pod in PODS))
    assert not any(release.is_ready(pod) or release.restarts(pod) for pod in PODS)


def restore(release, *flags):
    release.upgrade(*flags, restore={"backup": "latest"})
    in_quarantine = 7
    until("the quarantine", lambda: release.attempt(*release.command("status")).returncode == in_quarantine)
    release.end_quarantine()
    release.test()


def read_root_token(release):
    """Runs that step of the runbook, and checks that the server accepts the token."""
    (step,) = (it for it in commands("## Restore a group", RECOVERY) if "get secret" in it)
    run(release, step)
    server = ["--address", f"grpcs://{release.service_address()}:31650", "--server-cert", release.certificate]
    assert "pach:root" in release.run("muster", "auth", "whoami", "--token-file", "root-token", *server)


def go_back_to(release, backup):
    """Runs the commands for Kubernetes in "Restore a group", with the values that the release has now."""
    release.write(VALUES, yaml.dump({name: it for name, it in release.values.items() if name != "restore"}))
    for step in commands("## Restore a group", RECOVERY):
        if step.startswith(("kubectl", "helm")) and "get secret" not in step:
            run(release, step.replace("=latest", f"={backup}"))
    release.end_quarantine()


def leave_pending_rollback(release):
    """Follows "Helm is stuck in pending-rollback", which must restart no pod."""
    history = json.loads(release.run("helm", "history", "muster", "--output=json", "--namespace", release.namespace))
    assert history[-1]["status"] == "pending-rollback", history
    running = max(it["revision"] for it in history if it["status"] in ("deployed", "superseded"))

    pods = [release.uid(pod) for pod in PODS]
    (step,) = commands("### Helm is stuck in pending-rollback", UPGRADE)
    run(release, f"{step.replace('REVISION', str(running))} --namespace {release.namespace}")
    assert release.field("statefulset/muster", ".status.updateRevision") == release.field(
        "statefulset/muster", ".status.currentRevision"
    )
    assert [release.uid(pod) for pod in PODS] == pods
