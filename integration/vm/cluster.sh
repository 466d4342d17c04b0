#!/bin/busybox sh
# Runs in the virtual machine: tests a cluster on pure cgroup v2. Prints a line "RESULT name value" for each result.
result() { echo "RESULT cluster::$1 $2"; }
result controllers "$(cat /sys/fs/cgroup/cgroup.controllers)"

# Waits up to three times $1 seconds, times TEST_TIMEOUT_SCALE, for a command to succeed. Starting a process takes long
# under emulation, so frequent checks would slow the tests down.
within() {
    read -r up _ </proc/uptime
    read -r scale </timeout-scale
    end=$((${up%.*} + $1 * 3 * scale))
    shift
    until "$@" >/dev/null 2>&1; do
        read -r up _ </proc/uptime
        [ "${up%.*}" -ge "$end" ] && return 1
        sleep 0.5
    done
}
group() {
    for group in /sys/fs/cgroup/mesos/*-*-*-*-*; do
        [ -d "$group" ] && echo "$group" && return
    done
}
processes() {
    set -- /proc/[0-9]*
    echo $#
}
# Finds the sandbox that contains a file.
find_sandbox() {
    for file in /var/lib/agent/slaves/*/frameworks/*/executors/*/runs/*/"$1"; do
        sandbox=${file%/*}
        [ -e "$file" ] && return
    done
}
gone() { [ -z "$(group)" ]; }
run() { tepui run --master=127.0.0.1:5050 --quiet --image=oci:/image:latest --user=root "$@"; }

tepui master --ip=127.0.0.1 --work_dir=/var/lib/master >/var/lib/master.log 2>&1 &
master=$!
start_agent() {
    tepui agent --ip=127.0.0.1 --master=127.0.0.1:5050 --work_dir=/var/lib/agent --runtime_dir=/run/tepui-cluster \
        --resources='cpus:2;mem:1200' --isolation=cgroups/all,namespaces --isolation_strict "$@" >>/var/lib/agent.log 2>&1 &
    agent=$!
    within 30 wget -q -O /dev/null http://127.0.0.1:5051/health || result agent "does not answer"
}
start_agent --container_cpuset_cpus=1 --container_cpuset_mems=0 --container_hugetlb=2MB=4MB \
    --container_io_max='/dev/vda wbps=40MB riops=100000'
# The agent reports at its start what the host can't provide: the cgroup v1 name of a controller, or a missing CPU.
expect_refusal() {
    name=$1
    shift
    message=$(tepui agent --master=127.0.0.1:5050 --port=5099 --work_dir=/var/lib/other --runtime_dir=/run/other \
        --cgroups_root=other "$@" 2>&1)
    result "$name" "$? $(echo "$message" | tail -n 1)"
}
expect_refusal blkio --isolation=cgroups/blkio,namespaces
expect_refusal cpuset --container_cpuset_cpus=1,77

run -- sh -c 'exit 7'
result exit_code $?
result inside "$(run -- sh -c 'cat /proc/self/cgroup; grep -E "Seccomp:|NoNewPrivs" /proc/self/status' | tr '\n\t' '  ')"
# Memory: the kernel kills the task, and the status has the reason.
message=$(run --resources='cpus:1;mem:32' -- sh -c 'tail /dev/zero' 2>&1)
result memory_code $?
result memory_message "$(echo "$message" | tr '\n' ' ')"

# Devices: the cgroup's BPF program denies opening the disk although its node exists. The usual devices work. This also
# holds after the agent was killed and restarted.
run -- sh -c 'echo up >ready; until [ -e go ]; do sleep 1; done
    dd if=/dev/null of=/dev/null count=1 2>/dev/null && echo null-ok
    dd if=/dev/disk of=/dev/null count=1 2>&1 | tail -n 1' >/tmp/device.out 2>&1 &
runner=$!
within 30 find_sandbox ready
settings() { for file in "$@"; do printf '%s=%s ' "$file" "$(tr '\n' ' ' <"$(group)/$file")"; done; }
result limits "$(settings cpuset.cpus cpuset.mems io.max hugetlb.2MB.max memory.low memory.high memory.max memory.swap.max)"
kill -9 $agent
start_agent
recovered() { wget -q -O - http://127.0.0.1:5050/slaves | grep -q '"active": *true'; }
within 30 recovered || result agent "does not come back"
has_statistics() {
    wget -q -O /tmp/statistics http://127.0.0.1:5051/monitor/statistics && grep -q mem_total_bytes /tmp/statistics
}
within 20 has_statistics
result statistics "$(cat /tmp/statistics)"
task=$(cat "$(group)"/leaf/cgroup.procs "$(group)"/cgroup.procs 2>/dev/null | head -n 1)
mknod "/proc/$task/root/dev/disk" b 254 0 && chmod 666 "/proc/$task/root/dev/disk"
touch "$sandbox/go"
wait $runner
result device "$(tr '\n' ' ' </tmp/device.out)"

# The runtime's own tests that depend on the version of cgroups. They need a folder on the disk, since this kernel can't
# map file owners on a tmpfs.
while read -r name; do
    TMPDIR=/var/tmp TEST_TIMEOUT_SCALE=$(cat /timeout-scale) /runtime-tests --include-ignored --exact "$name" --nocapture \
        >/tmp/test.log 2>&1 && outcome=ok || outcome=failed
    grep -q '1 passed' /tmp/test.log || outcome="not run or failed: $(tail -n 30 /tmp/test.log | tr '\n' ' ')"
    result "runtime::$name" "$outcome"
done </runtime-tests.list

before=$(processes)

# A fork bomb reaches the pids limit, and all its processes end when it is killed. That many may not fit into its
# memory, so the limit is checked and then lowered.
run --name=bomb --resources='cpus:2;mem:900' --kill_grace=1secs \
    -- sh -c 'echo up >lit; until [ -e go ]; do sleep 1; done; f() { f | f & }; f & exec sleep 1000' >/tmp/bomb.out 2>&1 &
runner=$!
within 30 find_sandbox lit
result threads_max "$(cat /proc/sys/kernel/threads-max)"
result pids_max "$(cat "$(group)/pids.max")"
if [ -e /soak ]; then echo 2000; else echo 100; fi >"$(group)/pids.max"
touch "$sandbox/go"
limited() { g=$(group) && [ -n "$g" ] && grep -q 'max [1-9]' "$g/pids.events"; }
within 150 limited
result pids "$(tr '\n' ' ' <"$(group)/pids.events")"
tepui task kill --master=127.0.0.1:5050 bomb
wait $runner
result bomb_code $?
within 30 gone
result groups_left "$(ls -d /sys/fs/cgroup/mesos/*-*-*-*-* 2>/dev/null | wc -l)"
calm() { [ "$(processes)" -le "$((before + 4))" ]; }
within 30 calm && result processes calm || result processes "before $before, now $(processes)"
result mounts "$(grep -c overlay /proc/self/mountinfo)"

kill $agent $master
wait $agent $master
echo "--- master.log"
tail -n 20 /var/lib/master.log
echo "--- agent.log"
tail -n 60 /var/lib/agent.log
