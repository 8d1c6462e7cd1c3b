#!/usr/bin/env bash
# Registers a million clusters with three replicas on this machine, and prints the memory and disk usage
# of each replica. Then kills all replicas and prints the time until they are ready again, and their peak
# memory. Then transfers leadership under load, and prints the latencies and the time until the health of all
# clusters is evaluated.
#
# Usage: tests/bench/million.sh [CLUSTERS]
# Needs curl; builds the binary (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

clusters=${1:-1000000}
log_level=warn,muster_monitoring::schedule=debug,muster_cluster::driver=info

print_usage() {
  for n in 0 1 2; do
    printf 'replica %s: %d MB resident, at most %d MB since its start, %d MB on disk\n' "$n" \
      $(($(memory_kib "m$n" VmRSS) / 1024)) $(($(memory_kib "m$n" VmHWM) / 1024)) "$(du -sm "$work/m$n" | cut -f1)"
  done
}

for n in 0 1 2; do start_replica "$n"; done
wait_ready
activate_license

begun=$SECONDS
"$muster" bench heartbeat --clients 64 --seconds 3 --clusters "$clusters" --target "${targets[@]}"
printf 'registered, with heartbeats, in %d s\n' $((SECONDS - begun))
print_usage

stop m0 m1 m2
killed=$(date +%s%N)
for n in 0 1 2; do start_replica "$n"; done
wait_ready
printf 'all replicas ready again %d ms after the kill\n' $((($(date +%s%N) - killed) / 1000000))
print_usage
"$muster" bench heartbeat --clients 64 --seconds 3 --clusters 1000 --target "${targets[@]}"
print_usage

# The time of the last log line with this text, in milliseconds.
logged_at() {
  date +%s%3N -d "$(grep -h "$1" "$work"/m?.log | sort | tail -n 1 | cut -d' ' -f1)"
}

load=("$muster" bench heartbeat --clients 8 --seconds 6 --clusters 1000 --target "${targets[@]}")
for round in 1 2 3; do
  printf '\nround %d without a leader change\n' "$round"
  "${load[@]}"
  printf 'round %d with a leader change\n' "$round"
  (sleep 3 && "$muster" replica transfer-leader >/dev/null) &
  "${load[@]}"
  wait $!
  printf 'all clusters evaluated %d ms after the election\n' \
    $(($(logged_at "evaluated all clusters") - $(logged_at "role=Leader")))
done
