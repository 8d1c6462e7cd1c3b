"""An OpenID Connect provider that signs in every visitor as a member of the guide's group of administrators."""

import base64
import json
import secrets
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from urllib.parse import parse_qsl, urlencode, urlparse

CLIENT_ID = "CLIENT-ID"
CLIENT_SECRET = "CLIENT-SECRET"
REDIRECT_URI = "https://muster.example/dex/callback"
USER = {"sub": "1", "name": "Ann", "email": "ann@company.example", "email_verified": True, "groups": ["platform"]}


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*arguments, data=b""):
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


class Provider(ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, address, folder):
        super().__init__((address, 0), Handler)
        self.issuer = f"http://{address}:{self.server_address[1]}"
        self.nonces_by_code = {}
        self.key = folder / "provider.key"
        openssl("genrsa", "-out", self.key, "2048")
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def discovery(self):
        return {
            "issuer": self.issuer,
            "authorization_endpoint": f"{self.issuer}/auth",
            "token_endpoint": f"{self.issuer}/token",
            "jwks_uri": f"{self.issuer}/keys",
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["RS256"],
        }

    def public_key(self):
        text = openssl("rsa", "-in", self.key, "-noout", "-modulus").decode()
        modulus = bytes.fromhex(text.removeprefix("Modulus="))
        return {"kty": "RSA", "alg": "RS256", "use": "sig", "kid": "1", "n": encode(modulus), "e": "AQAB"}

    def id_token(self, nonce):
        now = int(time.time())
        claims = USER | {"iss": self.issuer, "aud": CLIENT_ID, "iat": now, "exp": now + 600}
        if nonce:
            claims["nonce"] = nonce

        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        signature = openssl("dgst", "-sha256", "-sign", self.key, data=text.encode())
        return f"{text}.{encode(signature)}"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlparse(self.path)
        query = dict(parse_qsl(url.query))
        if url.path == "/.well-known/openid-configuration":
            self.respond(200, self.server.discovery())
        elif url.path == "/keys":
            self.respond(200, {"keys": [self.server.public_key()]})
        elif url.path == "/auth" and query.get("redirect_uri") == REDIRECT_URI:
            code = secrets.token_hex()
            self.server.nonces_by_code[code] = query.get("nonce")
            self.respond(302, {}, f"{REDIRECT_URI}?{urlencode({'state': query['state'], 'code': code})}")
        else:
            self.respond(400, {"error": "invalid_request"})

    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        basic = base64.b64decode(self.headers.get("authorization", "").removeprefix("Basic ")).decode()
        if basic != f"{CLIENT_ID}:{CLIENT_SECRET}" and form.get("client_secret") != CLIENT_SECRET:
            self.respond(401, {"error": "invalid_client"})
        elif form.get("code") not in self.server.nonces_by_code:
            self.respond(400, {"error": "invalid_grant"})
        else:
            token = self.server.id_token(self.server.nonces_by_code.pop(form["code"]))
            self.respond(200, {"access_token": "unused", "token_type": "Bearer", "expires_in": 600, "id_token": token})

    def respond(self, status, document, location=None):
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", len(body))
        if location:
            self.send_header("location", location)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
