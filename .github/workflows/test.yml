# The whole gate, as root, with real containers and clusters.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # Hosted runners have only cgroup v2. Any other skipped test fails the run.
  TEST_MAY_SKIP: hybrid cgroups
  TEST_TIMEOUT_SCALE: 2

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        tier: [test, test-system]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian's kernel and Chromium packages, so they run in a Debian 12 container.
    # The temporary directories are volumes because overlayfs cannot be the upper layer of another overlayfs.
    container:
      image: rust:bookworm
      options: --privileged --cgroupns=host --init --shm-size=2g
      volumes:
        - /tmp
        - /var/tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          cache: test
      - name: Install micromamba, which fetches Python 2.7 and the tests' other programs that Debian lacks
        if: matrix.tier == 'test-system'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: .ci/run ${{ matrix.tier }}
      - name: Upload the test reports
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: reports-${{ matrix.tier }}
          path: target/nextest/**/*.xml
          if-no-files-found: ignore
