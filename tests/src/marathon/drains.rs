//! Checks that no drain stops the last instance of an app before another agent has its image.

use std::collections::BTreeSet;
use std::time::Duration;

use ::marathon::logic::{Instance, InstanceId};
use model::AgentId;

use super::convergence::{deploy, idle_cluster};
use super::logic::{count, host_of, is_stopping};
use super::mutations::Mutation;
use super::{MarathonEvent, Simulation};
use crate::framework::seeds;
use crate::framework::simulation::Simulation as _;

const DEFAULT_SEEDS: u64 = 2;
/// Time in which Marathon tries a pull on every host.
const SEARCH_TIME: Duration = Duration::from_secs(420);

#[derive(Default)]
pub(super) struct Drains {
    /// The images that agents have pulled ahead of a launch, without their digests.
    pub pulled: BTreeSet<(AgentId, String)>,
    /// Agents on which such pulls always fail.
    pub refused: BTreeSet<AgentId>,
}

impl Simulation {
    /// Checks the kill of a serving instance, which no fault excuses.
    pub(super) fn check_drained_kill(&mut self, id: &InstanceId) {
        let Some(instance) = self.store.instances.get(id) else { return };
        let Some(goal) = self.store.apps.get(&id.app).and_then(|app| app.active.as_ref()) else { return };
        let Some(image) = goal.spec.images().next() else { return };

        let is_drained = self.residents.drained == Some(host_of(instance));
        let is_wanted = count(goal) > 0 && goal.config == instance.config;
        let mut others = self.store.instances.iter().filter(|(other, _)| other.app == id.app && *other != id);
        let is_last = others.all(|(_, other)| is_stopping(other));
        let is_pulled =
            self.drains.pulled.iter().any(|(agent, name)| *agent != instance.agent.id && name == image);

        if is_drained && is_wanted && is_last && !is_pulled {
            self.fail(format!("a drain stops the last instance {id:?} before another agent has {image}"));
        }
    }
}

fn only_instance(sim: &Simulation) -> &Instance {
    assert_eq!(sim.store.instances.len(), 1);
    sim.store.instances.values().next().unwrap()
}

/// Drains the host of a single instance, while all pulls fail.
fn drain_without_registry(mutation: Option<Mutation>) -> Simulation {
    let mut sim = idle_cluster(mutation);
    deploy(&mut sim, "/front/3", "web:1");
    sim.drains.refused = sim.hosts.iter().filter_map(|host| host.agent.clone()).collect();
    sim.residents.drained = Some(host_of(only_instance(&sim)));
    sim.send_inverse_offer(sim.store.epoch);
    sim
}

#[test]
fn drain_waits_and_then_moves_to_the_only_agent_that_can_pull() {
    let mut sim = drain_without_registry(None);
    let source = only_instance(&sim).agent.id.clone();
    sim.run_for(SEARCH_TIME).unwrap();
    assert_eq!(only_instance(&sim).agent.id, source);

    sim.drains.refused.remove(&source);
    let destination = sim.drains.refused.pop_last().unwrap();
    sim.run_for(SEARCH_TIME).unwrap();
    assert_eq!(only_instance(&sim).agent.id, destination);
}

#[test]
fn drain_that_skips_its_pull_breaks_the_invariant() {
    let why = drain_without_registry(Some(Mutation::SkippedPulls)).run_for(SEARCH_TIME).unwrap_err();
    assert!(why.contains("a drain stops the last instance"), "{why}");
}

#[test]
fn drains_pull_first_under_random_faults() {
    seeds::run(DEFAULT_SEEDS, |seed| {
        let mut sim = Simulation::with_images(seed);
        sim.schedule_within(200_000, MarathonEvent::ToggleDrain);
        sim
    });
}
