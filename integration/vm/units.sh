#!/bin/busybox sh
# Runs in the virtual machine: installs tepui, and restarts, upgrades, kills and stops the agent's unit while a task runs.
# Prints a line "RESULT name value" for each result.
result() { echo "RESULT units::$1 $2"; }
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
get() { busybox wget -q -O - "http://127.0.0.1:$1"; }
answers() { get 5051/health; }
delegated=/sys/fs/cgroup/tepui.slice/tepui-tasks.service
groups() { ls -d /sys/fs/cgroup/mesos/*-*-*-*-* $delegated/*-*-*-*-* 2>/dev/null; }
# The first task's cgroup, once it is known.
steady=""
group() {
    [ -n "$steady" ] || { groups | head -n 1 && return; }
    [ -d "$steady" ] && echo "$steady"
}
# The container's init, the task's shell and the keeper, which must never change. Children of the shell may.
processes() {
    for pid in $(cat "$(group)/leaf/cgroup.procs" /sys/fs/cgroup/mesos/keepers/cgroup.procs 2>/dev/null | sort -n); do
        name=$(cat "/proc/$pid/comm" 2>/dev/null)
        case "$name" in sleep | '') ;; *) printf '%s=%s ' "$name" "$pid" ;; esac
    done
}
agent() { systemctl show --property=MainPID --value tepui-agent; }
registered() { get 5050/slaves | grep -q '"active": *true'; }
old_is_gone() { [ "$old" = 0 ] || ! kill -0 "$old"; }
# Systemd is queried last, since that takes longest.
restarted() {
    old_is_gone && answers && registered && new=$(agent) && [ "$new" != "$old" ] && [ "$new" != 0 ]
}
check() {
    within 60 restarted || result "$1_agent" "did not come back: $(systemctl show --property=ActiveState,SubState --value tepui-agent | tr '\n' ' ')"
    [ "$(processes)" = "$before" ] && result "$1" same || result "$1" "was $before, is $(processes)"
}

# Debian's packages were only unpacked, so dpkg doesn't know the dependencies. Without its path, busybox's dpkg would run.
add_package() {
    /usr/bin/dpkg --force-depends --force-unsafe-io --install /packages/tepui_"$1"_*.deb
    # dpkg-query expands this.
    # shellcheck disable=SC2016
    result "$2" "$? $(dpkg-query --show --showformat='${Version} ${db:Status-Status}' tepui)"
}

result systemd "$(systemctl --version | head -n 1)"
add_package 1 installed
# Without the program all following steps would run into their timeouts.
[ -x /usr/bin/tepui ] || systemctl poweroff --force --force
result cgroup "$(cat /sys/fs/cgroup/cgroup.controllers)"
# The cgroup of versions that had no unit for containers.
echo 'TEPUI_CGROUPS_ROOT=mesos' >/etc/default/tepui-agent
systemctl start tepui-master tepui-agent
result started $?
within 60 answers || result agent "does not answer"
within 60 registered || result agent "is not registered"

tepui run --master=127.0.0.1:5050 --quiet --image=oci:/image:latest --user=root --name=steady \
    --resources='cpus:0.5;mem:64' -- sh -c 'echo ready >ready; until [ -e go ]; do sleep 1; done; exit 7' >/tmp/run.out 2>&1 &
runner=$!
# Finds the sandbox that contains a file.
found=""
find_sandbox() {
    for file in /var/lib/tepui/agent/slaves/*/frameworks/*/executors/*/runs/*/"$1"; do
        found=${file%/*}
        [ -e "$file" ] && return
    done
}
within 60 find_sandbox ready || result task "did not start: $(tail -n 3 /tmp/run.out | tr '\n' ' ')"
sandbox=$found
steady=$(group)
# A task without an image and as an unprivileged user. It reaches its sandbox through folders of the host, whose modes
# systemd may change when the agent starts.
tepui run --master=127.0.0.1:5050 --quiet --user=65534:65534 --name=plain --resources='cpus:0.2;mem:64' \
    -- sh -c 'n=0; until [ -e "$MESOS_SANDBOX/end" ]; do n=$((n+1)); echo $n >"$MESOS_SANDBOX/beat" || exit 9; sleep 1; done; exit 5' \
    >/tmp/plain.out 2>&1 &
plain=$!
within 60 find_sandbox beat || result plain "did not start: $(tail -n 3 /tmp/plain.out | tr '\n' ' ')"
home=$found
# Checks that the task still writes higher numbers.
check_plain() {
    was=$(cat "$home/beat")
    later() { now=$(cat "$home/beat"); [ -n "$now" ] && [ "$now" != "$was" ]; }
    within 30 later && result "$1" same || result "$1" "beat $was is the last"
}
# The keeper moves out of the agent's unit shortly after its start.
keeper_moved() { [ "$(wc -l </sys/fs/cgroup/mesos/keepers/cgroup.procs)" -ge 2 ]; }
within 20 keeper_moved || result keeper "stays in the unit"
before=$(processes)
result running "$before"
# Systemd must not change cgroups that it didn't create.
limits() { (cd "$(group)" && cat memory.max pids.max cpu.weight ../cgroup.subtree_control) 2>&1 | tr '\n' ' '; }
limited=$(limits)
unit() {
    while read -r pid; do cat "/proc/$pid/comm"; done </sys/fs/cgroup/system.slice/tepui-agent.service/cgroup.procs 2>/dev/null |
        sort | tr '\n' ' '
}
result unit "$(unit)"

old=$(agent)
systemctl restart tepui-agent
check restart
check_plain plain_restart

old=$(agent)
rm /etc/default/tepui-agent
add_package 2 upgraded
check upgrade
measured() { get 5051/monitor/statistics | grep -q mem_total_bytes; }
within 20 measured && result found yes || result found "no statistics of a container in the cgroup of before"
result new_binary "$(readlink "/proc/$(agent)/exe")"
check_plain plain_upgrade

old=$(agent)
kill -9 "$old"
check crash

old=0
systemctl daemon-reload
systemctl daemon-reexec
systemctl restart tepui-master
within 60 registered || result master "was not found again"
check reload
[ "$(limits)" = "$limited" ] && result limits same || result limits "were $limited, are $(limits)"
# A start that fails at once. By then systemd has already set the modes of the agent's folders.
systemctl stop tepui-agent
echo 'OPTIONS=--no_such_flag' >/etc/default/tepui-agent
systemctl start tepui-agent
sleep 2
check_plain plain_failed_start
systemctl stop tepui-agent
rm /etc/default/tepui-agent
old=0
systemctl reset-failed tepui-agent
systemctl start tepui-agent
check failed_start
touch "$home/end"
plain_over() { ! kill -0 $plain; }
within 60 plain_over || kill $plain
wait $plain
result plain_exit_code $?
alone() { [ "$(groups)" = "$steady" ] && [ "$(wc -l </sys/fs/cgroup/mesos/keepers/cgroup.procs)" = 1 ]; }
within 30 alone || result plain "is not gone"
before=$(processes)

systemctl stop tepui-agent
result stopped "$(systemctl is-active tepui-agent)"
sleep 2
[ "$(processes)" = "$before" ] && result stop same || result stop "was $before, is $(processes)"
result unit_left "$(unit)none"
result limit "$(cat "$(group)/memory.max")"
# The task ends without an agent. The next agent reports its end.
touch "$sandbox/go"
ended() { [ -z "$(cat "$(group)/leaf/cgroup.procs" 2>/dev/null)" ]; }
within 30 ended || result end "did not come"
old=0
systemctl start tepui-agent
over() { ! kill -0 $runner; }
within 60 over || kill $runner
wait $runner
result exit_code $?
gone() { [ -z "$(groups)" ]; }
within 30 gone
result groups_left "$(groups | wc -l)"
# The other servers, with their default settings.
systemctl start tepui-marathon tepui-chronos tepui-dns
for server in marathon=8080/ping chronos=4400/ping dns=8123/v1/version; do
    within 60 get "${server#*=}" && result "${server%%=*}" answers || result "${server%%=*}" "does not answer"
done
result failed "$(systemctl list-units --state=failed --no-legend --plain | tr '\n' ' ')none"

# The same as at a shutdown, when units stop in the reverse order of their start.
tepui run --master=127.0.0.1:5050 --quiet --image=oci:/image:latest --user=root --name=last --resources='cpus:0.2;mem:64' \
    -- sh -c 'trap "echo asked >asked; exit 3" TERM; echo up >last; while :; do sleep 1; done' >/tmp/last.out 2>&1 &
last=$!
within 60 find_sandbox last || result last "did not start: $(tail -n 3 /tmp/last.out | tr '\n' ' ')"
case "$(groups)" in $delegated/*) result last_group delegated ;; *) result last_group "$(groups)" ;; esac
# A reload resets the memory protection of the unit and its slice.
protection() { cat $delegated/memory.low $delegated/../memory.low | tr '\n' ' '; }
protected() { [ "$(protection)" = '67108864 67108864 ' ]; }
within 20 protected
systemctl daemon-reload
within 20 protected
result protection "$(protection)"
systemctl stop tepui-tasks
result last "$(cat "$found/asked") $(systemctl is-active tepui-agent) $([ -e $delegated ] && echo left || echo gone)"
kill -9 $last
# SCHED_RR is 2 in field 41 of the statistics.
master=$(systemctl show --property=MainPID --value tepui-master)
result priority "$(cat "/proc/$master/task"/*/stat | sed 's/.*) //' | cut -d ' ' -f 39 | sort -n | tail -n 1)"
systemctl start tepui-agent
within 60 registered || result agent "did not come back after its tasks"
old=$(agent)
systemctl restart tepui-tasks
within 60 restarted && result tasks_restart back || result tasks_restart "$(systemctl is-active tepui-agent)"
systemctl kill --kill-whom=main --signal=USR1 tepui-agent
removed() { [ "$(systemctl is-active tepui-agent)" = inactive ]; }
within 60 removed
sleep 3
result removed "$(systemctl is-active tepui-agent)"
echo "--- run"
tail -n 5 /tmp/run.out
echo "--- journal"
journalctl -u 'tepui-*' --no-pager -o cat | tail -n 80
systemctl stop tepui-dns tepui-chronos tepui-marathon tepui-agent tepui-tasks tepui-master
