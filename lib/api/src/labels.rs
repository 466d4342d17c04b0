//! Labels that both servers and their clients read.

/// Marks an app with an instance on each agent. It isn't stored with the other labels, but as the instance count.
pub const INSTANCES_LABEL: &str = "TEPUI_INSTANCES";
/// Marks an app or pod that was scaled to 0 instead of being deleted. Its value is the number of instances before.
pub const STOPPED_LABEL: &str = "tepui.stack.stopped";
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
/// Marks a task whose stdout goes to a client's pipe or file. It is data, which log rotation must not delete unread.
pub const PIPED_OUTPUT_LABEL: &str = "tepui.piped_output";
/// Marks a Compose service in the current format of the translation. Those of the first format lack it.
pub const STACK_FORMAT_LABEL: &str = "tepui.stack.format";
/// When instances that exit are restarted: `always`, `on-failure` or `no`, optionally with `:ATTEMPTS`.
pub const RESTART_LABEL: &str = "TEPUI_RESTART";
