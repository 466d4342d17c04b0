#!/usr/bin/env bash
# Packs a built binary with its units for systemd and its completions: a package for Debian and Ubuntu, and an archive for
# others. Needs no root, and compiles nothing. Prints the paths of both, and writes their checksums to DIRECTORY/SHA256SUMS.
# Use: packages.sh BINARY DIRECTORY [VERSION]   (COMPRESSION=none: larger files, made and read faster)
#   MAINTAINER   the Maintainer field of the package, as `Name <address>`
set -euo pipefail
umask 022
[ $# -ge 2 ] || { echo "use: $0 BINARY DIRECTORY [VERSION]" >&2 && exit 2; }
binary=$(realpath "$1")
into=$(mkdir -p "$2" && cd "$2" && pwd)
version=${3:-$("$binary" --version | cut -d ' ' -f 2)}
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh
case "$(uname -m)" in
x86_64) machine=amd64 ;;
aarch64) machine=arm64 ;;
*) die "tepui runs on x86_64 and aarch64, not on $(uname -m)" ;;
esac
work=$(mktemp -d "$into/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
# Debian requires an address. The project has none, so the default is in a domain that is reserved as invalid.
maintainer=${MAINTAINER:-'The tepui authors <maintainers@tepui.invalid>'}

# Records the checksum of a finished file and prints its path.
report() {
    (cd "$into" && sha256sum "$1") >>"$work/SHA256SUMS"
    echo "$into/$1"
}

# The packages that have the libraries of the binary.
depends() {
    local library packages glibc
    glibc=$(objdump -T "$binary" | grep -o 'GLIBC_[0-9.]*' | sort -Vu | tail -n 1)
    packages="libc6 (>= ${glibc#GLIBC_})"
    for library in $(objdump -p "$binary" | awk '$1 == "NEEDED" {print $2}'); do
        case "$library" in
        libc.so.* | libm.so.* | libdl.so.* | libpthread.so.* | librt.so.* | ld-linux-*) ;;
        libgcc_s.so.1) packages+=', libgcc-s1' ;;
        *) die "no package is known for $library" ;;
        esac
    done
    printf '%s\n' "$packages"
}

# The files below $1, for a binary that lies in $2.
files() {
    local root=$1 place=$2 unit
    install -d "$root/bin" "$root/lib/systemd/system" "$root/share/doc/tepui" "$root/share/man/man1"
    strip --remove-section=.comment --remove-section=.note -o "$root/bin/tepui" "$binary"
    chmod 755 "$root/bin/tepui"
    for unit in packaging/systemd/*.service; do
        sed "s|/usr/bin/tepui|$place/tepui|" "$unit" >"$root/lib/systemd/system/$(basename "$unit")"
    done
    install -d "$root"/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    "$binary" completion bash >"$root/share/bash-completion/completions/tepui"
    "$binary" completion zsh >"$root/share/zsh/vendor-completions/_tepui"
    "$binary" completion fish >"$root/share/fish/vendor_completions.d/tepui.fish"
    gzip -9nc packaging/man/tepui.1 >"$root/share/man/man1/tepui.1.gz"
    # The repository's layout, so that the links between the pages work.
    install -m 644 README.md ARCHITECTURE.md BENCHMARKS.md CHANGELOG.md SECURITY.md "$root/share/doc/tepui/"
    local page
    for page in docs/*.{md,png} docs/*/*.md; do install -D -m 644 "$page" "$root/share/doc/tepui/$page"; done
    install -D -m 644 -t "$root/share/doc/tepui/packaging/monitoring" packaging/monitoring/*
    install -D -m 644 -t "$root/share/doc/tepui/packaging/acme" packaging/acme/*
}

changelog() {
    local built
    built=$(LC_ALL=C date --utc -R -d "@${SOURCE_DATE_EPOCH:-$(stat -c %Y "$binary")}")
    printf 'tepui (%s) unstable; urgency=medium\n\n  * See /usr/share/doc/tepui/CHANGELOG.md\n\n' "$release"
    printf ' -- %s  %s\n' "$maintainer" "$built"
}

package() {
    # A tilde sorts before everything, so that a release follows its candidates: 0.2.0~rc.1, 0.2.0.
    local root=$work/package needs release=${version//-/\~}
    needs=$(depends)
    files "$root/usr" /usr/bin
    install -m 644 packaging/copyright "$root/usr/share/doc/tepui/copyright"
    changelog | gzip -9n >"$root/usr/share/doc/tepui/changelog.gz"
    install -d "$root/DEBIAN" "$root/etc/tepui/agent" "$root/etc/needrestart/conf.d"
    install -m 644 packaging/etc/agent/master "$root/etc/tepui/agent/master"
    install -m 644 packaging/needrestart.conf "$root/etc/needrestart/conf.d/tepui.conf"
    printf '%s\n' /etc/tepui/agent/master /etc/needrestart/conf.d/tepui.conf >"$root/DEBIAN/conffiles"
    install -m 755 packaging/debian/* "$root/DEBIAN/"
    cat >"$root/DEBIAN/control" <<END
Package: tepui
Version: $release
Architecture: $machine
Maintainer: $maintainer
Section: admin
Priority: optional
Installed-Size: $(du -k -s --exclude=DEBIAN "$root" | cut -f 1)
Depends: $needs, ca-certificates
Recommends: restic
Suggests: wireguard-tools
Description: container orchestrator in one Rust binary
 It runs apps, scheduled jobs and Compose files on a pool of Linux
 machines, and replaces Apache Mesos. Try it with \`tepui dev\`.
END
    # No tilde in the file name: GitHub would rename the release asset, and SHA256SUMS would no longer match.
    local name=tepui_${version}_$machine.deb
    dpkg-deb --root-owner-group -Z"${COMPRESSION:-xz}" --build "$root" "$into/$name" >/dev/null
    report "$name"
}

archive() {
    local name=tepui-$version-linux-$machine effort=-6
    [ "${COMPRESSION:-}" != none ] || effort=-1
    files "$work/$name" /usr/local/bin
    # Where zsh looks below /usr/local.
    mv "$work/$name"/share/zsh/{vendor-completions,site-functions}
    install -m 644 LICENSE "$work/$name/share/doc/tepui/"
    tar -C "$work" --owner=0 --group=0 --sort=name -I "gzip $effort" -cf "$into/$name.tar.gz" "$name"
    report "$name.tar.gz"
}

if command -v dpkg-deb >/dev/null; then package; else echo "no dpkg-deb here, so no package for Debian" >&2; fi
[ -n "${ONLY_PACKAGE:-}" ] || archive
[ ! -e "$work/SHA256SUMS" ] || mv "$work/SHA256SUMS" "$into/"
