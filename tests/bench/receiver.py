"""The receivers of mass-loss.sh.

receiver.py serve PORT: accepts one message per second on each path, as Slack does, and prints it as a line of JSON.
receiver.py report MESSAGES EVENTS COUNT: compares these lines with the events of COUNT lost clusters.
"""

import collections
import datetime
import http.server
import json
import pathlib
import re
import sys
import threading
import time

CLUSTER = re.compile(r"bench-[0-9a-f]+-\d+")


def serve(port):
    accepted = collections.defaultdict(float)
    output = threading.Lock()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            time.sleep(max(0, accepted[self.path] + 1 - time.time()))
            accepted[self.path] = time.time()
            with output:
                print(json.dumps({"time": accepted[self.path], "path": self.path, "body": body}), flush=True)
            self.send_response(200)
            self.end_headers()

    http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


def named_as_lost(body):
    if "payload" in body:
        lines = body["payload"]["custom_details"]["all"]
    else:
        lines = [line for block in body.get("blocks", [])[1:] for line in block["text"]["text"].splitlines()]
    return [
        name
        for line in lines
        if re.search(r"critical\] unknown|critical\] cluster \S+ is unknown", line)
        for name in CLUSTER.findall(line)
    ]


def report(messages, events, count):
    lost = {it["subject"]: datetime.datetime.fromisoformat(it["time"]).timestamp() for it in events}
    critical = [it["subject"] for it in events if it["severity"] == "critical"]
    assert len(lost) == count, f"{len(lost)} clusters are LOST instead of {count}"
    span = max(lost.values()) - min(lost.values())
    print(f"{count} clusters became LOST within {span:.1f} s, {len(critical)} of them critical")
    for path, expected in (("/slack", lost), ("/pagerduty", critical)):
        own = [it for it in messages if it["path"] == path]
        named = {name: it["time"] for it in reversed(own) for name in named_as_lost(it["body"])}
        assert set(named) == set(expected), f"{path} got {len(named)} names instead of {len(expected)}"
        urgent, every = (max(named[name] - lost[name] for name in names) for names in (critical, expected))
        print(f"{path[1:]}: {len(own)} messages; longest time from LOST until a cluster is named:", end=" ")
        print(f"{urgent:.1f} s if critical, {every:.1f} s of all {len(named)}")
    print(f"pages: {len({it['body']['dedup_key'] for it in messages if it['path'] == '/pagerduty'})}")


def main():
    if sys.argv[1] == "serve":
        serve(int(sys.argv[2]))
    else:
        messages, events = (pathlib.Path(it).read_text() for it in sys.argv[2:4])
        report([json.loads(it) for it in messages.splitlines()], json.loads(events)["events"], int(sys.argv[4]))


if __name__ == "__main__":
    main()
