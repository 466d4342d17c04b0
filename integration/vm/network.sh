#!/bin/busybox sh
# Runs in the virtual machine: an app in a named network and one with a persistent volume, before and after the power
# fails. Prints a line "RESULT name value" for each result.
# Usage: network.sh before|after
result() { echo "RESULT network::$1 $2"; }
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
devices() { ls /sys/class/net; }
count() { devices | wc -l; }

# Nothing of a network is there at first.
result "${1}_start" "$(devices | tr '\n' ' ')"
systemctl start tepui-master tepui-agent tepui-marathon
within 60 get 8080/ping || result marathon "does not answer"
if [ "$1" = before ]; then
    create() { tepui network create --master=127.0.0.1:5050 lan --subnet=10.0.0.0/24; }
    within 30 create || result network "$(create 2>&1 | tail -n 1)"
    app='{"id": "web", "cmd": "echo up >index.html; exec busybox httpd -f -p 80", "user": "root", "cpus": 0.2, "mem": 32,
        "container": {"type": "MESOS", "docker": {"image": "oci:/image:latest"},
            "portMappings": [{"containerPort": 80, "hostPort": 31500}]},
        "networks": [{"mode": "container", "name": "lan", "labels": {"ipAddress": "10.0.0.50"}}],
        "labels": {"TEPUI_DRAIN_DELAY": "0"}}'
    busybox wget -O - --header 'Content-Type: application/json' --post-data "$app" http://127.0.0.1:8080/v2/apps ||
        result app "was refused"
    # Each start adds a line to its data.
    tepui app create --id=db --image=oci:/image:latest --mem=32 --ports=31600 --volume=data:/db,10M --no-wait \
        --command='echo start >>/db/index.html; exec busybox httpd -f -p 31600 -h /db'
fi
within 90 get 31600/
result "data_$1" "$(get 31600/ | tr '\n' ' ')"
result "tasks_$1" "$(get 8080/v2/apps/db/tasks | grep -o 'db#data#[^"]*' | tr '\n' ' ')"
within 90 get 31500/
result "$1" "$(get 31500/)"
[ "$1" = before ] && count >/devices && exit
# The same devices as before: none for a container that ended with the machine.
same() { [ "$(count)" = "$(cat /devices)" ]; }
within 30 same
result devices "$(count) $(cat /devices)"
tepui app delete db --no-wait
tepui app delete web
ended() { ! get 31500/; }
within 60 ended
released() { get 5050/slaves >/tmp/agents && ! grep -q marathon_task_id /tmp/agents; }
within 60 released && result released yes
systemctl stop tepui-agent
alone() { [ "$(count)" = 1 ]; }
within 30 alone
result end "$(devices | tr '\n' ' ')"
echo "--- journal"
journalctl -u 'tepui-*' --no-pager -o cat | tail -n 60
