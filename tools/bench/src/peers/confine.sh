#!/usr/bin/env bash
# Runs a command in a sandbox: a network with only the loopback, a memory cap, a private /run and /dev/shm, and a PID
# namespace that kills whatever the command leaves behind.
# Use: confine.sh COMMAND [ARGUMENT ...]
#
# Container engines move their containers to cgroups of their own, which would escape the cap. So the sandbox sees its own
# cgroup as the root of each hierarchy. The host's mounts don't change.
set -euo pipefail

max_kb=$((12 << 20))
cap_kb=$(awk '$1 == "MemAvailable:" { print int($2 * 3 / 4) }' /proc/meminfo)
[ "$cap_kb" -le "$max_kb" ] || cap_kb=$max_kb
export BENCH_MEMORY_CAP_KB=$cap_kb

# Runs as PID 1, which must outlive the command to reap orphans.
sandbox_init() {
    local root controller
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /dev/shm
    mkdir /run/cgroup
    for root in $roots; do
        # A mount that is only covered would stay in /proc/self/mountinfo, where engines look for the hierarchies.
        mount --bind "$root/$cgroup" /run/cgroup
        umount "$root"
        mount --move /run/cgroup "$root"
        if [ -e "$root/cgroup.controllers" ]; then
            # cgroup v2 enables controllers only in a cgroup without processes.
            mkdir "$root/init"
            echo 1 >"$root/init/cgroup.procs"
            for controller in $(<"$root/cgroup.controllers"); do
                echo "+$controller" >"$root/cgroup.subtree_control"
            done
        fi
    done
    ip link set lo up
    "$@"
    exit
}

join_cgroups() {
    local root
    for root in $roots; do echo 0 >"$root/$cgroup/cgroup.procs"; done
    exec unshare --cgroup bash -euc 'sandbox_init "$@"' sandbox "$@"
}

remove_cgroups() {
    local root
    for root in $roots; do
        if [ -d "$root/$cgroup" ]; then find "$root/$cgroup" -depth -type d -delete; fi
    done
}

cgroup=tepui-bench-$$
roots=$(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET | grep '^/sys/fs/cgroup')
export cgroup roots
export -f sandbox_init join_cgroups
trap remove_cgroups EXIT

is_capped=false
for root in $roots; do
    mkdir "$root/$cgroup"
    for file in memory.max memory.limit_in_bytes; do
        if [ -e "$root/$cgroup/$file" ]; then
            echo "${cap_kb}K" >"$root/$cgroup/$file"
            is_capped=true
        fi
    done
    # A new cpuset of cgroup v1 accepts no process while these are empty.
    for file in cpuset.cpus cpuset.mems; do
        if [ -e "$root/$file" ]; then cat "$root/$file" >"$root/$cgroup/$file"; fi
    done
done
if ! $is_capped; then
    echo "error: this host has no memory controller for new cgroups, so the sandbox would have no memory cap" >&2
    exit 1
fi

unshare --net --mount --propagation private --pid --fork --kill-child --mount-proc \
    bash -euc 'join_cgroups "$@"' sandbox "$@"
