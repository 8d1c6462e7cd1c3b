#!/usr/bin/env bash
# Measures what limits heartbeats: a request that does nothing, at the same three replicas and with the same clients,
# and one bare sync of the disk. Also measures the heartbeats of one client at a follower.
# Prints the medians of short alternating rounds.
#
# Usage: tests/bench/limits.sh [ROUNDS [SECONDS]]
# Needs curl and python3; builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/measure.sh
source "$(dirname "$0")/measure.sh"

rounds=${1:-3}
seconds=${2:-3}

# The rate limits would refuse most requests without a token.
for n in 0 1 2; do start_replica "$n" --no-rate-limits; done
wait_ready
activate_license

# rate SUBCOMMAND CLIENTS TARGET…
rate() {
  "$muster" bench "$1" --json --clients "$2" --seconds "$seconds" --target "${@:3}" 2>/dev/null | field rate
}

# Like the log, it overwrites synced zeros, so that no metadata changes.
syncs_per_second() {
  python3 - "$work/sync" <<'END'
import os, sys, time

BLOCKS = 1000
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
os.write(file, bytes(512 * BLOCKS))
os.fsync(file)
started = time.monotonic()
for block in range(BLOCKS):
    os.pwrite(file, b"x" * 512, 512 * block)
    os.fdatasync(file)
print(BLOCKS / (time.monotonic() - started))
END
}

for _ in $(seq "$rounds"); do
  read -r -a ordered <<<"$(leader_first muster)"
  for clients in 1 64 256; do
    rate noop "$clients" "${ordered[@]}" >>"$work/noop-$clients.rates"
    rate heartbeat "$clients" "${ordered[@]}" >>"$work/heartbeat-$clients.rates"
  done
  rate heartbeat 1 "${ordered[1]}" >>"$work/follower-1.rates"
  syncs_per_second >>"$work/sync-1.rates"
done
for file in "$work"/*.rates; do
  printf '%-14s %8.0f per second\n' "$(basename "$file" .rates)" "$(median <"$file")"
done
