#!/usr/bin/env bash
# Makes the README's pictures of the web console: deploys nginx, PostgreSQL and Redis, and looks at them in Chromium.
# Usage: screenshots.sh [TEPUI]      as root; TEPUI is the binary, by default that of `make release`
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

target=$(realpath -m "$(target_dir)")
BINARY=$(realpath -m "${1:-$target/release/tepui}")
[ -x "$BINARY" ] || die "$BINARY is missing: run make release, or name another binary"
[ "$(id -u)" -eq 0 ] || die "containers need root"
export BINARY CLIENTS=$target/clients IMAGES=$target/applications
tools/scripts/deps.sh test
integration/clients/install.sh "$CLIENTS"
integration/applications/build_images.sh "$IMAGES" nginx postgres redis

WORK=$(mktemp -d --tmpdir tepui-screenshots-XXXXXX)
export WORK
chmod 755 "$WORK"
trap '[ $? -eq 0 ] || tail -n 10 "$WORK"/host?.log >&2; rm -rf "$WORK"' EXIT

step "docs/console-*.png"
bash tools/bench/src/peers/confine.sh integration/applications/screenshots/run.sh docs </dev/null
# A third of the size, where this program is there.
! command -v pngquant >/dev/null || pngquant --force --ext .png 64 docs/console-{cluster,stack,rollback}.png
