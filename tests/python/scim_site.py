"""Replicas with a connector that accepts SCIM, and a client for them. Uses only the standard library."""

import http.client
import json

from json_api import TOKEN as ROOT_TOKEN
from json_api import activate, request
from replicas import Group, free_ports

TOKEN = "the-scim-token-of-this-test-0123456789"
BASE = "/dex/scim/company"
CORE = "urn:ietf:params:scim:schemas:core:2.0:"
MESSAGES = "urn:ietf:params:scim:api:messages:2.0:"


class Site(Group):
    """The issuer is on the shared port of the first replica."""

    def __init__(self, muster, size, flags=()):
        super().__init__(muster, size)
        self.common_flags = flags
        self.login, self.identity, self.shared = (free_ports(size) for _ in range(3))
        self.url = f"http://127.0.0.1:{self.shared[0]}"

    def launch(self, at):
        self.flags = (
            *("--login-listen", f"127.0.0.1:{self.login[at]}"),
            *("--identity-listen", f"127.0.0.1:{self.identity[at]}"),
            *("--shared-listen", f"127.0.0.1:{self.shared[at]}"),
            *("--audit-file", str(self.folder / f"audit-{at}")),
            "--allow-mock-connectors",
            *self.common_flags,
        )
        super().launch(at)

    def set_up(self, connector_type="mockCallback", config=None):
        api = f"{self.url}/api"
        activate(api, self.license())
        request(f"{api}/identity_v2.API/SetIdentityServerConfig", {"config": {"issuer": f"{self.url}/dex"}})
        config = config or {"scimToken": TOKEN}
        connector = {"id": "company", "name": "Company", "type": connector_type, "config": config}
        request(f"{api}/identity_v2.API/CreateIDPConnector", {"connector": connector})
        (self.folder / "root-token").write_text(ROOT_TOKEN)
        self.environment |= {"MUSTER_ADDRESS": self.address(0), "MUSTER_TOKEN_FILE": str(self.folder / "root-token")}


class Client:
    """One keep-alive connection."""

    def __init__(self, port, token=TOKEN):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/scim+json"}

    def send(self, method, path, body=None):
        """Returns the response and its JSON. A body of bytes is sent unchanged."""
        if isinstance(body, dict):
            body = json.dumps(body).encode()
        self.connection.request(method, f"{BASE}/{path}", body, self.headers)
        response = self.connection.getresponse()
        return response, json.loads(response.read() or "null")

    def ok(self, method, path, body=None):
        response, answer = self.send(method, path, body)
        assert response.status in (200, 201, 204), (method, path[:80], response.status, answer)
        return answer


def user(name, /, **attributes):
    return {"schemas": [CORE + "User"], "userName": name, **attributes}


def group(name, **attributes):
    return {"schemas": [CORE + "Group"], "displayName": name, **attributes}


def patch(*operations):
    return {"schemas": [MESSAGES + "PatchOp"], "Operations": operations}
