"""A stand-in for pachd 2.11, with the calls that an agent needs to enroll a cluster and to lock a user."""

import base64
import json
import secrets
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import parse_qsl, urlencode, urlparse

import grpc
import guide
from protobuf import Message, encode

LICENSE_ACTIVE = 1
ADMIN = "clusterAdmin"
WHO_AM_I = "/auth_v2.API/WhoAmI"
AUTHORIZE = "/auth_v2.API/Authorize"


class Pachd(grpc.GenericRpcHandler):
    """Runs in the process of the tests. `muster` is the installation of the guide."""

    def __init__(self, address, muster):
        self.muster = muster
        self.deployment_id = "first-deployment"
        self.registration = None
        self.license_expiry = None
        self.login = b""
        self.subjects_by_token = {}
        self.roles_by_subject = {}
        self.groups_by_user = {}

        self.public_methods = {
            "/versionpb_v2.API/GetVersion": self.get_version,
            "/admin_v2.API/InspectCluster": self.inspect_cluster,
            "/enterprise_v2.API/GetState": self.get_license_state,
            "/enterprise_v2.API/Activate": self.register,
            "/enterprise_v2.API/Heartbeat": self.heartbeat,
            "/auth_v2.API/Activate": self.activate_auth,
        }
        self.admin_methods = {
            "/pfs_v2.API/ActivateAuth": self.acknowledge,
            "/pps_v2.API/ActivateAuth": self.acknowledge,
            "/auth_v2.API/GetConfiguration": self.get_login,
            "/auth_v2.API/SetConfiguration": self.set_login,
            "/auth_v2.API/GetRobotToken": self.get_robot_token,
            "/auth_v2.API/GetRoleBinding": self.get_roles,
            "/auth_v2.API/ModifyRoleBinding": self.set_roles,
            "/auth_v2.API/GetUsers": self.get_users,
            "/auth_v2.API/GetGroupsForPrincipal": self.get_groups,
            "/auth_v2.API/SetGroupsForUser": self.set_groups,
            "/auth_v2.API/RevokeAuthTokensForUser": self.revoke_tokens,
        }

        self.address = address
        self.server = grpc.server(ThreadPoolExecutor(max_workers=1), handlers=[self])
        self.port = self.server.add_insecure_port(f"{address}:0")
        self.server.start()

    def close(self):
        self.server.stop(grace=None).wait()

    def sign_in(self):
        """Plays the browser and pachd in a login with the stored settings, and returns the user's token."""
        login = Message(self.login)
        issuer = login.text(1)
        client = {"client_id": login.text(2), "redirect_uri": login.text(4)}
        curl = guide.curl(self.muster)

        query = client | {"response_type": "code", "scope": " ".join(login.texts(5)), "state": secrets.token_hex()}
        url = f"{issuer}/auth?{urlencode(query)}"
        cookies = f"cookies-{query['state']}"
        browser = [*curl, "--cookie", cookies, "--cookie-jar", cookies, "--output", "page.html"]
        while not url.startswith(client["redirect_uri"]):
            url = self.muster.run(*browser, "--write-out", "%{redirect_url}", url)
            assert url, self.muster.read("page.html")

        code = dict(parse_qsl(urlparse(url).query))["code"]
        form = client | {"client_secret": login.text(3), "grant_type": "authorization_code", "code": code}
        response = json.loads(self.muster.run(*curl, "--data", urlencode(form), f"{issuer}/token"))
        payload = response["id_token"].split(".")[1]
        claims = json.loads(base64.urlsafe_b64decode(payload + "=="))

        user = f"user:{claims['email']}"
        self.groups_by_user[user] = [f"group:{name}" for name in claims["groups"]]
        return self.issue_token(user)

    def issue_token(self, subject):
        token = secrets.token_hex()
        self.subjects_by_token[token] = subject
        return token

    def has_auth(self):
        return bool(self.roles_by_subject)

    def service(self, details):
        """gRPC asks for the handler of each call. The agent tells pachd from Muster by the methods that it lacks."""
        if details.method not in [*self.public_methods, *self.admin_methods, WHO_AM_I, AUTHORIZE]:
            return None

        def handle(request, context):
            return encode(self.respond(details.method, Message(request), context))

        return grpc.unary_unary_rpc_method_handler(handle)

    def respond(self, method, request, context):
        """Returns the fields of the response by their numbers, as the methods below do."""
        if method == "/auth_v2.API/Activate" and self.has_auth():
            context.abort(grpc.StatusCode.UNIMPLEMENTED, "the auth service is already activated")
        if method in self.public_methods:
            return self.public_methods[method](request)

        subject = self.authenticate(context)
        is_admin = ADMIN in self.roles_by_subject.get(subject, [])
        if method == WHO_AM_I:
            return {1: subject}
        if method == AUTHORIZE:
            return {1: is_admin, 4: subject}

        if not is_admin:
            context.abort(grpc.StatusCode.PERMISSION_DENIED, f"{subject} is not authorized to perform this operation")
        return self.admin_methods[method](request)

    def authenticate(self, context):
        if not self.has_auth():
            context.abort(grpc.StatusCode.UNIMPLEMENTED, "the auth service is not activated")

        token = dict(context.invocation_metadata()).get("authn-token")
        if not token:
            context.abort(grpc.StatusCode.UNAUTHENTICATED, "no authentication token (try logging in)")
        if token not in self.subjects_by_token:
            context.abort(grpc.StatusCode.UNAUTHENTICATED, "provided auth token is corrupted or has expired")
        return self.subjects_by_token[token]

    def acknowledge(self, _):
        return {}

    def get_version(self, _):
        return {1: 2, 2: 11, 3: 6}

    def inspect_cluster(self, _):
        return {1: "stand-in", 2: self.deployment_id}

    def get_license_state(self, _):
        if not self.license_expiry:
            return {}
        return {1: LICENSE_ACTIVE, 2: {1: self.license_expiry}}

    def register(self, request):
        self.send_heartbeat(request)
        self.registration = request
        return {}

    def heartbeat(self, _):
        self.send_heartbeat(self.registration)
        return {}

    def send_heartbeat(self, registration):
        server = urlparse(registration.text(1))
        cluster_id = registration.text(2)
        secret = registration.text(3)
        client_id = Message(self.login).text(2)
        request = encode({1: cluster_id, 2: secret, 3: "2.11.6", 4: self.has_auth(), 5: client_id})

        address = f"{self.muster.service_address()}:{server.port}"
        with self.muster.channel(server.hostname, address) as channel:
            response = channel.unary_unary("/license_v2.API/Heartbeat")(request, timeout=30)

        license_record = Message(response).raw(1)
        self.license_expiry = Message(license_record).raw(2)

    def activate_auth(self, request):
        root_token = request.text(1)
        self.subjects_by_token[root_token] = "pach:root"
        self.roles_by_subject["pach:root"] = [ADMIN]
        return {1: root_token}

    def get_login(self, _):
        return {1: self.login}

    def set_login(self, request):
        self.login = request.raw(1)
        return {}

    def get_robot_token(self, request):
        name = request.text(1).removeprefix("robot:")
        return {1: self.issue_token(f"robot:{name}")}

    def get_roles(self, _):
        """The binding of the cluster; there are no projects. An entry of a map has its key in 1 and its value in 2."""
        entries = []
        for subject, roles in self.roles_by_subject.items():
            role_entries = [{1: role, 2: True} for role in roles]
            entries.append({1: subject, 2: {1: role_entries}})
        return {1: {1: entries}}

    def set_roles(self, request):
        subject = request.text(2)
        self.roles_by_subject[subject] = request.texts(3)
        return {}

    def get_users(self, _):
        return {1: list(self.groups_by_user)}

    def get_groups(self, request):
        user = request.text(1)
        return {1: self.groups_by_user.get(user, [])}

    def set_groups(self, request):
        user = request.text(1)
        self.groups_by_user[user] = request.texts(2)
        return {}

    def revoke_tokens(self, request):
        user = request.text(1)
        # The thread of the test can add a token meanwhile.
        issued = self.subjects_by_token.copy()
        revoked = [token for token, subject in issued.items() if subject == user]
        for token in revoked:
            del self.subjects_by_token[token]
        return {1: len(revoked)}
