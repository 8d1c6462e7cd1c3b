"""Finds the tests of the Rust workspace. Each of them runs in a process of its own."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

from execution import Test

ROOT = Path(__file__).resolve().parents[2]
LIMIT_SECONDS = 600

# These tests of tests/it check for lost writes, stale reads or unequal states, or have no real processes.
NEVER_REPEATED = ("group::", "backup::", "cli::demo::demo_loses_", "management::convergence::", "project::")


@dataclass(frozen=True)
class Binary:
    target: str
    path: str
    package_folder: Path

    def listed(self, *arguments: str) -> set[str]:
        lines = subprocess.check_output([self.path, "--list", "--format=terse", *arguments], text=True).splitlines()
        return {line.removesuffix(": test") for line in lines if line.endswith(": test")}


def build() -> str:
    """Returns cargo's messages, which name the files that it has built."""
    command = ["cargo", "build", "--workspace", "--all-targets", "--message-format=json-render-diagnostics"]
    return subprocess.check_output(command, cwd=ROOT, text=True)


def test_binaries(messages: str) -> list[Binary]:
    binaries = []
    for line in messages.splitlines():
        built = json.loads(line)
        if built.get("executable") and built["profile"]["test"]:
            binaries.append(Binary(built["target"]["name"], built["executable"], Path(built["manifest_path"]).parent))
    return sorted(binaries, key=lambda binary: binary.target)


def suite_of(binary: Binary, name: str) -> str:
    if binary.target != "it":
        return "unit"
    for line in (ROOT / "tests/it/suites.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            suite, prefix = line.split()
            if name.startswith(prefix):
                return suite
    return "integration"


def find(binaries: list[Binary], suites: list[str]) -> list[Test]:
    """The tests of these suites. The short ones come last, so that no processor waits at the end."""
    short: list[Test] = []
    long: list[Test] = []
    for binary in binaries:
        for name in sorted(binary.listed() - binary.listed("--ignored")):
            suite = suite_of(binary, name)
            if suite not in suites:
                continue
            test = Test(
                name=f"{binary.target} {name}",
                # With one thread, the test would run in the main thread, which lacks its name.
                command=[binary.path, "--exact", name, "--nocapture", "--test-threads=2"],
                limit_seconds=LIMIT_SECONDS,
                may_repeat=suite != "unit" and not name.startswith(NEVER_REPEATED),
                folder=binary.package_folder,
                variables={"CARGO_MANIFEST_DIR": str(binary.package_folder)},
            )
            if suite == "unit":
                short.append(test)
            else:
                long.append(test)
    return long + short
