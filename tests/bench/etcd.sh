#!/usr/bin/env bash
# Compares Muster with etcd: three replicas of each on this machine, with the same disk and the same
# closed-loop clients, in short alternating rounds. Prints each round and the medians of the ratios,
# because absolute numbers depend on the machine. Also prints the CPU time per request of the three servers
# together and of the client, and draws the medians as a chart in target/etcd.svg (or CHART=path).
#
# Usage: tests/bench/etcd.sh [ROUNDS [SECONDS [CLIENTS…]]]
#        tests/bench/etcd.sh --kill [ROUNDS]
#          kills the leaders of both in turn with 16 clients, and prints the longest time without a response
# The leader is the first target, so that a single client sends no request to a follower.
# Needs etcd (in PATH, or ETCD=path; the published figures use 3.7), curl and python3; builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
etcd=${ETCD:-$(command -v etcd || true)}
[[ -n $etcd ]] || { echo "no etcd found: install etcd-server or set ETCD" >&2; exit 2; }
etcd_version=$("$etcd" --version | sed -n 's/^etcd Version: //p')
# shellcheck source=tests/bench/measure.sh
source "$(dirname "$0")/measure.sh"

kill=
if [[ ${1:-} == --kill ]]; then kill=yes && shift; fi
rounds=${1:-3}
seconds=${2:-6}
shift $(($# > 2 ? 2 : $#))
clients=("${@:-1 64 256}")
read -r -a clients <<<"${clients[*]}"
chart=${CHART:-target/etcd.svg}

etcd_targets=() etcd_peers=()
for n in 0 1 2; do
  etcd_targets+=("127.0.0.1:$((port + 40 + n))")
  etcd_peers+=("e$n=http://127.0.0.1:$((port + 50 + n))")
done
start_etcd() {
  local client=http://${etcd_targets[$1]} peer=${etcd_peers[$1]#*=}
  "$etcd" --name "e$1" --data-dir "$work/e$1" --log-level error \
    --listen-client-urls "$client" --advertise-client-urls "$client" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
    --initial-cluster "$(IFS=,; echo "${etcd_peers[*]}")" --initial-cluster-token bench >>"$work/e$1.log" 2>&1 &
  pids[e$1]=$!
}

start_muster() { start_replica "$1"; }

for n in 0 1 2; do start_etcd "$n" && start_muster "$n"; done
wait_ready
activate_license

# Prints the number of the leader.
etcd_leader() {
  local n status
  for n in 0 1 2; do
    status=$(curl -sf -m 2 -d '{}' "http://${etcd_targets[n]}/v3/maintenance/status") || continue
    if [[ $(sed -n 's/.*"member_id":"\([0-9]*\)".*/\1/p' <<<"$status") == \
      $(sed -n 's/.*"leader":"\([0-9]*\)".*/\1/p' <<<"$status") ]]; then
      echo "$n" && return
    fi
  done
  return 1
}

# kill_round NAME COMMAND…: runs a load, kills the leader, and prints the longest time without a
# response in ms.
kill_round() {
  local name=$1 load leader
  shift
  "$@" >"$work/$name.json" 2>/dev/null &
  load=$!
  sleep 3
  until leader=$("${name}_leader"); do sleep 0.1; done
  stop "${name:0:1}$leader"
  wait "$load" || true
  "start_$name" "$leader"
  # The next round needs a quorum without the next leader.
  sleep 3
  field silence_ms <"$work/$name.json"
}

if [[ $kill ]]; then
  load=(--json --clients 16 --seconds 8)
  : >"$work/etcd.all" && : >"$work/muster.all"
  printf '%-6s | %14s | %14s\n' round 'etcd silent ms' 'muster silent ms'
  for round in $(seq "$rounds"); do
    kill_round etcd "$muster" bench etcd "${load[@]}" --target "${etcd_targets[@]}" >>"$work/etcd.all"
    kill_round muster "$muster" bench heartbeat "${load[@]}" --clusters 100 \
      --target "${muster_targets[@]}" >>"$work/muster.all"
    printf '%-6s | %14.0f | %14.0f\n' "$round" "$(tail -n 1 "$work/etcd.all")" \
      "$(tail -n 1 "$work/muster.all")"
  done
  worst() { sort -g | tail -n 1; }
  printf 'median | %14.0f | %14.0f\n' "$(median <"$work/etcd.all")" "$(median <"$work/muster.all")"
  printf 'worst  | %14.0f | %14.0f\n' "$(worst <"$work/etcd.all")" "$(worst <"$work/muster.all")"
  exit
fi

# print_row CLIENTS ROUND: prints a line with six figures of each system and three ratios.
print_row() {
  awk -v clients="$1" -v round="$2" '{
    printf "%-7s %-6s |", clients, round
    for (at = 0; at <= 6; at += 6) printf " %7.0f %6.2f %6.2f %7.1f %6.1f |", $(at + 1), $(at + 2), $(at + 3), $(at + 4), $(at + 5)
    printf " %5.2f %5.2f %5.2f%s\n", $13, $14, $15, $6 + $12 ? "  (" $6 + $12 " errors)" : ""
  }'
}

echo 'Latencies are in ms; "servers" and "client" are microseconds of CPU time per request.'
printf '%-14s | %-36s | %-36s | %s\n' '' "etcd $etcd_version" Muster 'Muster / etcd'
columns=$(printf '%7s %6s %6s %7s %6s' rate/s p50 p99 servers client)
printf '%-7s %-6s | %s | %s | %5s %5s %5s\n' clients round "$columns" "$columns" rate p50 p99
for c in "${clients[@]}"; do
  : >"$work/rounds"
  for round in $(seq "$rounds"); do
    measure etcd etcd "$c" "$seconds"
    measure muster heartbeat "$c" "$seconds"
    paste -d ' ' "$work/etcd.round" "$work/muster.round" | awk '{print $0, $7 / $1, $8 / $2, $9 / $3}' |
      tee -a "$work/rounds" | print_row "$c" "$round"
  done
  medians=$(for column in {1..15}; do cut -d ' ' -f "$column" "$work/rounds" | median; done | xargs)
  print_row "$c" median <<<"$medians"
  awk -v clients="$c" '{print clients, $1, $3, $7, $9}' <<<"$medians" >>"$work/medians"
done
python3 tests/bench/chart.py "$etcd_version" <"$work/medians" | install -D -m 644 /dev/stdin "$chart"
echo "chart: $chart"
