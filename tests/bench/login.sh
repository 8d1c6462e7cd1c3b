#!/usr/bin/env bash
# Compares logins and refreshes at three replicas on this machine with the machine's rate of RS256 signatures.
#
# Usage: tests/bench/login.sh [CLIENTS [SECONDS]]
# Builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

clients=${1:-10} seconds=${2:-10}
providers=("http://127.0.0.1:$((port + 25))" "http://127.0.0.1:$((port + 26))" "http://127.0.0.1:$((port + 27))")
echo "a data key of the bench with enough bytes" >"$work/data-key"
IDP_CONFIG="issuer: ${providers[0]}" IDP_CONNECTORS='[{id: mock, name: Mock, type: mockCallback, jsonConfig: "{}"}]' \
  start_with_auth --data-key-file "$work/data-key" --allow-mock-connectors

run() {
  "$muster" bench login --token-file "$work/token" --connector mock --target "${targets[0]}" \
    --provider "${providers[@]}" "$@"
}
retry run --clients 3 --seconds 1 --warm-up 0
run --json --clients "$clients" --seconds "$seconds"
