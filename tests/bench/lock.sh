#!/usr/bin/env bash
# Measures the time from the lock of a user until all agents have confirmed it, with three replicas on this machine.
# Each agent has a connection of its own, and confirms without asking a pachd.
#
# Usage: tests/bench/lock.sh [AGENTS [SECONDS]]
# Builds the release binary (or uses MUSTER=path).
set -euo pipefail
cd "$(dirname "$0")/../.."

agents=${1:-1000} seconds=${2:-20}
muster=${MUSTER:-target/release/muster}
[[ ${MUSTER:-} ]] || cargo build --release --bin muster

# Data on a real disk: on tmpfs a sync costs nothing.
work=$(mktemp -d "${BENCH_DIR:-$PWD/target}/lock-bench.XXXXXX")
pids=()
finish() {
  kill -9 "${pids[@]}" 2>/dev/null || true
  wait 2>/dev/null || true
  rm -rf "$work"
}
trap 'finish 2>/dev/null' EXIT

# Ports below the ephemeral range.
port=$((20000 + RANDOM % 8000))
peers=m0=127.0.0.1:$((port + 10)),m1=127.0.0.1:$((port + 11)),m2=127.0.0.1:$((port + 12))

umask 077
"$muster" license keygen --out "$work/license" --bits 2048 >/dev/null 2>&1
license=$("$muster" license issue --key "$work/license.key" --expires "$(date -d '+30 days' +%F)")
token=a-root-token-of-the-bench-0123456789
echo "$token" >"$work/token"
for n in 0 1 2; do
  LICENSE_KEY=$license ENTERPRISE_SECRET=bench ACTIVATE_AUTH=true AUTH_ROOT_TOKEN=$token MUSTER_BOOTSTRAP_TOKEN=bench \
    "$muster" serve --data "$work/m$n" --name "m$n" --initial-cluster "$peers" \
    --grpc-listen "127.0.0.1:$((port + n))" --peer-listen "127.0.0.1:$((port + 10 + n))" \
    --ops-listen "127.0.0.1:$((port + 20 + n))" --identity-listen "127.0.0.1:$((port + 30 + n))" \
    --login-listen "127.0.0.1:$((port + 40 + n))" \
    --license-public-key "$work/license.pub" --log-level warn >"$work/m$n.log" 2>&1 &
  pids+=($!)
done

run() {
  "$muster" bench lock --token-file "$work/token" \
    --target "127.0.0.1:$port" "127.0.0.1:$((port + 1))" "127.0.0.1:$((port + 2))" "$@"
}
for try in $(seq 100); do
  if run --clients 1 --seconds 1 >"$work/try.log" 2>&1; then break; fi
  [[ $try -lt 100 ]] || { cat "$work/try.log" "$work"/m*.log >&2; exit 1; }
  sleep 0.2
done
run --clients "$agents" --connections "$agents" --seconds "$seconds"
