//! The end of a rollout: prints where the apps are reached, and checks their routes and requests.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use client::App;
use client::text::visible;
use futures_util::StreamExt as _;
use tokio::time::Instant;

use super::selected;
use crate::logic::health::requests::{Requests, Trigger};
use crate::logic::health::status;
use crate::logic::health::target::Wait;
use crate::logic::health::verdict::{Demand, Evidence, Verdict, judge};
use crate::logic::network::default_route;
use crate::logic::planner::plan::{Action, Plan};
use crate::progress::{self, warn};
use crate::read::evidence::{closed_routes, watch_requests};
use crate::read::failed_output;
use crate::read::feed::Feed;
use crate::read::reachability::{PORT_WAIT, Reachability};
use crate::{Clients, side_by_side};

/// The ids whose 5xx after the rollout would be the plan's fault, since their requests don't fail now. That
/// includes unchanged apps: a proxy fails with the service behind it.
pub(super) async fn find_guarded(clients: &Clients, plan: &Plan) -> anyhow::Result<BTreeSet<String>> {
    if !plan.has_changes() && !plan.is_resumed {
        return Ok(BTreeSet::new());
    }

    let apps = Feed::new(&clients.marathon, &plan.stack.name).next().await?.apps;
    let watched: Vec<_> = apps.iter().map(|app| (app, Trigger::Verdict)).collect();
    let mut guarded: BTreeSet<String> = selected(plan).map(|(object, _)| object.id.clone()).collect();
    guarded.retain(|id| !plan.broken.excused.contains(id));
    for (app, requests) in apps.iter().zip(watch_requests(&clients.master, &watched).await) {
        if matches!(requests, Requests::Failing { .. }) {
            guarded.remove(&app.id);
        }
    }
    Ok(guarded)
}

pub(super) struct Checks<'a> {
    pub clients: &'a Clients,
    pub plan: &'a Plan,
    /// Its keys are the apps that the rollout has started.
    pub started: &'a BTreeMap<String, Option<String>>,
    /// The apps whose own 5xx fail the rollout.
    pub guarded: BTreeSet<String>,
    /// The results of [`super::drain_check`], by the apps' ids.
    pub judged: BTreeMap<String, Requests>,
}

impl Checks<'_> {
    /// Returns whether all apps are known to work. Failing requests are an error if the rollout has caused them, and
    /// anything else is a warning.
    pub async fn run(&self, apps: &[App], wait: Wait) -> anyhow::Result<bool> {
        let is_thorough = wait == Wait::Works;
        let demand = if is_thorough { Demand::Settled } else { Demand::Started };
        let collected = self.collect(apps, is_thorough).await;

        let mut errors = Vec::new();
        let mut is_working = is_thorough;
        for (app, evidence) in apps.iter().zip(&collected) {
            let verdict = judge(app, demand, evidence);
            is_working &= verdict == Verdict::Working;

            let id = &app.id;
            if evidence.requests == Requests::TooFew
                && self.guarded.contains(id)
                && self.started.contains_key(id)
            {
                let evidence =
                    if app.health_checks.is_empty() { "its open ports" } else { "its health check" };
                progress::note(format_args!(
                    "{id}: too few requests to judge it by; --rollback relies on {evidence}"
                ));
            }
            match verdict {
                Verdict::Failed(why) if matches!(evidence.requests, Requests::Failing { .. }) => {
                    if self.is_caused(app, &evidence.requests) {
                        Box::pin(failed_output::report_running(&self.clients.marathon, app)).await;
                        errors.push(visible(&format!("{id}: {why}")));
                    } else {
                        warn(format_args!("{id}: {why}"));
                    }
                }
                // "Up to date" must not hide a site that is down. The lines of a started app have said it.
                Verdict::Failed(why) if !self.started.contains_key(id) => warn(format_args!("{id}: {why}")),
                Verdict::Pending(why) if is_thorough => warn(format_args!("{id}: {why}")),
                Verdict::Unknown(why) => warn(format_args!("{id}: {why}")),
                _ => {}
            }
        }

        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(is_working)
    }

    /// The evidence on each app. Only a thorough check waits for ports and requests.
    async fn collect(&self, apps: &[App], is_thorough: bool) -> Vec<Evidence> {
        let deadline = if is_thorough { Instant::now() + PORT_WAIT } else { Instant::now() };
        let mut collected = Vec::new();
        let mut probes =
            side_by_side(apps.iter().map(|app| async move { (app, self.probe(app, deadline).await) }));
        while let Some((app, (lines, closed_routes))) = probes.next().await {
            if app.instances == 0 && !self.started.contains_key(&app.id) {
                progress::note(format_args!("{}: stays scaled to 0", app.id));
            }
            for line in lines {
                // A closed pipe must not stop the command.
                progress::result(format_args!("{}: {}", app.id, visible(&line)));
            }

            let mut evidence = Evidence::new(app);
            evidence.closed_routes = closed_routes;
            collected.push(evidence);
        }

        if is_thorough {
            let unjudged = apps.iter().filter(|app| !self.judged.contains_key(&app.id));
            let watched = Vec::from_iter(unjudged.map(|app| (app, self.trigger(app))));
            let mut results = watch_requests(&self.clients.master, &watched).await.into_iter();
            for (app, evidence) in apps.iter().zip(&mut collected) {
                let requests = self.judged.get(&app.id).cloned().or_else(|| results.next());
                evidence.requests = requests.unwrap_or(Requests::Unremarkable);
            }
        }
        collected
    }

    fn is_replaced(&self, app: &App) -> bool {
        selected(self.plan).any(|(object, action)| {
            object.id == app.id && matches!(action, Action::Update(_)) && action.replaces()
        })
    }

    fn trigger(&self, app: &App) -> Trigger {
        if self.is_replaced(app) || self.guarded.contains(&app.id) {
            Trigger::Requests
        } else {
            Trigger::Failures
        }
    }

    fn is_caused(&self, app: &App, requests: &Requests) -> bool {
        self.guarded.contains(&app.id)
            || (self.is_replaced(app) && matches!(requests, Requests::Failing { is_down: true, .. }))
    }

    /// The lines with the state and the addresses of a started app, after waiting until `deadline` for its ports to open,
    /// and the routes of any app that are closed.
    async fn probe(&self, app: &App, deadline: Instant) -> (Vec<String>, Result<Vec<String>, String>) {
        if !self.started.contains_key(&app.id) {
            let closed =
                if app.instances == 0 { Ok(Vec::new()) } else { closed_routes(self.clients, app).await };
            return (Vec::new(), closed);
        }

        let Clients { marathon, master, .. } = self.clients;
        // An empty version skips the check for a later change.
        let outcome = status::outcome(Some(app), "").unwrap_or_else(|why| why);
        let has_no_ports = app.container.port_mappings.get().is_some_and(Vec::is_empty);
        let mut found = Reachability::default();
        if app.tasks_running > 0 && (app.pod.is_some() || !has_no_ports) {
            found = Reachability::fetch(marathon, &app.id).await;
            found.await_ports(master, deadline).await;
            found.ask_gateway(master, app).await;
        }

        let mut lines = vec![found.with_port_remark(outcome)];
        lines.extend(found.addresses());
        if let Some(ports) = self.plan.default_routes.get(&app.id)
            && let Some(object) = self.plan.stack.objects.iter().find(|object| object.id == app.id)
        {
            lines.push(default_route::summary(&object.definition, ports));
        }
        (lines, found.closed_routes())
    }
}
