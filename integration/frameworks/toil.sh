#!/usr/bin/env bash
# Toil runs a workflow with its custom executor on two agents. One job fails once and is retried.
# shellcheck source=integration/frameworks/common.sh
. "$(dirname "$0")/common.sh"

install_requirements toil 3.10
isolate

# Toil finds its own address by the route to this one.
ip address add 203.0.113.1/32 dev lo
export PATH=$VENV/bin:$PATH TOIL_HISTORY=False
start_master 5050
for number in 1 2; do
    start_agent "$number" --resources='cpus:1;mem:2048;disk:4096' --executor_environment_variables="{\"PATH\": \"$PATH\"}"
done

cp "$HERE/workloads/toil_sort.py" .
mkdir jobs
limited 240 python toil_sort.py "file:$WORK/store" --batchSystem=mesos --mesosEndpoint=127.0.0.1:5050 \
    --workDir="$WORK/jobs" --retryCount=1 --defaultMemory=300M --defaultDisk=20M >toil.log 2>&1 ||
    die "the workflow failed: $(tail -n 1 toil.log)"
[ "$(count_tasks TASK_FINISHED)" -ge 8 ] || die "the jobs did not run as tasks"
for port in 5051 5052; do
    within 20 prints 0 query "$port/containers" length || die "an executor outlived Toil"
done
