#!/usr/bin/env bash
# Yelp's task_processing runs two commands on reserved resources, and reads their output from the agent.
# shellcheck source=integration/frameworks/common.sh
. "$(dirname "$0")/common.sh"

install_requirements task_processing 3.8
isolate

start_master 5050
start_agent 1 --resources='cpus(batch):1;mem(batch):512;disk(batch):1024;ports(batch):[31000-31100]'
limited 90 "$VENV/bin/python" "$HERE/workloads/task_processing_commands.py" >run.log 2>&1 ||
    die "the commands did not run: $(tail -n 1 run.log)"
grep -qx 'results: finished failed' run.log || die "expected one finished and one failed task: $(tail -n 1 run.log)"
grep -q out-42 run.log || die "the task's output was not collected"
