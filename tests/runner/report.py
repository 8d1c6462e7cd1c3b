"""Adds failed and flaky tests, and the durations of tests, to the report that tests/steps.sh prints at the end."""

import os
import re
from pathlib import Path

from execution import Attempt, Test

MESSAGE_LINES = 20
LINE_CHARACTERS = 400

PANIC = re.compile(r"^thread '.* panicked at ")
AFTER_PANIC = re.compile(r"^(note: run with|stack backtrace:|---- log of|failures:)")
# Suites in other languages name their failed tests like this.
FAILED_TEST = re.compile(r"^(FAILED|ERROR)\b")


def message(output: str) -> list[str]:
    """The first panic of a Rust test. For other output, the names of failed tests and the last lines."""
    lines = [line[:LINE_CHARACTERS] for line in output.splitlines() if line.strip()]
    start = next((number for number, line in enumerate(lines) if PANIC.match(line)), None)
    if start is None:
        named = [line for line in lines[:-MESSAGE_LINES] if FAILED_TEST.match(line)]
        return named + lines[-MESSAGE_LINES:]

    panic = []
    for line in lines[start : start + MESSAGE_LINES]:
        if AFTER_PANIC.match(line):
            break
        panic.append(line)
    return panic


def add(section: str, text: str) -> None:
    folder = os.environ.get("MUSTER_TEST_REPORT")
    if folder:
        with Path(folder, section).open("a") as file:
            file.write(text)


def record(test: Test, attempts: list[Attempt]) -> None:
    failures = [attempt for attempt in attempts if not attempt.has_passed]
    if not failures:
        return

    section = "flaky" if attempts[-1].has_passed else "failed"
    details = "".join(f"    {line}\n" for line in message(failures[-1].output))
    add(section, f"{test.name}\n{details}")


def record_duration(test: Test, attempts: list[Attempt]) -> None:
    seconds = sum(attempt.seconds for attempt in attempts)
    add("durations", f"{seconds:6.1f} s  {test.name}\n")
