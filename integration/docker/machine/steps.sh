#!/usr/bin/env bash
# A host with pure cgroup v2, systemd and AppArmor: the view from inside, and who dies when memory runs out.
# HOST is a virtual machine with a root shell on SHELL_PORT.
# shellcheck source=integration/docker/common.sh
. ../common.sh

export WORKER='dd if=/dev/zero of=/dev/null bs=100M count=1'
VIEW=$(<view.sh)
export VIEW

on_host() {
    exec 3<>"/dev/tcp/$HOST/$SHELL_PORT"
    echo "($1) </dev/null; exit" >&3
    cat <&3
}

# Compose 2.26 starts each line with an escape sequence.
output_of() {
    log_of "$@" | sed 's/^\x1b\[2K//'
}

# prefixed PREFIX COMMAND...
prefixed() {
    "${@:2}" | sed "s/^/$1 /"
}

push busybox
step up -d
for service in plain limited privileged unconfined; do
    await "$service" 'view: done' output_of --tail 1 $service
    prefixed $service output_of $service
    prefixed "$service exec" inside $service 'sh /view.sh apparmor'
done
await 'health check' 2 inside limited 'cat /tmp/check 2>/dev/null | wc -l'
prefixed 'health check' inside limited 'cat /tmp/check'
see 'limits of exec' inside limited 'cat /proc/self/cgroup /proc/self/oom_score_adj /sys/fs/cgroup/memory.max'

inside limited 'touch /tmp/work'
await 'worker above the limit' 'worker: 137' output_of --tail 1 limited
see 'exec above the limit' inside limited "exec $WORKER"
see 'OOM kills' inside limited 'grep -w oom_kill /sys/fs/cgroup/memory.events'
see 'services after the OOM kills' services --status running

step up -d database
await database loaded output_of database
# The shell's unit would stop if the kernel killed one of its processes.
# shellcheck disable=SC2016
see 'command on the host' on_host 'systemd-run --quiet --scope \
    dd if=/dev/zero of=/dev/null count=1 bs=$(awk "/^MemTotal/ { print \$2 - 10000 }" /proc/meminfo)K; echo $?'
see 'victims' on_host 'dmesg -c | sed -n "s/.*global_oom,task_memcg=.*\(run-r\).*/the command/p; t; s/.*global_oom,//p"'
# The shortage has evicted the engine's code from memory, so it may answer late.
await 'database after the command' 1 inside database 'pidof dd | wc -w'
step --profile database down
