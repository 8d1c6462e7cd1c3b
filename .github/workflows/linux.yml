# Runs a test command in Debian. kubernetes.yml runs the Kubernetes suites instead.
name: linux

on:
  workflow_call:
    inputs:
      command:
        description: The shell command.
        type: string
        required: true
      cache:
        description: The name of the caches, because each command builds different files.
        type: string
        required: true
      timeout-minutes:
        description: The time limit of the job.
        type: number
        required: true

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.timeout-minutes }}
    # The tests install Debian's packages, and create namespaces, mounts and cgroups.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns private
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    defaults:
      run:
        shell: bash
    steps:
      # GitHub guarantees only 14 GB, which the builds and the test tools can exceed.
      - name: Free disk space
        if: runner.environment == 'github-hosted'
        run: |
          find /unused -mindepth 2 -delete
          df --human-readable .
      # The fault injection limits CPU time and disk writes. With cgroup v2, only a group without processes can
      # enable controllers for its children, so the container's processes move to a child first.
      - name: Enable the cgroup controllers
        run: |
          cd /sys/fs/cgroup
          mkdir job
          mapfile -t processes <cgroup.procs
          for process in "${processes[@]}"; do
            echo "$process" >job/cgroup.procs || [ ! -d "/proc/$process" ]
          done
          echo '+cpu +io' >cgroup.subtree_control
          ls job/cpu.max job/io.max
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # Debian's are too old.
      - name: Install Python and Node.js
        run: |
          micromamba create --yes --override-channels --channel conda-forge --prefix /opt/languages \
            "python=$(cat .python-version)" nodejs=26
          echo /opt/languages/bin >>"$GITHUB_PATH"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      # The compiled dependencies. This action deletes everything else in target/ before it saves them.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ inputs.cache }}
          cache-on-failure: true
      # Caches are saved in reverse order, so this one is saved before that deletion.
      - uses: actions/cache@v5
        with:
          path: target/released
          key: released-${{ inputs.cache }}-${{ runner.arch }}-${{ hashFiles('tests/run', 'tests/released/build') }}
      - run: ${{ inputs.command }}
        env:
          MUSTER_TEST_EXCEPT: kubernetes kubernetes-long
