#!/usr/bin/env bash
# The steps of tests/run and .ci/run, and the report at their end. Both read this file with `source`.

# A folder with the sections of the report. The outermost script creates and prints it.
owns_report=false
if [ -z "${MUSTER_TEST_REPORT:-}" ]; then
  owns_report=true
  MUSTER_TEST_REPORT=$(mktemp -d)
fi
export MUSTER_TEST_REPORT MUSTER_TEST_SKIPPED=$MUSTER_TEST_REPORT/skipped

slowest_tests_shown=20

if [ "${CI:-}" = true ]; then
  # A single build is faster and smaller without it.
  export CARGO_INCREMENTAL=0
fi

# step NAME COMMAND…
# A failure is added to the report, and ends the script.
step() {
  local name=$1 start=$SECONDS
  shift
  printf '\n== %s\n' "$name"
  # In a subshell, so that the processor time does not include steps in the background that end meanwhile.
  (
    TIMEFORMAT='%0U %0S'
    usage=$MUSTER_TEST_REPORT/usage-$BASHPID
    # With `|| result=$?`, a function would continue after a failed command.
    set +e
    { time { (set -e && "$@") 2>&3 3>&-; }; } 3>&2 2>"$usage"
    result=$?

    read -r user system <"$usage"
    printf -- '-- %s: %d s, and %d s of CPU time\n' "$name" $((SECONDS - start)) $((user + system)) |
      tee -a "$MUSTER_TEST_REPORT/times"
    if [ "$result" != 0 ]; then
      record_failure "$name: exit code $result; its output is above, under \"== $name\""
    fi
    exit "$result"
  )
}

# check NAME COMMAND…
# A step after whose failure the script continues, so that one run reports all failures.
check() {
  set +e
  step "$@"
  set -e
}

record_failure() {
  echo "FAILED $1" >>"$MUSTER_TEST_REPORT/failed"
}

has_failures() {
  [ -e "$MUSTER_TEST_REPORT/failed" ]
}

# The process groups of the steps whose output and result follow in finish_background, by name.
declare -A background=()

output_of() {
  printf '%s\n' "$MUSTER_TEST_REPORT/background-$$-${1//\//-}"
}

# in_background NAME COMMAND…
in_background() {
  set -m
  step "$@" >"$(output_of "$1")" 2>&1 </dev/null &
  set +m
  background[$1]=$!
}

# finish_background [NAME…] waits for those of these steps that were started; without a name, for all.
finish_background() {
  local name result=0
  if [ $# = 0 ]; then
    set -- "${!background[@]}"
  fi
  for name; do
    if [ -n "${background[$name]:-}" ]; then
      wait "${background[$name]}" || result=$?
      cat "$(output_of "$name")"
      unset 'background[$name]'
    fi
  done
  return "$result"
}

# Adds a line to the end of the report.
summarize() {
  echo "$1" >>"$MUSTER_TEST_REPORT/summary"
}

print_section() {
  if [ -s "$MUSTER_TEST_REPORT/$1" ]; then
    printf '\n== %s\n' "$2"
    cat "$MUSTER_TEST_REPORT/$1"
  fi
}

print_times() {
  if [ -s "$MUSTER_TEST_REPORT/durations" ]; then
    sort -rn "$MUSTER_TEST_REPORT/durations" | sed -n "1,${slowest_tests_shown}p" >"$MUSTER_TEST_REPORT/slowest"
  fi
  print_section times "time of each step; those in the background overlap with others"
  print_section slowest "the slowest tests in Rust"
}

print_findings() {
  if [ -s "$MUSTER_TEST_SKIPPED" ]; then
    sort -u -o "$MUSTER_TEST_SKIPPED" "$MUSTER_TEST_SKIPPED"
  fi
  print_section skipped "skipped tests, and how to enable them"
  print_section flaky "flaky tests, which passed when they were repeated"
  print_section failed "failed steps and tests"
}

finish() {
  local result=$?
  if [ ${#background[@]} != 0 ]; then
    kill -- "${background[@]/#/-}" 2>/dev/null || true
  fi
  "$owns_report" || return 0

  print_times
  # Skipped, flaky and failed tests come after the times, which would push them out of sight.
  print_findings
  print_section summary "summary"
  rm -rf "$MUSTER_TEST_REPORT"
}
trap finish EXIT
trap 'exit 130' INT
