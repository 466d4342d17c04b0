//! Notices: changes that are published on `/v2/events`.

use std::sync::Arc;

use api::{InstanceId, PathId};
use model::{FrameworkId, TaskId, TaskState, Timestamp};

use super::event::Agent;
use super::progress::DeploymentPlan;
use super::spec::HealthCheck;
use super::state::ConfigId;

#[derive(Clone, Debug)]
pub struct Notice {
    pub at: Timestamp,
    pub kind: NoticeKind,
}

#[derive(Clone, Debug)]
pub enum NoticeKind {
    /// A step of a deployment, counted from 0, began.
    StepStarted(Arc<DeploymentPlan>, usize),
    /// All apps of a step, counted from 0, have reached their goals.
    StepFinished(Arc<DeploymentPlan>, usize),
    /// A deployment was aborted in this step, counted from 0.
    StepFailed(Arc<DeploymentPlan>, usize),
    /// A deployment has reached its goals, or was aborted.
    DeploymentEnded {
        plan: Arc<DeploymentPlan>,
        /// The error if it was aborted.
        result: Result<(), String>,
    },
    /// The last instance of a deleted app is gone.
    AppTerminated(PathId),
    TaskChanged {
        instance: InstanceInfo,
        task: TaskId,
        state: TaskState,
        /// The state of the whole instance, if it has changed, too.
        instance_state: Option<TaskState>,
        message: String,
        /// Ports on the host.
        ports: Vec<u16>,
        /// Addresses of the container itself.
        addresses: Vec<String>,
    },
    /// An instance without a record has terminated.
    UnknownTerminated(InstanceId, TaskState),
    /// A health check begins for the instances of an app's new definition.
    HealthCheckAdded(PathId, ConfigId, Box<HealthCheck>),
    /// A health check was removed, because the last instance of an earlier definition is gone.
    HealthCheckRemoved(PathId),
    HealthCheckFailed(InstanceInfo, Box<HealthCheck>),
    /// An instance became healthy or unhealthy.
    HealthChanged(InstanceInfo, bool),
    UnhealthyKilled(InstanceInfo, String),
    Connected {
        framework: Option<FrameworkId>,
        master: String,
        /// Whether it is a reconnect of this process.
        again: bool,
    },
    Disconnected,
}

#[derive(Clone, Debug)]
pub struct InstanceInfo {
    pub id: InstanceId,
    pub is_pod: bool,
    pub config: ConfigId,
    pub agent: Arc<Agent>,
}
