//! Follows the services that were [broken](crate::logic::health::broken) before a rollout, and withholds their dependents.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::ensure;
use client::App;
use client::text::visible;

use super::watch::{Results, Watch};
use super::{Step, relaunch};
use crate::Clients;
use crate::logic::health::broken::{Need, Shortfall, blockers, needs_dependencies};
use crate::logic::health::outages::Outages;
use crate::logic::health::target::{Target, Wait};
use crate::logic::planner::plan::Plan;
use crate::read::outages::find_blocked;

pub(super) struct Recovery<'a> {
    clients: &'a Clients,
    plan: &'a Plan,
    wait: Wait,
    reruns: bool,
    /// The broken services that haven't been seen to work since.
    unresolved: BTreeSet<String>,
    pub shortfall: Shortfall,
}

impl<'a> Recovery<'a> {
    pub fn new(clients: &'a Clients, plan: &'a Plan, wait: Wait, reruns: bool) -> Recovery<'a> {
        let unresolved = plan.broken.ids.clone();
        Recovery { clients, plan, wait, reruns, unresolved, shortfall: Shortfall::default() }
    }

    /// The broken services for which a step has to wait.
    fn blockers(&self, (object, action): Step<'_>) -> BTreeSet<String> {
        if needs_dependencies(object, action, self.reruns) {
            blockers(self.plan, object, &self.unresolved)
        } else {
            BTreeSet::new()
        }
    }

    /// Returns the steps that have nothing to wait for, and withholds the others for good.
    pub fn admit<'s>(&mut self, steps: Vec<Step<'s>>) -> Vec<Step<'s>> {
        let mut admitted = Vec::new();
        for step in steps {
            let blockers = self.blockers(step);
            if blockers.is_empty() {
                admitted.push(step);
            } else {
                self.shortfall.withheld.insert(step.0.id.clone(), blockers);
            }
        }
        admitted
    }

    pub fn is_withheld(&self, id: &str) -> bool {
        self.shortfall.withheld.contains_key(id)
    }

    /// Notes that these services work, and the errors of those that fail. Fails unless the latter are excused.
    pub fn record(&mut self, working: &[String], failures: BTreeMap<String, String>) -> anyhow::Result<()> {
        let are_excused = failures.keys().all(|id| self.plan.broken.excused.contains(id));
        ensure!(are_excused, "{}", Vec::from_iter(failures.into_values()).join("\n"));

        self.unresolved.retain(|id| !working.contains(id));
        self.unresolved.extend(failures.keys().cloned());
        self.shortfall.failures.extend(failures);
        Ok(())
    }

    /// Waits until each of these apps works or has failed, and returns those that work.
    pub async fn await_excused(&mut self, mut targets: BTreeMap<String, Target>) -> anyhow::Result<Vec<App>> {
        targets.retain(|id, _| !self.shortfall.failures.contains_key(id));
        let Results { apps, failures } =
            Box::pin(await_apps(self.clients, self.plan, targets, self.wait, Need::Result)).await?;

        self.record(&Vec::from_iter(apps.iter().map(|app| app.id.clone())), failures)?;
        Ok(apps)
    }
}

/// Waits until each of these broken apps works or has failed. The result has only those that work.
pub(super) async fn await_apps(
    clients: &Clients,
    plan: &Plan,
    targets: BTreeMap<String, Target>,
    wait: Wait,
    need: Need,
) -> anyhow::Result<Results> {
    let awaited: BTreeSet<String> = targets.keys().cloned().collect();
    if awaited.is_empty() {
        return Ok(Results::default());
    }

    // The rollout may have removed the cause of a crash loop since their last launch.
    let Clients { marathon, master, .. } = clients;
    let mut watch = Watch::new(marathon, &plan.stack.name);
    for app in watch.feed.peek().await? {
        if awaited.contains(&app.id) && app.progress.state == "delayed" {
            relaunch(marathon, &app.id).await?;
        }
    }

    let limits = plan.broken.wait_limits(&awaited, need, Instant::now());
    let Results { mut apps, mut failures } = Box::pin(watch.follow_each(targets, wait, limits)).await?;
    apps.retain(|app| awaited.contains(&app.id) && !failures.contains_key(&app.id));

    let find_silent = |outages: &Outages| {
        apps.iter().filter_map(|app| Some((app.id.clone(), outages.find_silent_instance(app)?))).collect()
    };
    for (id, blocker) in Box::pin(find_blocked(master, &find_silent)).await? {
        failures.insert(id.clone(), format!("{}: {blocker}", visible(&id)));
    }
    apps.retain(|app| !failures.contains_key(&app.id));
    Ok(Results { apps, failures })
}
