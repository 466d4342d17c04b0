//! Labels that both servers and their clients read.

/// Marks an app with an instance on each agent. It isn't stored with the other labels, but as the instance count.
pub const INSTANCES_LABEL: &str = "TEPUI_INSTANCES";
/// Marks an app or pod that was scaled to 0 instead of being deleted. Its value is the number of instances before.
pub const STOPPED_LABEL: &str = "tepui.stack.stopped";
/// Marks the job of a Compose service with `x-tepui-schedule`.
pub const SCHEDULED_LABEL: &str = "tepui.stack.scheduled";
/// Marks an app or pod that a move, restore or import of a volume has stopped, and will start again.
pub const STOPPED_FOR_VOLUME_LABEL: &str = "tepui.stopped-for-volume";
/// Marathon's label with the framework that made a reservation.
pub const FRAMEWORK_LABEL: &str = "marathon_framework_id";
/// Marathon's label with the id of a reservation.
pub const RESERVATION_LABEL: &str = "marathon_task_id";
/// In the last status of a task whose image couldn't be pulled.
pub const PULL_FAILED_LABEL: &str = "tepui.pull_failed";
/// In the last status of a task that failed for lack of host memory or of processes. Mesos has no reason for these.
pub const SHORTAGE_LABEL: &str = "tepui.shortage";
/// Beside [`SHORTAGE_LABEL`], if the task was OOM-killed because its host ran out of memory.
pub const HOST_OOM_LABEL: &str = "tepui.host_oom";
/// Marks a task whose stdout goes to a client's pipe or file. It is data, which log rotation must not delete unread.
pub const PIPED_OUTPUT_LABEL: &str = "tepui.piped_output";
/// Marks a Compose service. Its value is always `2`.
pub const STACK_FORMAT_LABEL: &str = "tepui.stack.format";
/// On a stack's network: the name under which other projects join it as `external`.
pub const SHARED_NETWORK_LABEL: &str = "tepui.stack.shared_as";
/// Makes `/` the default working directory of a task with an image, as in Docker. Mesos uses the sandbox.
pub const ROOT_WORKDIR_LABEL: &str = "tepui.root_workdir";
/// With the value `true`, a task with an image has `/.dockerenv`, by which programs detect a container.
pub const DOCKERENV_LABEL: &str = "tepui.dockerenv";
/// With the value `true`, a DOCKER task ignores the user of its command and its framework, as on Mesos.
pub const IMAGE_USER_LABEL: &str = "tepui.image_user";
/// The labels with which a migrated DOCKER app or job runs as it did on Mesos.
pub const MIGRATED_LABELS: [&str; 3] = [DOCKERENV_LABEL, IMAGE_USER_LABEL, ROOT_WORKDIR_LABEL];
/// The mount points of the only read-only volumes that receive the host's later mounts, as a JSON array.
pub const PROPAGATION_LABEL: &str = "tepui.propagation";
/// On each service of a stack with `--in_place`: the project's directory and its host.
pub const IN_PLACE_LABEL: &str = "tepui.in_place";
/// Precedes that directory in a key of [`model::stacks::StackSettings::hosts`], which is how a stack keeps `--in_place`.
/// Those keys outlast `down`, and stored records have it there.
pub const IN_PLACE_PREFIX: &str = "in_place:";
/// The mount points of the host paths that belong to a Compose project, as a JSON array. The disk guard counts them.
pub const PROJECT_PATHS_LABEL: &str = "tepui.project_paths";
/// The host paths that a service may write together with another stack, as a JSON array.
pub const SHARED_PATHS_LABEL: &str = "tepui.shared_paths";
/// The mount points of the host paths that a launch never creates, as a JSON array.
pub const EXISTING_PATHS_LABEL: &str = "tepui.existing_paths";
/// The mount points of the host paths that get the image's files if they are empty, as a JSON array.
pub const FILLED_PATHS_LABEL: &str = "tepui.filled_paths";
/// When `up` last created or changed a service with such paths, in seconds since 1970. Only the next launch fills them.
pub const FILL_TIME_LABEL: &str = "tepui.fill_time";
/// When instances that exit are restarted: `always`, `on-failure` or `no`, optionally with `:ATTEMPTS`.
pub const RESTART_LABEL: &str = "TEPUI_RESTART";
/// Marks a Compose service that has no restart policy and serves nothing. If it exits by itself, it stays down, unless
/// another app depends on it.
pub const WORKER_LABEL: &str = "tepui.stack.worker";
/// Counts the recreations of a Compose service without a change. As part of the definition they follow the order of
/// dependencies, and an interrupted `apply` can't lose them.
pub const GENERATION_LABEL: &str = "tepui.stack.generation";
/// On Marathon's tasks: the oldest stored version of the app with the task's definition. After a restore it tells whether
/// a task that is newer than the backup runs a definition of that backup.
pub const DEFINITION_LABEL: &str = "tepui.definition";
/// The dependencies of a Compose service that need only run, not be healthy, separated by commas.
pub const STARTED_LABEL: &str = "tepui.stack.after-start";
/// The apps on which a Compose service depends only through one-shot services, separated by commas.
pub const INDIRECT_DEPENDENCIES_LABEL: &str = "tepui.stack.indirect-dependencies";
/// Whether an app gets stand-ins while its hosts are dead: `true` or `false`.
pub const STAND_IN_OPTION: &str = "TEPUI_STAND_IN";
/// The seconds for which new instances must run before they count as working.
pub const READY_DELAY_LABEL: &str = "TEPUI_READY_DELAY";
/// The seconds after which a deployment has failed.
pub const DEPLOYMENT_TIMEOUT_LABEL: &str = "TEPUI_DEPLOYMENT_TIMEOUT";
/// The number of failed instances that a deployment tolerates.
pub const DEPLOYMENT_FAILURES_LABEL: &str = "TEPUI_DEPLOYMENT_FAILURES";
/// The seconds after which a restart no longer counts against the attempts of [`RESTART_LABEL`].
pub const RESTART_WINDOW_LABEL: &str = "TEPUI_RESTART_WINDOW";
/// The number of failed health checks after which an instance is unhealthy.
pub const HEALTH_RETRIES_LABEL: &str = "TEPUI_HEALTH_RETRIES";
/// The number of instances that an update replaces at a time.
pub const UPDATE_PARALLELISM_LABEL: &str = "TEPUI_UPDATE_PARALLELISM";
/// [`STOP_FIRST`] or [`START_FIRST`].
pub const UPDATE_ORDER_LABEL: &str = "TEPUI_UPDATE_ORDER";
/// An instance stops before its replacement starts.
pub const STOP_FIRST: &str = "stop-first";
/// An instance stops once its replacement works.
pub const START_FIRST: &str = "start-first";
/// Marks a framework that moves its tasks off an agent that is drained.
pub const MOVES_TASKS_LABEL: &str = "TEPUI_MOVES_TASKS";
/// Marks the framework of `tepui run`.
pub const RUN_LABEL: &str = "tepui.run";
/// The label of a `tepui run` framework whose task outlives the command.
pub const DETACHED_RUN: (&str, &str) = (RUN_LABEL, "detached");
