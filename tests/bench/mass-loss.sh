#!/usr/bin/env bash
# Stops a tenth of the clusters of three replicas on this machine at once, while 4 clients send heartbeats.
# Prints how soon Slack and PagerDuty learn the names of the critical ones, how many messages they get, the
# latency of heartbeats before and during the loss, and the memory. Fails if a lost cluster is not named.
#
# Usage: tests/bench/mass-loss.sh [CLUSTERS [CRITICAL [GRACE_SECONDS]]]
# A cluster is LOST after 10 grace periods. With the default of 60 seconds, a run takes 12 minutes. A shorter
# period also shortens the times of notifications.
# Needs curl and python3; builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

clusters=${1:-100000}
critical=${2:-$((clusters / 100))}
grace=${3:-60}
stopped=$((clusters / 10))
# Until LOST, and for the first messages about it.
window=$((10 * grace + 20))
receiver=http://127.0.0.1:$((port + 40))

has_no_pending() { [[ -z $("$muster" cluster list --state pending --limit 1 -o name) ]]; }

is_delivered() {
  local metrics
  metrics=$(curl -sf "http://127.0.0.1:[$((port + 10))-$((port + 12))]/metrics")
  ! grep -q '^muster_notification_queue [1-9]' <<<"$metrics"
}

# Registers this number of clusters, and sends heartbeats until each of them has sent one.
register() {
  "$muster" bench heartbeat --clients 256 --clusters "$1" --seconds 3600 --target "${targets[@]}" \
    >"$work/load.log" 2>&1 &
  pids[load]=$!
  wait_for load grep -qs registered "$work/load.log"
  wait_for load has_no_pending
  stop load
  rm "$work/load.log"
}

# Prints the latencies of heartbeats and the memory. With more clusters, their heartbeats could be so far apart that
# they look like restarts.
measure() {
  "$muster" bench heartbeat --clients 4 --clusters 20 --seconds "$1" --target "${targets[@]}" | tail -n 2
  for n in 0 1 2; do
    awk -v n="$n" '/VmHWM/ {peak = $2} /VmRSS/ {printf "replica %d: %d MB resident, at most %d MB\n", n, $2 / 1024, peak / 1024}' \
      "/proc/${pids[m$n]}/status"
  done
}

od -An -N16 -tx1 /dev/urandom | tr -d ' ' >"$work/key"
for n in 0 1 2; do start_replica "$n" --heartbeat-grace "${grace}s" --data-key-file "$work/key"; done
wait_ready
python3 tests/bench/receiver.py serve $((port + 40)) >"$work/messages" 2>"$work/receiver.log" &
pids[receiver]=$!

activate_license

"$muster" receiver create slack chat "$receiver/slack" >/dev/null
"$muster" receiver create pagerduty pager "$receiver/pagerduty" --routing-key-file "$work/key" \
  --min-severity critical >/dev/null

# They stay HEALTHY, as their next heartbeat is due in an hour.
register $((clusters - stopped))
echo 'heartbeats in 60 s without a loss'
measure 60
"$muster" cluster update --text bench- --tier test --yes >/dev/null

# With this interval, they become LATE only after the attributes are set.
register "$stopped"
"$muster" cluster update --selector '!tier' --region stopping --interval "$((3 * grace))s" --yes >/dev/null
first=$("$muster" cluster list --region stopping --limit 1 -o name)
seq -f "${first%-*}-%.0f" 0 $((stopped / critical)) $((stopped - 1)) |
  xargs "$muster" cluster update --tier production --yes >/dev/null
printf '\nheartbeats in %d s in which %d of %d clusters become LATE, MISSING and LOST\n' "$window" "$stopped" "$clusters"
measure "$window"
wait_for receiver is_delivered

echo
"$muster" cluster events --type ClusterUnknown --last 0 -o json >"$work/events"
python3 tests/bench/receiver.py report "$work/messages" "$work/events" "$stopped"
