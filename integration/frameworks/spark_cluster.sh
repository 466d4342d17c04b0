#!/usr/bin/env bash
# Spark in cluster mode, with ZooKeeper and two masters. Its dispatcher runs the driver as a task, which is a
# framework itself. The leading master and the agent of an executor are killed during the job.
# shellcheck source=integration/frameworks/spark_common.sh
. "$(dirname "$0")/spark_common.sh"

printf 'tickTime=1000\ndataDir=%s/zk\nclientPort=2181\nadmin.enableServer=false\n' "$WORK" >zoo.cfg
"$JAVA_HOME/bin/java" -Xmx128m -cp /etc/zookeeper/conf:/usr/share/java/zookeeper.jar \
    org.apache.zookeeper.server.ZooKeeperServerMain zoo.cfg >zk.log 2>&1 &
within 40 bash -c '</dev/tcp/127.0.0.1/2181' || die "ZooKeeper did not start: $(tail -n 1 zk.log)"
MASTER_URL=zk://127.0.0.1:2181/mesos
start_master 5050 --zk="$MASTER_URL"
start_master 5060 --zk="$MASTER_URL"
for number in 1 2 3; do start_agent "$number" --resources='cpus:1;mem:2048'; done

env "${SPARK_ENV[@]}" "$SPARK_HOME/bin/spark-class" org.apache.spark.deploy.mesos.MesosClusterDispatcher \
    --master "mesos://$MASTER_URL" --host 127.0.0.1 --port 7077 >dispatcher.log 2>&1 &
within 90 grep -q 'Registered as framework ID' dispatcher.log ||
    die "the dispatcher did not register: $(tail -n 1 dispatcher.log)"
within 30 bash -c '</dev/tcp/127.0.0.1/7077' || die "the dispatcher does not listen"

# The dispatcher passes `--driver-cores 1.0`, which spark-submit of the same version rejects.
mkdir -p home/bin
cat >home/bin/spark-submit <<END
#!/bin/bash
for argument; do [ "\$argument" = 1.0 ] && argument=1; arguments+=("\$argument"); done
exec "$SPARK_HOME/bin/spark-submit" "\${arguments[@]}"
END
printf '#!/bin/bash\nexec "%s/bin/spark-class" "$@"\n' "$SPARK_HOME" >home/bin/spark-class
chmod +x home/bin/*

"$VENV/bin/python" -m http.server --bind 127.0.0.1 -d "$HERE/workloads" 8000 >http.log 2>&1 &
within 30 curl -sf 127.0.0.1:8000 || die "the HTTP server did not start: $(tail -n 1 http.log)"
driver_env=()
for variable in "${SPARK_ENV[@]}"; do driver_env+=(--conf "spark.mesos.driverEnv.$variable"); done
submit --master mesos://127.0.0.1:7077 --deploy-mode cluster --driver-memory 512m --conf spark.cores.max=2 \
    --conf spark.master.rest.enabled=true --conf spark.mesos.executor.home="$WORK/home" "${driver_env[@]}" \
    http://127.0.0.1:8000/spark_shuffle.py "$WORK/resume" >submit.log 2>&1 &
driver_logged() {
    grep -qs "$1" agent*/slaves/*/frameworks/*/executors/driver-*/runs/latest/std{out,err}
}
within 240 driver_logged 'first pass done' || die "the shuffle did not finish: $(tail -n 1 dispatcher.log)"

kill -KILL "${MASTERS[5050]}"
within 90 prints 3 query 5060/frameworks '[.frameworks[] | select(.active) | .tasks[]] | length' ||
    die "the new leader does not list the driver and both executors"

for number in 1 2 3; do
    compgen -G "agent$number/slaves/*/frameworks/*/executors/driver-*" >/dev/null || victim=$number
done
kill -KILL "${AGENTS[victim]}"
within 120 driver_logged 'is now TASK_LOST' || die "Spark got no update for its lost executor"
spawn_agent "$victim" --resources='cpus:1;mem:2048'
touch resume
within 120 driver_logged 'second pass done' || die "the job did not finish after the loss of a master and an agent"
within 60 grep -q TASK_FINISHED dispatcher.log || die "the dispatcher got no update for the finished driver"
