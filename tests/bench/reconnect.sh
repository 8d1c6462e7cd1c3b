#!/usr/bin/env bash
# Reconnects a fleet to three replicas on this machine, as after a network outage: each cluster opens its own TLS
# connection, sends a heartbeat and keeps the connection. Prints the latencies, the failures and the memory per
# connection, without the kernel's memory for sockets. Meanwhile, one client that is already connected to each replica
# sends heartbeats. Fails if a heartbeat fails, if there is an election, or if a replica is not ready.
#
# All clusters have one address, as behind a NAT. The replicas have the default settings, except that this address
# is not exempt from their limits. Each replica has its own load generator, which needs a third of the open files.
#
# Usage: tests/bench/reconnect.sh [CLUSTERS [SECONDS [HOLD_SECONDS]]]
# The default time for which the connections are kept includes a keepalive ping of the replicas.
# Needs curl; builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

clusters=${1:-20000} seconds=${2:-10} hold=${3:-25}
((clusters >= 3 && hold >= 2)) || { echo "this needs at least 3 clusters, and 2 seconds to hold them" >&2; exit 2; }

# Prints a line for each probe that fails or takes longer than Kubernetes waits by default.
watch_readiness() {
  local n
  while sleep 0.5; do
    for n in 0 1 2; do curl -sf -m 1 -o /dev/null "http://127.0.0.1:$((port + 10 + n))/readyz" || echo "m$n"; done
  done
}

use_tls
for n in 0 1 2; do start_replica "$n" --limit-loopback; done
wait_ready
activate_license

# Leaves time for the registration, and for the allocator to return the memory that it has needed.
start=$(($(date +%s) + 5 + clusters / 1000))
for n in 0 1 2; do
  "$muster" bench reconnect --clusters $(((clusters + n) / 3)) --seconds "$seconds" --hold "$hold" \
    --start-at "$(date -u -d "@$start" +%FT%TZ)" --ca "$ca" --target "grpcs://${targets[n]}" \
    >"$work/load$n.out" 2>"$work/load$n.log" &
  pids[load$n]=$!
done
for n in 0 1 2; do wait_for "load$n" grep -qs '^registered' "$work/load$n.log"; done
until (($(date +%s) >= start - 1)); do sleep 0.1; done
term=$(metric 0 muster_raft_term)
"$muster" bench heartbeat --clients 3 --clusters 3 --seconds "$((seconds > 0 ? seconds : 1))" --ca "$ca" \
  --target "${targets[@]/#/grpcs://}" >"$work/connected.out" 2>"$work/connected.log" &
pids[connected]=$!
watch_readiness >"$work/unready" &
pids[readiness]=$!
for n in 0 1 2; do before[n]=$(memory_kib "m$n" RssAnon); done

# Measured shortly before the first generator closes its connections.
wait_for load0 grep -qs '^holding' "$work"/load?.log
sleep $((hold - 1))
for n in 0 1 2; do after[n]=$(memory_kib "m$n" RssAnon); done

status=0
for n in 0 1 2; do
  wait "${pids[load$n]}" || status=1
  unset "pids[load$n]"
  printf 'replica %d, ' "$n"
  cat "$work/load$n.out"
  awk -v before="${before[n]}" -v after="${after[n]}" -v peak="$(memory_kib "m$n" VmHWM)" '/^holding/ && $2 {
    printf "%.1f KiB per connection; at most %d MiB resident\n", (after - before) / $2, peak / 1024
  }' "$work/load$n.log"
  echo "$(metric "$n" 'muster_tls_handshakes_total{listener="api",result="late"}') handshakes timed out at the replica"
  ((status == 0)) || tail -n 5 "$work/m$n.log" "$work/load$n.log" >&2
done

wait "${pids[connected]}" || status=1
unset 'pids[connected]'
printf 'already connected, '
cat "$work/connected.out"

elections=$(($(metric 0 muster_raft_term) - term))
unready=$(wc -l <"$work/unready")
echo "$elections elections, $unready failed readiness probes"
((elections == 0 && unready == 0)) || status=1
exit "$status"
