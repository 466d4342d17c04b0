//! Generates the apps and pods of the simulation. Their command is a number, which decides how their tasks behave.

use ::marathon::logic::spec::{
    Constraint, Container, Endpoint, Exec, HealthCheck, Pod, PodCommand, PodContainer, PodResources,
    PortDefinition, PortMapping, ReadinessCheck, Share, UnreachableStrategy, UpgradeStrategy,
};
use ::marathon::logic::{PathId, Spec};
use model::Milli;

use super::{Simulation, images, resident};
use crate::framework::simulation::Simulation as _;

/// The paths of all apps and pods.
pub(super) fn all() -> Vec<PathId> {
    ["/back/1", "/back/2", "/front/3", "/front/4", "/5"].map(PathId::new).into()
}

/// Whether a path is always that of a pod. An app can't become one.
fn is_pod(path: &PathId) -> bool {
    ["/back/2", "/5"].map(PathId::new).contains(path)
}

/// Behaviour of an app's tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Behaviour {
    Runs,
    NeverHealthy,
    SoonFails,
    /// It passes its checks, but never opens its port.
    NeverListens,
}

/// The command of a program that never opens its port.
pub(super) const NEVER_LISTENS: u32 = 1000;

pub(super) fn behaviour(spec: &Spec) -> Behaviour {
    // All containers of a pod have the same command.
    let container = spec.pod.as_ref().and_then(|pod| pod.containers.first());
    let command = match container.and_then(|container| container.exec.as_ref()) {
        Some(Exec { command: PodCommand::Shell(line), .. }) => Some(line),
        _ => spec.cmd.as_ref(),
    };
    let number: u32 = command.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or_default();
    match number % 5 {
        _ if images::is_misspelt(spec) => Behaviour::SoonFails,
        _ if number == NEVER_LISTENS => Behaviour::NeverListens,
        3 => Behaviour::NeverHealthy,
        4 => Behaviour::SoonFails,
        _ => Behaviour::Runs,
    }
}

/// The same app with a program that works.
pub(super) fn repaired(spec: &Spec) -> Spec {
    let mut repaired = spec.clone();
    if images::is_misspelt(spec) {
        images::set_image(&mut repaired, "web:repaired");
    }
    let command = "run 100";
    match &mut repaired.pod {
        Some(pod) => {
            for container in &mut pod.containers {
                container.exec = Some(exec(command.to_owned()));
            }
        }
        None => repaired.cmd = Some(command.to_owned()),
    }
    repaired
}

fn exec(line: String) -> Exec {
    Exec { command: PodCommand::Shell(line), override_entrypoint: None }
}

/// An app's definition as the client wrote it, without assigned ports and role.
pub(super) fn plain(spec: &Spec) -> Spec {
    let mut plain = Spec { role: None, ..spec.clone() };
    super::digests::clear_late(&mut plain);
    plain.port_definitions.iter_mut().flatten().for_each(|definition| definition.port = 0);
    if let Some(container) = &mut plain.container {
        container.port_mappings.iter_mut().flatten().for_each(|mapping| mapping.service_port = 0);
    }
    plain
}

/// Whether only few hosts may be suitable for the app's instances.
pub(super) fn needs_hosts(spec: &Spec) -> bool {
    let needs = |constraint: &Constraint| format!("{constraint:?}") != "rack:GROUP_BY";
    spec.constraints.iter().any(needs) || !spec.port_mappings().is_empty()
}

impl Simulation {
    pub(super) fn random_spec(&mut self, app: &PathId) -> Spec {
        let number = self.one_of(&[0, 1, 2, 5, 6, 7, 10, 11, 13, 14]);
        let constraints: &[&[&str]] = self.one_of(&[
            &[],
            &[],
            &[],
            &[&["hostname", "UNIQUE"]],
            &[&["rack", "GROUP_BY"]],
            &[&["hostname", "MAX_PER", "1"], &["rack", "UNLIKE", "none"]],
        ]);
        let constraint = |items: &&[&str]| {
            let items: Vec<String> = items.iter().map(|item| (*item).to_owned()).collect();
            Constraint::from_items(&items).expect("these are valid")
        };
        let definitions = vec![PortDefinition::default(); self.one_of(&[0, 1, 3])];
        let mut spec = Spec {
            cmd: Some(format!("run {number}")),
            cpus: Milli::from_millis(self.one_of(&[1000, 2000])),
            mem: Milli::from_millis(100_000),
            port_definitions: Some(definitions),
            constraints: constraints.iter().map(constraint).collect(),
            upgrade_strategy: UpgradeStrategy {
                minimum_health_capacity: Share::percent(self.one_of(&[0, 50, 100, 100])),
                maximum_over_capacity: Share::percent(self.one_of(&[0, 50, 100])),
            },
            unreachable_strategy: self.unreachable_strategy(),
            dependencies: self.dependencies(app),
            ..Spec::default()
        };
        if self.percent(50) {
            let check =
                HealthCheck { grace_period_seconds: 60, interval_seconds: 5, ..HealthCheck::default() };
            spec.health_checks = vec![check; self.one_of(&[1, 1, 2])];
        }
        if self.percent(20) {
            spec.readiness_checks = vec![ReadinessCheck::default()];
        }
        if self.has_volumes && resident::is_resident(app) {
            // Only the API checks that an agent has room, so the changes are small.
            spec.cpus = Milli::from_millis(1000);
            spec.mem = Milli::from_millis(self.one_of(&[152_000, 153_000]));
            let current = self.store.apps.get(app).and_then(|app| app.desired.as_ref());
            let size = current.and_then(|goal| Some(goal.spec.persistent_volumes().next()?.1.size));
            let size = size.unwrap_or(100) + self.one_of(&[0, 1]);
            return resident::with_volume(if is_pod(app) { self.pod_of(spec) } else { spec }, size);
        }
        // A fixed host port that only this app uses.
        if self.percent(15) {
            let number = u16::try_from(all().iter().position(|other| other == app).unwrap_or(0)).unwrap_or(0);
            let mapping = PortMapping { host_port: Some(80 + number), ..PortMapping::default() };
            spec.container = Some(Container { port_mappings: Some(vec![mapping]), ..Container::default() });
            spec.port_definitions = None;
        }
        if is_pod(app) { self.pod_of(spec) } else { spec }
    }

    /// A pod that needs as much as this app. Its containers share that.
    fn pod_of(&mut self, app: Spec) -> Spec {
        let (count, executor) = (self.one_of(&[1, 2, 3]), Pod::EXECUTOR);
        let share =
            |of: Milli, overhead: Milli| Milli::from_millis((of.millis() - overhead.millis()) / count);
        let resources = PodResources {
            cpus: share(app.cpus, executor.cpus),
            mem: share(app.mem, executor.mem),
            ..PodResources::default()
        };
        let command = app.cmd.unwrap_or_default();
        let container = |number: i64| PodContainer {
            name: format!("c{number}"),
            exec: Some(exec(command.clone())),
            resources,
            ..PodContainer::default()
        };
        let mut containers: Vec<PodContainer> = (0..count).map(container).collect();
        let ports = app.port_definitions.iter().flatten().enumerate();
        let endpoint = |(number, _)| Endpoint {
            name: format!("port{number}"),
            host_port: Some(0),
            ..Endpoint::default()
        };
        containers[0].endpoints = ports.map(endpoint).collect();
        let pod = Pod { containers, executor_resources: executor, ..Pod::default() };
        let PodResources { cpus, mem, disk, .. } = pod.total();
        Spec {
            cmd: None,
            cpus,
            mem,
            disk,
            port_definitions: None,
            container: None,
            health_checks: Vec::new(),
            readiness_checks: Vec::new(),
            pod: Some(pod),
            ..app
        }
    }

    fn unreachable_strategy(&mut self) -> UnreachableStrategy {
        let after = |seconds| UnreachableStrategy::Replace {
            inactive_after_seconds: seconds,
            expunge_after_seconds: seconds,
        };
        // An app that forbids replacements would wait for a dead host for ever.
        let patient = if self.doomed_host.is_some() { after(300) } else { UnreachableStrategy::Disabled };
        self.one_of(&[after(0), after(0), after(60), patient])
    }

    /// Random dependencies on earlier apps or on their group.
    fn dependencies(&mut self, app: &PathId) -> Vec<PathId> {
        let mut dependencies = Vec::new();
        for earlier in all().into_iter().take_while(|other| other != app) {
            if self.percent(30) {
                dependencies.push(earlier);
            }
        }
        let back = PathId::new("/back");
        if !back.contains(app) && self.percent(10) {
            dependencies.push(back);
        }
        dependencies
    }
}
