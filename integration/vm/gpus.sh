#!/bin/busybox sh
# shellcheck shell=dash
# Runs in the virtual machine: tests made-up GPUs on pure cgroup v2. No driver has their major number, so opening one fails
# with ENXIO if it is allowed. Prints a line "RESULT name value" for each result.
result() { echo "RESULT gpus::$1 $2"; }
# The same as in cluster.sh.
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

mkdir -p /etc/cdi
printf 'kind: example.com/gpu\ndevices:\n' >/etc/cdi/example.yaml
for n in 0 1; do
    mknod /dev/gpu$n c 120 $n
    echo "- {name: '$n', containerEdits: {deviceNodes: [{path: /dev/gpu$n}]}}" >>/etc/cdi/example.yaml
done
tepui master --ip=127.0.0.1 --work_dir=/var/lib/gpu-master >/var/lib/gpu-master.log 2>&1 &
master=$!
registered() { wget -q -O /dev/null http://127.0.0.1:5051/state && wget -q -O - http://127.0.0.1:5050/slaves | grep -q '"active": *true'; }
start_agent() {
    tepui agent --ip=127.0.0.1 --master=127.0.0.1:5050 --work_dir=/var/lib/gpu-agent --runtime_dir=/run/tepui-gpus \
        --cgroups_root=gpus --resources='cpus:2;mem:1200' --isolation=cgroups,namespaces,gpu/cdi \
        --effective_capabilities=MKNOD,DAC_OVERRIDE >>/var/lib/gpu-agent.log 2>&1 &
    agent=$!
    within 30 registered || result agent "is not registered"
}
sandbox() { echo /var/lib/gpu-agent/slaves/*/frameworks/*/executors/"$1"-*/runs/latest; }
has() { [ -e "$(sandbox "$1")/$2" ]; }
# Starts a task that lists the GPUs that it can open through new nodes, whenever its sandbox has no such list.
start_task() {
    # The task's shell expands the variables.
    # shellcheck disable=SC2016
    tepui run --master=127.0.0.1:5050 --quiet --image=oci:/image:latest --user=root --name="$1" --gpus=1 -- sh -c '
        for n in 0 1; do busybox mknod /dev/try$n c 120 $n; done
        until [ -e end ]; do
            [ -e opened ] || { for n in 0 1; do cat /dev/try$n 2>&1 | grep -q "No such device" && echo $n; done >new; busybox mv new opened; }
            sleep 1
        done' >"/tmp/$1.out" 2>&1 &
}
report() {
    within 60 has "$1" opened
    result "$2" "GPUs: $(tr '\n' ' ' <"$(sandbox "$1")/opened")$(cat "/tmp/$1.out")"
}

start_agent
start_task first
report first first
kill -9 $agent
wait $agent
start_agent
start_task second
report second second
start_task third
systemctl daemon-reload
rm "$(sandbox first)/opened"
report first reloaded
if has third stdout; then result third_waits no; else result third_waits yes; fi
touch "$(sandbox first)/end"
report third third
touch "$(sandbox second)/end" "$(sandbox third)/end"
released() { [ -z "$(ls /var/lib/gpu-agent/gpus/containers)" ]; }
if within 30 released; then result released yes; else result released no; fi

kill $agent $master
wait $agent $master
echo "--- gpu-agent.log"
tail -n 30 /var/lib/gpu-agent.log
