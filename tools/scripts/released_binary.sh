#!/usr/bin/env bash
# Prints the path of a release's optimised binary. Builds it from git first, unless the cache has it.
# The cache is ${XDG_CACHE_HOME:-~/.cache}/tepui/releases, so it outlasts `cargo clean` and serves all checkouts.
# Usage: released_binary.sh [COMMIT]     by default the last release, whose interfaces integration/released lists
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

wanted=${1:-$(basename --suffix=.txt integration/released/*.txt)}
commit=$(git rev-list --ignore-missing --max-count=1 "$wanted" --) || die "building a release needs a git checkout"
[ -n "$commit" ] || die "this checkout lacks the commit $wanted; in a shallow clone, run: git fetch --unshallow"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/releases/$commit
mkdir -p "$cache"
exec {lock}>"$cache/lock"
flock "$lock"
if [ ! -x "$cache/tepui" ]; then
    step "building release $commit, once, in $cache" >&2
    # An interrupted build resumes here.
    mkdir -p "$cache/build"
    git archive "$commit" | tar -x -C "$cache/build"
    # In its own directory, the release's rust-toolchain.toml applies.
    (cd "$cache/build" && CARGO_TARGET_DIR=target cargo build --release --locked --bin tepui) >&2
    mv "$cache/build/target/release/tepui" "$cache/tepui"
    rm -rf "$cache/build"
fi
printf '%s\n' "$cache/tepui"
