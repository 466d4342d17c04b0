#!/bin/bash
# Runs a command on a test host that it first makes small: 1.25 GB of memory and 1,500 processes for the command and all
# containers, and an ext4 disk of 576 MB with 16,384 inodes. Needs the namespaces of a `FreshHost`, and hybrid cgroups.
set -euo pipefail
memory=/sys/fs/cgroup/memory/$TEPUI_CGROUPS_ROOT
pids=/sys/fs/cgroup/pids/$TEPUI_CGROUPS_ROOT
kilobytes=1310720

truncate --size=576M disk.img
mkfs.ext4 -q -b 4096 -N 16384 disk.img
# Without barriers, no flush waits for the writes of other tests.
mount -o loop,nobarrier disk.img /var/lib/tepui

mkdir -p {"$memory","$pids"}/server
echo "${kilobytes}K" >"$memory/memory.limit_in_bytes"
echo 0 | tee "$memory"/{.,server}/memory.swappiness >/dev/null
echo 1500 >"$pids/pids.max"
printf "%s: $kilobytes kB\n" MemTotal MemFree MemAvailable >meminfo
mount --bind meminfo /proc/meminfo

echo $$ | tee {"$memory","$pids"}/server/cgroup.procs >/dev/null
export TEPUI_CGROUPS_ROOT=$TEPUI_CGROUPS_ROOT/containers
exec "$@"
