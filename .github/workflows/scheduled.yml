# All suites, and the checks whose result can change without a commit: new seeds, and new advisories.
name: scheduled

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    uses: ./.github/workflows/all.yml

  seeds:
    uses: ./.github/workflows/linux.yml
    with:
      command: >-
        BOLERO_RANDOM_SEED=${{ github.run_id }} MUSTER_CHAOS_FROM=${{ github.run_id }} MUSTER_CHAOS_SEEDS=400
        tests/run unit unit-long simulations faults
      cache: seeds
      timeout-minutes: 150

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run advisories
