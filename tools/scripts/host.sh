#!/usr/bin/env bash
# Checks in a moment whether this user can run the containers of the tests and the demo. If not, prints why and fails.
# Usage: host.sh
set -euo pipefail

refuse() {
    echo "$*"
    exit 1
}

check_mounts() {
    local scratch error
    error=$(unshare --mount --net --pid --fork --mount-proc true 2>&1) ||
        refuse "root can't create namespaces and mounts here, as in a container without --privileged ($error)"

    for directory in /var/tmp "${TMPDIR:-/tmp}"; do
        scratch=$(mktemp -d -p "$directory" 2>&1) || refuse "$scratch"
        mkdir "$scratch"/{lower,upper,work}
        error=
        unshare --mount mount -t overlay -o "lowerdir=$scratch/lower,upperdir=$scratch/upper,workdir=$scratch/work" \
            overlay "$scratch/lower" 2>/dev/null || error="overlayfs can't write to $directory; in a container, make it a volume"
        rm -rf "$scratch"
        [ -z "$error" ] || refuse "$error"
    done
}

check_cgroups() {
    local top=/sys/fs/cgroup
    local hierarchies=("$top")
    if [ -e $top/unified/cgroup.procs ]; then
        hierarchies=("$top"/{unified,cpu,memory,pids,devices})
    elif [ -e $top/cgroup.controllers ]; then
        for controller in cpu memory pids; do
            grep -qw $controller $top/cgroup.controllers || refuse "$top lacks the $controller controller"
        done
        # Only the kernel's root cgroup, which has no type, may have both processes and children with controllers.
        if [ -e $top/cgroup.type ] && grep -q . $top/cgroup.procs; then
            refuse "$top is a container's own cgroup, which can't pass on its controllers; use --cgroupns=host"
        fi
    else
        refuse "cgroup v2 is not mounted in $top"
    fi

    for hierarchy in "${hierarchies[@]}"; do
        [ -w "$hierarchy/cgroup.procs" ] || refuse "the cgroups in $hierarchy are missing or read-only"
    done
}

if [ "$(uname -s)" != Linux ] || ! printf '%s\n' 5.14 "$(uname -r)" | sort -VC; then
    refuse "containers need Linux 5.14 or newer, and this is $(uname -sr)"
fi
[ "$(id -u)" -eq 0 ] || refuse "containers need root"
if [ -e /proc/self/uid_map ] && ! grep -qw 4294967295 /proc/self/uid_map; then
    refuse "containers need the host's root, and this is that of a user namespace"
fi
for program in unshare nsenter setpriv mount; do
    command -v $program >/dev/null || refuse "$program, a part of util-linux, is not on the PATH"
done
check_mounts
check_cgroups
