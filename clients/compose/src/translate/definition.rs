//! Assembles the definition of an app or a job from the parts of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::definition::{
    AppDefinition, Container, Definition, Docker, JobDefinition, Parameter, Scalars, Volume,
};
use model::endpoints::PORT_VARIABLES_LABEL;
use model::project_files::{COPIED_LABEL, OWNERS_LABEL};
use model::replicas::KEPT_ROOT_LABEL;
use model::services::ALIASES_LABEL;
use serde_json::{Value, json};

use super::deploy::{self, Exclusive, Replicas};
use super::mounts::{self, Mounts, Storage};
use super::network::{self, Network};
use super::parameters::{self, Parameters};
use super::ports::{Labels, Ports};
use super::resources::Resources;
use super::service::{Service, Services, scalar};
use super::{anonymous, build, health, in_place, keys, lifecycle, order, placement, schedule};
use crate::Node;
use crate::stack::LABEL;

/// Docker: the default of `stop_grace_period`, in seconds.
const DEFAULT_GRACE_PERIOD: u64 = 10;
/// A schedule without runs. Chronos would start a job that has none as soon as it is sent.
const NEVER: &str = "R0/2000-01-01T00:00:00Z/PT1H";

/// The translated parts of a service.
pub(super) struct Workload<'a> {
    pub service: &'a Service<'a>,
    pub replicas: Replicas,
    pub resources: Resources,
    pub constraints: Vec<Vec<String>>,
    pub network: Network,
    /// Its static addresses, by overlay network.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    pub aliases: BTreeSet<String>,
    /// If it shares a network namespace: the index of the service that has it, which may be its own.
    pub network_owner: Option<usize>,
    /// The paths of its anonymous volumes that other services mount.
    pub lent_volumes: BTreeSet<String>,
    pub ports: Ports,
    pub mounts: Mounts,
    pub parameters: Parameters,
    pub labels: Labels<'a>,
    dependencies: Vec<String>,
    indirect_dependencies: Vec<String>,
}

impl<'a> Workload<'a> {
    /// Translates all parts of a service, and reports their problems. `index` is that of the service's object in the stack.
    pub fn read(
        service: &'a Service<'a>,
        index: usize,
        services: &Services<'_>,
        storage: &mut Storage,
    ) -> Workload<'a> {
        keys::check(service);

        let node = service.node;
        let deploy_labels = node.get("deploy").into_iter().flat_map(|deploy| deploy.map("labels"));
        let labels: Labels<'a> = node.map("labels").chain(deploy_labels).collect();
        schedule::refuse_label(service, &labels);

        let network = Network::read(service);
        let replicas = Replicas::read(service);
        let mut workload = Workload {
            service,
            addresses: network::static_addresses(service, &network, replicas),
            replicas,
            resources: Resources::read(service),
            constraints: deploy::constraints(service),
            aliases: network::aliases(service),
            network_owner: None,
            lent_volumes: BTreeSet::new(),
            ports: Ports::read(service, &network, &labels),
            mounts: mounts::read(service, index, replicas, storage),
            parameters: parameters::read(service),
            dependencies: order::dependencies(service, services),
            indirect_dependencies: order::indirect_dependencies(service, services),
            network,
            labels,
        };

        network::add_parameters(&mut workload);
        workload.mounts.tmpfs.iter().for_each(|tmpfs| workload.parameters.add("tmpfs", tmpfs));
        in_place::pin(&mut workload);
        placement::check_global(&workload);
        workload
    }

    /// Whether its data binds it to one agent.
    pub fn is_pinned(&self) -> bool {
        let has_data = !self.mounts.named.is_empty() || !self.mounts.shared_host_paths.is_empty();
        has_data && self.replicas != Replicas::Global
    }

    /// Whether it is a single instance that relies on its host, and has no `deploy.placement` to choose that host.
    pub fn uses_host(&self) -> bool {
        let node = self.service.node;
        let is_host_gateway = |parameter: &Parameter| {
            parameter.key.as_str() == "add-host" && parameter.value.as_str().ends_with("host-gateway")
        };
        let relies_on_host = self.network == Network::Host
            || self.mounts.has_host_path
            || self.ports.has_loopback()
            || self.parameters.0.iter().any(is_host_gateway);
        relies_on_host && self.replicas.is_single() && node.find(&["deploy", "placement"]).is_none()
    }

    pub fn definition(&self, id: &str) -> Definition {
        let mut definition = if self.service.is_job {
            Definition::Job(Box::new(self.job(id)))
        } else {
            Definition::App(Box::new(self.app(id)))
        };
        definition.set_secret_files(&self.mounts.files);
        for (variable, source) in &self.mounts.variables {
            definition.add_secret_variable(variable, source);
        }
        definition
    }

    fn app(&self, id: &str) -> AppDefinition {
        let node = self.service.node;
        let has_fixed_port = self.network == Network::Host || self.ports.fixed().next().is_some();
        let exclusive = Exclusive { is_pinned: self.is_pinned(), has_fixed_port };
        let stops_first = !self.mounts.anonymous.is_empty()
            || !self.addresses.is_empty()
            || self.network_owner.is_some()
            || deploy::stops_first(self.service, exclusive);
        let volumes = self.app_volumes(stops_first);

        let mut labels = self.labels();
        if !self.aliases.is_empty() {
            let aliases: Vec<&str> = self.aliases.iter().map(String::as_str).collect();
            labels.insert(ALIASES_LABEL.to_owned(), aliases.join(",").into());
        }
        // Only stand-ins need this, so no other service restarts when it changes.
        let is_routed =
            self.labels.keys().any(|key| key.starts_with("traefik.") || key.starts_with("HAPROXY_"));
        if is_routed && !stops_first && !self.is_pinned() && !self.indirect_dependencies.is_empty() {
            labels.insert(
                api::labels::INDIRECT_DEPENDENCIES_LABEL.to_owned(),
                self.indirect_dependencies.join(",").into(),
            );
        }
        // Docker Compose restarts the same container, whereas Swarm creates a new one for each task.
        if !deploy::is_for_swarm(node) {
            labels.insert(KEPT_ROOT_LABEL.to_owned(), "true".into());
        }

        let docker = Docker {
            image: build::image(self.service).into(),
            force_pull_image: (node.text("pull_policy") == Some("always")).into(),
            privileged: node.flag("privileged").into(),
            parameters: self.parameters.0.clone().into(),
            ..Docker::default()
        };
        let mut app = AppDefinition {
            id: id.into(),
            args: parameters::arguments(node).into(),
            env: self.environment().collect(),
            instances: self.replicas.instances(),
            cpus: self.resources.cpus.request.into(),
            mem: self.resources.mem.request.into(),
            gpus: self.resources.gpus.into(),
            resource_limits: self.resources.limits(self.service.context).into(),
            constraints: self.constraints.clone().into(),
            dependencies: self.dependencies.clone().into(),
            networks: self.network.of_app(&self.addresses).into(),
            health_checks: health::check(self.service).into_iter().collect(),
            upgrade_strategy: deploy::upgrade_strategy(stops_first).into(),
            kill_grace_period: self.grace_period().into(),
            labels: labels.into(),
            container: Container { docker: docker.into(), ..docker_container(volumes) }.into(),
            ..AppDefinition::default()
        };

        self.ports.add_to(&mut app, &self.network);
        lifecycle::add_to(&mut app, self.service, stops_first);
        app
    }

    fn app_volumes(&self, stops_first: bool) -> Vec<Volume> {
        let mut volumes = self.mounts.volumes.clone();
        // Unless the old instance stops first, it and its replacement use a volume at the same time.
        for external in volumes.iter_mut().filter_map(|volume| volume.external.get_mut()) {
            external.shared = (!stops_first || external.is_provisional()).into();
        }
        volumes.extend(anonymous::volumes(self.service, &self.mounts));
        volumes
    }

    fn job(&self, name: &str) -> JobDefinition {
        let node = self.service.node;
        let mut parameters = Parameters(self.parameters.0.clone());
        self.mounts.anonymous.keys().for_each(|target| parameters.add("volume", target));
        parameters.add("stop-timeout", &self.grace_period().to_string());
        if node.flag("privileged") {
            parameters.add("privileged", "true");
        }

        let mut container = Container {
            image: build::image(self.service).into(),
            force_pull_image: (node.text("pull_policy") == Some("always")).into(),
            parameters: parameters.0.into(),
            ..docker_container(self.mounts.volumes.clone())
        };
        let mode = match &self.network {
            Network::Overlay(_) => "USER",
            Network::Bridge => "BRIDGE",
            Network::Host | Network::None => "HOST",
        };
        container.set_job_networks(mode, self.network.names());

        // A job takes only the constraints that select agents, and Chronos calls `IS` `EQUALS`.
        let constraints = self.constraints.iter().filter(|constraint| deploy::selects_agents(constraint));
        let constraints = constraints.map(|constraint| {
            vec![constraint[0].clone(), constraint[1].replace("IS", "EQUALS"), constraint[2].clone()]
        });

        let mut job = JobDefinition {
            name: name.into(),
            group: format!("/{}", self.service.context.stack).into(),
            schedule: NEVER.into(),
            retries: 0.into(),
            command: "".into(),
            shell: false.into(),
            arguments: parameters::arguments(node).into(),
            cpus: self.resources.cpus.request.into(),
            mem: self.resources.mem.request.into(),
            resource_limits: self.resources.limits(self.service.context).into(),
            constraints: constraints.collect(),
            labels: self.labels().into(),
            container: container.into(),
            ..JobDefinition::default()
        };
        job.set_env(self.environment());
        schedule::add_to(&mut job, self.service, self.replicas);
        job
    }

    /// The plain variables. A secret takes the place of one with the same name.
    fn environment(&self) -> impl Iterator<Item = (String, Value)> {
        let variables = self.service.node.map("environment").filter(|(_, value)| !value.is_null());
        variables
            .filter(|(name, _)| !self.mounts.variables.contains_key(*name))
            .map(|(name, value)| (name.to_owned(), json!(scalar(value))))
            .chain(super::hooks::variables(self.service.node))
    }

    /// The service's labels, followed by tepui's own, which win for the same key.
    fn labels(&self) -> Scalars {
        let mut labels = Scalars::new();
        let mut set = |key: &str, value: &str| {
            labels.insert(key.to_owned(), value.into());
        };
        for (key, value) in &self.labels {
            set(key, value.as_str().unwrap_or_default());
        }

        if !self.mounts.copied.is_empty() {
            set(COPIED_LABEL, &json!(self.mounts.copied).to_string());
        }
        if !self.mounts.owners.is_empty() {
            set(OWNERS_LABEL, &json!(self.mounts.owners).to_string());
        }
        if let Some(place) = &self.service.context.options.mounts.in_place {
            set(api::labels::IN_PLACE_LABEL, &place.to_string());
        }
        if !self.mounts.in_place.is_empty() {
            set(api::labels::PROJECT_PATHS_LABEL, &json!(self.mounts.in_place).to_string());
        }
        if !self.mounts.existing.is_empty() {
            set(api::labels::EXISTING_PATHS_LABEL, &json!(self.mounts.existing).to_string());
        }
        if !self.mounts.filled.is_empty() {
            set(api::labels::FILLED_PATHS_LABEL, &json!(self.mounts.filled).to_string());
        }
        if let Some(targets) = &self.mounts.propagated {
            set(api::labels::PROPAGATION_LABEL, &json!(targets).to_string());
        }

        for (key, value) in network::labels(self) {
            set(key, value);
        }
        for (key, value) in super::process::labels(self.service) {
            set(key, value);
        }

        if let Some(service) = self.service.context.project.steps.get(self.service.name) {
            set(crate::stack::STEP_LABEL, service);
        }

        // Marathon and Chronos would set HOST and PORT to the agent's, which many servers bind to.
        set(PORT_VARIABLES_LABEL, "false");
        set(LABEL, &self.service.context.stack);
        // Deployed services have these values, so others would restart them.
        set(api::labels::STACK_FORMAT_LABEL, "2");
        set(model::services::ONE_HOST_LABEL, "true");
        labels
    }

    /// `stop_grace_period` in whole seconds.
    fn grace_period(&self) -> u64 {
        let configured = self.service.node.get("stop_grace_period").and_then(Node::duration);
        // A kill without a grace period skips the hooks.
        let minimum = u64::from(!self.service.node.list("pre_stop").is_empty());
        configured.map_or(DEFAULT_GRACE_PERIOD, health::seconds).max(minimum)
    }
}

fn docker_container(volumes: Vec<Volume>) -> Container {
    Container { kind: "DOCKER".into(), volumes: volumes.into(), ..Container::default() }
}
