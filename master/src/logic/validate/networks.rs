//! Validation of the overlay networks that tasks and executors ask for.

use model::networks::{self, wanted};
use model::overview::Networks;
use wire::v1;

use crate::logic::state::State;
use crate::logic::tables::AgentFacts;

/// Refuses networks in which the container can't be on this agent.
pub(super) fn check(
    state: &State,
    agent: &AgentFacts,
    container: Option<&v1::ContainerInfo>,
) -> Result<(), String> {
    let wanted = wanted(container);
    if wanted.is_empty() {
        return Ok(());
    }

    let cni = match state.networks.needs.get(&agent.id) {
        Some(needs) => needs.cni_networks().to_vec(),
        // The agent hasn't reported its CNI networks yet, so all names pass here. It refuses unknown ones itself.
        None => {
            wanted.iter().map(|interface| interface.network.clone()).filter(|name| !name.is_empty()).collect()
        }
    };

    // The error for an unknown network lists all networks. Otherwise only the requested ones are needed.
    let is_known = |name: &String| state.networks.table.contains_key(name) || cni.contains(name);
    let are_known = wanted.iter().all(|interface| is_known(&interface.network));
    let is_relevant = |name: &String| !are_known || wanted.iter().any(|interface| interface.network == *name);
    let relevant = state.networks.table.iter().filter(|(name, _)| is_relevant(name));
    let networks = relevant.map(|(name, network)| network.overview(name)).collect();
    Ok(networks::check(&wanted, &Networks { networks, cni })?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::Moment;
    use wire::link::NetworkNeeds;

    use super::*;
    use crate::logic::{AgentRegistration, Effect, Event, LinkId, Network, RegistryState, fixture};

    fn step(state: &mut State, now: Moment, event: Event) {
        let mut out = Vec::new();
        state.step(now, event, &mut out);
        for effect in out {
            if let Effect::Persist { write_id, .. } = effect {
                step(state, now, Event::Persisted { write_id, done: true });
            }
        }
    }

    /// A master with a network and an agent.
    fn cluster() -> State {
        let network = Network {
            vni: 1,
            subnet: "10.0.0.0/24".parse().unwrap(),
            gateway: "10.0.0.1".parse().unwrap(),
            range: "10.0.0.0/24".parse().unwrap(),
            labels: Default::default(),
            agents: Default::default(),
        };
        let networks = [("vnet1".to_owned(), Arc::new(network))].into();
        let contents = RegistryState { networks, ..RegistryState::default() };
        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        step(&mut state, Moment::ZERO, Event::Elected(Box::new(contents)));
        let registration = AgentRegistration {
            version: "1.0.0".to_owned(),
            info: v1::AgentInfo { hostname: "a1".to_owned(), ..Default::default() },
            total: model::resources::parse("cpus:1;mem:64", &model::Role::star()).unwrap(),
            address: "10.9.0.1:5051".to_owned(),
            is_located: false,
            capabilities: Vec::new(),
            level: wire::link::LEVEL,
            release: String::new(),
            incarnation: "i".to_owned(),
            proof: Default::default(),
            problem: None,
        };
        let registers = Event::AgentRegisters { link: LinkId(1), registration: Box::new(registration) };
        step(&mut state, Moment::ZERO, registers);
        state
    }

    fn checked(state: &State, network: &str) -> Result<(), String> {
        let info = v1::NetworkInfo { name: Some(network.to_owned()), ..Default::default() };
        let container = v1::ContainerInfo { network_infos: vec![info], ..Default::default() };
        check(state, &state.agents.values().next().unwrap().facts, Some(&container))
    }

    #[test]
    fn networks_must_exist_on_the_agent() {
        let mut state = cluster();
        let needs = NetworkNeeds { cni_networks: vec!["calico".to_owned()], ..Default::default() };
        step(&mut state, Moment::ZERO, Event::NetworkNeeds { link: LinkId(1), needs: needs.into() });
        for network in ["vnet1", "calico", "mesos-bridge"] {
            assert_eq!(checked(&state, network), Ok(()), "{network}");
        }
        let why = checked(&state, "web").unwrap_err();
        assert!(why.starts_with("unknown network 'web' (existing ones: vnet1, calico)"), "{why}");
    }

    #[test]
    fn all_names_pass_until_the_agent_has_stated_its_needs() {
        let state = cluster();
        assert_eq!((checked(&state, "vnet1"), checked(&state, "calico")), (Ok(()), Ok(())));
    }
}
