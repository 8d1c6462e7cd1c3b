"""Runs tests as processes with a time limit, and repeats those that may be repeated."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

# A test prints this line if its failure could mean a lost write, a stale read or unequal states.
NEVER_REPEAT = "this test checks consistency, and is never repeated"
# The time that a test gets to remove its servers and mounts.
CLEANUP_SECONDS = 10


@dataclass(frozen=True)
class Test:
    name: str
    command: list[str]
    limit_seconds: float
    may_repeat: bool
    folder: Path = Path()
    variables: dict[str, str] = field(default_factory=dict)
    prints_progress: bool = False


@dataclass(frozen=True)
class Attempt:
    has_passed: bool
    output: str
    seconds: float


class Executor:
    """Several threads can share it."""

    def __init__(self) -> None:
        self.stopping = threading.Event()

    def run(self, test: Test) -> list[Attempt]:
        """The last attempt is the result."""
        first = self.attempt(test)
        if first.has_passed or self.stopping.is_set():
            return [first]
        if not test.may_repeat or NEVER_REPEAT in first.output:
            return [first]
        if test.prints_progress:
            print("\n== once more", flush=True)
        return [first, self.attempt(test)]

    def attempt(self, test: Test) -> Attempt:
        begun = time.monotonic()
        # A pipe would stay open as long as any server of the test runs.
        with tempfile.TemporaryFile("a+", errors="replace") as log:
            process = subprocess.Popen(
                test.command,
                cwd=test.folder,
                env=os.environ | test.variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                # Not a session: Linux shares the processors equally among sessions, whatever `nice` says.
                process_group=0,
            )
            printed = 0

            def print_progress() -> None:
                nonlocal printed
                while test.prints_progress and (chunk := os.pread(log.fileno(), 65536, printed)):
                    printed += sys.stdout.buffer.write(chunk)
                    sys.stdout.buffer.flush()

            code = self.wait(process, begun + test.limit_seconds, print_progress)
            stop_group(process)
            if code is None and self.stopping.is_set():
                log.write("\ninterrupted\n")
            elif code is None:
                log.write(f"\nstopped at the time limit of {test.limit_seconds:g} s\n")
            log.seek(0)
            output = log.read()
            print_progress()

        return Attempt(code == 0, output, time.monotonic() - begun)

    def wait(self, process: subprocess.Popen[bytes], deadline: float, meanwhile: Callable[[], None]) -> int | None:
        """The exit code, or None if the process is still running."""
        while time.monotonic() < deadline and not self.stopping.is_set():
            with contextlib.suppress(subprocess.TimeoutExpired):
                return process.wait(timeout=0.5)
            meanwhile()
        return None


def stop_group(process: subprocess.Popen[bytes]) -> None:
    """Ends the process, and everything that it has left running."""
    with contextlib.suppress(ProcessLookupError, PermissionError, subprocess.TimeoutExpired):
        os.killpg(process.pid, signal.SIGTERM)
        process.wait(timeout=CLEANUP_SECONDS)
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
