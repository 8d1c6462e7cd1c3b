"""Measures the operations of tests/bench/everyday.sh, and compares their costs in fleets of several sizes.

Usage: everyday.py add-wide-cluster MUSTER PORT DIRECTORY
       everyday.py populate MUSTER USERS PORT DIRECTORY
       everyday.py measure MUSTER SERVER-PID PORT DIRECTORY > CLUSTERS.json
       everyday.py report CLUSTERS.json…
"""

import base64
import http.client
import itertools
import json
import resource
import shlex
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import urlencode, urljoin, urlsplit

# Each operation runs once in each round, and the median counts. A slow one runs only once.
ROUNDS = 3
REPEATED_SECONDS_MAX = 1.0
BUDGET_SECONDS = 0.2
BUDGET_CLUSTERS = 300
# Shorter times, and smaller differences in growth, are mostly noise.
SIGNIFICANT_SECONDS = 0.02
GROWTH_TOLERANCE = 1.3
INCIDENT_WAIT_SECONDS = 60
RECEIVERS = 20
# In the cluster `wide`, one group of so many people has a role on so many repos.
WIDE_MEMBERS = 2000
WIDE_REPOS = 500
PROXY_SECRET = "a-secret-of-the-proxy-0123456789"
REDIRECT = "http://127.0.0.1:1/callback"

# In the operations, each word such as $CLUSTER is replaced by a value of `prepare`, and $ROUND by the round's number.
FULL_ACCESS_EXPORTS = ["muster access list --all", "muster access list --all -o csv", "GET /console/review.csv"]
COMMANDS = [
    "--version",
    "status",
    "status -o json",
    "doctor",
    "whoami",
    "cluster list",
    *(f"cluster list -o {output}" for output in ("wide", "json", "yaml", "name", "csv")),
    "cluster list --unhealthy",
    "cluster list --selector bench-team=0",
    "cluster list --text nowhere",
    "cluster describe $CLUSTER",
    "cluster events",
    "cluster report",
    "cluster report $CLUSTER",
    "cluster update $CLUSTER --region r$ROUND --yes",
    "cluster update --selector bench-team --tier staging --dry-run",
    "cluster label $CLUSTER round=$ROUND --yes",
    "cluster enrollment-token list",
    "incident list",
    "incident describe $INCIDENT",
    "incident ack $INCIDENT",
    "silence create work --selector bench-team=1 --for 1h --yes",
    "silence list",
    "silence describe work",
    "silence delete work --yes",
    "receiver list",
    "policy list",
    "policy describe bench-team-0",
    "policy create all --all --group bench-team-0 --role repoReader --dry-run",
    "policy create one --cluster $CLUSTER --group bench-team-0 --role repoWriter --yes",
    "policy delete one --yes",
    "user list",
    "user describe $USER",
    "user lock $USER --wait 0s",
    "user list-locks",
    "user describe-lock $USER --wait 0s",
    "user unlock $USER --wait 0s",
    "user session list",
    "access describe $USER",
    "access list $USER",
    "access list group:bench-team-0",
    "access list --cluster $CLUSTER",
    "access list --findings",
    "access list --role clusterAdmin",
    "access list --project default",
    "access list $USER --since 1h",
    "access list --cluster $CLUSTER --at $NOW",
    "access list --cluster wide",
    "access list --cluster wide --repo wide/repo-250 --members",
    "access list --cluster wide --repo wide/repo-250 --members --at $NOW",
    "access token list",
    "user release $LOCKED --dry-run",
    "connector list",
    "directory list",
    "audit list",
    "audit list --resource nowhere",
    "audit list --principal user:nobody@company.example",
    "audit list --outcome refused",
    "license describe",
    "license list-clusters",
    "replica list",
    "export",
    "diff -f $DIRECTORY/same.json",
    "apply -f $DIRECTORY/changed-$ROUND.json --yes",
    "diff -f $DIRECTORY/export.yaml",
    "apply -f $DIRECTORY/export.yaml --yes",
]
CALLS = [
    "Replica/Status {}",
    "Replica/Group {}",
    "Replica/Doctor {}",
    "Fleet/Summary {}",
    "Fleet/List {}",
    'Fleet/List {"filter": {"text": "nowhere"}}',
    'Fleet/Describe {"id": "$CLUSTER"}',
    "Fleet/Events {}",
    "Fleet/Report {}",
    'Fleet/SetAttributes {"filter": {"ids": ["$CLUSTER"]}, "region": "j$ROUND"}',
    "Fleet/ListSilences {}",
    "Incident/List {}",
    'Incident/Describe {"id": "$INCIDENT"}',
    "Notification/List {}",
    "Management/ListPolicies {}",
    'Management/ListPolicies {"name": "bench-team-0"}',
    "Management/ListUsers {}",
    'Management/DescribeUser {"user": "$USER"}',
    "Management/ListLocks {}",
    'Management/DescribeLock {"user": "$LOCKED"}',
    'Management/ListRemainingAccess {"user": "$LOCKED"}',
    'Management/GetAccess {"principal": "user:$USER"}',
    "Management/GetOwnAccess {}",
    "Management/ListAccess {}",
    'Management/ListAccess {"principals": ["user:$USER"]}',
    'Management/ListAccess {"findingsOnly": true}',
    'Management/ListAccess {"filter": {"ids": ["wide"]}}',
    "Management/ListTokens {}",
    "Management/GetLicenseDelivery {}",
    "Audit/List {}",
    'Audit/List {"resource": "nowhere"}',
]
PAGES = [
    "",
    "/your-clusters",
    "/clusters",
    "/clusters?text=nowhere",
    "/clusters.csv",
    "/clusters/report",
    "/clusters/report.csv",
    "/cluster?id=$CLUSTER",
    "/incidents",
    "/incidents/$INCIDENT",
    "/events",
    "/events.csv",
    "/maintenance",
    "/notifications",
    "/enrollment",
    "/policies",
    "/policies/policy?name=bench-team-0",
    "/policies/edit?policy=bench-team-0",
    "/policies/access?principal=$USER",
    "/review",
    "/review?findings=1",
    "/review?text=wide&members=1",
    "/review?principal=$USER",
    "/users",
    "/users/user?user=$USER",
    "/locks",
    "/locks/user?user=$LOCKED",
    "/identity",
    "/access",
    "/sessions",
    "/replicas",
    "/license",
    "/backups",
    "/checklist",
    "/audit",
    "/audit?resource=nowhere",
    "/audit?principal=nobody",
    "/audit.csv?resource=nowhere",
    "/docs",
]
OPERATIONS = [
    *(f"muster {command}" for command in COMMANDS),
    *(f"POST {call}" for call in CALLS),
    "GET /metrics",
    *(f"GET /console{page}" for page in PAGES),
    *FULL_ACCESS_EXPORTS,
]
# These commands have done their work, but report a finding: a difference, or simulated agents that neither confirm
# a lock nor say when they have read the roles. After the restore, the clock is also behind the group's time for a
# while.
FINDING_CODES = {"diff": 1} | dict.fromkeys(
    [
        "status",
        "replica list",
        "doctor",
        "user lock",
        "user unlock",
        "user describe-lock",
        "user release",
        "access list",
    ],
    7,
)


class RequestFailed(Exception):
    pass


@dataclass
class Cost:
    client_seconds: float
    server_seconds: float
    output_bytes: int

    @property
    def seconds(self) -> float:
        return self.client_seconds + self.server_seconds


class Client:
    """Is signed in to one replica, whose ports are those of common.sh."""

    def __init__(self, muster: str, port: int, token: str) -> None:
        self.muster = muster
        self.token = token
        self.probes = f"http://127.0.0.1:{port + 10}"
        self.web = f"http://127.0.0.1:{port + 20}"
        self.browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())

    def sign_in(self) -> None:
        link = self.command("console --no-browser").decode()
        self.get("/console" + link.split("/console", 1)[1].split()[0])

    def run(self, operation: str) -> bytes:
        kind, rest = operation.split(" ", 1)
        kinds: dict[str, Callable[[str], bytes]] = {"muster": self.command, "POST": self.call, "GET": self.get}
        return kinds[kind](rest)

    def command(self, arguments: str) -> bytes:
        done = subprocess.run(
            [self.muster, *shlex.split(arguments)], stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        findings = [code for start, code in FINDING_CODES.items() if arguments.startswith(start)]
        if done.returncode not in [0, *findings]:
            raise RequestFailed(f"muster {arguments}: exit code {done.returncode}: {done.stderr.decode()}")
        return done.stdout

    def call(self, call: str) -> bytes:
        method, body = call.split(" ", 1)
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.web}/api/muster.v1.{method}", body.encode(), headers)
        return read(urllib.request.build_opener(), request)

    def get(self, path: str) -> bytes:
        origin = self.probes if path == "/metrics" else self.web
        return read(self.browser, urllib.request.Request(origin + path))


def read(opener: urllib.request.OpenerDirector, request: urllib.request.Request) -> bytes:
    try:
        with opener.open(request) as response:
            if "/sign-in" in response.url:
                raise RequestFailed(f"{request.full_url}: not signed in")
            return bytes(response.read())
    except urllib.error.HTTPError as error:
        raise RequestFailed(f"{request.full_url}: {error}: {error.read(300)!r}") from error


def populate(client: Client, users: int, port: int, directory: Path) -> None:
    """Adds receivers, and gives each user of the simulated fleet an account."""
    for number in range(RECEIVERS):
        scope = f"--selector bench-team={number} --min-severity critical"
        client.command(f"receiver create webhook team-{number} http://127.0.0.1:1 {scope}")

    issuer = f"http://127.0.0.1:{port + 25}"
    proxy = {"emailHeader": "X-Remote-User", "proxySecret": PROXY_SECRET}
    documents = {
        "idp set-config": {"issuer": issuer},
        "connector create": {"id": "company", "name": "Company", "type": "authproxy", "config": proxy},
        "idp create-client": {"id": "app", "name": "App", "secret": "a secret", "redirect_uris": [REDIRECT]},
    }
    for command, document in documents.items():
        (directory / "document.json").write_text(json.dumps(document))
        client.command(f"{command} --config {shlex.quote(str(directory / 'document.json'))}")

    connection = http.client.HTTPConnection("127.0.0.1", port + 25)
    for number in range(users):
        create_account(connection, issuer, f"bench.user{number}@company.example")


def field(number: int, value: str | bytes) -> bytes:
    """A string or a message of less than 128 bytes as a field of protobuf."""
    data = value.encode() if isinstance(value, str) else value
    return bytes([number << 3 | 2, len(data)]) + data


def add_wide_cluster(client: Client) -> None:
    agent = {"id": "wide", "secret": "the-secret-of-the-agent-of-wide"}
    enrollment = {"id": "wide", "address": "grpc://127.0.0.1:1", "agentSecret": agent["secret"]}
    client.call(f"Management/Enroll {json.dumps(enrollment)}")
    client.call(f"Agent/Sync {json.dumps(agent | {'report': {}})}")

    # Each part is a message `AccessFacts`.
    entry = field(1, "group:everybody") + field(2, "repoReader")
    repos = [field(1, field(1, "wide") + field(2, f"repo-{n:03}") + field(3, entry)) for n in range(WIDE_REPOS)]
    users = sorted(f"user:bench.user{n}@company.example" for n in range(WIDE_MEMBERS))
    members = [field(2, field(1, user) + field(2, "group:everybody")) for user in users]
    parts = [b"".join(part) for part in itertools.batched(repos + members, 250, strict=False)]
    for index, facts in enumerate(parts):
        part = {"digest": 1, "index": index, "isLast": index == len(parts) - 1}
        client.call(f"Agent/SubmitAccess {json.dumps(agent | part | {'facts': base64.b64encode(facts).decode()})}")


def create_account(connection: http.client.HTTPConnection, issuer: str, address: str) -> None:
    """Signs in as far as the authorization code."""
    query = {"client_id": "app", "redirect_uri": REDIRECT, "response_type": "code", "scope": "openid email"}
    url = f"{issuer}/auth?{urlencode(query)}"
    cookies: list[str] = []
    while not url.startswith(REDIRECT):
        parts = urlsplit(url)
        headers = {"Cookie": "; ".join(cookies), "X-Remote-User": address, "X-Proxy-Secret": PROXY_SECRET}
        connection.request("GET", f"{parts.path}?{parts.query}", headers=headers)
        response = connection.getresponse()
        page = response.read()
        location = response.getheader("Location")
        if location is None:
            raise RequestFailed(f"{address} cannot sign in: {page!r}")
        cookies += [cookie.partition(";")[0] for cookie in response.headers.get_all("Set-Cookie", [])]
        url = urljoin(url, location)


def prepare(client: Client, directory: Path) -> dict[str, str]:
    """Creates what the operations refer to, and returns the values of their placeholders."""
    # The agents of the first clusters start first, so these have sent a heartbeat.
    clusters = sorted(
        client.command("cluster list --text bench- -o name").decode().split(), key=lambda name: (len(name), name)
    )
    cluster = clusters[0]
    incident = wait_for_incident(client)

    locked = "bench.user1@company.example"
    client.command(f"user lock {locked} --wait 0s")

    (directory / "export.yaml").write_bytes(client.command("export"))
    (directory / "same.json").write_text(json.dumps({"clusters": {clusters[1]: {"region": "eu"}}}))
    for number in range(ROUNDS):
        changed = {"clusters": {cluster: {"labels": {"applied": str(number)}}}}
        (directory / f"changed-{number}.json").write_text(json.dumps(changed))

    client.sign_in()
    return {
        "$CLUSTER": cluster,
        "$INCIDENT": incident,
        "$USER": "bench.user0@company.example",
        "$LOCKED": locked,
        "$NOW": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "$DIRECTORY": shlex.quote(str(directory)),
    }


def wait_for_incident(client: Client) -> str:
    deadline = time.monotonic() + INCIDENT_WAIT_SECONDS
    while time.monotonic() < deadline:
        incidents = json.loads(client.call("Incident/List {}"))["incidents"]
        # The others, such as that of the restore, end by themselves.
        for incident in incidents:
            if "license" in incident["message"]:
                return str(incident["id"])
        time.sleep(0.5)
    raise RequestFailed("no incident was opened")


def process_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns on Linux. The times in /proc have steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def children_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def cost_of(client: Client, server: int, operation: str) -> Cost:
    """Only the command line counts as a client: the cost of an HTTP request in Python says nothing about Muster."""
    client_before = children_seconds()
    server_before = process_seconds(server)
    output = client.run(operation)
    return Cost(children_seconds() - client_before, process_seconds(server) - server_before, len(output))


def measure(client: Client, server: int, directory: Path) -> None:
    values = prepare(client, directory)
    samples: dict[str, list[Cost]] = {operation: [] for operation in OPERATIONS}
    failures = []
    for number in range(ROUNDS):
        values["$ROUND"] = str(number)
        for operation, costs in samples.items():
            if costs and costs[0].seconds > REPEATED_SECONDS_MAX and not is_paired(operation):
                continue
            filled = operation
            for placeholder, value in values.items():
                filled = filled.replace(placeholder, value)
            try:
                costs.append(cost_of(client, server, filled))
            except RequestFailed as failure:
                failures.append(str(failure))
        if failures:
            raise RequestFailed("\n".join(failures))

    medians = {name: sorted(costs, key=lambda it: it.seconds)[len(costs) // 2] for name, costs in samples.items()}
    json.dump({name: asdict(cost) for name, cost in medians.items()}, sys.stdout)


def is_paired(operation: str) -> bool:
    """Whether the operation makes a change that another one undoes, so that both must run in each round."""
    return any(verb in operation.split() for verb in ("create", "delete", "lock", "unlock"))


def report(files: list[Path]) -> None:
    fleets = {
        int(file.stem): {name: Cost(**cost) for name, cost in json.loads(file.read_text()).items()} for file in files
    }
    smallest = min(fleets)
    largest = max(fleets)

    print("".join(f"{f'{size} clusters':>28}" for size in fleets) + f"{'growth of':>15}")
    print(f"{'client s':>9}{'server s':>9}{'bytes':>10}" * len(fleets) + f"{'time':>7}{'output':>8}  operation")
    marked = 0
    for operation in OPERATIONS:
        costs = [fleet[operation] for fleet in fleets.values()]
        columns = "".join(f"{it.client_seconds:9.3f}{it.server_seconds:9.3f}{it.output_bytes:10}" for it in costs)
        small = fleets[smallest][operation]
        large = fleets[largest][operation]
        time_growth = large.seconds / small.seconds
        output_growth = max(large.output_bytes, 1) / max(small.output_bytes, 1)

        marks = []
        is_budgeted = BUDGET_CLUSTERS in fleets and operation not in FULL_ACCESS_EXPORTS
        if is_budgeted and fleets[BUDGET_CLUSTERS][operation].seconds > BUDGET_SECONDS:
            marks.append("SLOW")
        allowed_growth = max(output_growth, largest / smallest) * GROWTH_TOLERANCE
        if large.seconds > SIGNIFICANT_SECONDS and time_growth > allowed_growth:
            marks.append("GROWS")
        marked += bool(marks)
        print(f"{columns}{time_growth:7.1f}{output_growth:8.1f}  {' '.join([operation, *marks])}")

    print(f"\n{marked} of {len(OPERATIONS)} operations are marked.")
    print(f"SLOW: more than {BUDGET_SECONDS} s with {BUDGET_CLUSTERS} clusters, except for full exports of access.")
    print("GROWS: the time grows faster than both the output and the fleet.")


def main() -> None:
    match sys.argv[1:]:
        case ["add-wide-cluster", muster, port, directory]:
            token = Path(directory, "token").read_text().strip()
            add_wide_cluster(Client(muster, int(port), token))
        case ["populate", muster, users, port, directory]:
            token = Path(directory, "token").read_text().strip()
            populate(Client(muster, int(port), token), int(users), int(port), Path(directory))
        case ["measure", muster, server, port, directory]:
            token = Path(directory, "token").read_text().strip()
            try:
                measure(Client(muster, int(port), token), int(server), Path(directory))
            except RequestFailed as failure:
                sys.exit(str(failure))
        case ["report", *files] if files:
            report([Path(file) for file in files])
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
