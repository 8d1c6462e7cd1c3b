"""Tests SCIM with the independent scim2-tester, and the limits in docs/guides/remove-access.md.

scim.py MUSTER [unittest's arguments]
"""

import json
import sys
import unittest
from urllib.parse import quote

import httpx2
from scim2_client.engines.httpx2 import SyncSCIMClient
from scim2_tester import Status, check_server
from scim_site import BASE, MESSAGES, TOKEN, Client, Site, group, patch, user

MUSTER = sys.argv.pop(1)
RENAME = {"op": "replace", "path": "displayName", "value": "renamed"}


class Case(unittest.TestCase):
    """The tests of a class share one replica."""

    flags = ()

    @classmethod
    def setUpClass(cls):
        cls.site = cls.enterClassContext(Site(MUSTER, 1, cls.flags))
        cls.site.set_up()

    def setUp(self):
        self.client = Client(self.site.shared[0])

    def create(self, kind, resource):
        """Returns the path of the new resource."""
        return f"{kind}/{self.client.ok('POST', kind, resource)['id']}"

    def refused(self, status, method, path, body=None):
        response, error = self.client.send(method, path, body)
        # The server need not keep a connection whose request it has not read.
        self.client.connection.close()
        self.assertEqual(response.status, status, str(error)[:300])
        self.assertEqual(response.headers.get_content_type(), "application/scim+json")
        self.assertEqual((error["schemas"], error["status"]), ([MESSAGES + "Error"], str(status)))
        self.assertTrue(error["detail"])
        return response


class Protocol(Case):
    def test_everything_that_is_announced_passes_the_tester(self):
        headers = {"Authorization": f"Bearer {TOKEN}"}
        with httpx2.Client(base_url=self.site.url + BASE, headers=headers, timeout=60, trust_env=False) as http:
            results = check_server(SyncSCIMClient(http), seed=1)
        faults = [
            f"{it.status.name} {it.resource_type} {it.title}: {it.reason}"
            for it in results
            if it.status != Status.SUCCESS
        ]
        if faults:
            self.fail("\n".join([f"{len(faults)} of {len(results)} checks", *faults]))
        self.assertLessEqual({"User", "Group"}, {it.resource_type for it in results})
        print(f"scim2-tester: {len(results)} checks: ok")

    def test_the_shared_port_and_the_identity_port_serve_the_same(self):
        path = self.create("Users", user("ports"))
        stored = self.client.ok("GET", path)
        self.assertEqual(Client(self.site.identity[0]).ok("GET", path), stored)
        self.assertEqual(stored["meta"]["location"], f"{self.site.url}{BASE}/{path}")

    def test_a_failed_patch_changes_nothing(self):
        self.create("Users", user("taken"))
        ann = self.create("Users", user("ann", active=True))
        team = self.create("Groups", group("team", members=[{"value": ann.removeprefix("Users/")}]))
        deactivate = {"op": "replace", "path": "active", "value": False}
        empty = {"op": "remove", "path": "members"}
        for path, valid, invalid, status in [
            (ann, deactivate, {"op": "move", "path": "name"}, 400),
            (ann, deactivate, {"op": "replace", "path": "userName", "value": "TAKEN"}, 409),
            (team, empty, {"op": "remove", "path": "members[value eq"}, 400),
            (team, empty, RENAME | {"value": "x" * 17_000}, 400),
        ]:
            before = self.client.ok("GET", path)
            self.refused(status, "PATCH", path, patch(RENAME, valid, invalid))
            self.assertEqual(self.client.ok("GET", path), before)


class Limits(Case):
    def test_body(self):
        self.client.ok("POST", "Users", json.dumps(user("large")).encode().ljust(8 << 20))
        self.client.headers["Content-Length"] = str((8 << 20) + 1)
        self.refused(413, "POST", "Users", b"")

    def test_operations(self):
        path = self.create("Users", user("operations"))
        self.client.ok("PATCH", path, patch(*[RENAME] * 20_000))
        self.refused(413, "PATCH", path, patch(*[RENAME] * 20_001))

    def test_members(self):
        self.refused(413, "POST", "Groups", group("large", members=[{"value": str(n)} for n in range(100_001)]))

    def test_nesting(self):
        def nested(levels):
            return user(f"nested-{levels}", other=json.loads("[" * (levels - 1) + "]" * (levels - 1)))

        self.client.ok("POST", "Users", nested(127))
        self.refused(400, "POST", "Users", nested(129))

    def test_filters_and_paths(self):
        def long(size):
            return 'userName eq "'.ljust(size - 1, "x") + '"'

        def deep(levels):
            return "(" * levels + 'userName eq "x"' + ")" * levels

        path = self.create("Users", user("paths"))
        for within, beyond in [(long(4096), long(4097)), (deep(8), deep(9))]:
            self.client.ok("GET", f"Users?filter={quote(within)}")
            self.refused(400, "GET", f"Users?filter={quote(beyond)}")
            self.refused(400, "PATCH", path, patch({"op": "remove", "path": f"emails[{beyond}]"}))

    def test_stored_attributes(self):
        emails = [{"value": f"{n}@example.com"} for n in range(101)]
        self.client.ok("POST", "Users", user("addresses", emails=emails[:100]))
        self.refused(400, "POST", "Users", user("more-addresses", emails=emails))
        self.refused(400, "POST", "Users", user("long", displayName="x" * (16 << 10)))

    def test_pages(self):
        for n in range(101):
            self.create("Users", user(f"page-{n}"))
        self.assertEqual(len(self.client.ok("GET", "Users")["Resources"]), 100)
        self.assertEqual(self.client.ok("GET", "ServiceProviderConfig")["filter"]["maxResults"], 1000)


class Rates(Case):
    flags = ("--limit-loopback", "--rate-limit", "principal=20/10h")

    def test_requests(self):
        for _ in range(20):
            self.client.ok("GET", "Users")
        self.assertGreater(int(self.refused(429, "GET", "Users").headers["Retry-After"]), 0)


class WrongTokens(Case):
    flags = ("--limit-loopback", "--rate-limit", "sign-in=3/10h")

    def test_they_are_limited_but_do_not_block_a_known_provider_at_the_same_address(self):
        provider, self.client = self.client, Client(self.site.shared[0], "wrong")
        provider.ok("GET", "Users")
        for status in (401, 401, 401, 429):
            self.refused(status, "GET", "Users")
        provider.ok("GET", "Users")


class Secrets(Case):
    flags = ("--log-level", "trace")

    def test_passwords_and_the_token_reach_no_log_or_file(self):
        password, name = "a-password-that-must-vanish", "a-name-that-is-stored"
        ann = user(name, password=password)
        path = self.create("Users", ann)
        answers = [
            self.client.ok("PUT", path, ann),
            self.client.ok("PATCH", path, patch({"op": "replace", "path": "password", "value": password})),
            self.client.ok("PATCH", path, patch({"op": "replace", "value": {"password": password, "active": False}})),
            self.client.ok("GET", path),
        ]
        self.assertNotIn(password, str(answers))
        self.refused(409, "POST", "Users", ann)
        self.refused(400, "POST", "Users", json.dumps(ann).encode()[:-1])
        (self.site.folder / "exports").write_text(self.site.run("audit", "export") + self.site.run("export"))
        self.site.kill(0)

        def files_with(text):
            return [it for it in self.site.folder.rglob("*") if it.is_file() and text.encode() in it.read_bytes()]

        self.assertTrue(files_with(name), "the search cannot see what is stored")
        self.assertEqual(files_with(password), [])
        self.assertEqual(files_with(TOKEN), [])


if __name__ == "__main__":
    unittest.main(warnings="ignore")
