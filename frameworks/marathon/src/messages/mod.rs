//! Converts tasks to Mesos' messages, without I/O.

mod container;
mod environment;
mod pod;
mod task;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{AgentId, Milli, Resource};
use scheduling::LaunchInfo;

use crate::logic::{
    Agent, Instance, InstanceId, Launch, PathId, PortRequest, Settings, SharedSpec, Spec, Uuid, Version,
};

pub use task::task_info;

/// Describes a launch for the master: one task for an app, and a group of tasks for a pod.
pub fn launch_info(launch: &Launch) -> LaunchInfo {
    match &launch.spec.pod {
        None => task_info(launch).into(),
        Some(pod) => pod::task_group(launch, pod),
    }
}

/// A sample launch of a definition on a fictitious agent, for admission checks.
pub(crate) fn example_launch(app: &PathId, spec: &Spec, settings: &Arc<Settings>) -> LaunchInfo {
    const ANY_PORT: u16 = 31_000;
    let port = |request| match request {
        PortRequest::None => 0,
        PortRequest::Any => ANY_PORT,
        PortRequest::Fixed(port) => port,
    };

    let agent = Agent::new(AgentId::new("example"), String::new());
    let instance = Instance {
        config: Version::default(),
        agent: Arc::new(agent),
        ports: spec.host_ports().map(port).collect(),
        launched: Version::default(),
        started: None,
        healthy: None,
        awaits_readiness: false,
        has_port_gate: false,
        awaited_ports: Vec::new(),
        stopping: None,
        finished: Vec::new(),
        chosen_addresses: BTreeMap::new(),
        delegated_check: spec.delegated_check(),
        adopted: false,
        is_recognized: false,
        replica: None,
        reservation: None,
        loss: None,
        stand_in: None,
        peers: Default::default(),
    };

    // The containers of a pod take their parts from this.
    let plenty = Milli::from_millis(1 << 48);
    let mem = if spec.pod.is_some() { plenty } else { spec.mem };
    let scalars = [("cpus", plenty), ("mem", mem), ("disk", plenty), ("gpus", plenty)];
    launch_info(&Launch {
        volume_label: None,
        replica: None,
        id: InstanceId { app: app.clone(), uuid: Uuid::MIN },
        instance,
        spec: SharedSpec::new(spec.clone()),
        resources: scalars.into_iter().map(|(name, amount)| Resource::scalar(name, amount)).collect(),
        enforces_role: false,
        lost_replica: None,
        has_peers: false,
        first_version: Version::default(),
        added_routes: std::collections::BTreeMap::new(),
        first_config: Version::default(),
        settings: settings.clone(),
    })
}
