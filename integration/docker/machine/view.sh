#!/bin/sh
# Prints what a process in a container observes of its host's kernel.
# Usage: view.sh PART...
# shellcheck disable=SC3045

apparmor() {
    echo "label: $(sed -E 's/^(docker|tepui)-default/default/' /proc/self/attr/current)"
    # The host has a profile for this path, which allows no file.
    [ -e /tmp/cat ] || { cp /bin/busybox /tmp/cat.$$ && mv /tmp/cat.$$ /tmp/cat; }
    if /tmp/cat /view.sh >/dev/null 2>&1; then echo 'host profile: ignored'; else echo 'host profile: attached'; fi
}

processes() {
    sleep 999 &
    # Opening this file takes the permission to attach with ptrace(2).
    true <"/proc/$!/mem" && echo 'ptrace: allowed'
    kill $!
    wait $! 2>/dev/null
    echo "signal: $?"

    syslogd -n -O /tmp/log &
    for _ in $(seq 30); do
        logger hello
        grep -qs hello /tmp/log && echo 'Unix socket: delivers' && break
        sleep 1
    done
    kill $!
}

cgroup_mount() {
    awk '$2 == "/sys/fs/cgroup" { print "cgroup mount:", $3, substr($4, 1, 2) }' /proc/mounts
}

cgroup() {
    cgroup_mount
    echo "cgroup: $(cat /proc/self/cgroup)"
    echo "OOM score: $(cat /proc/self/oom_score_adj)"
    for file in memory.max memory.high memory.low memory.min memory.swap.max memory.oom.group cpu.max cpu.weight \
        cpuset.cpus.effective pids.max; do
        read -r value <"/sys/fs/cgroup/$file"
        # The default follows the host's memory.
        if [ $file = pids.max ] && [ "$value" != 77 ] && [ "$value" != max ]; then value=default; fi
        echo "$file: $value"
    done
    # The files from which runtimes and exporters read their usage.
    for file in memory.current memory.stat memory.events memory.pressure cpu.stat io.stat pids.current; do
        [ -r "/sys/fs/cgroup/$file" ] && echo "readable: $file"
    done
}

limits() {
    echo "open files: $(ulimit -Sn) $(ulimit -Hn)"
    echo "processes: $(ulimit -Su) $(ulimit -Hu)"
    echo "locked memory: $(ulimit -Sl) $(ulimit -Hl)"
    echo "stack: $(ulimit -Ss) $(ulimit -Hs)"
    echo "core files: $(ulimit -Sc) $(ulimit -Hc)"
}

mounts() {
    awk '$2 ~ /^\/(proc|sys|dev|$)/ { print "mount " $2 ":", $3, substr($4, 1, 2) }' /proc/mounts
}

for part; do "$part"; done
