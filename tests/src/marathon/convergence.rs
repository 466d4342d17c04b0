//! Checks that the cluster converges in time after the last fault.
//!
//! Marathon's launch timeout doesn't count an image pull, so a task whose pull hangs is replaced only after an hour. The
//! time that a task spends pulling is added to the deadline of its app, and of the apps in the same deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::marathon::logic::spec::{Share, UpgradeStrategy};
use ::marathon::logic::{PathId, Spec};
use model::{Instant, Milli};

use super::cluster::Task;
use super::mutations::Mutation;
use super::{Simulation, apps, images};
use crate::framework::simulation::Simulation as _;
use crate::host::Stage;

/// Time limit for the cluster to converge after the last fault, and the time for which it must then stay so.
pub(super) const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(1800);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Time that Marathon allows for an image pull, before it counts the launch timeout of a container that hangs.
const MAX_PULL_TIME: Duration = Duration::from_secs(3600);

impl Simulation {
    /// Runs until the cluster has converged. Fails if an app misses its deadline.
    pub(super) fn converge(&mut self) -> Result<(), String> {
        let calm_since = self.calm_since.expect("the faults have ended");
        let deadline = calm_since + CONVERGENCE_TIMEOUT;
        let mut extensions = BTreeMap::new();
        let mut had_converged = false;
        loop {
            self.run_for(CHECK_INTERVAL)?;
            self.world.compare_hosts();
            self.expire_roots();
            // An operator marks agents as gone whose hosts came back as other agents.
            if self.world.agents.iter().all(|node| node.state.is_some()) {
                self.world.mark_lost_agents_gone();
            }
            let has_converged = self.final_state(&BTreeSet::new()).is_ok();
            if has_converged && had_converged {
                return Ok(());
            }
            had_converged = has_converged;
            self.extend_deadlines(calm_since, &mut extensions);
            if self.world.now >= deadline {
                let extended = extensions.iter().filter(|(_, time)| self.world.now < deadline + **time);
                self.final_state(&extended.map(|(app, _)| app.clone()).collect())?;
            }
        }
    }

    /// Raises the extension of each app to the longest pull that it is waiting for.
    fn extend_deadlines(&self, calm_since: Instant, extensions: &mut BTreeMap<PathId, Duration>) {
        let deployment_of = |app: &PathId| Some(self.store.apps.get(app)?.rollout.as_ref()?.deployment);
        for (id, task) in &self.tasks {
            let Some(began) = self.pulling_since(task) else { continue };
            let end = self.world.now.min(began + MAX_PULL_TIME);
            let pull_time = end.since(began.max(calm_since));
            let deployment = deployment_of(&id.app);
            let waits =
                |app: &PathId| *app == id.app || deployment.is_some() && deployment_of(app) == deployment;
            for app in apps::all().into_iter().filter(waits) {
                let extension = extensions.entry(app).or_default();
                *extension = pull_time.max(*extension);
            }
        }
    }

    /// The time of an instance's launch, if one of its containers is still pulling its image.
    fn pulling_since(&self, task: &Task) -> Option<Instant> {
        let has_image = task.spec.images().next().is_some();
        if !has_image {
            return None;
        }
        let (host, ids) = task.containers.as_ref()?;
        let containers = &self.world.agents[*host].host.containers;
        let pulling = ids.iter().find(|id| {
            containers.get(*id).is_some_and(|container| matches!(container.stage, Stage::Preparing))
        })?;
        Some(self.world.launches.get(pulling)?.sent)
    }
}

const HANGING_APP: &str = "/back/1";
const UPDATED_APP: &str = "/front/3";

/// A cluster with images, and without apps and random faults.
pub(super) fn idle_cluster(mutation: Option<Mutation>) -> Simulation {
    let mut sim = Simulation { mutation, ..Simulation::with_images(0) };
    sim.end_faults();
    sim.run_for(CHECK_INTERVAL).unwrap();
    sim
}

/// Deploys an app with one instance, which an update stops before it launches the next.
pub(super) fn deploy(sim: &mut Simulation, app: &str, image: &str) {
    let mut spec = Spec {
        cmd: Some("run 0".to_owned()),
        cpus: Milli::from_millis(1000),
        mem: Milli::from_millis(100_000),
        port_definitions: Some(Vec::new()),
        upgrade_strategy: UpgradeStrategy {
            minimum_health_capacity: Share::percent(0),
            maximum_over_capacity: Share::percent(0),
        },
        ..Spec::default()
    };
    images::set_image(&mut spec, image);
    sim.request_app(PathId::new(app), spec, 1);
    sim.run_for(CHECK_INTERVAL).unwrap();
}

fn deploy_with_hanging_pull(sim: &mut Simulation) {
    sim.next_container_hangs = true;
    deploy(sim, HANGING_APP, "web:0");
}

fn elapsed(sim: &Simulation) -> Duration {
    sim.world.now.since(sim.calm_since.unwrap())
}

#[test]
fn hanging_pull_extends_the_deadline_of_its_app_only() {
    let mut sim = idle_cluster(Some(Mutation::LatePullOrders));
    deploy(&mut sim, UPDATED_APP, "web:1");
    deploy(&mut sim, UPDATED_APP, "web:2");
    deploy_with_hanging_pull(&mut sim);
    let why = sim.converge().unwrap_err();
    assert!(why.contains(&format!("{UPDATED_APP} is still being deployed")), "{why}");
    assert!(!why.contains(HANGING_APP), "{why}");

    // The stalled update has ended by then, so an extra hour for all apps would have hidden it.
    sim.run_for(10 * CHECK_INTERVAL).unwrap();
    assert_eq!(sim.converge(), Ok(()));
    assert!(elapsed(&sim) > MAX_PULL_TIME, "the pull did not hang");
}

#[test]
fn pull_extends_the_deadline_by_at_most_an_hour() {
    let mut sim = idle_cluster(Some(Mutation::LostKills));
    deploy_with_hanging_pull(&mut sim);
    let why = sim.converge().unwrap_err();
    assert!(why.contains(HANGING_APP), "{why}");
    let late = elapsed(&sim).checked_sub(MAX_PULL_TIME + CONVERGENCE_TIMEOUT);
    assert!(late.is_some_and(|late| late <= CHECK_INTERVAL), "failed after {:?}", elapsed(&sim));
}
