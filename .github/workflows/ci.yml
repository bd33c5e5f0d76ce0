# For each change, runs .ci/run on Debian 12, whose version of clang-format defines the format of the sources, and
# `make test` on Debian 13. Once a week and on demand, it also runs each step of `make release-check` as a job.
name: CI
on:
  push:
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
  debian-13:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    container:
      image: debian:13
      options: --init --shm-size 2g --cap-add SYS_PTRACE
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
      - run: make test
  release-steps:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "names=$(.ci/release-check --list | jq --compact-output --null-input --raw-input '[inputs]')" >>"$GITHUB_OUTPUT"
  release-check:
    needs: release-steps
    runs-on: ubuntu-latest
    timeout-minutes: 250 # make release-check ends a step after four hours
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.release-steps.outputs.names) }}
        image: ["debian:12"]
        include:
          - step: long
            image: debian:13
    container:
      image: ${{ matrix.image }}
      options: --init --shm-size 2g --privileged # the bare Debians mount file systems, and create namespaces
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make npm
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # test-releases builds the commit of the last release
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make release-check ARGS=${{ matrix.step }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.step }}-${{ strategy.job-index }}
          path: build/release-check
