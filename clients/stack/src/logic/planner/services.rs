//! Adapts a plan to the services of a Compose project: their selection, scale and restarts. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use api::definition::{Definition, Network};
use client::text::visible;
use compose::Project;
use compose::stack::{Kind, Stack};
use compose::translate::ids;
use model::networks::IP_ADDRESS;
use model::stacks::Origin;

use super::findings::Findings;
use super::plan::{Action, Plan};
use super::snapshot::{Key, Snapshot};
use crate::logic::definitions::restarts::{
    COUNTER_LABELS, is_scaling, keeps_files, recreate, restart, restart_if_unchanged,
};

/// The services that a command is about.
#[derive(Clone, Debug, Default)]
pub struct ServiceSelection {
    /// Empty for all.
    pub named: Vec<String>,
    pub no_deps: bool,
    pub scale: BTreeMap<String, u32>,
    pub recreate: bool,
    /// The services that `--always-recreate-deps` applies to.
    pub recreated_dependencies: Vec<String>,
    pub no_recreate: bool,
    /// Whether the recreated services start with new anonymous volumes.
    pub renew_volumes: bool,
}

impl ServiceSelection {
    /// Whether this service is replaced even if nothing has changed.
    pub fn recreates(&self, service: &str) -> bool {
        let is_named = self.named.is_empty() || self.named.iter().any(|name| name == service);
        (self.recreate && is_named) || self.recreated_dependencies.iter().any(|name| name == service)
    }

    /// Replaces a name as an app's id has it, such as `my-web`, by the project's, such as `My_Web`. The commands that
    /// agents advise have no other if the service has no DNS alias for it.
    pub fn respell(&mut self, project: &Project) {
        let ids = |service: &str| compose::translate::ids(&project.name, service);
        for name in self.named.iter_mut().filter(|name| !project.services.contains_key(*name)) {
            if let Some(service) = project.services.keys().find(|service| ids(service) == ids(name)) {
                name.clone_from(service);
            }
        }
    }

    /// The named services with their dependencies.
    pub fn resolve<'a>(&'a self, project: &'a Project) -> anyhow::Result<BTreeSet<&'a str>> {
        let service_names: Vec<&str> = project.services.keys().map(String::as_str).collect();
        let replaced = project.stand_in.as_ref().map(|stand_in| stand_in.service.as_str());
        let is_known = |name: &str| service_names.contains(&name) || replaced == Some(name);
        if let Some(unknown) = self.named.iter().chain(self.scale.keys()).find(|name| !is_known(name)) {
            bail!("no service '{}'; the project has: {}", visible(unknown), service_names.join(", "));
        }
        let mut unvisited = if self.named.is_empty() {
            service_names
        } else {
            self.named.iter().map(String::as_str).collect()
        };
        let mut selected = BTreeSet::new();
        while let Some(name) = unvisited.pop() {
            if selected.insert(name)
                && let Some(node) = project.services.get(name)
            {
                // The steps of `pre_start` are part of their service.
                let is_step = |other: &str| project.steps.get(other).is_some_and(|service| service == name);
                let dependencies = node.map("depends_on").map(|(other, _)| other);
                unvisited.extend(dependencies.filter(|other| !self.no_deps || is_step(other)));
            }
        }
        Ok(selected)
    }

    /// Sets the counts of `--scale`, and copies the deployed restart counters, so that they cause no restart.
    /// Fails if a service with a static address would have several replicas.
    pub fn complete(&self, stack: &mut Stack, project: &Project, snapshot: &Snapshot) -> anyhow::Result<()> {
        for (name, index) in indexes(project, stack) {
            let object = &mut stack.objects[index];
            if let Some((count, app)) = self.scale.get(name).zip(object.definition.app_mut()) {
                app.instances = api::Count::from(*count).into();
            }
            if self.scale.get(name) == Some(&0)
                && object.definition.is_scheduled_service()
                && let Definition::Job(job) = &mut object.definition
            {
                job.disabled = true.into();
            }
            for label in COUNTER_LABELS {
                if let Some(count) =
                    snapshot.find(object).and_then(|deployed| deployed.definition.label(label))
                {
                    object.definition.set_label(label, count);
                }
            }
            let has_address = |network: &Network| {
                network.labels.get().is_some_and(|labels| labels.contains_key(IP_ADDRESS))
            };
            let is_single = [0, 1].map(api::Count::from).contains(&object.definition.count());
            if !is_single && object.definition.networks().iter().any(has_address) {
                anyhow::bail!("service {name} has an ipv4_address, so it can have only one replica");
            }
        }
        Ok(())
    }

    /// Docker: a service whose count has left the files returns to one replica. `counted` has the ids of the services that
    /// the files have scaled, and is brought up to date.
    pub fn reset_counts(
        &self,
        stack: &mut Stack,
        project: &Project,
        counted: &mut BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let selected = self.resolve(project)?;
        let single = api::Count::from(1);
        for (name, index) in indexes(project, stack).into_iter().filter(|(name, _)| selected.contains(name)) {
            let object = &mut stack.objects[index];
            let was_counted = counted.remove(&object.id);
            let Some(app) = object.definition.app_mut() else { continue };

            if was_counted && !app.instances.is_set() {
                app.instances = single.into();
            }
            if !self.scale.contains_key(name) && app.instances.get().is_some_and(|count| *count != single) {
                counted.insert(object.id.clone());
            }
        }
        Ok(())
    }

    /// The positions of the other services among the stack's objects.
    pub fn skipped(&self, project: &Project, stack: &Stack) -> anyhow::Result<BTreeSet<usize>> {
        let selected = self.resolve(project)?;
        let others = indexes(project, stack).into_iter().filter(|(name, _)| !selected.contains(name));
        Ok(others.map(|(_, index)| index).collect())
    }

    /// Skips the other services, and adds the restarts of `--force-recreate` and `depends_on.restart`.
    pub fn adapt(
        &self,
        plan: &mut Plan,
        project: &Project,
        snapshot: &Snapshot,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let selected = self.resolve(project)?;
        let indexes = indexes(project, &plan.stack);

        let mut replaced = Vec::new();
        for (&name, &index) in &indexes {
            let object = &plan.stack.objects[index];
            let deployed = snapshot.find(object);
            let is_running = deployed.is_some_and(|deployed| !deployed.is_stopped());
            let count = self.scale.get(name).copied();
            if object.kind == Kind::Job && count > Some(1) {
                let message = format!("{name} isn't scaled: each run of a job has only one container");
                findings.notes.push(object.location.problem(message));
            }
            if !selected.contains(name) || (object.one_shot && count == Some(0)) {
                plan.skipped.insert(object.id.clone());
                plan.actions[index] = Action::Keep;
                continue;
            }

            let required = project.services[name]
                .map("depends_on")
                .filter(|(_, dependency)| dependency.get("required").is_none() || dependency.flag("required"))
                .filter_map(|(other, _)| Some(plan.stack.objects[*indexes.get(other)?].id.clone()));
            plan.dependencies.insert(object.id.clone(), required.collect());

            let other_kind = other_kind(&plan.stack, name, index);
            if let Some(former) = snapshot.objects.get(&other_kind)
                && former.owner() == Some(&plan.stack.name)
            {
                if object.definition.is_scheduled_service() || former.definition.is_scheduled_service() {
                    plan.handovers.insert(object.id.clone(), other_kind.clone());
                }
                plan.former_kinds.push(other_kind);
            }

            if is_running && self.no_recreate && plan.actions[index].replaces() {
                plan.actions[index] = Action::Keep;
            } else if self.recreates(name) {
                recreate(plan, index);
            } else if let Some(deployed) = deployed {
                restart_if_unchanged(plan, index, &deployed.definition);
            }
            if is_running && plan.actions[index].replaces() {
                replaced.push(name);
            }
        }

        for cause in replaced {
            for (&name, &index) in indexes.iter().filter(|(name, _)| selected.contains(*name)) {
                if project.services[name]
                    .find(&["depends_on", cause])
                    .is_some_and(|dependency| dependency.flag("restart"))
                {
                    restart(plan, index, &format!("after {cause}"));
                }
            }
        }
        Ok(())
    }
}

/// For `--no-recreate`: the stopped apps that would get new containers only start. One that is stopped for a migration
/// is still updated, since its old version must not run on the result.
pub fn keep_stopped_containers(plan: &mut Plan, snapshot: &Snapshot) {
    for (app, action) in plan.stack.objects.iter().zip(&mut plan.actions) {
        if let Some(old) = snapshot.find(app).map(|deployed| &deployed.definition)
            && app.kind == Kind::App
            && old.is_stopped()
            && old.stopped_for().is_none()
            && matches!(action, Action::Update(changes) if !changes.iter().all(is_scaling))
            && !keeps_files(action, old, &app.definition)
        {
            *action = Action::Keep;
            if app.definition.count() != 0.into() {
                plan.only_started.insert(app.id.clone());
            }
        }
    }
}

/// The index of each service's object.
fn indexes<'a>(project: &'a Project, stack: &Stack) -> BTreeMap<&'a str, usize> {
    let by_id: BTreeMap<&String, usize> = stack.objects.iter().map(|object| &object.id).zip(0..).collect();
    let index = |name: &str| ids(&stack.name, name).iter().find_map(|id| by_id.get(id).copied());
    project.services.keys().filter_map(|name| Some((name.as_str(), index(name)?))).collect()
}

/// The job of a service that is an app now, or the reverse.
fn other_kind(stack: &Stack, name: &str, index: usize) -> Key {
    let [app, job] = ids(&stack.name, name);
    if stack.objects[index].kind == Kind::App { Key::new(Kind::Job, &job) } else { Key::new(Kind::App, &app) }
}

/// The name in the Compose file for each app id and job name that a stack's services may have.
pub fn service_names(stack: &str, origin: &Origin) -> BTreeMap<String, String> {
    // Native definitions are recorded by their ids.
    let services = origin.services.iter().filter(|name| !name.contains('/'));
    services.flat_map(|name| compose::translate::ids(stack, name).map(|id| (id, name.clone()))).collect()
}
