#!/usr/bin/env bash
# Compares auth requests with heartbeats: three replicas on this machine with auth on and many tokens and
# role bindings; WhoAmI, Authorize and heartbeats by the same closed-loop clients in alternating rounds.
# Prints the ratios, the memory per token, and the effect of deleting expired tokens on other requests.
#
# Usage: tests/bench/session.sh [TOKENS [BINDINGS [CLIENTS [SECONDS [ROUNDS [EXPIRING]]]]]]
# Builds the profile `release` (or uses MUSTER=path).
set -euo pipefail
# shellcheck source=tests/bench/common.sh
source "$(dirname "$0")/common.sh"

tokens=${1:-1000000} bindings=${2:-100000} clients=${3:-64} seconds=${4:-5} rounds=${5:-3}
expiring=${6:-40000}
# shellcheck disable=SC2119 # Without flags.
start_with_auth

run() { "$muster" bench session --token-file "$work/token" --clients "$clients" "$@" --target "${targets[@]}"; }
retry run --tokens 1 --bindings 1 --clusters 1 --seconds 1 --warm-up 0 --rounds 1

resident() { for n in 0 1 2; do memory_kib "m$n" VmRSS; done; }
mapfile -t before < <(resident)
run --tokens "$tokens" --bindings "$bindings" --clusters 1000 --seconds "$seconds" --rounds "$rounds" \
  --expiring "$expiring"
mapfile -t after < <(resident)
for n in 0 1 2; do
  awk -v b="${before[n]}" -v a="${after[n]}" -v t="$tokens" -v n="$n" 'BEGIN {
    printf "replica m%d: %.0f MiB resident, %.0f bytes per token\n", n, a / 1024, (a - b) * 1024 / t
  }'
done
