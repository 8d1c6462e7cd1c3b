#!/usr/bin/env bash
# Adds to common.sh what measures a load on three servers. NAME is `muster`, or another system for which the
# benchmark defines NAME_targets and NAME_leader.
# shellcheck disable=SC2034 # `leader_first` finds the targets by their name.

# shellcheck source=tests/bench/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"
muster_targets=("${targets[@]}")

field() { sed -n "s/.*\"$1\":\([0-9.]*\).*/\1/p"; }
median() { sort -g | awk '{v[NR]=$1} END {print NR % 2 ? v[(NR+1)/2] : (v[NR/2]+v[NR/2+1])/2}'; }

# Prints the number of the leader.
muster_leader() {
  local n
  for n in 0 1 2; do
    if curl -sf -m 2 -o "$work/leaderz" "http://127.0.0.1:$((port + 10 + n))/leaderz"; then
      echo "$n" && return
    fi
  done
  return 1
}

# The targets with the leader first.
leader_first() {
  local -n of_name=${1}_targets
  local leader
  until leader=$("${1}_leader"); do sleep 0.1; done
  echo "${of_name[@]:leader}" "${of_name[@]:0:leader}"
}

# cpu_sample NAME: the time, and the CPU times of the three servers and of the load, in seconds.
cpu_sample() {
  local prefix=${1:0:1}
  awk -v now="$(date +%s.%N)" -v hz="$(getconf CLK_TCK)" '
    {ticks[NR > 3] += $14 + $15}
    END {print now, ticks[0] / hz, ticks[1] / hz}' \
    "/proc/${pids[${prefix}0]}/stat" "/proc/${pids[${prefix}1]}/stat" "/proc/${pids[${prefix}2]}/stat" \
    "/proc/${pids[load]}/stat"
}

# measure NAME SUBCOMMAND CLIENTS SECONDS: writes to $work/NAME.round the rate, p50 and p99 in ms, the CPU microseconds per
# request of the servers and of the client, and the errors. The CPU time is from within the measured seconds.
measure() {
  local name=$1 seconds=$4 ordered first last report
  read -r -a ordered <<<"$(leader_first "$name")"
  rm -f "$work/load.log"
  "$muster" bench "$2" --json --clients "$3" --seconds "$seconds" --warm-up 1 --target "${ordered[@]}" \
    >"$work/load.log" 2>&1 &
  pids[load]=$!
  [[ $name == etcd ]] || wait_for load grep -qs '^registered' "$work/load.log"
  sleep 1
  first=$(cpu_sample "$name")
  sleep "$((seconds - 1)).6"
  last=$(cpu_sample "$name")
  wait "${pids[load]}" || { cat "$work/load.log" >&2; exit 1; }
  unset 'pids[load]'
  report=$(for key in rate p50_ms p99_ms errors; do field "$key" <"$work/load.log"; done | xargs)
  awk '{
    requests = $1 * ($8 - $5)
    print $1, $2, $3, 1e6 * ($9 - $6) / requests, 1e6 * ($10 - $7) / requests, $4
  }' <<<"$report $first $last" >"$work/$name.round"
}
