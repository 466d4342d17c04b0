# Builds the client-only binary on macOS, and checks that it starts.
name: client

on:
  workflow_call:

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          cache: client
      - run: cargo install --locked --path cli --no-default-features --root target/client
      - name: Check that it runs
        run: |
          target/client/bin/tepui --version
          target/client/bin/tepui context list
          target/client/bin/tepui server 2>&1 | grep 'client-only build'
      - uses: actions/upload-artifact@v6
        with:
          name: client-macos-arm64
          path: target/client/bin/tepui
          if-no-files-found: error
