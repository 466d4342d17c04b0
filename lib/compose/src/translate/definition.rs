//! Assembles the definition of an app or a job from the parts of a service.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::deploy::{self, Exclusive, Replicas};
use super::mounts::{self, Mounts, Storage};
use super::network::{self, Network};
use super::parameters::{self, Parameters};
use super::ports::{Labels, Ports};
use super::resources::Resources;
use super::service::{Service, Services, scalar};
use super::{health, keys, order, placement};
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
    pub aliases: BTreeSet<String>,
    pub ports: Ports,
    pub mounts: Mounts,
    pub parameters: Parameters,
    labels: Labels<'a>,
    dependencies: Vec<String>,
}

impl<'a> Workload<'a> {
    /// `index` is that of the service's object.
    pub fn read(
        service: &'a Service<'a>,
        index: usize,
        services: &Services<'_>,
        storage: &mut Storage,
    ) -> Workload<'a> {
        keys::check(service);
        deploy::check_keys(service);
        let node = service.node;
        let of_deploy = node.get("deploy").into_iter().flat_map(|deploy| deploy.map("labels"));
        let labels: Labels<'a> = node.map("labels").chain(of_deploy).collect();
        let network = Network::read(service);
        let mut workload = Workload {
            service,
            replicas: Replicas::read(service),
            resources: Resources::read(service),
            constraints: deploy::constraints(service),
            aliases: network::aliases(service),
            ports: Ports::read(service, &network, &labels),
            mounts: mounts::read(service, index, storage),
            parameters: parameters::read(service),
            dependencies: order::dependencies(service, services),
            network,
            labels,
        };
        network::add_parameters(&mut workload);
        workload.mounts.tmpfs.iter().for_each(|tmpfs| workload.parameters.add("tmpfs", tmpfs));
        placement::check_global(&workload);
        workload
    }

    /// Whether its data binds it to one agent.
    pub fn is_pinned(&self) -> bool {
        let has_data = !self.mounts.named.is_empty() || !self.mounts.shared_host_paths.is_empty();
        has_data && self.replicas != Replicas::Global
    }

    pub fn app(&self, id: &str) -> Value {
        let node = self.service.node;
        let has_fixed_port = self.network == Network::Host || self.ports.fixed().next().is_some();
        let exclusive = Exclusive { is_pinned: self.is_pinned(), has_fixed_port };
        let stops_first = deploy::stops_first(self.service, self.replicas, exclusive);
        let mut volumes = self.mounts.volumes.clone();
        for external in volumes.iter_mut().filter_map(|volume| volume.get_mut("external")) {
            external["shared"] = json!(!stops_first);
        }
        let mut secrets = Map::new();
        for (number, (target, file)) in self.mounts.files.iter().enumerate() {
            let name = format!("file{number}");
            volumes.push(json!({"containerPath": target, "secret": name, "fileMode": file.mode}));
            secrets.insert(name, json!({"source": file.source}));
        }
        let mut labels = self.labels();
        if !self.aliases.is_empty() {
            labels["tepui.aliases"] = json!(Vec::from_iter(self.aliases.iter().cloned()).join(","));
        }
        let mut app = json!({
            "id": id,
            "args": parameters::arguments(node),
            "env": self.environment().collect::<Map<String, Value>>(),
            "instances": self.replicas.to_json(),
            "cpus": self.resources.cpus.request,
            "mem": self.resources.mem.request,
            "gpus": self.resources.gpus,
            "resourceLimits": self.resources.limits(self.service.context),
            "constraints": self.constraints,
            "dependencies": self.dependencies,
            "networks": self.network.to_json(),
            "healthChecks": Vec::from_iter(health::check(self.service)),
            "upgradeStrategy": deploy::upgrade_strategy(node, self.replicas, stops_first),
            "taskKillGracePeriodSeconds": self.grace_period(),
            "labels": labels,
            "secrets": secrets,
            "container": {
                "type": "DOCKER",
                "docker": {
                    "image": node.text("image"),
                    "forcePullImage": node.text("pull_policy") == Some("always"),
                    "privileged": node.flag("privileged"),
                    "parameters": self.parameters.0,
                },
                "volumes": volumes,
            },
        });
        self.ports.add_to(&mut app, &self.network);
        without_nulls(app)
    }

    pub fn job(&self, name: &str) -> Value {
        let node = self.service.node;
        let mut parameters = Parameters(self.parameters.0.clone());
        parameters.add("stop-timeout", &self.grace_period().to_string());
        if node.flag("privileged") {
            parameters.add("privileged", "true");
        }
        let (mode, networks) = match &self.network {
            Network::Overlay(names) => ("USER", names.iter().map(|name| json!({"name": name})).collect()),
            Network::Bridge => ("BRIDGE", Vec::new()),
            Network::Host | Network::None => ("HOST", Vec::new()),
        };
        let constraints = self.constraints.iter().filter(|one| deploy::selects_agents(one));
        let constraints = constraints.map(|one| json!([one[0], one[1].replace("IS", "EQUALS"), one[2]]));
        let environment = self.environment().map(|(name, value)| json!({"name": name, "value": value}));
        let files = self.mounts.files.iter();
        let files =
            files.map(|(target, file)| json!({"source": file.source, "file": target, "fileMode": file.mode}));
        without_nulls(json!({
            "name": name,
            "group": format!("/{}", self.service.context.stack),
            "schedule": NEVER,
            "retries": 0,
            "command": "",
            "shell": false,
            "arguments": parameters::arguments(node),
            "environmentVariables": environment.collect::<Value>(),
            "cpus": self.resources.cpus.request,
            "mem": self.resources.mem.request,
            "resourceLimits": self.resources.limits(self.service.context),
            "constraints": constraints.collect::<Value>(),
            "labels": self.labels(),
            "secrets": files.collect::<Value>(),
            "container": {
                "type": "DOCKER",
                "image": node.text("image"),
                "forcePullImage": node.text("pull_policy") == Some("always"),
                "network": mode,
                "networkInfos": networks,
                "parameters": parameters.0,
                "volumes": self.mounts.volumes,
            },
        }))
    }

    fn environment(&self) -> impl Iterator<Item = (String, Value)> {
        let set = self.service.node.map("environment").filter(|(_, value)| !value.is_null());
        set.map(|(name, value)| (name.to_owned(), json!(scalar(value))))
    }

    fn labels(&self) -> Value {
        let own = self.labels.iter().map(|(key, value)| (*key, value.as_str().unwrap_or_default()));
        // Marathon and Chronos would set HOST and PORT to the agent's, which many servers bind to.
        let added = [("TEPUI_PORT_VARIABLES", "false"), (LABEL, &self.service.context.stack)];
        own.chain(added).collect()
    }

    fn grace_period(&self) -> u64 {
        let given = self.service.node.get("stop_grace_period").and_then(Node::duration);
        given.map_or(DEFAULT_GRACE_PERIOD, health::seconds)
    }
}

fn without_nulls(mut definition: Value) -> Value {
    if let Value::Object(fields) = &mut definition {
        fields.retain(|_, value| !value.is_null());
    }
    definition
}
