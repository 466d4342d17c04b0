#!/usr/bin/env bash
# Creates DIR/docker: DIR/stock with AppArmor and Debian 13's Docker Engine, whose client and Compose are in DIR/docker-client.
# Usage: docker.sh DIR
set -euo pipefail
dir=$(cd "$1" && pwd)
[ -d "$dir/docker" ] && exit 0
# shellcheck source=/dev/null
. /etc/os-release
root="$dir/docker.new"
rm -rf "$root"
mmdebstrap --mode=root --variant=extract --include=apparmor \
    "$VERSION_CODENAME" "$root" "${DEBIAN_MIRROR:-http://deb.debian.org/debian}" >"$dir/docker.log" 2>&1 || {
    tail -n 20 "$dir/docker.log" >&2
    exit 1
}
rm -rf "$root"/{var/cache/apt,var/lib/apt,usr/share/{doc,man,locale}}
cp -a --no-clobber "$dir/stock/." "$root"

"$(dirname "$0")/../docker/install_current.sh" "$dir/docker-client" docker-compose
cp "$dir"/docker-client/bin/{dockerd,docker-proxy,containerd,containerd-shim-runc-v2,runc} "$root/usr/bin/"
ln -sf ../bin/dockerd "$root/usr/sbin/dockerd"
cp "$dir"/docker-client/engine/usr/lib/systemd/system/{docker.{service,socket},containerd.service} "$root/lib/systemd/system/"

# The packages were only unpacked. This is what their scripts would do.
echo docker:x:900: >>"$root/etc/group"
mkdir -p "$root"/etc/apparmor.d/{local,tunables/{home,xdg-user-dirs}.d}
touch "$root"/etc/apparmor.d/local/{lsb_release,nvidia_modprobe}
chroot "$root" systemctl --quiet --root=/ enable apparmor
mv "$root" "$dir/docker"
