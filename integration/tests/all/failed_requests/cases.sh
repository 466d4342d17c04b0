#!/bin/bash
# cases.sh CASE STEP, in a directory named CASE. Requests fail only during `run`.
# `prepare` starts from whatever a failed run has left. `check` tests the result, with the run's text in ./output.
set -eu

tepui() { "$BINARY" "$@"; }

# project VERSION [MOUNT]
project() {
    cat >compose.yaml <<END
services:
  app:
    image: $IMAGE
    command: sleep 1000
    environment: {VERSION: "$1"}
    network_mode: host
    restart: always
    stop_signal: SIGKILL
    mem_limit: 32m
    volumes: [${2:-}]
    deploy: {update_config: {monitor: 0s}}
volumes: {data: {}}
END
}

# Prints a new version, and keeps it in ./expected.
next_version() { date +%s%N | tee expected; }
runs_expected() { tepui compose exec -T app sh -c "$1" | cmp - expected; }

agent_id() { tepui agents list --json | grep -om 1 '[0-9a-f-]*-S0'; }

resident_app() {
    tepui app show "$1" || tepui app create --id="$1" --cpus=0.01 --mem=32 --volume=data,8 --command='exec sleep 1000'
}

case $1:$2 in
    apply:prepare)
        [ -e compose.yaml ] || { project first data:/data && tepui apply; }
        project "$(next_version)" data:/data
        ;;
    apply:run) tepui apply --rollback ;;
    apply:check) runs_expected "echo \$VERSION" ;;

    rollback:prepare)
        [ -e compose.yaml ] || { project "$(next_version)" && tepui apply; }
        project rejected
        tepui apply
        ;;
    rollback:run) tepui rollback ;;
    rollback:check) runs_expected "echo \$VERSION" ;;

    restart:prepare)
        [ -e compose.yaml ] || { echo first >expected && project first ./expected:/site:ro && tepui apply; }
        next_version
        ;;
    restart:run) tepui compose restart app ;;
    restart:check) runs_expected "cat /site" ;;

    down:prepare) project first data:/data && tepui apply ;;
    down:run) tepui compose down --volumes ;;
    down:check) grep -- "- volume /down/data" output ;;

    app:prepare) resident_app /resident ;;
    app:run) tepui app delete /resident ;;
    app:check) grep "destroying the volume" output ;;

    group:prepare) resident_app /group/resident ;;
    group:run) tepui app delete --group /group ;;
    group:check) grep "destroying the volume" output ;;

    # These must refuse.
    secret:prepare)
        echo hush | tepui secret set /password
        tepui app show /reader || tepui app create --id=/reader --instances=0 --secret_env=PASSWORD=/password --command=true
        ;;
    secret:run) tepui secret delete /password ;;
    secret:check) grep "is used by" output ;;

    volume:prepare)
        tepui volume create /reports "$(agent_id)"
        tepui job create --name=report --schedule=R/2100-01-01T00:00:00Z/P1D --image="$IMAGE" --volume=reports:/data --command=true
        ;;
    volume:run) tepui volume delete /reports ;;
    volume:check) grep "would start on an empty volume" output ;;

    agent:prepare)
        resident_app /tenant
        agent_id >agent-id
        ;;
    agent:run) tepui agents remove "$(cat agent-id)" ;;
    agent:check) grep -- --force output ;;
esac
