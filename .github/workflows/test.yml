# The part of the tests that needs no real hosts. .ci/run has the whole of CI (docs/contributing/testing.md).
name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: debian:12
      # As root, some unit tests create namespaces and mounts. Others need a PID 1 that reaps orphaned processes.
      options: --privileged --init
    steps:
      # Without git, the checkout would be a source archive, and the tests that use git would be skipped.
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git libatomic1
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      # The runner's user owns the directory, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: script/test --quick
