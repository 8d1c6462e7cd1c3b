#!/usr/bin/env bash
# The steps of tests/run and .ci/run, and the report at their end. Both read this file with `source`.

# A folder with the sections of the report. The outermost script creates and prints it.
owns_report=false
if [ -z "${MUSTER_TEST_REPORT:-}" ]; then
  owns_report=true
  MUSTER_TEST_REPORT=$(mktemp -d)
fi
export MUSTER_TEST_REPORT MUSTER_TEST_SKIPPED=$MUSTER_TEST_REPORT/skipped

# step NAME COMMAND…
step() {
  local name=$1 start=$SECONDS
  shift
  printf '\n== %s\n' "$name"
  "$@"
  printf -- '-- %s: %d s\n' "$name" $((SECONDS - start)) | tee -a "$MUSTER_TEST_REPORT/times"
}

# The process groups of the steps whose output and result follow in finish_background.
background=()

in_background() {
  set -m
  step "$@" >"$MUSTER_TEST_REPORT/background-$$-${#background[@]}" 2>&1 </dev/null &
  set +m
  background+=($!)
}

finish_background() {
  local at result=0
  for at in "${!background[@]}"; do
    wait "${background[at]}" || result=$?
    cat "$MUSTER_TEST_REPORT/background-$$-$at"
  done
  background=()
  return "$result"
}

print_section() {
  if [ -s "$MUSTER_TEST_REPORT/$1" ]; then
    printf '\n== %s\n' "$2"
    cat "$MUSTER_TEST_REPORT/$1"
  fi
}

finish() {
  local result=$?
  if [ ${#background[@]} != 0 ]; then
    kill -- "${background[@]/#/-}" 2>/dev/null || true
  fi
  "$owns_report" || return 0

  # After a failure, the times would push its message out of sight.
  if [ "$result" = 0 ]; then
    print_section times "time of each step; those in the background overlap with others"
  fi
  if [ -s "$MUSTER_TEST_SKIPPED" ]; then
    sort -u -o "$MUSTER_TEST_SKIPPED" "$MUSTER_TEST_SKIPPED"
  fi
  print_section skipped "skipped tests, and how to enable them"
  print_section flaky "flaky tests, which passed when they were repeated"
  print_section failed "failed tests"
  rm -rf "$MUSTER_TEST_REPORT"
}
trap finish EXIT
trap 'exit 130' INT
