//! How `tepui run` registers as a framework.

use sdk::launch;
use wire::v1::FrameworkInfo;
use wire::v1::framework_info::{Capability, capability};

use super::super::detached;
use super::super::options::RunOptions;

/// The framework's registration. With checkpointing the task survives a restart of its agent; with PARTITION_AWARE it
/// survives an unreachable agent.
pub(super) fn framework(options: &RunOptions, user: &str) -> FrameworkInfo {
    use capability::Type::{
        GpuResources, MultiRole, PartitionAware, ReservationRefinement, TaskKillingState,
    };
    let capabilities = [GpuResources, MultiRole, PartitionAware, ReservationRefinement, TaskKillingState];
    let volumes = super::placement::watched_paths(options);
    let watch = volumes.as_deref().map(|paths| (model::volumes::WATCH_LABEL, paths));
    FrameworkInfo {
        user: user.to_owned(),
        name: format!("{}{}", model::audit::RUN_FRAMEWORK_PREFIX, options.task.name),
        failover_timeout: Some(options.failover_timeout.as_secs_f64()),
        checkpoint: Some(true),
        roles: vec![options.role.to_string()],
        principal: options.principal.clone(),
        labels: launch::labels(options.detach.then_some(detached::LABEL).into_iter().chain(watch)),
        capabilities: capabilities.map(|kind| Capability { r#type: Some(kind.into()) }).into(),
        ..FrameworkInfo::default()
    }
}
