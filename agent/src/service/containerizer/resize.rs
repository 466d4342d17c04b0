//! Changes the limits of running containers: those of custom executors grow and shrink with their tasks.

use std::collections::BTreeMap;

use model::{ContainerId, Resources};
use wire::v1;

use super::RuntimeContainerizer;
use super::limits::limits;
use crate::config::Overhead;

impl RuntimeContainerizer {
    /// Gives a container new limits, without waiting. If several changes are on their way, the latest one counts.
    pub(super) fn resize_container(
        &self,
        container: &ContainerId,
        resources: &Resources,
        own_limits: &BTreeMap<String, v1::value::Scalar>,
    ) {
        let wanted = match limits(&self.0.config, resources, own_limits, Overhead::default()) {
            Ok(wanted) => wanted,
            Err(why) => return tracing::warn!(%container, "keeping the limits of an executor: {why}"),
        };
        let lock = self.0.controls().get_mut(container).map(|control| {
            control.limits = Some(wanted);
            control.request_lock.clone()
        });
        let Some(lock) = lock else { return };
        let (own, container) = (self.clone(), container.clone());
        tokio::spawn(async move {
            let _guard = lock.lock_owned().await;
            let latest = own.0.controls().get_mut(&container).and_then(|control| control.limits.take());
            let (Some(limits), Ok(id)) = (latest, runtime::ContainerId::new(container.as_str())) else {
                return;
            };
            let resized = own.blocking(move |shared| {
                let resized = shared.runtime.resize(&id, &limits);
                // Executors often end just after their last task.
                let has_ended = || !shared.runtime.has_keeper(&id) || shared.runtime.outcome(&id).is_some();
                resized.or_else(|error| if has_ended() { Ok(()) } else { Err(error) })
            });
            if let Ok(Err(error)) = resized.await {
                tracing::warn!(%container, "an executor keeps its limits: {}", model::error_chain(&error));
            }
            // The requested memory of all containers is protected together.
            own.0.changes.notify_one();
        });
    }
}
