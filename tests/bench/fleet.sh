#!/usr/bin/env bash
# Measures what each of three replicas needs for a managed fleet: memory, the share of a processor, and disk writes,
# which it extrapolates to a day. The agents are simulated, and all connections use TLS.
#
# Usage: tests/bench/fleet.sh [CLUSTERS [SECONDS]]
# Needs curl; builds the profile `dist` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

clusters=${1:-300} seconds=${2:-600}
# The agents start one after the other within a minute.
warm_up=70

# usage N: the CPU time of the replica in ticks, and the bytes that it has written to the disk.
usage() {
  awk 'NR == 1 {ticks = $14 + $15} $1 == "write_bytes:" {print ticks, $2}' "/proc/${pids[m$1]}"/{stat,io}
}

use_tls
# shellcheck disable=SC2119 # Without flags.
start_with_auth
wait_ready

agents=("$muster" bench agents --token-file "$work/token" --ca "$ca" --target "${targets[@]/#/grpcs://}")
retry "${agents[@]}" --clients 1 --warm-up 0 --seconds 1
"${agents[@]}" --clients "$clusters" --connections "$clusters" --warm-up "$warm_up" --seconds "$((seconds + 1))" \
  >"$work/load.log" 2>&1 &
pids[load]=$!
wait_for load grep -qs '^enrolled' "$work/load.log"

sleep "$warm_up"
for n in 0 1 2; do before[n]=$(usage "$n"); done
sleep "$seconds"

printf '%-7s %12s %8s %14s %17s\n' replica 'resident MiB' 'peak MiB' '% of processor' 'written GB a day'
for n in 0 1 2; do
  echo "m$n $(memory_kib "m$n" VmRSS) $(memory_kib "m$n" VmHWM) ${before[n]} $(usage "$n")" |
    awk -v seconds="$seconds" -v hz="$(getconf CLK_TCK)" '{
      printf "%-7s %12d %8d %14.1f %17.1f\n", $1, $2 / 1024, $3 / 1024, 100 * ($6 - $4) / hz / seconds, ($7 - $5) * 86400 / seconds / 1e9
    }'
done

wait "${pids[load]}"
unset 'pids[load]'
cat "$work/load.log"
