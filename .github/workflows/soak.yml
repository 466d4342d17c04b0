# The nightly run of `make soak`, and the check for security advisories.
name: soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: soak

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - name: Check the dependencies against the RustSec database
        run: |
          tools/scripts/deps.sh deny
          PATH="$PATH:$PWD/target/tools" cargo deny check advisories

  # One job for each part, because GitHub cancels a job after six hours.
  soak:
    strategy:
      fail-fast: false
      matrix:
        part: [seeds, tests, system, fuzz, kills]
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    # The same container as in test.yml, which explains it.
    container:
      image: rust:bookworm
      options: --privileged --cgroupns=host --init --shm-size=2g
      volumes:
        - /tmp
        - /var/tmp
    env:
      CARGO_INCREMENTAL: 0
      CARGO_PROFILE_DEV_DEBUG: 0
      PART: ${{ matrix.part }}
      # Hosted runners have only cgroup v2.
      TEST_MAY_SKIP: hybrid cgroups
      TEST_TIMEOUT_SCALE: 2
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          cache: soak-${{ matrix.part }}
      - name: Install micromamba, which fetches Python 2.7 and the tests' other programs that Debian lacks
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      # A tenth of the default, to stay within the time limit. Each run continues where the previous one stopped.
      - name: Choose the simulation seeds
        if: matrix.part == 'seeds'
        run: |
          seeds=10000
          printf 'SIM_SEEDS=%d\nSIM_FIRST=%d\n' "$seeds" "$((GITHUB_RUN_NUMBER * seeds))" | tee -a "$GITHUB_ENV"
      - run: tools/scripts/soak.sh "$PART"
      - name: Upload the test reports and the inputs that crashed a fuzz target
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: soak-${{ matrix.part }}
          path: |
            target/nextest/**/*.xml
            target/fuzz-found
          if-no-files-found: ignore
