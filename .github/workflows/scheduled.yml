# Checks whose result can change without a commit: new seeds, and new advisories. The long Kubernetes suite runs here, too.
name: scheduled

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The faults of real processes need namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    env:
      BOLERO_RANDOM_SEED: ${{ github.run_id }}
      MUSTER_CHAOS_FROM: ${{ github.run_id }}
      MUSTER_CHAOS_SEEDS: 400
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: Swatinem/rust-cache@v2
      - run: tests/run unit simulations faults

  kubernetes-long:
    uses: ./.github/workflows/kubernetes.yml
    with:
      long: true

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run advisories
