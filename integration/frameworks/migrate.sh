#!/usr/bin/env bash
# `tepui migrate` moves apps and jobs from Mesos 1.11 and back, while it is killed after each step.
# shellcheck source=integration/frameworks/common.sh
. "$(dirname "$0")/common.sh"

"$HERE/../clients/libmesos/install.sh" "$CLIENTS/libmesos"
isolate
PERIOD=12

# Mesos runs in one process with its agent, so it has the scheduler API below /master.
"$CLIENTS/libmesos/python" "$HERE/../clients/libmesos/local.py" 127.0.0.1:5150 mesos hostname=localhost \
    resources='cpus:8;mem:4096;disk:1000;ports:[41000-41100]' 2>mesos.log &
cat >haproxy.cfg <<'END'
listen mesos
    mode http
    bind 127.0.0.1:5151
    http-request set-path /master%[path]
    server master 127.0.0.1:5150
END
haproxy -f haproxy.cfg 2>haproxy.log &
within 60 prints 1 query 5151/slaves '.slaves | length' || die "Mesos did not start: $(tail -n 3 mesos.log)"
"$BINARY" marathon --master=127.0.0.1:5151 --http_port=8180 --work_dir=old-marathon 2>old-marathon.log &
"$BINARY" chronos --master=127.0.0.1:5151 --http_port=4500 --work_dir=old-chronos 2>old-chronos.log &

start_master 5050
start_agent 1 --resources='cpus:8;mem:4096;disk:1000'
start_marathon
"$BINARY" chronos --master=127.0.0.1:5050 --work_dir=chronos 2>chronos.log &
for page in 8180/v2/apps 4500/v1/scheduler/jobs 4400/v1/scheduler/jobs; do
    within 30 curl -sf "127.0.0.1:$page" || die "nothing answers at $page"
done
export TEPUI_OLD_MARATHON=http://127.0.0.1:8180 TEPUI_OLD_CHRONOS=http://127.0.0.1:4500 TEPUI_SETTLE=2secs

post() {
    curl -sf "127.0.0.1:$1" -d "$2" >/dev/null || die "$1 refuses $2"
}
app() {
    post 8180/v2/apps "$(jq -n --arg id "$1" --arg cmd "$2" "{\$id, \$cmd, cpus: 0.1, mem: 32} + ${3:-{\}}")"
}
# counts APP: its running tasks on Mesos and on tepui.
counts() {
    echo "$(query "8180/v2/apps/$1" .app.tasksRunning) $(query "8080/v2/apps/$1" .app.tasksRunning)"
}

# Repeats a command until it exits by itself, and kills it whenever it reports a step. Returns its status.
interrupted() {
    local line pid status kills=0
    while true; do
        rm -f steps
        mkfifo steps
        "$BINARY" migrate "$@" >>migrate.log 2>steps &
        pid=$!
        while read -r line; do
            echo "$line" >>migrate.log
            if [[ $line =~ :\ (created|scaled|prepared|disabled|enabled|its\ data\ is\ attached) ]]; then
                kill -KILL "$pid" 2>/dev/null || true
            fi
        done <steps
        status=0
        wait "$pid" 2>/dev/null || status=$?
        [ "$status" -eq 137 ] || break
        kills=$((kills + 1))
        [ "$kills" -lt 20 ] || die "migrate $* makes no progress"
        sleep "${PAUSE:-0}"
    done
    [ "$kills" -gt 0 ] || die "migrate $* was never interrupted: $(tail -n 1 migrate.log)"
    return "$status"
}
migrate() {
    interrupted "$@" || die "migrate $* failed: $(tail -n 1 migrate.log)"
}

# A client whose load balancer reads both Marathons, and leaves out instances that are stopping.
request_forever() {
    local port
    while true; do
        port=$(for marathon in 8180 8080; do
            query "$marathon/v2/apps/web/tasks" \
                '.tasks[] | select(.state == "TASK_RUNNING" and .healthCheckResults[0].alive) | .ports[0]'
        done | shuf -n 1)
        curl -sf -m 5 "127.0.0.1:${port:-1}/" || echo failed
        sleep 0.05
    done
}

# shellcheck disable=SC2016 # The tasks expand these variables.
{
    app /web 'echo "$((PORT0 / 10000))" >index.html; exec busybox httpd -f -p "$PORT0"' \
        '{instances: 2, healthChecks: [{protocol: "HTTP", intervalSeconds: 1}]}'
    lock="exec 9>>$WORK/\${MARATHON_APP_ID#/}.lock; flock -n 9 || echo \$MARATHON_APP_ID >>$WORK/twice; exec sleep 1000"
    app /single "$lock" '{upgradeStrategy: {maximumOverCapacity: 0, minimumHealthCapacity: 0}}'
    app /db "echo \$((PORT0 / 10000)) >>data/starts; $lock" \
        '{container: {type: "MESOS", volumes: [{containerPath: "data", mode: "RW", persistent: {size: 10}}]}}'
}
post 4500/v1/scheduler/iso8601 "$(jq -n --arg log "$WORK/parent" --arg schedule "R/$(date -u -d '+5 seconds' +%FT%TZ)/PT${PERIOD}S" \
    '{name: "parent", $schedule, disk: 1, command: "echo $CHRONOS_JOB_RUN_TIME >>\($log)"}')"
post 4500/v1/scheduler/dependency "$(jq -n --arg log "$WORK/child" \
    '{name: "child", parents: ["parent"], disk: 1, command: "echo ran >>\($log)"}')"
within 60 prints '[]' query 8180/v2/deployments tojson || die "the apps did not start on Mesos"
within 60 test -s child || die "the jobs did not run on Mesos"
"$BINARY" migrate check >check.log 2>&1 || die "check failed: $(cat check.log)"

# Mesos' ports begin with 4, and tepui's with 3.
request_forever >responses &
client=$!
migrate move /web
prints '0 2' counts web || die "/web runs as $(counts web) after the move"
migrate back /web
prints '2 0' counts web || die "/web runs as $(counts web) after its return"
kill "$client"
prints $'3\n4' sort -u responses || die "the responses were: $(sort responses | uniq -c)"

migrate move /single
prints '0 1' counts single || die "/single runs as $(counts single) after the move"
migrate back /single
prints '1 0' counts single || die "/single runs as $(counts single) after its return"

if interrupted move /db; then die "/db moved without its data"; fi
prints '0 0' counts db || die "/db runs as $(counts db) while its data is copied"
volumes=$(find mesos -maxdepth 4 -type d -name volumes)
rsync -aHAX "$volumes" agent1/
migrate move /db
prints $'4\n3' "$BINARY" exec /db -- cat data/starts || die "/db lacks its data"
if "$BINARY" migrate back /db 2>>migrate.log; then die "/db returned without --yes"; fi
migrate back /db --yes
prints $'4\n4' cat "$volumes"/roles/*/db*/starts || die "/db lacks its old data"
[ ! -e twice ] || die "these apps ran twice: $(cat twice)"

# The pauses add up to more than a period, so a run becomes due while a move is interrupted.
has_more_runs() {
    [ "$(wc -l <child)" -gt "$1" ]
}
for direction in move back move; do
    PAUSE=3 migrate "$direction" parent
    within 60 has_more_runs "$(wc -l <child)" || die "the jobs don't run after $direction"
done
are_in_step() {
    [ "$(wc -l <parent)" -eq "$(wc -l <child)" ]
}
within 10 are_in_step || die "$(wc -l <parent) runs of the parent started $(wc -l <child) of the child"
awk -v period=$((PERIOD * 1000)) 'NR > 1 && $1 - last != period { exit 1 } { last = $1 }' parent ||
    die "runs were repeated or lost: $(cat parent)"
