#!/usr/bin/env bash
# Applies every kind of replicated command to a usual state and to one ten times as large, and prints
# the ten slowest. Only the crates that hold the state are optimized, which saves a release build.
set -euo pipefail
cd "$(dirname "$0")/../.."

settings=()
for crate in muster-state muster-log muster-text; do
  settings+=(--config "profile.dev.package.$crate.opt-level=2")
  settings+=(--config "profile.dev.package.$crate.debug-assertions=false")
done
cargo test "${settings[@]}" --package muster-state --test scripts -- --ignored --nocapture cost_of_each_kind
