//! Effects: everything that the logic can request from the service.

use std::sync::Arc;

use api::JobName;
use model::{Resources, TaskId};
use scheduling::Agent;

use super::notice::Notice;
use super::records::RecordChange;
use super::spec::Spec;
use super::state::RunId;
use super::time::Time;

/// An effect of this scheduler. Its notices are for the owners of jobs.
pub type Effect = scheduling::Effect<Launch, RecordChange, Result<(), RequestError>, Box<Notice>>;

#[derive(Clone, Debug)]
pub struct Launch {
    pub task: TaskId,
    pub job: JobName,
    pub run: RunId,
    pub due: Time,
    /// How many attempts of the run have failed before.
    pub attempt: u32,
    /// The end of the run's window. The launch isn't sent later, but reported as
    /// [`Event::TooLate`](super::Event::TooLate).
    pub latest_start: Time,
    pub spec: Arc<Spec>,
    /// The number of that definition.
    pub config: u64,
    /// Arguments that override the job's.
    pub arguments: Option<Vec<String>>,
    pub agent: Arc<Agent>,
    /// The part of the offer that the task uses.
    pub resources: Resources,
    /// The label by which the master checks the placement, if there are named volumes.
    pub volume_label: Option<(String, String)>,
}

/// Why a request was refused. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    #[error("Job '{0}' not found")]
    NoSuchJob(JobName),
    #[error("Job '{0}' is disabled: enable it first")]
    Disabled(JobName),
    #[error("a job that depends on others needs 'parents'")]
    NoParents,
    #[error("unable to find the parents: {0}; create them first")]
    UnknownParents(String),
    #[error("these jobs form a dependency cycle: {0}")]
    Cycle(String),
}
