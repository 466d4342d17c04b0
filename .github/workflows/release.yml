# Publishes a .deb and a tarball for x86-64 and arm64 when a version tag is pushed: v0.2.0, or v0.2.0-rc.1 for a pre-release.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    uses: ./.github/workflows/check.yml

  test:
    uses: ./.github/workflows/test.yml

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # Ubuntu 22.04 has the oldest supported glibc, 2.35. Debian 12 has 2.36.
    container: buildpack-deps:jammy
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install rustup
        run: |
          curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: ./.github/actions/prepare
        with:
          cache: release
      - name: Check that the tag matches Cargo.toml
        run: |
          version=$(cargo pkgid --locked --package tepui | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "error: the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
            exit 1
          fi
      - name: Build the packages
        env:
          MAINTAINER: ${{ vars.PACKAGE_MAINTAINER }}
        run: |
          SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
          export SOURCE_DATE_EPOCH
          make packages
      - name: Check that the package installs and runs
        run: |
          dpkg --install target/packages/*.deb
          /usr/bin/tepui --version
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ matrix.runner }}
          path: target/packages
          if-no-files-found: error

  test-packages:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The same container as in test.yml, which explains it. Being privileged, it has the runner's /dev/kvm.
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
          cache: test-packages
      - uses: actions/download-artifact@v7
        with:
          name: packages-ubuntu-24.04
          path: target/packages
      - run: make test-packages PACKAGE="$(echo target/packages/*.deb)"

  # The only job with write access. It runs none of the repository's code.
  publish:
    needs: [check, test, build, test-packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: packages-*
      - name: Merge and verify the checksums
        run: |
          mkdir release
          mv packages-*/*.{deb,tar.gz} release/
          sort -k 2 packages-*/SHA256SUMS >release/SHA256SUMS
          cd release
          sha256sum --check --strict SHA256SUMS
      - name: Create the release
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: |
          options=(--verify-tag --generate-notes --title "tepui ${GITHUB_REF_NAME#v}")
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${options[@]}" release/*
