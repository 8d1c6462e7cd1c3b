"""Finds the tests of the Rust workspace. Each of them runs in a process of its own."""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from execution import Test

ROOT = Path(__file__).resolve().parents[2]
LIMIT_SECONDS = 600
SMOKE = "tests/it/smoke.txt"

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


def rows(path: str) -> list[list[str]]:
    """The words of each line of a list, without comments and blank lines."""
    lines = (ROOT / path).read_text().splitlines()
    return [line.split() for line in lines if line.strip() and not line.startswith("#")]


class Suites:
    """Assigns each test to exactly one suite."""

    def __init__(self) -> None:
        self.smoke = {name for (name,) in rows(SMOKE)}
        self.integration = rows("tests/it/suites.txt")
        self.long_units = rows("tests/unit-long.txt")

    def of(self, binary: Binary, name: str) -> str:
        if binary.target != "it":
            for target, *prefix in self.long_units:
                if binary.target == target and name.startswith("".join(prefix)):
                    return "unit-long"
            return "unit"

        if name in self.smoke:
            return "smoke"
        for suite, start in self.integration:
            if name.startswith(start):
                return suite
        return "integration"

    def check_smoke_list(self, names: set[str]) -> None:
        """Otherwise a renamed test would leave the quick run unnoticed."""
        unknown = sorted(self.smoke - names)
        if unknown:
            sys.exit(f"{SMOKE} lists tests that do not exist: {', '.join(unknown)}")


def find(binaries: list[Binary], suites: list[str]) -> list[Test]:
    """The tests of these suites. The short ones come last, so that no processor waits at the end."""
    short: list[Test] = []
    long: list[Test] = []
    assignment = Suites()
    for binary in binaries:
        names = binary.listed() - binary.listed("--ignored")
        if binary.target == "it":
            assignment.check_smoke_list(names)

        for name in sorted(names):
            suite = assignment.of(binary, name)
            if suite not in suites:
                continue
            test = Test(
                name=f"{binary.target} {name}",
                # With one thread, the test would run in the main thread, which lacks its name.
                command=[binary.path, "--exact", name, "--nocapture", "--test-threads=2"],
                limit_seconds=LIMIT_SECONDS,
                may_repeat=binary.target == "it" and not name.startswith(NEVER_REPEATED),
                folder=binary.package_folder,
                variables={"CARGO_MANIFEST_DIR": str(binary.package_folder)},
            )
            if suite == "unit":
                short.append(test)
            else:
                long.append(test)
    return long + short
