#!/usr/bin/env bash
# Compares Muster with the limit of its transport: three servers that answer each heartbeat at once, without middleware or
# a log. Both get their load from the same client, in alternating rounds.
#
# Usage: tests/bench/limit.sh [ROUNDS [SECONDS]]
# Needs curl; builds the profile `dist`. With MUSTER=path, muster-instant-server must be in the same directory.
set -euo pipefail
# shellcheck source=tests/bench/measure.sh
source "$(dirname "$0")/measure.sh"
# Both packages are named, so that the libraries keep the features with which they were just built.
[[ ${MUSTER:-} ]] || cargo build --profile dist --package muster --package muster-instant-server

rounds=${1:-3}
seconds=${2:-6}

instant_targets=()
for n in 0 1 2; do
  instant_targets+=("127.0.0.1:$((port + 40 + n))")
  "$(dirname "$muster")/muster-instant-server" "${instant_targets[n]}" "$license" >"$work/i$n.log" 2>&1 &
  pids[i$n]=$!
  start_replica "$n"
done
wait_ready
activate_license

# These servers are all alike.
instant_leader() { echo 0; }

echo 'The figures are medians. CPU is the time of the three servers per heartbeat, in microseconds.'
printf '%7s | %8s %6s | %8s %6s | %s\n' clients limit/s CPU muster/s CPU 'share of the limit'
for clients in 1 64 256; do
  : >"$work/rounds"
  for _ in $(seq "$rounds"); do
    measure instant heartbeat "$clients" "$seconds"
    measure muster heartbeat "$clients" "$seconds"
    paste -d ' ' "$work/instant.round" "$work/muster.round" | awk '{print $1, $4, $7, $10, $7 / $1}' >>"$work/rounds"
  done
  for column in {1..5}; do cut -d ' ' -f "$column" "$work/rounds" | median; done | xargs |
    awk -v clients="$clients" '{printf "%7d | %8.0f %6.1f | %8.0f %6.1f | %.2f\n", clients, $1, $2, $3, $4, $5}'
done
