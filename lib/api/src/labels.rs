//! Labels that both Marathon and its clients read.

/// Marks an app with an instance on each agent. It isn't stored with the other labels, but as the instance count.
pub const INSTANCES_LABEL: &str = "TEPUI_INSTANCES";
/// Marathon's label with the framework that made a reservation.
pub const FRAMEWORK_LABEL: &str = "marathon_framework_id";
/// Marathon's label with the id of a reservation.
pub const RESERVATION_LABEL: &str = "marathon_task_id";
