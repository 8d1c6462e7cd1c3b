#!/usr/bin/env bash
# Prints the compressed size and the response times of the console's pages, for fleets of several sizes
# in which about one cluster in a hundred is lost. One replica without auth answers one request at a time.
#
# Usage: tests/bench/console.sh [REQUESTS [CLUSTERS …]]
# Needs curl; builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

requests=${1:-200} sizes=("${@:2}")
((${#sizes[@]})) || sizes=(10 1000 100000)
console=http://127.0.0.1:$((port + 20))/console

# Registers clusters, and sets $lost to the ID of one that is lost.
register() {
  "$muster" bench heartbeat --seconds $((1 + $1 / 4000)) --warm-up 0 --clusters "$1" --target "127.0.0.1:$port" >/dev/null
  "$muster" cluster update --text bench- --region eu --interval 1h --yes >/dev/null
  # IDs end with a number, and this is the start of one in a hundred.
  local prefix
  prefix=$(curl -sf "$console/clusters" | grep -oE 'bench-[[:alnum:]-]+-' | sed -n 1p)$(($1 > 100 ? 42 : 4))
  "$muster" cluster update --text "$prefix" --tier production --interval 1s --yes >/dev/null
  lost=$prefix
  for _ in {1..120}; do
    [[ $(curl -sf "$console/clusters?state=lost") != *"$lost"* ]] || return 0
    sleep 0.5
  done
  echo "$lost did not become lost" >&2
  exit 1
}

# The time until the first byte is that of the server, which sends a page only when it is complete.
measure() {
  for ((n = 0; n < requests; n++)); do
    curl -sSf -o /dev/null -H 'Accept-Encoding: gzip' -w '%{time_starttransfer} %{size_download}\n' "$console$3"
  done | sort -n | awk -v clusters="$1" -v page="$2" '
    { ms[NR] = $1 * 1000; if ($2 > bytes) bytes = $2 }
    END { printf "%8d  %-11s  %6.1f  %7.1f  %7.1f\n", clusters, page, bytes / 1000, ms[int((NR + 1) / 2)], ms[int((NR * 99 + 99) / 100)] }'
}

printf '%8s  %-11s  %6s  %7s  %7s\n' clusters page KB 'p50 ms' 'p99 ms'
for clusters in "${sizes[@]}"; do
  start_alone 0 --heartbeat-grace 1s
  wait_ready
  activate_license
  register "$clusters"
  measure "$clusters" overview ""
  measure "$clusters" clusters /clusters
  # Nothing matches, so all clusters are searched.
  measure "$clusters" search "/clusters?text=nowhere"
  measure "$clusters" cluster "/cluster?id=$lost"
  for page in incidents events maintenance enrollment policies locks license replicas; do
    measure "$clusters" $page /$page
  done
  stop m0
  rm -r "$work/m0"
done
