//! The handles that the agent's background tasks and its API share.

use std::sync::Arc;

use coordination::HostPort;
use tokio::sync::watch;

use super::containerizer::Prepuller;
use super::transfers::Transfers;
use super::{AgentPolicy, DiskUsage, ExecutorAccess, ExecutorStreams, Handle, ImageSharing, Paths, Sessions};
use crate::containerizer::{Containerizer, ImageCache};

/// The state and the services of a running agent.
#[derive(Clone)]
pub(crate) struct AgentContext {
    pub(crate) reader: Handle,
    pub(crate) paths: Paths,
    pub(crate) master: watch::Receiver<Option<HostPort>>,
    pub(crate) containers: Arc<dyn Containerizer>,
    pub(crate) images: Arc<dyn ImageCache>,
    /// None with the components of tests.
    pub(crate) image_sharing: Option<Arc<ImageSharing>>,
    /// None with the components of tests.
    pub(crate) transfers: Option<Arc<Transfers>>,
    /// None with the components of tests.
    pub(crate) prepuller: Option<Arc<Prepuller>>,
    pub(crate) disk: DiskUsage,
    pub(crate) policy: AgentPolicy,
    pub(crate) sessions: Sessions,
    pub(crate) executors: ExecutorStreams,
    pub(crate) executor_access: ExecutorAccess,
}
