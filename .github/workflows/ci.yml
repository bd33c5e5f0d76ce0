# Runs .ci/run on Debian 12, whose version of clang-format defines the format of the sources. Once a week, it also
# runs the checks that take too long for each change.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 70 # .ci/run ends its steps after an hour
    container:
      image: debian:12
      # --init collects the orphans of killed nodes. The sanitizers and the browser need more than the default limits.
      options: --init --shm-size 2g --cap-add SYS_PTRACE
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: build/ci
  weekly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        command:
          - make test-fresh DEBIAN_SUITE=bookworm
          - make test-fresh DEBIAN_SUITE=trixie
          - make test-releases
          - make fuzz
          - make test-optimized
          - make test-editor
        include:
          - command: make test-long
            image: debian:13
    container:
      image: ${{ matrix.image || 'debian:12' }}
      options: --init --privileged # test-fresh mounts file systems, and creates namespaces
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # test-releases builds earlier commits
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.command == 'make test-editor'
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: ${{ matrix.command }}
