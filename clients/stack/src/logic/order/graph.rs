//! Turns a plan into the services of an [`Order`](super::Order).
//!
//! A wait that no `depends_on` describes becomes a [`Check`], which the order treats like a job.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use client::App;
use compose::stack::{Condition, Kind, Need, Object};
use model::docker::{HookKind, NetworkOwner};

use super::{Service, Work};
use crate::logic::health::broken::{blockers, needs_dependencies};
use crate::logic::health::post_start::has_hook;
use crate::logic::health::target::Wait;
use crate::logic::health::verdict::{Demand, Evidence, Verdict, judge};
use crate::logic::planner::plan::{Action, Plan};

#[derive(Debug)]
pub enum Check {
    /// No run of this job is left of an interrupted deploy.
    Idle(Definition),
    /// This [broken](crate::logic::health::broken) app satisfies the wait.
    Recovered(String, Wait),
}

#[derive(Debug, Default)]
pub struct Graph {
    pub services: BTreeMap<String, Service>,
    /// By their ids among the services.
    pub checks: BTreeMap<String, Check>,
    /// The unchanged apps whose launch delay is reset, which launches them again.
    pub relaunched: BTreeSet<String>,
    /// The unchanged apps that get new instances.
    pub restarted: BTreeSet<String>,
}

impl Graph {
    /// `live` has the stack's apps. With `reruns`, services that have finished with success run again.
    pub fn new(plan: &Plan, live: &[App], wait: Wait, reruns: bool) -> Graph {
        let live: BTreeMap<&str, &App> = live.iter().map(|app| (app.id.as_str(), app)).collect();
        let mut graph = Graph::default();
        for (object, action) in plan.steps().filter(|(object, _)| object.kind != Kind::Network) {
            let id = &object.id;
            let is_skipped = plan.skipped.contains(id);
            // `compose run` skips its service, but waits for what that needs.
            if is_skipped && !plan.dependencies.contains_key(id) {
                continue;
            }

            let app = live.get(id.as_str()).copied();
            let work = if is_skipped {
                Work::Nothing
            } else if plan.only_started.contains(id) {
                Work::Launch
            } else {
                graph.choose_work(object, action, app, reruns)
            };
            let needs = plan.stack.needs.get(id).cloned().unwrap_or_default();
            let is_excused = plan.broken.excused.contains(id);
            let has_post_start = has_hook(&object.definition, HookKind::PostStart);
            graph.services.insert(
                id.clone(),
                Service { work, needs, is_excused, has_post_start, ..Service::default() },
            );
        }

        mark_optional(&mut graph.services);
        graph.add_recoveries(plan, &live, wait, reruns);
        graph.add_writers(plan, &live);
        graph.delay_network_owners(plan, &live);
        graph
    }

    /// The id of the app or job that a service or a check is about.
    pub fn subject<'a>(&'a self, id: &'a str) -> &'a str {
        match self.checks.get(id) {
            Some(Check::Recovered(app, _)) => app,
            _ => id,
        }
    }

    fn choose_work(&mut self, object: &Object, action: &Action, live: Option<&App>, reruns: bool) -> Work {
        if object.kind == Kind::Job {
            let is_due = object.one_shot && needs_dependencies(object, action, reruns);
            return if is_due { Work::Run } else { Work::Nothing };
        }
        if action.is_change() {
            return Work::Deploy;
        }
        let Some(App { id, progress, deployments, .. }) = live else { return Work::Nothing };

        let is_rerun = (reruns || progress.is_server) && progress.finished > 0;
        let has_exited = progress.failed > 0 || is_rerun;
        // The files match the cluster again, and the request clears the warning about the rollback.
        let is_reverted = progress.rolled_back.is_some() && progress.finished == 0;
        if has_exited || is_reverted || progress.state == "delayed" {
            self.relaunched.insert(id.clone());
        }
        if has_exited || !deployments.is_empty() {
            self.restarted.insert(id.clone());
        }
        if self.relaunched.contains(id) || self.restarted.contains(id) { Work::Launch } else { Work::Nothing }
    }

    /// Makes `dependent` wait for a check, and returns the id of that.
    fn add_check(&mut self, dependent: &str, check: Check, is_excused: bool) -> String {
        let id = self.insert_check(check, is_excused);
        self.add_need(dependent, id.clone(), true);
        id
    }

    fn insert_check(&mut self, check: Check, is_excused: bool) -> String {
        let id = match &check {
            Check::Idle(job) => format!("the earlier run of {}", job.id()),
            Check::Recovered(app, wait) => format!("{app} is {wait:?}"),
        };
        self.services.entry(id.clone()).or_insert(Service {
            work: Work::Run,
            is_excused,
            ..Service::default()
        });
        self.checks.insert(id.clone(), check);
        id
    }

    fn add_need(&mut self, dependent: &str, id: String, is_required: bool) {
        if let Some(service) = self.services.get_mut(dependent) {
            service.needs.push(Need { id, condition: Condition::Ready, is_required });
        }
    }

    fn work(&self, id: &str) -> Work {
        self.services.get(id).map_or(Work::Nothing, |service| service.work)
    }

    /// The update of a network's owner ends its guests. It waits for the launches that they wait for, so that all are
    /// sent together, and restart once.
    fn delay_network_owners(&mut self, plan: &Plan, live: &BTreeMap<&str, &App>) {
        for (guest, app) in live {
            let Some(NetworkOwner { app: owner, .. }) = app.container.network_owner() else { continue };
            if self.work(guest) != Work::Deploy || self.work(&owner) != Work::Deploy {
                continue;
            }

            let mut launches = plan.stack.prerequisites(guest);
            launches.retain(|id| {
                self.work(id) == Work::Launch && !plan.stack.prerequisites(id).contains(owner.as_str())
            });
            if let Some(service) = self.services.get_mut(&owner) {
                let need =
                    |id: &str| Need { id: id.to_owned(), condition: Condition::Started, is_required: false };
                service.needs.extend(launches.into_iter().map(need));
            }
        }
    }

    fn add_writers(&mut self, plan: &Plan, live: &BTreeMap<&str, &App>) {
        for writer in &plan.writers {
            // It writes nothing, and its return would run it again.
            let has_finished = live
                .get(writer.stop.key.id.as_str())
                .is_some_and(|app| app.instances > 0 && app.progress.finished >= app.instances);
            if has_finished || self.work(&writer.successor) != Work::Deploy {
                continue;
            }

            let mut jobs = writer.jobs.clone();
            jobs.retain(|job| self.work(job) == Work::Run);
            // A job that runs again waits for its earlier run, or joins it.
            for (id, job) in writer.interrupted.iter().flatten() {
                if !jobs.contains(id) {
                    jobs.insert(self.add_check(&writer.successor, Check::Idle(job.clone()), false));
                    self.add_check(id, Check::Idle(job.clone()), false);
                }
            }

            let mut peers = plan.writers.iter().filter(|peer| peer.successor == writer.successor);
            if let Some(service) = self.services.get_mut(&writer.successor) {
                service.yields_to.extend(jobs);
                service.is_stopped = peers.all(|peer| peer.interrupted.is_some());
            }
        }
    }

    /// Makes new versions and jobs wait until the broken apps work on which they depend, also through others.
    fn add_recoveries(&mut self, plan: &Plan, live: &BTreeMap<&str, &App>, wait: Wait, reruns: bool) {
        let mut blocked = self.add_optional_recoveries(plan, live, wait);
        for (object, action) in plan.steps() {
            if self.work(&object.id) == Work::Nothing || !needs_dependencies(object, action, reruns) {
                continue;
            }

            for id in blockers(plan, object, &plan.broken.ids) {
                let Some(app) = live.get(id.as_str()) else { continue };
                let needs_health = needs_health(plan, &object.id, &id);
                // The job may be what makes it healthy.
                if object.one_shot && !needs_health && is_only_unhealthy(app) {
                    continue;
                }

                let wait = if needs_health { wait.max(Wait::Healthy) } else { wait };
                self.add_check(
                    &object.id,
                    Check::Recovered(id.clone(), wait),
                    plan.broken.excused.contains(&id),
                );
                blocked.insert(object.id.as_str());
                // The check judges its health, and later.
                let needs =
                    self.services.get_mut(&object.id).into_iter().flat_map(|service| &mut service.needs);
                needs.filter(|need| need.id == id).for_each(|need| need.condition = Condition::Started);
            }
        }
        self.delay_recoveries(plan, &blocked);
    }

    /// Makes services wait for the health of the broken apps that they don't require, and returns those services.
    fn add_optional_recoveries<'a>(
        &mut self,
        plan: &'a Plan,
        live: &BTreeMap<&str, &App>,
        wait: Wait,
    ) -> BTreeSet<&'a str> {
        let is_awaited = |need: &&Need| {
            !need.is_required
                && need.condition == Condition::Ready
                && plan.broken.excused.contains(&need.id)
                && live.contains_key(need.id.as_str())
                && !plan.skipped.contains(&need.id)
        };

        let mut waiting = BTreeSet::new();
        for (dependent, needs) in &plan.stack.needs {
            if self.work(dependent) == Work::Nothing || plan.is_rollback {
                continue;
            }
            for need in needs.iter().filter(is_awaited) {
                let check = Check::Recovered(need.id.clone(), wait.max(Wait::Healthy));
                let id = self.insert_check(check, true);
                self.services.entry(id.clone()).and_modify(|check| check.is_optional = true);
                self.add_need(dependent, id, false);
                waiting.insert(dependent.as_str());
            }
        }
        waiting
    }

    /// Puts each check of a broken app after the changes that may repair it, unless those are `blocked` by such a check.
    fn delay_recoveries(&mut self, plan: &Plan, blocked: &BTreeSet<&str>) {
        // Marathon orders native apps by their health.
        let deployed = if plan.is_compose { Condition::Started } else { Condition::Ready };
        for (check_id, check) in &self.checks {
            let Check::Recovered(app, _) = check else { continue };
            let mut needs = vec![Need { id: app.clone(), condition: Condition::Started, is_required: false }];
            for (id, service) in self.services.iter().filter(|(id, _)| !blocked.contains(id.as_str())) {
                let prerequisites = plan.stack.prerequisites(id);
                let condition = match service.work {
                    _ if !prerequisites.is_disjoint(blocked) => continue,
                    Work::Deploy => deployed,
                    Work::Run if prerequisites.contains(app.as_str()) => Condition::Ready,
                    _ => continue,
                };
                needs.push(Need { id: id.clone(), condition, is_required: false });
            }

            if let Some(service) = self.services.get_mut(check_id) {
                service.needs = needs;
            }
        }
    }
}

/// Marks the services that another needs with `required: false`.
pub fn mark_optional(services: &mut BTreeMap<String, Service>) {
    let needs = services.values().flat_map(|service| &service.needs);
    let optional: BTreeSet<String> =
        needs.filter(|need| !need.is_required).map(|need| need.id.clone()).collect();
    for (id, service) in services {
        service.is_optional = optional.contains(id);
    }
}

/// Whether a service, or one that it waits for, requires the health of an app.
fn needs_health(plan: &Plan, id: &str, app: &str) -> bool {
    let dependents = plan.stack.prerequisites(id).into_iter().chain([id]);
    let mut needs = dependents.filter_map(|dependent| plan.stack.needs.get(dependent)).flatten();
    needs.any(|need| need.id == app && need.is_required && need.condition == Condition::Ready)
}

/// Whether an app runs steadily, and only its health check fails.
fn is_only_unhealthy(app: &App) -> bool {
    let meets = |demand| judge(app, demand, &Evidence::new(app)) == Verdict::Working;
    let is_crashing = app.progress.has_exited && app.progress.watch_millis > 0;
    meets(Demand::Started) && !meets(Demand::Healthy) && !is_crashing
}
