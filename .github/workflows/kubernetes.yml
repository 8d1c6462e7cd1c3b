# Runs a suite of tests/kubernetes on kind. The runners have cgroup v2, where the tests' own node cannot start.
name: kubernetes

on:
  workflow_call:
    inputs:
      long:
        description: Run the suite kubernetes-long in place of kubernetes.
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      MUSTER_TEST_KUBECONFIG: /tmp/kind.kubeconfig
      MUSTER_TEST_CONTEXT: kind-test
      MUSTER_TEST_LOAD_IMAGE: kind load image-archive --name test
      MUSTER_TEST_NODE_EXEC: docker exec test-control-plane
    steps:
      # GitHub guarantees only 14 GB, which the builds and the images can exceed.
      - name: Free disk space
        if: runner.environment == 'github-hosted'
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: actions/checkout@v5
        with:
          # The test of an upgrade builds an earlier commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: helm/kind-action@v1
        with:
          version: v0.33.0 # Kubernetes 1.37
          install_only: true
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
      - name: Build the previous release
        if: ${{ inputs.long }}
        run: |
          previous=$(sed -n 's/^previous=//p' tests/run)
          tests/released/build "$previous"
          echo "MUSTER_TEST_RELEASED=$PWD/target/released/$previous/muster" >>"$GITHUB_ENV"
      - run: cargo build -p muster
      - name: Start the cluster, with a route to its Services
        run: |
          kind create cluster --name test --kubeconfig "$MUSTER_TEST_KUBECONFIG" --wait 5m
          node=$(docker inspect --format '{{.NetworkSettings.Networks.kind.IPAddress}}' test-control-plane)
          sudo ip route add 10.96.0.0/16 via "$node"
      - if: ${{ !inputs.long }}
        run: tests/kubernetes/run target/debug/muster
      - if: ${{ inputs.long }}
        run: tests/kubernetes/run --long target/debug/muster
