#!/usr/bin/env bash
# Builds the virtual machine's initramfs and root disk: Debian with systemd, the binary under test or TEST_PACKAGE, an image,
# and the test scripts. Nothing is mounted or installed on the host.
# Usage: SCENARIO=cgroups|units|pressure|shell|docker build.sh DIR TEPUI OCI_LAYOUT [PROGRAM PATH]...   (DIR has kernel/ and the scenario's Debian; PATH is where a program goes)
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
dir=$(cd "$1" && pwd)
tepui=$2 layout=$3
shift 3
"$here/initrd.sh" "$dir" /lib/systemd/systemd

root="$dir/root"
rm -rf "$root"
case $SCENARIO in
shell | pressure) cp -a "$dir/stock/." "$root" ;;
docker) cp -a "$dir/docker/." "$root" ;;
*) cp -a "$dir/debian/." "$root" ;;
esac
# Copies a program without its debug information, since the emulated disk is slow.
add_program() {
    mkdir -p "$root$(dirname "$2")" && strip -o "$root$2" "$1"
}
echo "$SCENARIO" >"$root/scenario"
# The tests of cpusets need a choice.
if [ "$SCENARIO" = cgroups ]; then echo 2; else echo 1; fi >"$dir/cpus"
echo "${TEST_TIMEOUT_SCALE:-1}" >"$root/timeout-scale"
# The package under test, and an uncompressed copy with a higher version.
add_packages() {
    install -D "$TEST_PACKAGE" "$root/packages/tepui_1_tested.deb"
    dpkg-deb --raw-extract "$TEST_PACKAGE" "$root/packages/files"
    sed -i 's/^Version: .*/&+1/' "$root/packages/files/DEBIAN/control"
    dpkg-deb -Znone --build "$root/packages/files" "$root/packages/tepui_2_upgrade.deb"
    rm -r "$root/packages/files"
}
case $SCENARIO in
# dpkg is slow under emulation, and this scenario needs no units.
cgroups) add_program "$tepui" /usr/bin/tepui ;;
units) add_packages ;;
# `units` tests the first installation, so it needn't be emulated again.
shell | pressure | docker)
    add_packages
    chroot "$root" /usr/bin/dpkg --force-depends --force-unsafe-io --install /packages/tepui_1_tested.deb
    ;;
esac
while [ $# -ge 2 ]; do
    add_program "$1" "$2"
    shift 2
done
cp "$here"/{guest,cluster,gpus,pressure,units}.sh "$root/"
printf '%s\n' "${RUNTIME_TESTS:-}" | sed '/^$/d' >"$root/runtime-tests.list"
cp -r "$layout" "$root/image"
[ -z "${SOAK:-}" ] || touch "$root/soak"

if [ "$SCENARIO" = units ]; then
    mkdir -p "$root/etc/tepui/agent" "$root/etc/tepui/master"
    echo 127.0.0.1 >"$root/etc/tepui/agent/ip"
    echo 'cpus:2;mem:1000' >"$root/etc/tepui/agent/resources"
    echo 127.0.0.1 >"$root/etc/tepui/master/ip"
fi
if [ "$SCENARIO" = shell ]; then
    echo DNS=10.0.0.254 >>"$root/etc/systemd/resolved.conf"
else
    install -m 644 /dev/null "$root/etc/resolv.conf"
fi
echo vm >"$root/etc/hostname"
printf '127.0.0.1 localhost vm\n' >"$root/etc/hosts"
printf '/dev/vda / ext4 defaults 0 0\n' >"$root/etc/fstab"
# Without a machine id, systemd would apply the presets of all units at the first boot.
echo 7d1f0c52a3e94b6c8f2e5a9b0c4d6e18 >"$root/etc/machine-id"
cat >"$root/etc/systemd/system/tepui-test.service" <<'UNIT'
[Unit]
Description=Tests in this machine
After=basic.target
[Service]
Type=oneshot
ExecStart=/guest.sh
StandardOutput=tty
StandardError=tty
TTYPath=/dev/ttyS0
TimeoutStartSec=infinity
TasksMax=infinity
UNIT
cat >"$root/etc/systemd/system/tepui-test.target" <<'UNIT'
[Unit]
Requires=basic.target tepui-test.service
After=basic.target
AllowIsolate=yes
UNIT
ln -sf tepui-test.target "$root/etc/systemd/system/default.target"
# Masks units that no test needs. They would take long under emulation.
for unit in systemd-{udevd,udev-trigger,udev-settle,timesyncd,networkd,network-generator,hwdb-update}.service \
    systemd-{binfmt,firstboot,journal-catalog-update,journal-flush,sysusers,sysctl,modules-load}.service \
    systemd-{tmpfiles-setup,tmpfiles-setup-dev,random-seed,update-utmp,machine-id-commit,logind}.service \
    systemd-{networkd,initctl}.socket systemd-tmpfiles-clean.timer systemd-ask-password-console.path \
    sys-kernel-{debug,tracing,config}.mount dev-{hugepages,mqueue}.mount proc-sys-fs-binfmt_misc.automount \
    {cryptsetup,integritysetup,veritysetup,getty}.target {fstrim,apt-daily,apt-daily-upgrade,dpkg-db-backup}.timer; do
    ln -sf /dev/null "$root/etc/systemd/system/$unit"
done
rm -f "$dir/root.img"
mke2fs -q -t ext4 -d "$root" "$dir/root.img" 2000M
rm -rf "$root"
