"""Runs a command that succeeds and one that fails with task_processing, and prints their results."""

from task_processing.runners.sync import Sync
from task_processing.task_processor import TaskProcessor

processor = TaskProcessor()
processor.load_plugin(provider_module="task_processing.plugins.mesos")
mesos = processor.executor_from_config("mesos_task", {"mesos_address": "127.0.0.1:5050", "role": "batch"})
runner = Sync(executor=processor.executor_from_config("logging", {"downstream_executor": mesos}))
results = []
for command in ["echo out-$((6*7)); sleep 4", "exit 3"]:
    config = mesos.TASK_CONFIG_INTERFACE(containerizer="MESOS", cmd=command, cpus=0.1, mem=64, disk=10)
    results.append(runner.run(config).platform_type)
runner.stop()
print("results:", *results)
