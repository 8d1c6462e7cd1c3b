#!/usr/bin/env bash
# Prints the processor time of each everyday command, JSON call and page of the console, for managed fleets of several
# sizes. For each 300 clusters there are 2,000 users, with their accounts, policies and access reports. There are also 20
# receivers, a group of 2,000 people with a role on 500 repos, and an audit log of 900,000 logins (or AUDIT_RECORDS=number). One replica with auth
# answers one request at a time. The simulated agents have stopped by then, so that their load is not counted.
# Fails if a request fails. Rows that are too slow or grow too fast are only marked, because times vary.
#
# Usage: tests/bench/everyday.sh [CLUSTERS …]
# Needs curl and Python; builds the profile `release` (or uses MUSTER=path), and the test program `it`.
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

sizes=("$@")
((${#sizes[@]})) || sizes=(300 3000)
# The agents start within a minute. With a lower AGENT_SECONDS, the later ones never report.
agent_seconds=${AGENT_SECONDS:-62}
token=a-root-token-of-the-bench-0123456789
echo "$token" >"$work/token"
export MUSTER_ADDRESS=grpc://127.0.0.1:$port MUSTER_TOKEN_FILE=$work/token
# A license that ends soon opens an incident.
license=$("$muster" license issue --key "$work/license.key" --expires "$(date -d '+5 days' +%F)")

# create_fleet CLUSTERS
create_fleet() {
  local agents=("$muster" bench agents --token-file "$work/token" --target "127.0.0.1:$port" --warm-up 0)
  retry "$muster" policy list
  # Its report is larger than a cluster's share of a large fleet, so it comes first.
  python3 tests/bench/everyday.py add-wide-cluster "$muster" "$port" "$work"
  "${agents[@]}" --clients "$1" --connections "$(($1 / 10 + 1))" --users "$(($1 * 2000 / 300))" \
    --seconds "$agent_seconds" >"$work/load.log" 2>&1 || { cat "$work/load.log" >&2; exit 1; }
  retry "$muster" cluster update --text bench- --region eu --yes
}

echo "a data key of the bench with enough bytes" >"$work/data-key"
# The long grace period keeps the fleet healthy after its agents have stopped.
flags=(--heartbeat-grace 30m --data-key-file "$work/data-key" --no-rate-limits --trusted-proxy 127.0.0.1)

# Restores the replica from its own snapshot, with a year of logins in its audit log.
fill_audit_log() {
  "$muster" snapshot save "$work/young.snap" >/dev/null 2>&1
  stop m0
  rm -r "$work/m0"
  SNAPSHOT=$work/young.snap TOKEN=$token RECORDS=${AUDIT_RECORDS:-900000} OUT=$work/old.snap \
    ${TEST_PROGRAM:-cargo test --quiet --test it --} --ignored backup::large::add_history >/dev/null
  start_alone 0 "${flags[@]}" --restore "$work/old.snap"
  wait_ready
  retry "$muster" restore confirm --yes
  rm "$work"/{young,old}.snap
}

results=()
for clusters in "${sizes[@]}"; do
  echo "measuring $clusters clusters" >&2
  LICENSE_KEY=$license ENTERPRISE_SECRET=bench ACTIVATE_AUTH=true AUTH_ROOT_TOKEN=$token \
    start_alone 0 "${flags[@]}"
  wait_ready
  create_fleet "$clusters"
  python3 tests/bench/everyday.py populate "$muster" "$((clusters * 2000 / 300))" "$port" "$work"
  fill_audit_log

  results+=("$work/$clusters.json")
  python3 tests/bench/everyday.py measure "$muster" "${pids[m0]}" "$port" "$work" >"${results[-1]}"
  stop m0
  rm -r "$work/m0"
done
python3 tests/bench/everyday.py report "${results[@]}"
