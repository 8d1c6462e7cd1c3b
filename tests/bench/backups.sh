#!/usr/bin/env bash
# Measures what backups cost a replica with a long history: one backup, and a new leader's start among 10 backups.
# The rest of that leader's first hour is one more backup. 800,000 audit records are 400 days of 1,000 logins.
# For 300 simulated clusters, the fleet has 2,000 users and 200,000 changes of access. The backups are encrypted,
# and go to a local S3 server.
#
# Usage: tests/bench/backups.sh [RECORDS [CLUSTERS]]
# Needs curl and tests/s3/install; builds the profile `release` (or uses MUSTER=path), and the tests.
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

records=${1:-800000}
clusters=${2:-300}
s3=127.0.0.1:$((port + 40))
export AWS_ENDPOINT_URL=http://$s3 AWS_ALLOW_HTTP=true AWS_ACCESS_KEY_ID=made-up AWS_SECRET_ACCESS_KEY=made-up
export MUSTER_ADDRESS=grpc://127.0.0.1:$port MUSTER_TOKEN_FILE=$work/token
echo a-root-token-of-the-bench-0123456789 >"$work/token"
od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$work/backup-key"

BYTES_FILE=$work/transfers target/python/moto/bin/python tests/s3/serve.py --port "${s3#*:}" >"$work/s3.log" 2>&1 &
pids[s3]=$!
wait_for s3 curl -sf -o /dev/null -X PUT -H 'content-length: 0' "http://$s3/backups"

LICENSE_KEY=$license ENTERPRISE_SECRET=bench ACTIVATE_AUTH=true AUTH_ROOT_TOKEN=$(cat "$work/token") start_alone 0
wait_ready
agents=("$muster" bench agents --token-file "$work/token" --target "$MUSTER_ADDRESS" --warm-up 0)
retry "${agents[@]}" --clients 1 --seconds 1
"${agents[@]}" --clients "$clusters" --users $((clusters * 20 / 3)) --seconds 20 >/dev/null 2>&1 || true
"$muster" snapshot save "$work/young.snap" >/dev/null 2>&1
stop m0
rm -r "$work/m0"
SNAPSHOT=$work/young.snap TOKEN=$(cat "$work/token") RECORDS=$records OUT=$work/old.snap \
  ${TEST_PROGRAM:-cargo test --quiet --test it --} --ignored backup::large::add_history >/dev/null

start() {
  log_level=info start_alone 0 --backup-to s3://backups/muster --backup-schedule '0 0 29 2 *' \
    --backup-key-file "$work/backup-key" "$@"
  wait_ready
}

cpu_ticks() {
  awk '{print $14 + $15}' "/proc/${pids[m0]}/stat"
}

# Waits until the S3 server has transferred nothing for a while, and the replica is idle.
settle() {
  local seen='' ticks=-100
  while [ "$seen" != "$(cat "$work/transfers" 2>/dev/null || true)" ] || (($(cpu_ticks) - ticks > 60)); do
    seen=$(cat "$work/transfers" 2>/dev/null || true) ticks=$(cpu_ticks)
    sleep 6
  done
}

# Forgets the peak of memory and the transfers so far.
begin() {
  echo 5 >"/proc/${pids[m0]}/clear_refs"
  : >"$work/transfers"
  ticks_before=$(cpu_ticks)
}

report() {
  settle
  awk -v what="$1" -v cpu="$(($(cpu_ticks) - ticks_before))" -v hz="$(getconf CLK_TCK)" -v peak="$(memory_kib m0 VmHWM)" \
    -v files="$(memory_kib m0 RssFile)" '{bytes[$1] += $2} END {
      printf "%-12s %6.1f %9d %13d %12.1f %14.1f\n", what, cpu / hz, peak / 1024, files / 1024, bytes["up"] / 1e6, bytes["down"] / 1e6
    }' "$work/transfers"
}

start --restore "$work/old.snap"
retry "$muster" restore confirm --yes
for _ in {1..10}; do
  "$muster" backup create --rpc-timeout 10m >/dev/null 2>&1
done
sleep 35
settle

printf '%-12s %6s %9s %13s %12s %14s\n' '' 'CPU s' 'peak MiB' 'of it program' 'uploaded MB' 'downloaded MB'
stop m0
: >"$work/transfers"
ticks_before=0
start
report 'new leader'

begin
"$muster" backup create --rpc-timeout 10m >/dev/null 2>&1
report 'one backup'
