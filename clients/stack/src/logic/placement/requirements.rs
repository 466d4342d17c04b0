//! Checks that some agent has the ports, host paths and DNS that a Compose project needs. No I/O.

use compose::stack::{FixedHostPort, Object, Stack};
use compose::{Location, Problem};

use crate::logic::planner::agents::AgentState;
use crate::logic::planner::findings::Findings;

pub fn host_paths(object: &Object) -> impl Iterator<Item = &str> {
    object.definition.host_paths().map(|(path, _)| path)
}

/// The problem of a service with more replicas than it has agents for a fixed port.
fn check_replicas(stack: &Stack, fixed: &FixedHostPort, agents: &[AgentState]) -> Option<Problem> {
    let Object { id, definition, .. } = &stack.objects[fixed.object];
    let port = fixed.port;
    let count = definition.count().number()?;
    let is_pinned = stack.placement_sets.iter().any(|set| set.members.contains(&fixed.object));
    let is_usable = |state: &&AgentState| {
        state.agent.resources.has_port(port) && state.agent.meets_all(definition.constraints())
    };
    let room = if is_pinned { 1 } else { agents.iter().filter(is_usable).count().max(1) };
    (count as usize > room).then(|| {
        fixed.location.problem(format!(
            "{id}: each of its {count} replicas needs the port {port} of its host, so at most {room} can run"
        ))
    })
}

/// Reports the ports, host paths and DNS that the stack needs and no agent has.
pub fn check_agents(stack: &Stack, agents: &[AgentState], checks_dns: bool, findings: &mut Findings) {
    // Problems are errors only if all agents are reachable: one that is away may have what the others lack.
    let are_all_reachable = !agents.is_empty() && agents.iter().all(|state| state.volumes.is_some());
    let problems = if are_all_reachable { &mut findings.errors } else { &mut findings.notes };

    for published in &stack.fixed_host_ports {
        let port = published.port;
        if agents.iter().any(|state| state.agent.resources.has_port(port)) {
            problems.extend(check_replicas(stack, published, agents));
        } else {
            let is_mapped = stack.objects[published.object]
                .definition
                .app()
                .is_none_or(|app| app.require_ports.get() != Some(&true));
            let alternative = if is_mapped {
                "give --dynamic_ports to take any free port"
            } else {
                "remove network_mode: host"
            };
            problems.push(published.location.problem(format!(
                "no agent offers the port {port}; add it to an agent's --resources, as in \
                 'ports:[{port}-{port},31000-32000]', or {alternative}"
            )));
        }
    }

    let none_has = |has: &dyn Fn(&AgentState) -> Option<bool>| {
        !agents.is_empty() && agents.iter().all(|state| has(state) == Some(false))
    };
    for object in &stack.objects {
        for path in host_paths(object).filter(|path| none_has(&|state| state.allows_host_path(path))) {
            problems.push(object.location.problem(format!(
                "no agent allows the host path {path}; add it to an agent's --host_path_volume_dirs, or use a named \
                 volume"
            )));
        }
    }

    if checks_dns
        && stack.needs_dns
        && let Some(state) = agents.iter().find(|state| state.has_dns() == Some(false))
    {
        let host = &state.agent.hostname;
        let problem = Location::default().problem(format!(
            "services can't resolve each other's names on agents without --dns, such as {host}; start `tepui dns`, and \
             the agents with --dns=ADDRESS"
        ));
        if none_has(&AgentState::has_dns) { problems.push(problem) } else { findings.warnings.push(problem) }
    }
}

#[cfg(test)]
mod tests {
    use client::view;
    use compose::stack::PlacementSet;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{agent, stack};

    #[test]
    fn replicas_with_a_fixed_port_need_an_agent_each() {
        let mut stack = stack(json!([{"id": "/web", "instances": 2}]));
        let fixed = FixedHostPort { port: 8080, object: 0, location: Location::default() };
        let agents = [agent("a1", 256, &[]), agent("a2", 256, &[])];
        assert!(check_replicas(&stack, &fixed, &agents).is_none());
        assert!(check_replicas(&stack, &fixed, &agents[..1]).unwrap().message.contains("at most 1 can run"));
        stack.placement_sets.push(PlacementSet { members: vec![0], ..PlacementSet::default() });
        assert!(check_replicas(&stack, &fixed, &agents).is_some());
    }

    #[test]
    fn missing_ports_paths_and_dns_are_errors() {
        let mut stack = stack(json!([{"id": "/web", "container": {"volumes": [{"hostPath": "/srv2/x"}]}}]));
        stack.needs_dns = true;
        let published = |port| FixedHostPort { port, object: 0, location: Location::default() };
        stack.fixed_host_ports = vec![published(80), published(31_005)];
        let errors = |settings| {
            let agents = [AgentState { settings, ..agent("a1", 256, &[]) }];
            let mut findings = Findings::default();
            check_agents(&stack, &agents, true, &mut findings);
            findings
                .errors
                .iter()
                .map(|error| error.message.split(';').next().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(errors(None), ["no agent offers the port 80"]);
        assert_eq!(
            errors(Some(view(&json!({"dns": "10.0.0.1", "host_path_volume_dirs": "/a, /srv2"})))).len(),
            1
        );
        let all = errors(Some(view(&json!({"host_path_volume_dirs": "/srv"}))));
        assert_eq!(all[1], "no agent allows the host path /srv2/x");
        assert!(all[2].contains("without --dns, such as a1"));
    }
}
