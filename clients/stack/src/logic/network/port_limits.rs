//! Notes on published ports that behave differently from Docker's. Each appears with the plan that introduces the port.

use std::collections::BTreeSet;

use api::definition::Definition;
use api::published::{self, PUBLISH_LABEL, Published};
use compose::Location;
use compose::stack::Object;

use super::default_route::has_label;
use crate::logic::planner::agents::AgentState;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;

pub fn note(plan: &Plan, snapshot: &Snapshot, agents: &[AgentState], findings: &mut Findings) {
    let changed: Vec<&Object> =
        plan.steps().filter(|(_, action)| action.is_change()).map(|(object, _)| object).collect();
    let notes = [describe_shared(&changed, snapshot), describe_ipv4_only(&changed, snapshot, agents)];
    findings.notes.extend(notes.into_iter().flatten().map(|text| Location::default().problem(text)));
}

fn published_ports(app: &Definition) -> Vec<Published> {
    let mappings = app.port_mappings().iter().filter(|mapping| mapping.label(PUBLISH_LABEL).is_some());
    mappings.flat_map(published::of_mapping).collect()
}

/// Whether clients reach a port through the ingress.
fn is_shared(app: &Definition, port: Published) -> bool {
    !port.is_udp && has_label(app, port.requested)
}

/// `port 80`, or `ports 80, 443`.
fn name_ports(ports: &BTreeSet<u16>) -> String {
    let numbers: Vec<String> = ports.iter().map(u16::to_string).collect();
    format!("{} {}", if ports.len() == 1 { "port" } else { "ports" }, numbers.join(", "))
}

/// The note on new default routes, for a proxy that tells clients apart by their addresses.
fn describe_shared(apps: &[&Object], snapshot: &Snapshot) -> Option<String> {
    let mut ports = BTreeSet::new();
    for app in apps {
        for port in published_ports(&app.definition) {
            let was_shared = snapshot.find(app).is_some_and(|deployed| is_shared(&deployed.definition, port));
            if is_shared(&app.definition, port) && !was_shared {
                ports.insert(port.requested);
            }
        }
    }

    (!ports.is_empty()).then(|| {
        format!(
            "sharing {} with the ingress keeps only a public IPv4 client's address, and only on the server that it \
             has reached; if the service needs every address, give the servers --ingress_http_port=20080 \
             --ingress_https_port=20443, and then run `up` with --force_recreate",
            name_ports(&ports)
        )
    })
}

/// The note on new ports that Docker would open on IPv6 too.
fn describe_ipv4_only(apps: &[&Object], snapshot: &Snapshot, agents: &[AgentState]) -> Option<String> {
    if !agents.iter().any(|state| state.has_ipv6) {
        return None;
    }

    let mut ports = BTreeSet::new();
    for app in apps {
        let deployed =
            snapshot.find(app).map(|deployed| published_ports(&deployed.definition)).unwrap_or_default();
        for port in published_ports(&app.definition) {
            let is_on_all_addresses = port.address.is_none_or(|address| address.is_unspecified());
            if is_on_all_addresses && !is_shared(&app.definition, port) && !deployed.contains(&port) {
                ports.insert(port.port);
            }
        }
    }

    (!ports.is_empty()).then(|| {
        format!(
            "published ports are IPv4 only, so clients can't reach {} by IPv6; the ingress serves both",
            name_ports(&ports)
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};
    use crate::logic::planner::plan::Action;

    fn app(id: &str, ports: &[&str], shared: &[u16]) -> Value {
        let mapping = |port: &&str| json!({"containerPort": 80, "labels": {PUBLISH_LABEL: port}});
        let mut app =
            json!({"id": id, "container": {"portMappings": Vec::from_iter(ports.iter().map(mapping))}});
        for port in shared {
            app["labels"][routing::default_route::label_key(*port)] = json!("0");
        }
        app
    }

    /// The notes of a plan that changes all of these apps.
    fn notes(apps: &Value, deployed: &Value, has_ipv6: bool) -> Vec<String> {
        let stack = stack(apps.clone());
        let actions = vec![Action::Update(Vec::new()); stack.objects.len()];
        let plan = Plan { stack, actions, ..Plan::default() };
        let agents = [AgentState { has_ipv6, ..AgentState::default() }];
        let mut findings = Findings::default();
        note(&plan, &snapshot(deployed.clone()), &agents, &mut findings);

        assert!(findings.warnings.is_empty() && findings.errors.is_empty(), "{findings:?}");
        findings.notes.into_iter().map(|note| note.message).collect()
    }

    #[test]
    fn shared_ports_get_one_note_when_they_are_new() {
        let apps = json!([app("/proxy", &["80", "443"], &[80, 443])]);
        let first = notes(&apps, &json!([]), true);
        assert!(first.len() == 1 && first[0].starts_with("sharing ports 80, 443 with"), "{first:?}");
        assert!(first[0].contains("--ingress_http_port=20080 --ingress_https_port=20443"));

        assert!(notes(&apps, &apps, true).is_empty());
        assert!(notes(&json!([app("/proxy", &["80", "443"], &[])]), &json!([]), false).is_empty());
    }

    #[test]
    fn new_ports_get_one_note_if_a_host_has_ipv6() {
        let chat = app("/chat", &["9000", "127.0.0.1:5432", "192.0.2.1:22"], &[]);
        let apps = json!([chat, app("/mail", &["0.0.0.0:25"], &[])]);
        let first = notes(&apps, &json!([]), true);
        assert!(first.len() == 1 && first[0].contains("reach ports 25, 9000 by IPv6"), "{first:?}");
        assert!(notes(&apps, &json!([chat]), true)[0].contains("reach port 25 by IPv6"));

        assert!(notes(&apps, &apps, true).is_empty());
        assert!(notes(&apps, &json!([]), false).is_empty());
    }
}
