//! Decides whether the replicas of a service keep their root filesystems between tasks.

use super::deploy::is_for_swarm;
use super::service::Service;

/// Docker Compose restarts the same container, whereas Swarm creates a new one for each task.
pub(super) fn is_kept(service: &Service<'_>) -> bool {
    !is_for_swarm(service.node)
}
