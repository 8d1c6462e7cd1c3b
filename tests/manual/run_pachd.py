"""Runs the stand-in for pachd as a process: run_pachd.py NAME

It writes its port to NAME.port, and its roles to NAME.roles. Once it is registered, it sends a heartbeat every
other second, and appends the result to NAME.heartbeats. It does not repeat a secret that a restored group lacks,
because the real pachd is too slow to exhaust the limit for wrong secrets.
"""

import json
import sys
import time
from pathlib import Path

import grpc
from pachd import Pachd

CA = Path("installation/tls/api-ca.crt")


class Route:
    """Tells the stand-in how to reach Muster."""

    def service_address(self):
        return "muster.example"

    def channel(self, name, address):
        credentials = grpc.ssl_channel_credentials(CA.read_bytes())
        return grpc.secure_channel(address, credentials, [("grpc.ssl_target_name_override", name)])


def heartbeat_result(pachd):
    try:
        pachd.send_heartbeat(pachd.registration)
    except grpc.RpcError as error:
        return f"{error.code().name}: {error.details()}"
    return "OK"


def main(name):
    pachd = Pachd("127.0.0.1", Route())
    Path(f"{name}.port").write_text(str(pachd.port))
    refused = None
    while True:
        time.sleep(2)
        Path(f"{name}.roles").write_text(json.dumps(pachd.roles_by_subject))
        registration = pachd.registration
        if not registration or registration is refused:
            continue
        result = heartbeat_result(pachd)
        with Path(f"{name}.heartbeats").open("a") as log:
            print(result, file=log)
        if "was restored" in result:
            refused = registration


main(sys.argv[1])
