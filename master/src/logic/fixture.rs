//! Settings and agents for tests.

use std::time::Duration;

use model::networks::Subnet;
use model::{MasterId, Role, resources};
use wire::v1;

use super::{AgentRegistration, Settings};

/// Settings for tests: every interval and timeout is a second, and every list keeps five entries.
pub fn settings() -> Settings {
    let second = Duration::from_secs(1);
    Settings {
        master: MasterId::from("m"),
        epoch: 1,
        agent_ping_timeout: second,
        max_agent_ping_timeouts: 5,
        agent_reregister_timeout: second,
        shortens_recovery: false,
        stand_ins: false,
        allocation_interval: second,
        heartbeat_interval: second,
        offer_timeout: None,
        sharing: Default::default(),
        max_completed_frameworks: 5,
        max_completed_tasks: 5,
        max_unreachable_tasks: 5,
        root_submissions: true,
        domain: None,
        require_agent_domain: false,
        agent_removal_interval: None,
        recovery_agent_removal_limit: 1.0,
        max_operator_subscribers: 1000,
        registry_gc_interval: Duration::from_secs(900),
        registry_max_agent_age: Duration::from_secs(14 * 24 * 3600),
        registry_max_agent_count: 102_400,
        backup_purge_delay: Duration::from_secs(3600),
        server_ports: None,
        moved_ports: [].into(),
        cluster_id: None,
        is_rehearsal: false,
        virtual_addresses: Some(Subnet::around([11, 0, 0, 0].into(), 8)),
        image_sharing: super::ImageSharing::All,
    }
}

/// The registration of an agent with the hostname aN and the address 10.9.0.N.
pub fn registration(number: u64) -> AgentRegistration {
    AgentRegistration {
        version: "1.0.0".to_owned(),
        info: v1::AgentInfo { hostname: format!("a{number}"), ..Default::default() },
        total: resources::parse("cpus:1;mem:64", &Role::star()).unwrap(),
        address: format!("10.9.0.{number}:5051"),
        is_located: false,
        capabilities: Vec::new(),
        level: wire::link::LEVEL,
        release: String::new(),
        incarnation: "i".to_owned(),
        proof: Default::default(),
        problem: None,
    }
}
