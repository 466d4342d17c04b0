#!/usr/bin/env bash
# Creates DIR/stock: DIR/debian as a usual server, with systemd-resolved, ufw, curl, and kernel modules
# that load on demand.
# Usage: stock.sh DIR
set -euo pipefail
dir=$(cd "$1" && pwd)
# A directory from an earlier version of this script lacks curl and is replaced.
[ -x "$dir/stock/usr/bin/curl" ] && exit 0
# shellcheck source=/dev/null
. /etc/os-release
root="$dir/stock.new"
rm -rf "$root" "$dir/stock"
mmdebstrap --mode=root --variant=extract --include=systemd-resolved,ufw,nftables,iproute2,kmod,curl \
    "$VERSION_CODENAME" "$root" "${DEBIAN_MIRROR:-http://deb.debian.org/debian}" >"$dir/stock.log" 2>&1 || {
    tail -n 20 "$dir/stock.log" >&2
    exit 1
}
rm -rf "$root"/{var/cache/apt,var/lib/apt,lib/systemd/system-generators,usr/share/{doc,man,locale}}
cp -a --no-clobber "$dir/debian/." "$root"
cp -a "$dir/kernel/lib/modules" "$root/lib/"
# The packages were only unpacked. This is what their scripts would do.
chroot "$root" systemd-sysusers 2>>"$dir/stock.log"
for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "$root/usr/sbin/$name"; done
cp "$root"/usr/share/ufw/{ufw.conf,iptables/*.rules} "$root/etc/ufw/"
chroot "$root" systemctl --quiet --root=/ enable ufw systemd-resolved
ln -sf /run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
# Compiles its Python modules, which is slow under emulation.
chroot "$root" /usr/sbin/ufw --version >/dev/null
mv "$root" "$dir/stock"
