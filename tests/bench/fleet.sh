#!/usr/bin/env bash
# Measures what each of three replicas needs for a managed fleet: memory, the share of a processor, log entries,
# traffic between the replicas, and disk writes, which it extrapolates to a day. The agents are simulated, and all connections use TLS.
# For each 300 clusters there are 2,000 users, with their policies and access reports.
# Nothing else should write to the disk of target/ (or of BENCH_DIR=path).
#
# Usage: tests/bench/fleet.sh [CLUSTERS [SECONDS]]
# The limit of open files must exceed CLUSTERS.
# SECONDS should be a multiple of the heartbeat interval: a minute, or a second for each 50 clusters if that is longer.
# Needs curl; builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

clusters=${1:-300} seconds=${2:-600}
# The agents start one after the other within one heartbeat interval, so that their heartbeats are spread evenly.
warm_up=$((clusters / 50 > 60 ? clusters / 50 : 60))
# The last agents need this long for their first reports.
settling=10
# The agents must run until the measurement has ended.
overlap=3

# cpu_ticks N
cpu_ticks() {
  awk '{print $14 + $15}' "/proc/${pids[m$1]}/stat"
}

# What reaches the device, with the journal. The counter of a process can be many times too high.
written_bytes() {
  awk '{printf "%.0f\n", $7 * 512}' "/sys/dev/block/$(findmnt -rno MAJ:MIN -T "$work")/stat"
}

# What all replicas have sent to each other.
sent_bytes() {
  for n in 0 1 2; do
    curl -sf "http://127.0.0.1:$((port + 10 + n))/metrics"
  done | awk '/^muster_peer_sent_bytes_total/ {sum += $NF} END {printf "%.0f\n", sum}'
}

use_tls
# shellcheck disable=SC2119 # Without flags.
start_with_auth
wait_ready

agents=("$muster" bench agents --token-file "$work/token" --ca "$ca" --target "${targets[@]/#/grpcs://}")
retry "${agents[@]}" --clients 1 --warm-up 0 --seconds 1
"${agents[@]}" --json --clients "$clusters" --connections "$clusters" --users "$((clusters * 2000 / 300))" \
  --warm-up "$warm_up" --seconds "$((settling + seconds + overlap))" >"$work/load.log" 2>&1 &
pids[load]=$!
wait_for load grep -qs '^enrolled' "$work/load.log"

sleep "$((warm_up + settling))"
for n in 0 1 2; do before[n]=$(cpu_ticks "$n"); done
written_before=$(written_bytes)
sent_before=$(sent_bytes)
entries_before=$(metric 0 muster_raft_applied_index)
sleep "$seconds"

printf '%-7s %12s %8s %14s\n' replica 'resident MiB' 'peak MiB' '% of processor'
for n in 0 1 2; do
  echo "m$n $(memory_kib "m$n" VmRSS) $(memory_kib "m$n" VmHWM) $(($(cpu_ticks "$n") - before[n]))" |
    awk -v ticks="$((seconds * $(getconf CLK_TCK)))" '{printf "%-7s %12d %8d %14.1f\n", $1, $2 / 1024, $3 / 1024, 100 * $4 / ticks}'
done
echo "each replica writes $((($(written_bytes) - written_before) * 86400 / seconds / 3 / 1000000)) MB a day"
echo "the replicas send each other $((($(sent_bytes) - sent_before) / seconds)) bytes a second"
echo "the log grows by $((($(metric 0 muster_raft_applied_index) - entries_before) * 60 / seconds)) entries a minute"

result=0
wait "${pids[load]}" || result=$?
unset 'pids[load]'
cat "$work/load.log"
exit "$result"
