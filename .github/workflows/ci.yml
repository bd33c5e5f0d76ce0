# Runs .ci/run on Debian 12, whose version of clang-format defines the format of the sources.
name: CI
on:
  push:
    branches: [main]
  pull_request:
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
