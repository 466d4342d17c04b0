//! Replicas, which outlive their tasks: the master's records of them, and the volumes that each has for itself.

mod records;
mod volumes;

pub use records::{
    AgentStanding, CHANNEL, Declaration, MAX_PER_MESSAGE, Need, Replica, ReplicaKey, ReplicaRecord,
    ReplicaState, ReplicaUpdate, Slot, Want,
};
pub use volumes::{
    for_replica, is_of_app, is_per_replica, mount_point, mounted_volume, replica_of, volume_path,
    without_replica,
};

/// Label of an app, `true` if its replicas keep their root filesystems from one task to the next.
pub const KEPT_ROOT_LABEL: &str = "tepui.kept_root";
/// Label of an app: its restart counter. A new definition that raises it keeps the roots.
pub const RESTARTS_LABEL: &str = "tepui.restarts";
/// Label of a framework that wants records of its replicas, and releases them.
pub const WATCH_LABEL: &str = "tepui.replicas";
/// Label of a task: its [`Replica`].
pub const REPLICA_LABEL: &str = "tepui.replica_record";
/// Label of a task: the id of its kept root. Only the master sets it.
pub const ROOT_LABEL: &str = "tepui.root";
/// Label of a task, `true` if an earlier task was launched with its root id. Only the master sets it.
pub const REUSED_ROOT_LABEL: &str = "tepui.reused_root";

/// Whether a text is a root id: 32 lowercase hex digits.
pub fn is_root_id(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
