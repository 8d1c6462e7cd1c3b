"""The shared port in the place of Pachyderm's proxy."""

import http.client
import json
import ssl

import grpc
import pytest
from protobuf import encode
from release import ONE_REPLICA
from rendering import HELM_3

from cluster import until


def test_take_over_the_proxy(release):
    """The steps of the guide keep the Service, and so the address of its load balancer."""
    labels = {"app": "pachyderm-proxy", "suite": "pachyderm"}
    ports = [
        {"name": name, "port": port, "targetPort": name} for name, port in [("http-port", 80), ("https-port", 443)]
    ]
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "pachyderm-proxy", "labels": labels, "annotations": {"helm.sh/resource-policy": "keep"}},
        "spec": {"type": "LoadBalancer", "selector": labels, "ports": ports},
    }
    (release.folder / "old/templates").mkdir(parents=True)
    (release.folder / "old/Chart.yaml").write_text("{apiVersion: v2, name: pachyderm, version: 1.0.0}")
    (release.folder / "old/templates/service.yaml").write_text(json.dumps(service))
    release.run(HELM_3, "install", "pachyderm", "./old", "--namespace", release.namespace)
    identity = ["get", "service/pachyderm-proxy", "--output", "jsonpath={.metadata.uid} {.spec.clusterIP}"]
    before = release.kubectl(*identity)

    release.create_secrets(host="es.example")
    licensing = release.issue_license()
    proxy = {"host": "es.example", "tls": {"enabled": True, "secretName": "muster-tls"}}
    release.upgrade(
        **ONE_REPLICA,
        enterpriseServer={"enabled": True},
        pachd={"enabled": False, "enterpriseLicenseKey": licensing["key"]["value"]},
        proxy=proxy | {"service": {"type": "LoadBalancer"}},
        license={"publicKeys": licensing["publicKeys"]},
        settings={"drain-delay": "1s"},
        sideBySide=True,
    )
    release.run(*release.helm("uninstall", "pachyderm"))
    release.upgrade("--no-hooks", "--take-ownership", "--force-conflicts", sideBySide=False)
    assert release.kubectl(*identity) == before

    address = before.split()[1]
    authority = release.read("installation/tls/api-ca.crt")
    tls = ssl.create_default_context(cadata=authority)

    def get(port, path):
        connection = http.client.HTTPConnection(address, port, timeout=30)
        try:
            connection.connect()
        except OSError:
            return None
        if port == 443:
            connection.sock = tls.wrap_socket(connection.sock, server_hostname="es.example")
        connection.request("GET", path, headers={"Host": "es.example"})
        response = connection.getresponse()
        return response.status < 400 and (response.getheader("location") or json.load(response))

    discovery = until("the identity provider", lambda: get(443, "/dex/.well-known/openid-configuration"))
    assert discovery["issuer"] == "https://es.example/dex"
    assert get(80, "/console") == "https://es.example/console"
    with release.channel("es.example", f"{address}:443") as channel, pytest.raises(grpc.RpcError, match="this secret"):
        channel.unary_unary("/license_v2.API/Heartbeat")(encode({1: "unknown", 2: "secret", 3: "2.11.6"}), timeout=30)
