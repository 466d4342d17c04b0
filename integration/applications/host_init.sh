#!/usr/bin/env bash
# PID 1 of a test host: gives it its own /etc, /run, /srv and boot ID, and runs a daemon. hosts.sh starts it in new namespaces.
# Usage: host_init.sh NAME COMMAND…
set -euo pipefail
[ $$ -eq 1 ] || { echo "run this script through hosts.sh" >&2; exit 1; }
name=$1
shift
hostname "$name"
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs tmpfs /dev/shm
mount --bind "$WORK/$name/srv" /srv
[ -z "${HIDDEN_DIRECTORY:-}" ] || mount -t tmpfs tmpfs "$HIDDEN_DIRECTORY"
cd /

mkdir -p /run/boot/{upper,work}
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/boot/upper,workdir=/run/boot/work /etc
rm -f /etc/hosts /etc/resolv.conf
cp "$WORK/hosts" /etc/hosts
echo "nameserver $GATEWAY" >/etc/resolv.conf

# An agent tells a reboot from its own restart by this ID.
cat /proc/sys/kernel/random/uuid >/run/boot/id
mount --bind /run/boot/id /proc/sys/kernel/random/boot_id
if [ -e "$WORK/$name.meminfo" ]; then
    mount --bind "$WORK/$name.meminfo" /proc/meminfo
    echo 0 >"$HOST_CGROUP/cgroup.procs"
fi
# As under systemd; `rslave` mounts need it. The mounts were private until now, so nothing propagates out of this host.
mount --make-rshared /

"$@" &
wait $!
