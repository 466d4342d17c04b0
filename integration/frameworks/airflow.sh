#!/usr/bin/env bash
# Airflow runs a DAG with the Mesos provider's executor. Each task is a container of type DOCKER with Airflow's worker,
# which reads the DAG from one named volume and writes its log to another.
# shellcheck source=integration/frameworks/common.sh
. "$(dirname "$0")/common.sh"

install_requirements airflow 3.11
isolate

# The workers' image has busybox, and the host's Python and Airflow at their usual paths.
build_image() {
    local root=bundle/rootfs
    local python
    local library
    python=$(realpath "$VENV/bin/python")
    library=$("$python" -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
    umoci init --layout image
    umoci new --image image:worker
    umoci unpack --image image:worker bundle
    mkdir -p "$root"/{bin,etc,tmp,dags}
    cp /bin/busybox "$root/bin/"
    chroot "$root" /bin/busybox --install -s /bin
    echo 'root:x:0:0::/tmp:/bin/sh' >"$root/etc/passwd"
    find "$python" "$library/lib-dynload" "$VENV" \( -path "$python" -o -name '*.so' \) -exec ldd {} + 2>/dev/null |
        grep -oP '\s\K/\S+(?= \(0x)' | xargs realpath -s | sort -u >libraries
    tar -cP "$python" "$VENV" --exclude={test,site-packages,'config-*'} "$library" | tar -x -C "$root"
    tar -cPh --hard-dereference -T libraries | tar -x -C "$root"
    ln -sf "$python" "$root$VENV/bin/python"
    # The first task's volume is seeded from this directory.
    cp dags/* "$root/dags/"
    umoci repack --image image:worker bundle
    umoci config --image image:worker --config.env "PATH=$VENV/bin:/bin" --config.env AIRFLOW__CORE__DAGS_FOLDER=/dags
    rm -rf bundle
}
mkdir dags host
cp "$HERE/workloads/airflow_dag.py" dags/
build_image

# The provider makes every task privileged, and mounts Docker's socket. An empty file stands in for that.
touch host/docker.sock
start_master 5050
start_agent 1 --resources='cpus:2;mem:4096;disk:8192' --attributes=airflow:true \
    --allow_privileged --host_path_volume_dirs="$WORK/host"

export PATH=$VENV/bin:$PATH AIRFLOW_HOME=$WORK
cat >airflow.cfg <<END
[core]
executor = avmesos_airflow_provider.executors.mesos_executor.MesosExecutor
execution_api_server_url = http://127.0.0.1:8080/execution/
fernet_key = $(head -c 32 /dev/urandom | base64 | tr +/ -_)
load_examples = False
[api_auth]
jwt_secret = $(head -c 64 /dev/urandom | base64 -w 0)
jwt_algorithm = HS512
jwt_audience = apache-airflow
[mesos]
master = 127.0.0.1:5050
framework_name = Airflow
failover_timeout = 600
authenticate = False
mesos_attributes = ["airflow:true"]
docker_image_slave = oci:$WORK/image:worker
docker_volume_driver = local
docker_volume_dag_name = airflowdags
docker_volume_dag_container_path = /dags/
docker_volume_logs_name = airflowlogs
docker_volume_logs_container_path = /logs/
docker_sock = $WORK/host/docker.sock
docker_user_group_id = 998
END
{ airflow db migrate && airflow dags reserialize && airflow dags trigger example; } >setup.log 2>&1 ||
    die "failed to set up Airflow: $(tail -n 1 setup.log)"
airflow api-server --host 127.0.0.1 --apps execution >api.log 2>&1 &
within 120 curl -s 127.0.0.1:8080 || die "Airflow's API server did not start: $(tail -n 1 api.log)"
airflow scheduler >scheduler.log 2>&1 &

select_rows() {
    python -c 'import sqlite3, sys; print(*(row[0] for row in sqlite3.connect("airflow.db").execute(sys.argv[1])))' "$1"
}
within 400 prints 1 select_rows "SELECT count(*) FROM dag_run WHERE state IN ('success', 'failed')" ||
    die "the DAG did not finish: $(tail -n 1 scheduler.log)"
prints 'success success' select_rows 'SELECT state FROM task_instance' ||
    die "a task failed: $(query 5050/tasks '.tasks[].statuses[-1] | .state + " " + .message')"
within 30 prints 2 count_tasks TASK_FINISHED || die "expected two finished tasks"
