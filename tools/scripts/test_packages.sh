#!/usr/bin/env bash
# Tests the package that a release publishes: lintian, and virtual machines that install, upgrade and remove it.
# Usage: test_packages.sh      builds it as `make packages` does
#   PACKAGE=path   tests this .deb instead
#   BINARY=path    tests a package of this tepui, which should be optimised
#   ONLY=filter    runs only the tests that this nextest filter selects
set -euo pipefail
[ -z "${PACKAGE:-}" ] || PACKAGE=$(realpath -e "$PACKAGE")
[ -z "${BINARY:-}" ] || BINARY=$(realpath -e "$BINARY")
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

require_containers
if [ "$(uname -m)" != x86_64 ] || ! grep -qx ID=debian /etc/os-release; then
    die "the virtual machines are made of this host's packages, so these tests need Debian on x86-64"
fi
tools/scripts/deps.sh packages

work=$(realpath -m "$(target_dir)/test-packages")
rm -rf "$work"
mkdir -p "$work"
if [ -z "${PACKAGE:-}" ]; then
    step "building the package"
    [ -n "${BINARY:-}" ] || cargo build --release --locked --bin tepui
    PACKAGE=$(ONLY_PACKAGE=1 tools/scripts/packages.sh "${BINARY:-$(target_dir)/release/tepui}" "$work")
fi

step "testing $PACKAGE"
# The hosts beside the machines run the package's binary too.
dpkg-deb --extract "$PACKAGE" "$work/files"
TEST_PACKAGE=$PACKAGE TEPUI_BIN=$work/files/usr/bin/tepui tools/scripts/nextest.sh packages "${ONLY:-}"
seconds_per_step
