"""An Airflow DAG of two tasks that checks the containers which the Mesos provider asks for."""

import os
from pathlib import Path

from airflow.sdk import dag, task

RESOURCES = {"cpus": 1.0, "mem_limit": "1g"}
SHARED_FILE = Path("/logs/written-by-the-first-task")
TASK_ID = os.environ.get("MESOS_TASK_ID")


@task(executor_config=RESOURCES)
def write():
    assert 998 in os.getgroups()
    assert Path("/var/run/docker.sock").exists()
    SHARED_FILE.write_text(TASK_ID)
    return TASK_ID


@task(executor_config=RESOURCES)
def read(writer):
    assert writer != TASK_ID
    assert SHARED_FILE.read_text() == writer


@dag(is_paused_upon_creation=False)
def example():
    read(write())


example()
