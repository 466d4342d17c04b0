# Installs Spark with a Java binding for libmesos, isolates the test, and sets Spark's environment.
# shellcheck shell=bash
# shellcheck source=integration/frameworks/common.sh
. "$(dirname "$0")/common.sh"

export JAVA_HOME=/usr/lib/jvm/default-java
"$HERE/../clients/libmesos/install.sh" "$CLIENTS/libmesos"
install_requirements spark 3.11
binding=$VENV/libmesos-jni.so
if [ ! "$binding" -nt "$HERE/spark_jni.cpp" ]; then
    g++ -shared -fPIC -o "$binding" "$HERE/spark_jni.cpp" -I"$JAVA_HOME/include" -I"$JAVA_HOME/include/linux" \
        -L"$CLIENTS/libmesos/lib" -lmesos -Wl,--disable-new-dtags,-rpath,"$CLIENTS/libmesos/lib"
fi
isolate

# Agents would read MESOS_… variables as flags, so only Spark gets these.
SPARK_HOME=$VENV/lib/python3.11/site-packages/pyspark
SPARK_ENV=(JAVA_HOME="$JAVA_HOME" SPARK_HOME="$SPARK_HOME" SPARK_LOCAL_IP=127.0.0.1 LIBPROCESS_IP=127.0.0.1
    MESOS_NATIVE_JAVA_LIBRARY="$binding")

# submit ARGUMENT…: runs spark-submit, which waits for all executors before it starts the job.
submit() {
    limited 400 env "${SPARK_ENV[@]}" SPARK_LOCAL_DIRS="$WORK/spark" "$SPARK_HOME/bin/spark-submit" \
        --executor-memory 512m --conf spark.ui.enabled=false --conf spark.pyspark.python="$VENV/bin/python" \
        --conf spark.executorEnv.SPARK_LOCAL_IP=127.0.0.1 --conf spark.executorEnv.JAVA_HOME="$JAVA_HOME" \
        --conf spark.scheduler.minRegisteredResourcesRatio=1 \
        --conf spark.scheduler.maxRegisteredResourcesWaitingTime=$((90 * SCALE))s "$@"
}
