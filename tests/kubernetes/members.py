"""Member clusters that send heartbeats through the Service."""

import threading
import time

import grpc
from protobuf import encode

from cluster import until


class Members:
    """Two clusters send heartbeats during a `with` block. None may fail, and none is repeated."""

    def __init__(self, release, host="pach-enterprise", timeout=60):
        self.release = release
        self.host = host
        self.timeout = timeout
        self.address = f"{release.service_address()}:31650"
        self.sent = 0
        self.failures = []
        self.stopped = threading.Event()
        self.threads = [
            threading.Thread(target=self.send_on_one_connection, args=["member-0"]),
            threading.Thread(target=self.send_on_new_connections, args=["member-1"]),
        ]

    def register(self):
        until("the registration of member-0", lambda: self.add_cluster("member-0"))
        until("the registration of member-1", lambda: self.add_cluster("member-1"))
        return self

    def __enter__(self):
        for thread in self.threads:
            thread.start()

    def __exit__(self, error, *_):
        sent = self.sent
        try:
            until("further heartbeats", lambda: error or self.sent > sent + 5)
        finally:
            self.stopped.set()
        for thread in self.threads:
            thread.join()

        print(f"\n{self.sent} heartbeats, {len(self.failures)} failed")
        assert not self.failures

    def connect(self):
        return self.release.channel(self.host, self.address)

    def add_cluster(self, name):
        """Fails until the license and the root token of the values are applied."""
        metadata = [("authn-token", self.release.read("installation/root-token").strip())]
        request = encode({1: name, 2: f"grpc://{name}.example:30650", 3: f"secret-{name}"})
        with self.connect() as channel:
            try:
                return channel.unary_unary("/license_v2.API/AddCluster")(request, timeout=30, metadata=metadata)
            except grpc.RpcError:
                return name in self.release.attempt(*self.release.command("cluster", "list")).stdout

    def send_on_one_connection(self, name):
        with self.connect() as channel:
            while not self.stopped.wait(0.1):
                self.send(name, channel)

    def send_on_new_connections(self, name):
        while not self.stopped.wait(0.2):
            with self.connect() as channel:
                self.send(name, channel)

    def send(self, name, channel):
        request = encode({1: name, 2: f"secret-{name}", 3: "2.11.6"})
        try:
            channel.unary_unary("/license_v2.API/Heartbeat")(request, timeout=self.timeout)
        except grpc.RpcError as error:
            self.failures.append(f"{time.strftime('%X')} {name}: {error.code()}: {error.details()}")
        self.sent += 1
