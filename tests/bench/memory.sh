#!/usr/bin/env bash
# Prints the memory per cluster of a leader, compared with a previous release that has the same state.
#
# Both releases start from the same snapshot, so that neither has log entries in memory, whose number does not
# depend on that of the clusters. The previous release may be a debug build.
#
# Usage: tests/bench/memory.sh PREVIOUS-BINARY [CLUSTERS]
# Needs curl; builds the release binary (or uses MUSTER=path).
set -euo pipefail
previous=$(realpath "${1:?usage: tests/bench/memory.sh PREVIOUS-BINARY [CLUSTERS]}")
cd "$(dirname "$0")/../.."

clusters=${2:-1000000}
muster=${MUSTER:-target/release/muster}
[[ ${MUSTER:-} ]] || cargo build --release --bin muster

work=$(mktemp -d "${BENCH_DIR:-$PWD/target}/memory.XXXXXX")
pids=()
stop() {
  { kill -9 "${pids[@]}" && wait; } 2>/dev/null || true
  pids=()
}
trap 'stop; rm -rf "$work"' EXIT

# Ports below the ephemeral range.
port=$((20000 + RANDOM % 8000))
peers=m0=127.0.0.1:$((port + 30)),m1=127.0.0.1:$((port + 31)),m2=127.0.0.1:$((port + 32))

# start BINARY NUMBER DATA [FLAG...]
start() {
  MUSTER_BOOTSTRAP_TOKEN=bench "$1" serve --name "m$2" --data "$work/$3" --grpc-listen "127.0.0.1:$((port + $2))" \
    --ops-listen "127.0.0.1:$((port + 10 + $2))" --peer-listen "127.0.0.1:$((port + 30 + $2))" \
    --license-public-key "$work/license.pub" --log-level warn,muster::fleet::schedule=debug "${@:4}" >"$work/m$2.log" 2>&1 &
  pids[$2]=$!
}

# await NUMBER COMMAND...
await() {
  until "${@:2}"; do
    kill -0 "${pids[$1]}" || { cat "$work/m$1.log" >&2; exit 1; }
    sleep 0.2
  done
}

ready() {
  await "$1" curl -sf -o /dev/null "http://127.0.0.1:$((port + 10 + $1))/readyz"
}

# In KiB, without the program itself. The allocator returns free memory after a few seconds.
resident() {
  sleep 15
  awk '/RssAnon/ {print $2}' "/proc/${pids[0]}/status"
}

"$muster" license keygen --out "$work/license" --bits 2048 >/dev/null 2>&1
# With a voter of the previous release, the state keeps its format. That voter need not run.
binaries=("$muster" "$muster" "$previous")
for n in 0 1 2; do start "${binaries[n]}" "$n" "m$n" --initial-cluster "$peers"; done
for n in 0 1 2; do ready "$n"; done
kill "${pids[2]}"
wait "${pids[2]}"
unset 'pids[2]'
export PACH_CONFIG=$work/pachctl.json
"$muster" connect "grpc://127.0.0.1:$port" >/dev/null 2>&1
"$muster" license issue --key "$work/license.key" --expires 2099-01-31 |
  "$muster" license activate --no-register >/dev/null 2>&1
"$muster" bench heartbeat --clients 256 --seconds 3 --clusters "$clusters" --target "127.0.0.1:$port" >/dev/null
"$muster" snapshot save "$work/snapshot" >/dev/null
stop
"$previous" snapshot restore "$work/snapshot" --data "$work/previous" --name m0 >/dev/null
cp -a "$work/previous" "$work/current"

start "$previous" 0 previous
ready 0
before=$(resident)
stop
start "$muster" 0 current
await 0 grep -q "evaluated all clusters" "$work/m0.log"
after=$(resident)
printf 'previous release: %d MB, this one: %d MB, difference: %d bytes per cluster\n' \
  $((before / 1024)) $((after / 1024)) $(((after - before) * 1024 / clusters))
"$muster" status 2>/dev/null | grep '^clusters' || true
