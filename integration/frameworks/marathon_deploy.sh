#!/usr/bin/env bash
# marathon-deploy creates, updates, scales and restarts an app, and waits for each deployment.
# shellcheck source=integration/frameworks/common.sh
. "$(dirname "$0")/common.sh"

install_requirements marathon_deploy 3.8
isolate

start_master 5050
start_agent 1 --resources='cpus:2;mem:1024'
start_marathon

deploy() {
    limited 60 "$VENV/bin/marathon-deploy" --marathon http://127.0.0.1:8080 "$@" >deploy.log 2>&1 </dev/null ||
        die "marathon-deploy $* failed: $(tail -n 1 deploy.log)"
}
running() {
    query 8080/v2/apps/shop/web/tasks '.tasks[] | select(.state == "TASK_RUNNING") | .id'
}
# Deploys, and expects that no earlier task is left.
replace() {
    running >before
    deploy "$@"
    if running | grep -qFf before; then die "old tasks still run after $*"; fi
}

echo '{"id": "/shop/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 32, "instances": 2}' >app.json
deploy --put app.json
[ "$(running | wc -l)" -eq 2 ] || die "--put returned before the tasks ran"
sed -i 's/1000/2000/' app.json
replace --put app.json
deploy --appid /shop/web --scale 3
[ "$(running | wc -l)" -eq 3 ] || die "--scale returned before the tasks ran"
replace --appid /shop/web --restart
deploy --appid /shop/web --instances
grep -q 3 deploy.log || die "--instances did not print 3: $(tail -n 1 deploy.log)"
