name: prepare
description: Installs the toolchain of rust-toolchain.toml, and restores the compiled dependencies.

inputs:
  cache:
    description: A name that all jobs with the same build share.
    required: true

runs:
  using: composite
  steps:
    - name: Let root use the runner's checkout
      shell: bash
      run: if [ "$(id -u)" -eq 0 ]; then git config --system --add safe.directory '*'; fi
    - name: Install the toolchain
      shell: bash
      run: rustup toolchain install
    # A checkout makes our own crates stale, and their programs would take gigabytes. So only libraries are kept.
    - uses: actions/cache@v5
      with:
        path: |
          ~/.cargo/registry
          /usr/local/cargo/registry
          target/*/.fingerprint
          target/*/build
          target/*/deps/lib*
          target/*/deps/*.d
        key: ${{ inputs.cache }}-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.toml', 'Cargo.lock') }}
