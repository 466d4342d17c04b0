#!/usr/bin/env bash
# Spark in client mode, with authentication: its pi example, then a shuffle that loses one of its two agents.
# shellcheck source=integration/frameworks/spark_common.sh
. "$(dirname "$0")/spark_common.sh"

echo '{"credentials": [{"principal": "spark", "secret": "a-secret-for-this-test"}]}' >credentials
chmod 600 credentials
start_master 5050 --credentials="$WORK/credentials" --authenticate_frameworks
for number in 1 2; do start_agent "$number" --resources='cpus:1;mem:2048'; done
master=(--master mesos://127.0.0.1:5050 --conf spark.mesos.principal=spark --conf spark.mesos.secret=a-secret-for-this-test)

submit "${master[@]}" --conf spark.cores.max=1 "$SPARK_HOME/examples/src/main/python/pi.py" 4 >pi.log 2>&1 ||
    die "the pi example failed: $(tail -n 1 pi.log)"
grep -q 'Pi is roughly 3\.1' pi.log || die "the pi example printed no result"

submit "${master[@]}" --conf spark.cores.max=2 "$HERE/workloads/spark_shuffle.py" "$WORK/resume" >job.log 2>&1 &
job=$!
within 180 grep -q 'first pass done' job.log || die "the shuffle did not finish: $(tail -n 1 job.log)"
prints 2 count_tasks TASK_RUNNING || die "expected one executor on each agent"

kill -USR1 "${AGENTS[2]}"
within 60 grep -qE 'Mesos task [0-9]+ is now TASK_(LOST|KILLED|FAILED)' job.log ||
    die "Spark got no update for its lost executor"
touch resume
wait "$job" || die "the job failed after the loss of an agent: $(tail -n 1 job.log)"
within 20 prints 0 query 5050/frameworks '.frameworks | length' || die "the framework outlived Spark"
within 20 prints 0 count_tasks TASK_RUNNING || die "an executor outlived Spark"
