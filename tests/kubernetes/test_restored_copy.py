"""A copy in another namespace restores production's latest backup, first as a drill and then without that setting."""

import contextlib
import json
import shutil
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import NamedTuple

import guide
import pytest
from members import Members
from release import ONE_REPLICA, TIMEOUT, Release

from cluster import until


class Request(NamedTuple):
    sender: str
    path: str
    body: str


class Recorder(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        self.server.requests.append(Request(self.client_address[0], self.path, body))
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver(cluster):
    with ThreadingTCPServer((cluster.own_address(), 0), Recorder) as server:
        server.requests = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def wait_for_two_pings(receiver):
    earlier = len(receiver.requests)
    until("two pings", lambda: sum(it.path == "/watchdog" for it in receiver.requests[earlier:]) >= 2)


@contextlib.contextmanager
def restored_copy(cluster, production, name, **settings):
    """Its volume for backups has the same directory as production's, as two mounts of one NFS export do."""
    original = production.field("pvc/muster-backups", ".spec.volumeName")
    volume = json.loads(production.kubectl("get", "pv", original, "--output=json"))

    with contextlib.closing(Release(cluster, f"{production.namespace}-{name}")) as copy:
        copy.create_namespace()
        volume["spec"]["claimRef"] = {"namespace": copy.namespace, "name": "muster-backups"}
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain"
        copy.create(volume | {"metadata": {"name": copy.namespace}, "status": None})
        try:
            shutil.copytree(production.folder / "installation", copy.folder / "installation")
            copy.create_secrets("--namespace", copy.namespace, "--reuse")
            copy.upgrade(**production.values | ONE_REPLICA, restore={"backup": "latest"}, settings=settings)
            assert "member-1" in copy.run(*copy.command_in("muster-0", "cluster", "list"))
            yield copy
            copy.kubectl("delete", "statefulset/muster", "--cascade=foreground", TIMEOUT)
        finally:
            copy.kubectl("delete", "pv", copy.namespace, "--wait=false")


def sent_by(copy, receiver):
    address = copy.field("pod/muster-0", ".status.podIP")
    return [request for request in receiver.requests if request.sender == address]


def other_groups(release):
    checks = json.loads(release.attempt(*release.command("doctor", "--output=json")).stdout)["checks"]
    return next(check["findings"] for check in checks if check["name"] == "backup_groups")


def test_a_restored_copy_leaves_production_alone(cluster, release, receiver):
    release.create_secrets()
    release.upgrade(**guide.backup_values(), license=release.issue_license())
    members = Members(release).register()
    host, port = receiver.server_address
    for kind, *flags in (["webhook"], ["watchdog", "--every=10s"]):
        release.run(*release.command("receiver", "create", kind, kind, f"http://{host}:{port}/{kind}", *flags))
    release.run(*release.command("backup", "create"))

    with members:
        with restored_copy(cluster, release, "drill", drill=True) as drill:
            wait_for_two_pings(receiver)
            assert not sent_by(drill, receiver)
            assert not other_groups(release)

        with restored_copy(cluster, release, "copy") as copy:
            until("a notification of the copy", lambda: sent_by(copy, receiver))
            wait_for_two_pings(receiver)
            assert not other_groups(release), "a copy without changes writes no backup"

            copy.run(*copy.command_in("muster-0", "cluster", "label", "member-1", "changed=in-the-copy"))
            until("doctor's finding", lambda: other_groups(release))
            until("a change that the copy lacks", lambda: members.add_cluster("after-the-copy"))
            release.run(*release.command("backup", "create"))
            wait_for_two_pings(receiver)
            for request in sent_by(copy, receiver):
                assert request.path == "/webhook"
                assert "[unconfirmed restore]" in request.body

    guide.lose_all_volumes(release)
    guide.restore(release)
    assert "after-the-copy" in release.run(*release.command("cluster", "list"))
