#!/usr/bin/env bash
# Compiles and lints in one pass, for RUSTC_WORKSPACE_WRAPPER: a clippy pass of its own would check every dependency again.

# Tests start programs thousands of times, and a position-independent one applies all its relocations each time.
if [[ " $* " == *" --test "* || " $* " == *" --crate-name tepui "* ]]; then
    set -- "$@" -C relocation-model=static
fi

# The simulation needs `model` optimised, but for its own tests that takes longer than it saves.
if [[ " $* " == *" --test "* && ${CARGO_PKG_NAME:-} == model ]]; then
    set -- "$@" -C opt-level=0
fi

# A crate with unit tests is compiled twice. Clippy checks only the build with the tests, which has all of the code.
if [[ " $* " =~ /src/(lib|main)\.rs\  && " $* " != *" --test "* ]] && ! grep -qx 'test = false' "$CARGO_MANIFEST_DIR/Cargo.toml"; then
    exec "$@" -D warnings
fi
exec clippy-driver "$@" -D warnings
