//! Sends the apps and runs the one-shot jobs of a plan in their [order](crate::logic::order), and waits for them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use api::PathId;
use client::stack_apps::start_change;
use client::{App, app_path};
use compose::stack::{Condition, Kind};
use http::Method;

use super::conductor::{Conducted, Conductor, Performer, Started, Task, join_errors};
use super::recovery::{self, Recovery};
use super::watch::Watch;
use super::{
    Step, delete_former_kinds, deploy, early_starters, host_network, jobs, old_versions, relaunch, selected,
    stop_predecessors,
};
use crate::Clients;
use crate::logic::health::broken::Need;
use crate::logic::health::target::{Target, Wait};
use crate::logic::order::Work;
use crate::logic::order::graph::{Check, Graph};
use crate::logic::planner::plan::{Action, Plan};
use crate::read::outages::require_responsive;

/// What a rollout has left.
pub(super) struct Deployed<'a> {
    /// The apps that satisfy the wait.
    pub apps: Vec<App>,
    pub started: Started,
    pub recovery: Recovery<'a>,
}

struct Steps<'a> {
    clients: &'a Clients,
    plan: &'a Plan,
    wait: Wait,
    graph: Graph,
    early: Vec<PathId>,
    /// The stack's apps before the rollout.
    live: Vec<App>,
}

pub(super) async fn run<'a>(
    clients: &'a Clients,
    plan: &'a Plan,
    wait: Wait,
    reruns: bool,
) -> anyhow::Result<Deployed<'a>> {
    let mut watch = Watch::new(&clients.marathon, &plan.stack.name);
    let is_new =
        plan.writers.is_empty() && plan.actions.iter().all(|action| matches!(action, Action::Create));
    let live = if is_new { Vec::new() } else { watch.feed.peek().await?.to_vec() };
    let graph = Graph::new(plan, &live, wait, reruns);
    let steps = Steps { clients, plan, wait, graph, early: early_starters(plan), live };

    // A command that waits until its apps work also waits for the ports of a dependency.
    let started_wait = if wait == Wait::Works { Wait::Replaced } else { Wait::Running };
    let conductor = Conductor::new(clients, &steps, &plan.writers, started_wait);
    let conducted = Box::pin(conductor.run(steps.graph.services.clone(), &mut watch)).await?;

    let mut recovery = Recovery::new(clients, plan, wait, reruns);
    let Conducted { mut started, tolerated, .. } = steps.conclude(conducted, &mut recovery)?;
    let apps = Box::pin(steps.await_all(&mut watch, &mut started, &tolerated, &mut recovery)).await?;
    Ok(Deployed { apps, started, recovery })
}

impl Steps<'_> {
    fn step(&self, id: &str) -> anyhow::Result<Step<'_>> {
        self.plan
            .steps()
            .find(|(object, _)| object.id == id)
            .with_context(|| format!("{id} is not in the plan"))
    }

    /// Fails with the errors of an aborted rollout, and otherwise gives `recovery` those of the excused services.
    fn conclude(&self, mut conducted: Conducted, recovery: &mut Recovery<'_>) -> anyhow::Result<Conducted> {
        // Docker: `up --wait` needs all services, also the optional ones. The last wait judges the apps.
        let is_job = |id: &String| self.graph.services[id].work == Work::Run;
        let is_counted =
            |id: &String| !conducted.tolerated.contains(id) || (self.wait == Wait::Works && is_job(id));
        let errors = std::mem::take(&mut conducted.errors).into_iter().filter(|(id, _)| is_counted(id));
        if conducted.is_aborted {
            return Err(join_errors(errors.map(|(_, error)| error).collect()));
        }

        let subject = |id: &String| self.graph.subject(id).to_owned();
        let failures = errors.map(|(id, error)| (subject(&id), format!("{error:#}"))).collect();
        recovery.record(&Vec::from_iter(conducted.succeeded.iter().map(subject)), failures)?;
        for (id, causes) in &conducted.withheld {
            if matches!(self.graph.services[id].work, Work::Deploy | Work::Run)
                && !self.graph.checks.contains_key(id)
            {
                recovery.shortfall.withheld.insert(id.clone(), causes.iter().map(subject).collect());
            }
        }
        Ok(conducted)
    }

    /// Waits for all apps. Unchanged ones count only here, since the changes may have repaired them. Excused ones come last.
    async fn await_all(
        &self,
        watch: &mut Watch<'_>,
        started: &mut Started,
        tolerated: &BTreeSet<String>,
        recovery: &mut Recovery<'_>,
    ) -> anyhow::Result<Vec<App>> {
        let Steps { clients, plan, wait, .. } = *self;
        let is_left_out =
            |id: &String| recovery.is_withheld(id) || (wait != Wait::Works && tolerated.contains(id));
        let (excused, answered): (BTreeMap<_, _>, BTreeMap<_, _>) = selected(plan)
            .filter(|(app, _)| matches!(app.kind, Kind::App | Kind::Pod) && !is_left_out(&app.id))
            .map(|(app, _)| (app.id.clone(), self.final_target(&app.id, started)))
            .partition(|(id, _)| plan.broken.excused.contains(id));
        let ids: Vec<String> = answered.keys().cloned().collect();

        let mut apps = Box::pin(watch.follow(answered, wait)).await?;
        apps.retain(|app| ids.contains(&app.id));
        let is_known_responsive =
            started.is_empty() && plan.silent_agents.as_ref().is_some_and(Vec::is_empty);
        if !is_known_responsive {
            Box::pin(require_responsive(&clients.master, &apps)).await?;
        }
        recovery.record(&ids, BTreeMap::new())?;

        apps.extend(Box::pin(recovery.await_excused(excused)).await?);
        started.retain(|id, _| !recovery.shortfall.failures.contains_key(id));
        Box::pin(host_network::watch_replicas(&clients.marathon, &plan.stack, &apps, started, &self.early))
            .await?;
        Ok(apps)
    }

    fn new_target(&self, id: &str, sent: Option<String>) -> Target {
        Target::new(sent, self.early.contains(&PathId::new(id)))
    }

    fn final_target(&self, id: &String, started: &Started) -> Target {
        let selected =
            self.plan.dependencies.keys().filter_map(|dependent| self.plan.stack.needs.get(dependent));
        let is_awaited = selected
            .flatten()
            .any(|need| need.id == *id && need.is_required && need.condition == Condition::Ready);
        self.new_target(id, started.get(id).cloned().flatten()).ignoring_health(!is_awaited)
    }

    /// Sends changed apps, and gives failed ones another try. A predecessor serves until then.
    async fn launch(&self, ids: Vec<String>) -> anyhow::Result<Started> {
        let Steps { clients, plan, .. } = *self;
        let steps: Vec<Step<'_>> = plan.steps().filter(|(app, _)| ids.contains(&app.id)).collect();
        let due: Vec<_> =
            plan.predecessors.iter().filter(|old| ids.iter().any(|id| old.users.contains(id))).collect();
        Box::pin(stop_predecessors(&clients.marathon, &plan.stack.name, &due)).await?;
        Box::pin(delete_former_kinds(clients, plan, &steps)).await?;

        for id in ids.iter().filter(|id| self.graph.relaunched.contains(*id)) {
            relaunch(&clients.marathon, id).await?;
        }
        let mut started = Box::pin(deploy(&clients.marathon, plan, &steps)).await?;
        for app in self.live.iter().filter(|app| ids.contains(&app.id) && plan.only_started.contains(&app.id))
        {
            let Some(change) = start_change(app) else { continue };
            let path = format!("{}?force=true&awaitPorts=true", app_path(&PathId::new(&app.id)));
            let accepted = clients.marathon.send(Method::PUT, &path, Some(&change)).await?;
            started.insert(app.id.clone(), Some(accepted.version));
        }
        started.extend(ids.into_iter().filter(|id| self.graph.restarted.contains(id)).map(|id| (id, None)));
        Ok(started)
    }

    async fn prepare_job(&self, id: String, stopping: Vec<String>) -> anyhow::Result<()> {
        let Steps { clients, plan, .. } = *self;
        if self.graph.checks.contains_key(&id) {
            return Ok(());
        }
        let (job, action) = self.step(&id)?;
        Box::pin(jobs::send(clients, plan, job, action)).await?;

        let writers: Vec<_> =
            plan.writers.iter().filter(|writer| stopping.contains(&writer.successor)).collect();
        let is_awaited =
            |id: &String| writers.iter().any(|writer| writer.successor == *id || writer.jobs.contains(id));
        let workloads: Vec<_> = plan.stack.objects.iter().filter(|object| is_awaited(&object.id)).collect();
        let old = self.live.iter().filter(|app| writers.iter().any(|writer| writer.stop.key.id == app.id));
        let agents = old.flat_map(|app| &app.tasks).map(|instance| &instance.slave_id).collect();
        Box::pin(old_versions::pull(&clients.master, &workloads, &agents)).await
    }

    async fn run_job(&self, id: String) -> anyhow::Result<()> {
        let Steps { clients, plan, .. } = *self;
        match self.graph.checks.get(&id) {
            Some(Check::Idle(job)) => Box::pin(jobs::wait_until_idle(clients, &plan.stack.name, job)).await,
            Some(Check::Recovered(app, wait)) => {
                let targets = [(app.clone(), self.new_target(app, None))].into();
                let results =
                    Box::pin(recovery::await_apps(clients, plan, targets, *wait, Need::Dependency)).await?;
                anyhow::ensure!(
                    results.failures.is_empty(),
                    "{}",
                    Vec::from_iter(results.failures.into_values()).join("\n")
                );
                Ok(())
            }
            None => {
                let (job, action) = self.step(&id)?;
                Box::pin(jobs::run(clients, plan, job, action)).await
            }
        }
    }
}

impl Performer for Steps<'_> {
    fn send(&self, apps: Vec<String>) -> Task<'_, Started> {
        Box::pin(self.launch(apps))
    }

    fn prepare(&self, job: String, stopping: Vec<String>) -> Task<'_, ()> {
        Box::pin(self.prepare_job(job, stopping))
    }

    fn run(&self, job: String) -> Task<'_, ()> {
        Box::pin(self.run_job(job))
    }

    fn target(&self, app: &str, sent: Option<String>) -> anyhow::Result<Option<Target>> {
        // A check waits for an excused app, and only for a limited time.
        Ok((!self.plan.broken.excused.contains(app)).then(|| self.new_target(app, sent)))
    }
}
