#!/usr/bin/env bash
# The setup that the benchmarks source: the binary, a directory, a license key, and functions for three replicas.
# Builds the profile `release`, unless MUSTER names a binary. At the exit, the processes in `pids` are killed.
# shellcheck disable=SC2034 # The benchmarks use these variables.

[[ ${MUSTER:-} != */* ]] || MUSTER=$(realpath "$MUSTER")
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
muster=${MUSTER:-${CARGO_TARGET_DIR:-target}/release/muster}
[[ ${MUSTER:-} ]] || cargo build --release --package muster --bin muster

# Data on a real disk: on tmpfs a sync costs nothing.
umask 077
mkdir -p "${BENCH_DIR:-target}"
work=$(mktemp -d "${BENCH_DIR:-$PWD/target}/$(basename "$0" .sh)-bench.XXXXXX")
export PACH_CONFIG=$work/pachctl.json

# By name. The output of a process is in $work/NAME.log.
declare -A pids=()

# stop NAME…
stop() {
  local name
  for name; do kill -9 "${pids[$name]}" || true; done
  for name; do
    wait "${pids[$name]}" || true
    unset "pids[$name]"
  done
} 2>/dev/null
trap 'stop "${!pids[@]}"; rm -rf "$work"' EXIT

# Below the ephemeral range. Replica N has the API at port + N, probes at + 10, logins at + 20, the identity provider
# at + 25, and peers at + 30. The ports from + 40 are free.
port=$((20000 + RANDOM % 8000))
targets=("127.0.0.1:$port" "127.0.0.1:$((port + 1))" "127.0.0.1:$((port + 2))")
peers=m0=127.0.0.1:$((port + 30)),m1=127.0.0.1:$((port + 31)),m2=127.0.0.1:$((port + 32))

"$muster" license keygen --out "$work/license" --bits 2048 >/dev/null 2>&1
license=$("$muster" license issue --key "$work/license.key" --expires "$(date -d '+1 year' +%F)")

# start_alone N [FLAG…]: starts the process mN without peers.
start_alone() {
  local n=$1
  "$muster" serve --data "$work/m$n" --name "m$n" --grpc-listen "127.0.0.1:$((port + n))" \
    --ops-listen "127.0.0.1:$((port + 10 + n))" --login-listen "127.0.0.1:$((port + 20 + n))" \
    --identity-listen "127.0.0.1:$((port + 25 + n))" --peer-listen "127.0.0.1:$((port + 30 + n))" \
    --license-public-key "$work/license.pub" --log-level "${log_level:-warn}" "${@:2}" >>"$work/m$n.log" 2>&1 &
  pids[m$n]=$!
}

# Makes the replicas that start afterwards use TLS, for clients and peers. Clients must trust the file $ca.
use_tls() {
  "$muster" tls init --out "$work/tls" --replica m0=127.0.0.1 --replica m1=127.0.0.1 --replica m2=127.0.0.1 >/dev/null 2>&1
  ca=$work/tls/api-ca.crt
}

# start_replica N [FLAG…]: starts the process mN as one of three replicas.
start_replica() {
  local tls=$work/tls/m$1 flags=("${@:2}")
  if [[ ${ca:-} ]]; then
    flags+=(--tls-cert "$tls/api.crt" --tls-key "$tls/api.key")
    flags+=(--peer-ca "$tls/peer-ca.crt" --peer-cert "$tls/peer.crt" --peer-key "$tls/peer.key")
  fi
  MUSTER_BOOTSTRAP_TOKEN=bench start_alone "$1" --initial-cluster "$peers" "${flags[@]}"
}

# start_with_auth [FLAG…]: starts three replicas that activate the license and auth. The root token is in $work/token.
start_with_auth() {
  local n token=a-root-token-of-the-bench-0123456789
  echo "$token" >"$work/token"
  for n in 0 1 2; do
    LICENSE_KEY=$license ENTERPRISE_SECRET=bench ACTIVATE_AUTH=true AUTH_ROOT_TOKEN=$token start_replica "$n" "$@"
  done
}

# wait_for NAME COMMAND…: waits until the command succeeds, as long as the process with this name runs.
wait_for() {
  until "${@:2}"; do
    kill -0 "${pids[$1]}" 2>/dev/null || { cat "$work/$1.log" >&2; exit 1; }
    sleep 0.1
  done
}

# Waits for the replicas that were started.
wait_ready() {
  local n
  for n in 0 1 2; do
    [[ -z ${pids[m$n]:-} ]] || wait_for "m$n" curl -sf -o /dev/null "http://127.0.0.1:$((port + 10 + n))/readyz"
  done
}

# retry COMMAND…: repeats a command until it succeeds, for about 40 seconds, and prints only its last failure.
retry() {
  for _ in {1..200}; do
    if "$@" >"$work/try.log" 2>&1; then return; fi
    sleep 0.2
  done
  cat "$work/try.log" "$work"/m?.log >&2
  exit 1
}

# Connects the command line to the first replica, with TLS if $ca is the file of a CA, and activates the license.
activate_license() {
  local context="{\"pachd_address\": \"grpc://127.0.0.1:$port\"}"
  [[ -z ${ca:-} ]] || context="{\"pachd_address\": \"grpcs://127.0.0.1:$port\", \"server_cas\": \"$(base64 -w 0 "$ca")\"}"
  "$muster" config set context bench --overwrite <<<"$context" >/dev/null 2>&1
  "$muster" config set active-context bench >/dev/null 2>&1
  "$muster" config set active-enterprise-context bench >/dev/null 2>&1
  "$muster" license activate --no-register <<<"$license" >"$work/try.log" 2>&1 || { cat "$work/try.log" >&2; exit 1; }
}

# metric N SERIES: the value of a series at the replica mN, or 0.
metric() {
  curl -sf "http://127.0.0.1:$((port + 10 + $1))/metrics" | awk -v series="$2" '$1 == series {value = $2} END {print value + 0}'
}

# memory_kib NAME FIELD: a field of /proc/PID/status, such as VmRSS.
memory_kib() {
  awk -v field="$2:" '$1 == field {print $2}' "/proc/${pids[$1]}/status"
}
