"""Auth with a published client: secured.py CLIENT MUSTER

Each request goes to another replica than the previous one.
"""

import hashlib
import sys
import time

import grpc
from replicas import Group, until
from walkthrough import SELF, adapter

BAD_TOKEN = "provided auth token is corrupted or has expired (try logging in again)"
EXPIRED = "token expiration is in the past"
FRESH = {
    "pach:root": ["clusterAdmin"],
    "internal:auth-server": ["clusterAdmin"],
    "allClusterUsers": ["projectCreator"],
}
ROOT = "a-root-token-that-the-walk-has-chosen"


class Callers:
    """Creates a new client for each request, of the next replica."""

    def __init__(self, group, es):
        self.group = group
        self.es = es
        self.turn = 0

    def by(self, token=None):
        self.turn += 1
        return self.es(self.group.address(self.turn % self.group.size), token)


def refused(call, text, code=None):
    try:
        call()
    except grpc.RpcError as error:
        assert text in error.details(), error.details()
        assert code is None or error.code() == code, error.code()
        return
    raise AssertionError(f"not rejected with {text!r}")


def set_up(group, callers):
    """Activates a license and registers the server with itself."""
    callers.by().activate(group.license())
    secret = callers.by().add_cluster("localhost", SELF, enterprise_server=True)
    callers.by().join(SELF, "localhost", secret)
    assert callers.by().auth_is_off()


def activation(callers):
    drawn = callers.by().activate_auth()
    assert len(drawn) >= 30, drawn
    assert callers.by(drawn).who() == "pach:root"
    assert callers.by(drawn).binding() == FRESH
    refused(lambda: callers.by().activate_auth(), "the auth service is already activated")
    refused(lambda: callers.by().binding(), "no authentication token (try logging in)")
    callers.by(drawn).deactivate_auth()
    assert callers.by(drawn).auth_is_off()
    assert callers.by().activate_auth(ROOT) == ROOT
    refused(lambda: callers.by(drawn).who(), BAD_TOKEN, grpc.StatusCode.UNAUTHENTICATED)
    assert callers.by(ROOT).who() == "pach:root"


def robots(callers):
    """Returns two tokens of the robot a and one of b."""
    tokens = [callers.by(ROOT).robot_token(name) for name in ("a", "a", "b")]
    assert [callers.by(token).who() for token in tokens] == ["robot:a", "robot:a", "robot:b"]
    assert callers.by(tokens[0]).ends() is None
    ending = callers.by(ROOT).robot_token("c", ttl=600)
    assert time.time() < callers.by(ending).ends() <= time.time() + 600
    refused(
        lambda: callers.by(tokens[0]).robot_token("d"),
        "needs permissions [CLUSTER_AUTH_GET_ROBOT_TOKEN] on CLUSTER",
        grpc.StatusCode.PERMISSION_DENIED,
    )
    return tokens


def roles(callers, robot):
    assert not callers.by(robot).may_list_clusters()
    refused(lambda: callers.by(robot).clusters(), "[CLUSTER_LICENSE_LIST_CLUSTERS] on CLUSTER")
    callers.by(ROOT).bind("robot:a", ["licenseAdmin"])
    assert callers.by(robot).may_list_clusters()
    assert callers.by(robot).clusters() == {"localhost": SELF}
    assert callers.by(robot).binding()["robot:a"] == ["licenseAdmin"]
    callers.by(ROOT).bind("robot:a", [])
    assert not callers.by(robot).may_list_clusters()
    assert callers.by(ROOT).binding() == FRESH
    refused(lambda: callers.by(ROOT).bind("pach:root", []), "cannot modify cluster role bindings")


def groups(callers, robot):
    callers.by(ROOT).bind("group:g", ["licenseAdmin"])
    callers.by(ROOT).modify_members("group:g", add=["robot:a", "robot:b"], remove=[])
    assert callers.by(ROOT).users("group:g") == ["robot:a", "robot:b"]
    assert callers.by(robot).groups() == ["group:g"]
    assert callers.by(robot).may_list_clusters()
    callers.by(ROOT).set_groups("robot:a", ["group:other"])
    assert callers.by(robot).groups() == ["group:other"]
    assert not callers.by(robot).may_list_clusters()
    assert callers.by(ROOT).users("group:g") == ["robot:b"]


def revocation(callers, one, other, spared):
    callers.by(ROOT).revoke(one)
    refused(lambda: callers.by(one).who(), BAD_TOKEN, grpc.StatusCode.UNAUTHENTICATED)
    assert callers.by(other).who() == "robot:a"
    assert callers.by(ROOT).revoke_all_of("robot:a") == 1
    refused(lambda: callers.by(other).who(), BAD_TOKEN)
    assert callers.by(spared).who() == "robot:b"
    refused(lambda: callers.by(ROOT).revoke_all_of("pach:root"), "cannot revoke tokens for pach:")


def extraction(callers, kept):
    refused(lambda: callers.by(kept).extract(), "[CLUSTER_AUTH_EXTRACT_TOKENS]")
    found = callers.by(ROOT).extract()
    assert [row.subject for row in found] == ["robot:b", "robot:c"], found
    callers.by(ROOT).revoke(kept)
    refused(lambda: callers.by(kept).who(), BAD_TOKEN)
    refused(lambda: callers.by(ROOT).restore(found[0]), "this token was revoked")
    found[0].hashed_token = hashlib.sha256(b"of-another-server").hexdigest()
    callers.by(ROOT).restore(found[0])
    assert callers.by("of-another-server").who() == "robot:b"
    refused(lambda: callers.by(ROOT).restore(found[0]), "cannot overwrite existing token")


def provider(callers):
    """The setup of the identity provider."""
    callers.by(ROOT).set_issuer("http://enterprise:31658")
    assert callers.by(ROOT).issuer() == "http://enterprise:31658"
    directory = {
        "issuer": "https://idp.example/",
        "clientID": "abc",
        "clientSecret": "hush",
        "redirectURI": "http://enterprise:31658/callback",
    }
    callers.by(ROOT).create_connector("auth0", "Auth0", "oidc", directory)
    assert callers.by(ROOT).connectors() == {"auth0": directory}
    refused(
        lambda: callers.by(ROOT).create_connector("auth0", "Auth0", "oidc", directory),
        "ID already exists",
    )
    back = "http://member:657/authorization-code/callback"
    secret = callers.by(ROOT).create_client("pach-1", [back])
    assert len(secret) == 50, secret
    assert callers.by(ROOT).client_of("pach-1") == ([back], secret)
    callers.by(ROOT).sign_in_at("http://enterprise:31658", "pach-1", secret, back)
    assert callers.by(ROOT).signed_in_at() == ("http://enterprise:31658", "pach-1", secret, back)
    callers.by(ROOT).forget_provider()
    assert callers.by(ROOT).connectors() == {}


def endings(callers):
    short = callers.by(ROOT).robot_token("short", ttl=1)

    def expired():
        try:
            callers.by(short).who()
        except grpc.RpcError as error:
            return EXPIRED in error.details()
        return False

    until("the short token to expire", expired)
    callers.by(ROOT).delete_expired()
    refused(lambda: callers.by(short).who(), BAD_TOKEN)
    rotated = callers.by(ROOT).rotate_root()
    refused(lambda: callers.by(ROOT).who(), BAD_TOKEN)
    assert callers.by(rotated).who() == "pach:root"
    callers.by(rotated).deactivate_auth()
    assert callers.by(rotated).auth_is_off()


def main():
    client, muster = sys.argv[1:]
    with Group(muster) as group:
        callers = Callers(group, adapter(client))
        set_up(group, callers)
        activation(callers)
        one, other, kept = robots(callers)
        roles(callers, one)
        groups(callers, one)
        revocation(callers, one, other, kept)
        extraction(callers, kept)
        provider(callers)
        endings(callers)
    print(f"{client}: auth with three replicas: ok")


if __name__ == "__main__":
    main()
