//! What each instance of an app, a pod or a job takes from its agent, read from its definition. No I/O.

use api::definition::Definition;
use serde_json::Value;

use super::Amounts;

#[derive(Clone, Debug, Default)]
pub struct Demand {
    pub amounts: Amounts,
    /// Its host ports, with 0 for any free one.
    pub ports: Vec<u16>,
    pub constraints: Vec<Vec<String>>,
    pub role: String,
    /// `None` for unreserved resources and those of its role.
    pub accepted_roles: Option<Vec<String>>,
}

impl Demand {
    /// `default_role` applies to a definition without a role.
    pub fn of(definition: &Definition, default_role: &str) -> Demand {
        let json = definition.to_json();
        let placement = json.pointer("/scheduling/placement").unwrap_or(&json);
        let mut accepted_roles: Vec<String> = crate::view(&placement["acceptedResourceRoles"]);
        // Marathon: reservations are made of unreserved resources.
        if has_persistent_volumes(definition) {
            accepted_roles = vec!["*".to_owned()];
        }
        Demand {
            amounts: Amounts::from_fn(|resource| amount(definition, &json, resource)),
            ports: host_ports(definition, &json),
            constraints: items(&placement["constraints"]).map(constraint).collect(),
            role: json["role"].as_str().unwrap_or(default_role).to_owned(),
            accepted_roles: (!accepted_roles.is_empty()).then_some(accepted_roles),
        }
    }

    /// An instance of a role that needs nothing.
    pub fn of_role(role: &str) -> Demand {
        Demand { role: role.to_owned(), ..Demand::default() }
    }

    pub fn fixed_ports(&self) -> impl Iterator<Item = u16> {
        self.ports.iter().copied().filter(|port| *port > 0)
    }

    /// Whether it may use what is reserved for a role, or what is unreserved if that is `*`.
    pub fn accepts(&self, role: &str) -> bool {
        match &self.accepted_roles {
            Some(roles) => roles.iter().any(|accepted| accepted == role),
            // Mesos: a role is also offered the reservations of its ancestors.
            None => role == "*" || std::path::Path::new(&self.role).starts_with(role),
        }
    }
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub fn port_number(value: &Value) -> Option<u16> {
    value.as_u64()?.try_into().ok()
}

/// An app's constraint is a list, and a pod's an object.
fn constraint(json: &Value) -> Vec<String> {
    let named_parts = ["fieldName", "operator", "value"].into_iter().filter_map(|key| json.get(key));
    let parts = items(json).chain(named_parts).filter(|part| !part.is_null());
    parts.map(|part| part.as_str().map_or_else(|| part.to_string(), str::to_owned)).collect()
}

/// The amount with Marathon's defaults, a pod's executor and the persistent volumes.
fn amount(definition: &Definition, json: &Value, resource: &str) -> f64 {
    let default = match (definition, resource) {
        (Definition::App(_), "cpus") => 1.0,
        (Definition::App(_), "mem") => 128.0,
        _ => 0.0,
    };
    let executor_default = match (definition, resource) {
        (Definition::Pod(_), "cpus") => 0.1,
        (Definition::Pod(_), "mem") => 32.0,
        (Definition::Pod(_), "disk") => 10.0,
        _ => 0.0,
    };
    let mut amount = definition.amount(resource).unwrap_or(default);
    amount += json["executorResources"][resource].as_f64().unwrap_or(executor_default);
    if resource == "disk" {
        let volumes = items(&json["container"]["volumes"]).chain(items(&json["volumes"]));
        amount += volumes.filter_map(|volume| volume["persistent"]["size"].as_f64()).sum::<f64>();
    }
    amount
}

/// The port mappings of an app, in the format of any version of Marathon.
pub fn port_mappings(app: &Value) -> Vec<&Value> {
    let container = &app["container"];
    let mappings: Vec<&Value> = items(&container["portMappings"]).collect();
    if mappings.is_empty() { items(&container["docker"]["portMappings"]).collect() } else { mappings }
}

fn host_ports(definition: &Definition, json: &Value) -> Vec<u16> {
    let mut mappings = port_mappings(json);
    mappings.extend(items(&json["containers"]).flat_map(|container| items(&container["endpoints"])));
    if !mappings.is_empty() || definition.app().is_none() {
        return mappings.into_iter().filter_map(|mapping| port_number(&mapping["hostPort"])).collect();
    }
    let numbers = items(&json["portDefinitions"]).map(|port| &port["port"]).chain(items(&json["ports"]));
    let is_required = json["requirePorts"] == true;
    numbers.map(|number| if is_required { port_number(number).unwrap_or(0) } else { 0 }).collect()
}

pub fn has_persistent_volumes(definition: &Definition) -> bool {
    match definition {
        Definition::Pod(pod) => {
            let mut other_keys = pod.volumes.items().iter().filter_map(|volume| volume.unknown.as_ref());
            other_keys.any(|keys| keys["persistent"].is_object())
        }
        _ => definition.volumes().iter().any(|volume| volume.persistent_name().is_some()),
    }
}
