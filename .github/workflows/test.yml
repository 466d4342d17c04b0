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
  # Hosted runners have only cgroup v2, and no micromamba to install cosign, rclone, Caddy, Traefik and Compose.
  # Any other skipped test fails the run.
  TEST_MAY_SKIP: hybrid cgroups,cosign,rclone,Caddy,Traefik,Docker,current Docker
  TEST_TIMEOUT_SCALE: 2

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian's kernel and Chromium packages, so they run in a Debian 12 container.
    # /tmp is a volume because overlayfs cannot be the upper layer of another overlayfs.
    container:
      image: rust:bookworm
      options: --privileged --cgroupns=host --init --shm-size=2g
      volumes:
        - /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --system --add safe.directory '*'
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - run: .ci/run
      - name: Upload the test reports
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: test-reports
          path: target/nextest/**/*.xml
          if-no-files-found: ignore
