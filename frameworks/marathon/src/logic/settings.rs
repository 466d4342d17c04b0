//! The scheduler's settings.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Settings that don't change while the process runs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The role that the scheduler is subscribed with.
    pub role: String,
    /// The scheduler's principal, which its reservations and volumes must name.
    pub principal: Option<String>,
    /// Whether new top-level groups have `enforceRole` by default.
    pub new_groups_enforce_role: bool,
    /// The roles whose resources apps use by default; `None` means all that are offered.
    pub accepted_roles: Option<Vec<String>>,
    /// Service ports that are assigned to apps without fixed ones.
    pub service_ports: RangeInclusive<u16>,
    /// Host ports for instances that don't need fixed ones. Other ports are used only when none of these is free.
    /// `None` means all.
    pub random_ports: Option<RangeInclusive<u16>>,
    /// Default time that an instance keeps serving after load balancers were informed that it will be killed.
    pub drain_delay: Duration,
    /// Default time that a new instance must run before it replaces an old one.
    pub ready_delay: Duration,
    /// Whether the operator has chosen that time. It then holds for every instance.
    pub is_ready_delay_chosen: bool,
    /// How long an instance may take to run, once its image is pulled.
    pub launch_timeout: Duration,
    /// How long it may take until an offer shows the result of an operation.
    pub reservation_timeout: Duration,
    /// How long before its maintenance an agent is vacated.
    pub maintenance_lead: Duration,
    /// Prefix of the environment variables with a task's host and ports.
    pub env_vars_prefix: Option<String>,
    /// Agents with GPUs run only apps that request some.
    pub restricts_gpu_agents: bool,
    /// In a rehearsal of a restore, the instances of the backup run in production.
    pub is_rehearsal: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            role: "*".to_owned(),
            principal: None,
            new_groups_enforce_role: false,
            accepted_roles: None,
            service_ports: 10_000..=19_999,
            random_ports: None,
            drain_delay: Duration::from_secs(5),
            ready_delay: Duration::from_secs(10),
            is_ready_delay_chosen: false,
            launch_timeout: Duration::from_secs(300),
            reservation_timeout: Duration::from_secs(20),
            maintenance_lead: Duration::ZERO,
            env_vars_prefix: None,
            restricts_gpu_agents: true,
            is_rehearsal: false,
        }
    }
}
