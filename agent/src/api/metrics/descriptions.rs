//! Descriptions of the agent's metrics, for Prometheus' HELP lines.

use serving::metrics::Descriptions;

/// By key or family; the first match counts.
pub(crate) const DESCRIPTIONS: &Descriptions = &[
    (
        "tepui/agent/has_problem",
        "1 if the agent can't do its work, such as with a full disk; its log says why.",
    ),
    ("slave/uptime_secs", "Seconds since the start of this agent."),
    ("slave/recovery_time_secs", "How long this agent took to find the containers of its earlier runs."),
    ("slave/recovery_errors", "Containers of earlier runs that could not be taken over."),
    ("slave/registered", "1 if this agent is registered with a master, else 0."),
    ("slave/frameworks_active", "Frameworks with tasks on this agent."),
    (
        "slave/executor_directory_max_allowed_age_secs",
        "Age at which sandboxes of terminated tasks are removed.",
    ),
    ("slave/tasks_staging", "Tasks in TASK_STAGING."),
    ("slave/tasks_starting", "Tasks in TASK_STARTING."),
    ("slave/tasks_running", "Tasks in TASK_RUNNING."),
    ("slave/tasks_killing", "Tasks in TASK_KILLING."),
    ("slave/tasks_*", "Tasks that terminated in this state."),
    ("slave/executors_terminated", "Containers that have exited."),
    ("slave/executors_preempted", "Containers that were preempted."),
    ("slave/executors_*", "Containers in this state."),
    ("slave/container_launch_errors", "Containers that could not be started."),
    ("slave/valid_*", "Messages of this type that were valid."),
    ("slave/invalid_*", "Messages of this type that were invalid."),
    ("slave/*_percent", "Used share of the agent's resource, from 0 to 1."),
    ("slave/cpus*", "CPUs of the agent: in total, or used by tasks."),
    ("slave/gpus*", "GPUs of the agent: in total, or used by tasks."),
    ("slave/mem*", "Memory of the agent in MB: in total, or used by tasks."),
    ("slave/disk*", "Disk space of the agent in MB: in total, or used by tasks."),
    ("gc/path_removals_pending", "Sandboxes of terminated tasks that will be removed."),
    ("gc/path_removals_*", "Removals of sandboxes of terminated tasks, by result."),
    ("containerizer/fetcher/task_fetches_*", "Tasks whose files were fetched, by result."),
    ("containerizer/fetcher/cache_size_*", "Size of the cache of fetched files: limit, or in use."),
    ("containerizer/mesos/container_destroy_errors", "Containers that could not be removed completely."),
    ("containerizer/mesos/filesystem/containers_new_rootfs", "Running containers with an image."),
    (
        "containerizer/mesos/provisioner/remove_container_errors",
        "Root filesystems that could not be removed.",
    ),
    ("containerizer/mesos/provisioner/docker_store/image_pull_ms*", "Duration of image pulls."),
    ("container/pressure_seconds_total", "How long tasks of the container waited for a resource."),
    ("container/cpu_seconds_total", "CPU time of the container."),
    ("container/cpu_throttled_seconds_total", "How long the container was held up by its CPU limit."),
    ("container/memory_bytes", "Memory of the container, with its page cache."),
    ("container/memory_anon_bytes", "Memory of the container that can't be freed by dropping caches."),
    ("container/memory_limit_bytes", "Memory limit of the container."),
];
