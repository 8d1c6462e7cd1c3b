"""Tests the JSON API with requests that schemathesis generates from its OpenAPI document.

json_api.py MUSTER [EXAMPLES_PER_RPC [SEED]]
"""

import json
import pathlib
import subprocess
import sys
import urllib.request

from replicas import Group, free_ports

TOKEN = "the-root-token-of-this-test-0123456789"

EXCLUDED = [
    # The server would connect to the generated addresses.
    "enterprise_v2.API/Activate",
    "auth_v2.API/SetConfiguration",
    "identity_v2.API/(Create|Update)IDPConnector",
    "Provider/CheckConnector",
    "Notification/Set",
    "Membership/(Join|Configure|Replace)",
    # All later requests would only be denied.
    "API/Deactivate",
    "auth_v2.API/RotateRootToken",
    "license_v2.API/DeleteAll",
    # These streams need not end.
    "Watch",
    "Fleet/Events",
    # It waits for a change.
    "Agent/Sync",
]
CHECKS = [
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
]


def request(url, message=None):
    """A GET, or a POST of this message."""
    body = None if message is None else json.dumps(message).encode()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {TOKEN}"}
    with urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=30) as response:
        return json.load(response)


def activate(api, code):
    own = "grpc://localhost:1653"
    request(f"{api}/license_v2.API/Activate", {"activationCode": code})
    request(f"{api}/license_v2.API/AddCluster", {"id": "own", "address": own, "secret": "s", "enterpriseServer": True})
    request(f"{api}/enterprise_v2.API/Activate", {"licenseServer": own, "id": "own", "secret": "s"})
    request(f"{api}/auth_v2.API/Activate", {"rootToken": TOKEN})


def tighten(document):
    """Forbids fields that are not documented, and removes the headers that can ask for a timeout."""
    for schema in document["components"]["schemas"].values():
        if "properties" in schema:
            schema["additionalProperties"] = False
    for path in document["paths"].values():
        path["post"]["parameters"] = [it for it in path["post"]["parameters"] if it["$ref"].endswith("request-id")]
    return document


def main(muster, examples="8", seed="1"):
    # The group takes the first three ports.
    login, identity = (f"127.0.0.1:{port}" for port in free_ports(2))
    flags = ("--login-listen", login, "--identity-listen", identity, "--no-rate-limits")
    with Group(muster, size=1, flags=flags) as group:
        api = f"http://{login}/api"
        activate(api, group.license())
        (group.folder / "openapi.json").write_text(json.dumps(tighten(request(f"{api}/openapi.json"))))
        command = [
            pathlib.Path(sys.executable).with_name("schemathesis"),
            *("run", "openapi.json", "--url", f"http://{login}"),
            *("--header", f"Authorization: Bearer {TOKEN}"),
            *("--exclude-path-regex", f"({'|'.join(EXCLUDED)})$"),
            *("--checks", ",".join(CHECKS)),
            *("--phases", "fuzzing", "--max-examples", examples, "--seed", seed),
            *("--generation-database", "none", "--generation-with-security-parameters", "false"),
            *("--suppress-health-check", "all", "--warnings", "off", "--no-shrink"),
        ]
        subprocess.run(command, cwd=group.folder, env=group.environment, check=True)
        # Otherwise the later requests have tested nothing.
        assert request(f"{api}/auth_v2.API/WhoAmI", {})["username"] == "pach:root"
    print("JSON API: no server error, and all responses match the OpenAPI document: ok")


if __name__ == "__main__":
    main(*sys.argv[1:])
