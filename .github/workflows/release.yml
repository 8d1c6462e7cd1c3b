# Publishes a release when a tag vVERSION is pushed. A manual run builds the files without publishing them.
# After a failure, choose "Re-run failed jobs": it publishes the missing parts of the same files.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

defaults:
  run:
    shell: bash

env:
  IMAGE: ghcr.io/${{ github.repository }}
  TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  tests:
    uses: ./.github/workflows/all.yml

  binary:
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: deploy/release --check --image "$IMAGE" ${TAG:+--tag "$TAG"}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: deploy/static/build
      - run: sudo deploy/static/prove
      - uses: actions/upload-artifact@v6
        with:
          name: binary-${{ matrix.architecture }}
          path: target/static/muster
          if-no-files-found: error
          overwrite: true

  package:
    needs: binary
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: binary-*
          path: target/binaries
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: sudo apt-get update && sudo apt-get install --yes rpm qemu-user binutils-aarch64-linux-gnu
      - run: >-
          deploy/release --require-all --image "$IMAGE" ${TAG:+--tag "$TAG"}
          --binary target/binaries/binary-amd64/muster --binary target/binaries/binary-arm64/muster
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: target/artifacts
          if-no-files-found: error
          overwrite: true

  # Only this job can write, and it runs no code of dependencies.
  publish:
    if: github.event_name == 'push'
    needs: [tests, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # the release
      packages: write # the image and the charts
      id-token: write # the signatures of the attestations
      attestations: write
    env:
      # GitHub offers attestations for private repositories only with its Enterprise plan.
      ATTEST: ${{ !github.event.repository.private }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: target/artifacts
      # Helm and the attestations read Docker's credentials, too.
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - id: registry
        run: |
          export REGISTRY_AUTH_FILE=$HOME/.docker/config.json
          deploy/publish registry target/artifacts | tee --append "$GITHUB_OUTPUT"
      - name: Attest the files
        if: env.ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-path: target/artifacts/*
      - name: Attest the image
        if: env.ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.registry.outputs.image }}
          subject-digest: ${{ steps.registry.outputs.image-digest }}
          push-to-registry: true
      - name: Attest the chart muster
        if: env.ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.registry.outputs.image }}/charts/muster
          subject-digest: ${{ steps.registry.outputs.muster-chart-digest }}
          push-to-registry: true
      - name: Attest the chart muster-agent
        if: env.ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.registry.outputs.image }}/charts/muster-agent
          subject-digest: ${{ steps.registry.outputs.muster-agent-chart-digest }}
          push-to-registry: true
      # Last, so that a visible release is complete.
      - run: deploy/publish github target/artifacts
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
