# Runs every suite of tests/run, for the scheduled workflow and for each release.
name: all

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  linux:
    uses: ./.github/workflows/linux.yml
    with:
      command: tests/run all
      cache: all
      timeout-minutes: 240

  kubernetes:
    uses: ./.github/workflows/kubernetes.yml

  kubernetes-long:
    uses: ./.github/workflows/kubernetes.yml
    with:
      long: true
