//! Sends the apps and jobs of a plan phase by phase, and waits for them.

use std::collections::{BTreeMap, BTreeSet};

use api::PathId;
use client::App;
use compose::stack::Kind;

use super::recovery::Recovery;
use super::{
    Started, Step, delete_former_kinds, deploy, early_starters, host_network, run_jobs, selected,
    stop_predecessors, watch,
};
use crate::Clients;
use crate::logic::health::broken::Need;
use crate::logic::health::target::{Target, Wait};
use crate::logic::planner::plan::Plan;
use crate::logic::volumes::succession::Predecessor;
use crate::read::feed::Feed;
use crate::read::outages::require_responsive;

pub(super) struct Phases<'a> {
    clients: &'a Clients,
    plan: &'a Plan,
    wait: Wait,
    reruns: bool,
    feed: Feed<'a>,
    early: Vec<PathId>,
    /// Those that haven't been stopped yet.
    predecessors: Vec<&'a Predecessor>,
    pub recovery: Recovery<'a>,
    pub started: Started,
}

impl<'a> Phases<'a> {
    pub fn new(clients: &'a Clients, plan: &'a Plan, wait: Wait, reruns: bool) -> Phases<'a> {
        Phases {
            clients,
            plan,
            wait,
            reruns,
            feed: Feed::new(&clients.marathon, &plan.stack.name),
            early: early_starters(plan),
            predecessors: plan.predecessors.iter().collect(),
            recovery: Recovery::new(clients, plan, wait, reruns),
            started: Started::new(),
        }
    }

    /// Runs all phases, and returns the apps that satisfy the wait.
    pub async fn run(&mut self) -> anyhow::Result<Vec<App>> {
        let phases: BTreeSet<usize> = selected(self.plan).map(|(object, _)| object.phase).collect();
        for phase in phases {
            Box::pin(self.run_phase(phase)).await?;
        }
        Box::pin(self.await_all()).await
    }

    async fn run_phase(&mut self, phase: usize) -> anyhow::Result<()> {
        let Phases { clients, plan, reruns, .. } = *self;
        let steps = selected(plan)
            .filter(|(object, _)| object.phase == phase && !object.definition.is_scheduled_service());
        let (ready, waiting): (Vec<_>, Vec<_>) =
            steps.partition(|step| self.recovery.blockers(*step).is_empty());
        let mut started = Box::pin(self.send(phase, &ready, &waiting)).await?;

        // The dependents of broken services come second, since the other changes may repair those.
        if !waiting.is_empty() {
            Box::pin(self.await_started(&started)).await?;
            let blockers: BTreeSet<String> =
                waiting.iter().flat_map(|step| self.recovery.blockers(*step)).collect();
            let targets = blockers.iter().map(|id| self.target(id, None)).collect();
            Box::pin(self.recovery.await_apps(targets, Need::Dependency)).await?;

            let admitted = self.recovery.admit(waiting);
            self.feed.reset();
            started.extend(Box::pin(self.send(phase, &admitted, &[])).await?);
        }

        let has_jobs = selected(plan).any(|(object, _)| object.ends_phase(phase));
        if has_jobs {
            Box::pin(self.await_started(&started)).await?;
            Box::pin(run_jobs(clients, plan, phase, reruns, &mut self.recovery)).await?;
        }
        if plan.has_changes() || (has_jobs && reruns) {
            self.feed.reset();
        }
        self.started.extend(started);
        Ok(())
    }

    /// Deploys `steps`. A predecessor serves on while its successor is withheld or among the `waiting` steps.
    async fn send(
        &mut self,
        phase: usize,
        steps: &[Step<'_>],
        waiting: &[Step<'_>],
    ) -> anyhow::Result<Started> {
        let is_due = |old: &mut &Predecessor| {
            old.phase <= phase
                && !self.recovery.is_withheld(&old.successor)
                && waiting.iter().all(|(app, _)| app.id != old.successor)
        };
        let due: Vec<&Predecessor> = self.predecessors.extract_if(.., is_due).collect();
        Box::pin(stop_predecessors(&self.clients.marathon, &self.plan.stack.name, &due)).await?;
        Box::pin(delete_former_kinds(self.clients, self.plan, steps)).await?;

        Box::pin(deploy(&mut self.feed, self.plan, steps, self.reruns)).await
    }

    /// Waits until what depends on these apps may start.
    async fn await_started(&self, started: &Started) -> anyhow::Result<()> {
        let answered = started.iter().filter(|(id, _)| !self.plan.broken.excused.contains(*id));
        let targets = answered.map(|(id, sent)| self.target(id, sent.clone())).collect();
        let wait = self.wait.max(Wait::Healthy);
        Box::pin(watch::apps(&self.clients.marathon, &self.plan.stack.name, targets, wait)).await.map(drop)
    }

    /// Unchanged apps count only now, since a later phase may have repaired them. Excused ones come last.
    async fn await_all(&mut self) -> anyhow::Result<Vec<App>> {
        let Phases { clients, plan, wait, .. } = *self;
        let (excused, answered): (BTreeMap<_, _>, BTreeMap<_, _>) = selected(plan)
            .filter(|(app, _)| {
                matches!(app.kind, Kind::App | Kind::Pod) && !self.recovery.is_withheld(&app.id)
            })
            .map(|(app, _)| self.target(&app.id, self.started.get(&app.id).cloned().flatten()))
            .partition(|(id, _)| plan.broken.excused.contains(id));
        let ids: Vec<String> = answered.keys().cloned().collect();

        let mut apps = Box::pin(watch::follow(&mut self.feed, answered, wait)).await?;
        apps.retain(|app| ids.contains(&app.id));
        let is_known_responsive =
            self.started.is_empty() && plan.silent_agents.as_ref().is_some_and(Vec::is_empty);
        if !is_known_responsive {
            Box::pin(require_responsive(&clients.master, &apps)).await?;
        }
        self.recovery.record(&ids, BTreeMap::new())?;

        apps.extend(Box::pin(self.recovery.await_apps(excused, Need::Result)).await?);
        self.started.retain(|id, _| !self.recovery.shortfall.failures.contains_key(id));
        Box::pin(host_network::watch_replicas(
            &clients.marathon,
            &plan.stack,
            &apps,
            &self.started,
            &self.early,
        ))
        .await?;
        Ok(apps)
    }

    fn target(&self, id: &String, sent: Option<String>) -> (String, Target) {
        let is_awaited = self.plan.stack.awaited_health.values().any(|awaited| awaited.contains(id));
        let target = Target::new(sent, self.early.contains(&PathId::new(id)));
        (id.clone(), target.ignoring_health(!is_awaited))
    }
}
