name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests install Debian's packages, and create namespaces and mounts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      # The compiled dependencies. This action deletes everything else in target/ before it saves them.
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
      # Caches are saved in reverse order, so this one is saved before that deletion.
      - uses: actions/cache@v4
        with:
          path: target/released
          key: released-${{ runner.arch }}-${{ hashFiles('tests/run', 'tests/released/build') }}
      - run: .ci/run
        env:
          # The next job runs this suite.
          MUSTER_TEST_EXCEPT: kubernetes

  kubernetes:
    uses: ./.github/workflows/kubernetes.yml
