#!/usr/bin/env bash
# Compares the rate and the p99 of heartbeats, and the CPU time of three replicas for each, with a previous release, in alternating rounds.
# Each round starts a new group of each release, and both get their load from the same client.
#
# Usage: tests/bench/cpu.sh PREVIOUS-BINARY [ROUNDS [SECONDS]]
# Needs curl; builds the profile `release` (or uses MUSTER=path). Build the previous release with the same profile.
set -euo pipefail
previous=$(realpath "${1:?usage: tests/bench/cpu.sh PREVIOUS-BINARY [ROUNDS [SECONDS]]}")
# shellcheck source=tests/bench/measure.sh
source "$(dirname "$0")/measure.sh"

rounds=${2:-5}
seconds=${3:-6}
client_counts=(1 64 256)

# measure_release LABEL BINARY: adds a round to the files $work/LABEL.FIGURE.CLIENTS.
measure_release() {
  local label=$1 binary=$2 n clients
  for n in 0 1 2; do muster=$binary start_replica "$n"; done
  wait_ready
  activate_license

  for clients in "${client_counts[@]}"; do
    measure muster heartbeat "$clients" "$seconds"
    cut -d ' ' -f 4 "$work/muster.round" >>"$work/$label.cpu.$clients"
    cut -d ' ' -f 1 "$work/muster.round" >>"$work/$label.rate.$clients"
    cut -d ' ' -f 3 "$work/muster.round" >>"$work/$label.p99.$clients"
  done

  stop m0 m1 m2
  rm -r "$work"/m[012]
}

for _ in $(seq "$rounds"); do
  measure_release previous "$previous"
  measure_release current "$muster"
done

# print_table FIGURE TITLE
print_table() {
  local clients before after ratios
  printf '\n%s\n%7s %8s %8s %6s  %s\n' "$2" clients previous current ratio 'ratio of each round'
  for clients in "${client_counts[@]}"; do
    before=$work/previous.$1.$clients after=$work/current.$1.$clients
    ratios=$(paste "$before" "$after" | awk '{printf "%.2f\n", $2 / $1}')
    printf '%7d %8.1f %8.1f %6.2f  %s\n' "$clients" "$(median <"$before")" "$(median <"$after")" \
      "$(median <<<"$ratios")" "$(xargs <<<"$ratios")"
  done
}

echo 'The figures are medians, and the ratios divide this release by the previous one.'
print_table rate 'heartbeats per second'
print_table p99 'p99 in milliseconds'
print_table cpu 'microseconds of CPU time per heartbeat'
