#!/usr/bin/env bash
# Measures the time from the lock of a user until all agents have confirmed it, with three replicas on this machine.
# Each agent has a connection of its own, and confirms without asking a pachd.
#
# Usage: tests/bench/lock.sh [AGENTS [SECONDS]]
# Builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

agents=${1:-1000} seconds=${2:-20}
# shellcheck disable=SC2119 # Without flags.
start_with_auth

run() { "$muster" bench lock --token-file "$work/token" --target "${targets[@]}" "$@"; }
retry run --clients 1 --seconds 1
run --json --clients "$agents" --connections "$agents" --seconds "$seconds"
