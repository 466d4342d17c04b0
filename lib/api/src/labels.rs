//! Labels that both servers and their clients read.

/// Marks an app with an instance on each agent. It isn't stored with the other labels, but as the instance count.
pub const INSTANCES_LABEL: &str = "TEPUI_INSTANCES";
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
