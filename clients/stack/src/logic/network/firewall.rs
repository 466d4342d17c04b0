//! Tells which ports of a stack the hosts' firewalls close, and refuses a substitute that evades a denial.

use std::collections::{BTreeMap, BTreeSet};

use api::published::{self, Published};
use compose::Location;
use compose::stack::{Object, Stack};
use model::services::PortReport;

use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;

/// Stands for the host ports that Marathon chooses.
const DYNAMIC_PORT: &str = "31000/tcp";

/// A port number with the protocol of `port`, such as `80/tcp`.
fn name(number: u16, port: Published) -> String {
    format!("{number}/{}", port.protocol())
}

fn may_run_on(app: &Object, host: &str) -> bool {
    app.definition.pinned_host().is_none_or(|pin| pin == host)
}

/// The published ports that other hosts can reach on this one.
fn served<'a>(stack: &'a Stack, host: &str) -> Vec<(&'a Object, Published)> {
    let ports = stack.objects.iter().flat_map(|app| {
        let mappings = app
            .definition
            .port_mappings()
            .iter()
            .filter(|mapping| mapping.label(published::PUBLISH_LABEL).is_some());
        mappings.flat_map(published::of_mapping).map(move |port| (app, port))
    });
    ports
        .filter(|(app, port)| {
            port.address.is_none_or(|address| !address.is_loopback() && may_run_on(app, host))
        })
        .collect()
}

/// The ports that the stack uses on a host without serving them under that number: replaced and dynamic ones.
fn unserved_names(stack: &Stack, host: &str) -> Vec<String> {
    let substituted = served(stack, host).into_iter().filter(|(_, port)| port.port != port.requested);
    let mut names: Vec<String> = substituted.map(|(_, port)| name(port.requested, port)).collect();
    if stack.objects.iter().any(|app| has_dynamic_port(app, host)) {
        names.push(DYNAMIC_PORT.to_owned());
    }
    names
}

fn has_dynamic_port(app: &Object, host: &str) -> bool {
    may_run_on(app, host)
        && app.definition.port_mappings().iter().any(|mapping| mapping.host_port.get() == Some(&0))
}

/// Reports how the agents' firewalls treat the stack's ports.
pub fn check(facts: &Facts, stack: &Stack, findings: &mut Findings) -> Step<()> {
    let on_served = facts
        .port_reports(|host| served(stack, host).iter().map(|(_, port)| name(port.port, *port)).collect())?;
    let on_unserved = facts.port_reports(|host| unserved_names(stack, host))?;

    // Only served ports should be opened, and only the denial of a replaced one can be evaded.
    let mut reports = BTreeMap::<&str, PortReport>::new();
    for (host, report) in on_served {
        let combined = reports.entry(host).or_default();
        combined.closed.extend_from_slice(&report.closed);
        combined.remedies.extend_from_slice(&report.remedies);
    }
    for (host, report) in on_unserved {
        let combined = reports.entry(host).or_default();
        combined.closed.extend_from_slice(&report.closed);
        combined.denied.extend_from_slice(&report.denied);
    }

    explain(stack, &Vec::from_iter(reports), findings);
    Ok(())
}

/// Adds a note for each group of closed ports, and an error for each substitute that evades a firewall's denial.
fn explain(stack: &Stack, reports: &[(&str, PortReport)], findings: &mut Findings) {
    let mut closed: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (host, report) in reports {
        for remedy in &report.remedies {
            closed
                .entry(format!("published ports; to open them to everyone, {remedy}"))
                .or_default()
                .insert(*host);
        }
        if report.closed.iter().any(|port| port == DYNAMIC_PORT) {
            for app in stack.objects.iter().filter(|app| has_dynamic_port(app, host)) {
                let ports_text = format!(
                    "the dynamic ports of {}; for clients outside the cluster, publish a fixed port",
                    app.id
                );
                closed.entry(ports_text).or_default().insert(*host);
            }
        }

        for (app, port) in served(stack, host) {
            let [requested, substitute] = [port.requested, port.port].map(|number| name(number, port));
            if report.denied.contains(&requested) && !report.closed.contains(&substitute) {
                findings.errors.push(app.location.problem(format!(
                    "{}: the firewall of {host} denies port {requested}, but not its substitute {substitute}; deny \
                     that too, or choose another port",
                    app.id
                )));
            }
        }
    }

    for (ports_text, hosts) in closed {
        let hosts: Vec<&str> = hosts.into_iter().collect();
        findings.notes.push(
            Location::default().problem(format!("the firewall of {} closes {ports_text}", hosts.join(", "))),
        );
    }
}

#[cfg(test)]
mod tests {
    use api::published::{PUBLISH_LABEL, REQUESTED_LABEL};
    use serde_json::json;

    use super::*;
    use crate::fixtures::stack;

    #[test]
    fn open_substitute_of_a_denied_port_is_refused_where_it_is_served() {
        let labels = json!({PUBLISH_LABEL: "0.0.0.0:15432", REQUESTED_LABEL: "5432"});
        let stack = stack(json!([{
            "id": "/db", "constraints": [["hostname", "IS", "a1"]], "container": {"portMappings": [{"labels": labels}]},
        }]));
        for (host, closed, errors) in [("a1", "5432/tcp", 1), ("a1", "15432/tcp", 0), ("m1", "5432/tcp", 0)] {
            let denied = vec!["5432/tcp".to_owned()];
            let report = PortReport { closed: vec![closed.to_owned()], denied, ..PortReport::default() };
            let mut findings = Findings::default();
            explain(&stack, &[(host, report)], &mut findings);
            assert_eq!(findings.errors.len(), errors, "{host} {closed}");
        }
    }
}
