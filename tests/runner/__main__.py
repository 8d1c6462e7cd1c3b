"""Runs tests for tests/run: each with a time limit, and with an entry in the report if it fails."""

import argparse
import contextlib
import os
import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

import report
import rust
import scratch
from execution import Executor, Test

SCRIPT_LIMIT_SECONDS = 1800
# So many failures have a common cause, and each may take minutes.
FAILURES_MAX = 25


def run_rust_tests(executor: Executor, tests: list[Test]) -> bool:
    # Most tests wait for processes, so two run on each core.
    threads = int(os.environ.get("RUST_TEST_THREADS") or 2 * (os.cpu_count() or 1))
    passed = 0
    failed = 0
    with ThreadPoolExecutor(threads) as pool:
        running = {pool.submit(executor.run, test): test for test in tests}
        for done in as_completed(running):
            if executor.stopping.is_set() or failed == FAILURES_MAX:
                executor.stopping.set()
                pool.shutdown(cancel_futures=True)
                break

            test = running[done]
            attempts = done.result()
            report.record(test, attempts)
            report.record_duration(test, attempts)
            for attempt in attempts:
                if attempt.has_passed:
                    print(f"ok {attempt.seconds:6.1f} s  {test.name}", flush=True)
                else:
                    print(f"FAILED {test.name}\n{attempt.output}", flush=True)
            if attempts[-1].has_passed:
                passed += 1
            else:
                failed += 1

    counts = f"{passed} of {len(tests)} tests in Rust passed, and {failed} failed"
    print(counts)
    report.add("summary", f"{counts}\n")
    return passed > 0 and passed == len(tests)


def run_script(executor: Executor, test: Test) -> bool:
    attempts = executor.run(test)
    report.record(test, attempts)
    return attempts[-1].has_passed


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/runner", description=__doc__)
    modes = parser.add_subparsers(dest="mode", required=True)

    rust_mode = modes.add_parser("rust", help="the Rust tests of suites")
    rust_mode.add_argument("--only", default="", metavar="REGEX", help="select tests by their names")
    rust_mode.add_argument("--built", type=Path, metavar="FILE", help="the messages of a build, instead of building")
    rust_mode.add_argument("suites", nargs="+")

    script_mode = modes.add_parser("script", help="a suite that is one command")
    script_mode.add_argument("--limit", type=float, default=SCRIPT_LIMIT_SECONDS, metavar="SECONDS")
    script_mode.add_argument("--may-repeat", action="store_true")
    script_mode.add_argument("--in-memory", action="store_true", help="keep temporary files off the disk")
    script_mode.add_argument("name")
    script_mode.add_argument("command", nargs=argparse.REMAINDER)
    return parser.parse_args()


def main() -> int:
    arguments = parse_arguments()
    executor = Executor()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: executor.stopping.set())

    if arguments.mode == "rust":
        messages = arguments.built.read_text() if arguments.built else rust.build()
        tests = rust.find(rust.test_binaries(messages), arguments.suites)
        tests = [test for test in tests if re.search(arguments.only, test.name)]
        with scratch.temporary_files_in_memory():
            has_passed = run_rust_tests(executor, tests)
    else:
        test = Test(arguments.name, arguments.command, arguments.limit, arguments.may_repeat, prints_progress=True)
        with scratch.temporary_files_in_memory() if arguments.in_memory else contextlib.nullcontext():
            has_passed = run_script(executor, test)
    return 0 if has_passed else 1


sys.exit(main())
