//! How `tepui run` registers as a framework.

use sdk::launch;
use wire::v1::FrameworkInfo;
use wire::v1::framework_info::{Capability, capability};

use super::super::detached;
use super::super::options::RunOptions;

/// The framework's registration. With checkpointing the task survives a restart of its agent; with PARTITION_AWARE it
/// survives an unreachable agent.
pub(super) fn framework(options: &RunOptions) -> FrameworkInfo {
    use capability::Type::{
        GpuResources, MultiRole, PartitionAware, ReservationRefinement, TaskKillingState,
    };
    let capabilities = [GpuResources, MultiRole, PartitionAware, ReservationRefinement, TaskKillingState];
    FrameworkInfo {
        user: options.task.base.user.clone().unwrap_or_else(own_name),
        name: format!("tepui run: {}", options.task.base.name),
        failover_timeout: Some(options.failover_timeout.as_secs_f64()),
        checkpoint: Some(true),
        roles: vec![options.role.to_string()],
        principal: options.principal.clone(),
        labels: launch::labels(options.detach.then_some(detached::LABEL)),
        capabilities: capabilities.map(|kind| Capability { r#type: Some(kind.into()) }).into(),
        ..FrameworkInfo::default()
    }
}

/// Name of the calling user, or root if it is unknown. The agent refuses users that it doesn't allow.
fn own_name() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let uid = status.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().nth(1));
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let named = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1) == uid).then(|| name.to_owned())
    });
    named.or_else(|| std::env::var("USER").ok()).unwrap_or_else(|| "root".to_owned())
}
