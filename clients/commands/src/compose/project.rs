//! Maps the names of a project's services to the apps, jobs and tasks of its stack.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{anyhow, bail};
use api::{InstanceId, JOB_PREFIX, PathId};
use clap::ArgMatches;
use client::{Master, Optional as _, Task, has_label};
use command_line::flags::all_values;
use command_line::invocation::{CommandError, failed};
use command_line::print::visible;
use compose::stack::LABEL;
use compose::translate::{ids, stack_name};
use compose::{Node, Options};
use model::stacks::{Origin, StackRecord};
use security::access::PATH_LABEL;
use serde_json::{Value, json};
use stack::logic::planner::findings::error_of;
use stack::read::siblings;

use crate::stack::{files, origin, outdated_files};

/// A stack, and the services of it that a command is about.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub stack: String,
    /// Empty for all.
    pub selected: Vec<String>,
    /// What the command touches, if that differs from `selected`.
    affected: Option<BTreeSet<String>>,
    /// The names of the known services, by their ids as apps and as jobs.
    names: BTreeMap<String, String>,
    /// The `depends_on` of each service. Apps record only their dependencies on other apps.
    dependencies: BTreeMap<String, BTreeMap<String, Node>>,
    /// The number of instances, or `"all"`, that the files give each service.
    pub counts: BTreeMap<String, Value>,
    /// `None` if the stack was named instead of its files.
    origin: Option<Origin>,
    /// The project that [`Scope::select`] has loaded.
    project: Option<Arc<compose::Project>>,
}

impl Scope {
    /// All services of a stack whose files are unknown.
    pub fn of_stack(name: &str) -> Scope {
        Scope { stack: stack_name(name), ..Scope::default() }
    }

    /// Records the name of each service under its app id, and its job name with and without the team's prefix.
    fn add<'a>(&mut self, services: impl IntoIterator<Item = &'a String>) {
        let team = self.stack.split('/').next().unwrap_or_default();
        for name in services {
            let [app, job] = ids(&self.stack, name);
            self.names.extend([app, format!("{team}.{job}"), job].map(|id| (id, name.clone())));
        }
    }

    pub(super) fn of_project(
        project: &compose::Project,
        selected: Vec<String>,
    ) -> Result<Scope, CommandError> {
        let known = || project.services.keys().chain(&project.disabled);
        if let Some(unknown) = selected.iter().find(|name| !known().any(|known| known == *name)) {
            let known = known().map(String::as_str).collect::<Vec<_>>().join(", ");
            return Err(failed(anyhow!(visible(&format!(
                "no service '{unknown}'; the project has: {known}"
            )))));
        }

        let mut scope = Scope { selected, ..Scope::of_stack(&project.name) };
        scope.add(known());
        scope.origin = Some(origin::of_project(project));
        for (name, node) in &project.services {
            let count = node.find(&["deploy", "replicas"]).or(node.get("scale")).and_then(Node::as_i64);
            let is_global = node.find(&["deploy", "mode"]).and_then(Node::as_str) == Some("global");
            scope
                .counts
                .insert(name.clone(), if is_global { json!("all") } else { json!(count.unwrap_or(1)) });

            let dependencies = node.map("depends_on").map(|(name, node)| (name.to_owned(), node.clone()));
            scope.dependencies.insert(name.clone(), dependencies.collect());
        }
        Ok(scope)
    }

    /// Reads the argument `service`.
    pub(super) fn read(matches: &ArgMatches, options: &Options) -> Result<Scope, CommandError> {
        Scope::select(all_values(matches, "service"), options)
    }

    /// Loads the project and selects these services. As in Docker Compose, with `-p` and without `-f` no file is read.
    pub(super) fn select(selected: Vec<String>, options: &Options) -> Result<Scope, CommandError> {
        if options.files.is_empty()
            && let Some(name) = &options.name
        {
            let mut scope = Scope::of_stack(name.trim());
            scope.add(&selected);
            return Ok(Scope { selected, ..scope });
        }
        Scope::load(selected, options)
    }

    /// Like [`Scope::select`], but always reads the files.
    pub(super) fn load(selected: Vec<String>, options: &Options) -> Result<Scope, CommandError> {
        let options = Options { starts_nothing: true, ..options.clone() };
        let mut project = compose::load(&options).map_err(error_of).map_err(failed)?;
        compose::traefik::stand_in(&mut project);
        let scope = Scope::of_project(&project, selected)?;
        Ok(Scope { project: Some(Arc::new(project)), ..scope })
    }

    /// Compose: without names, a command spares orphans and the services of inactive profiles.
    pub(super) fn only_active(mut self) -> Scope {
        if let Some(project) = &self.project
            && self.selected.is_empty()
        {
            // A Traefik service may still run from the time before the ingress stood in for it.
            let stand_in = project.stand_in.iter().map(|stand_in| &stand_in.service);
            self.affected = Some(project.services.keys().chain(stand_in).cloned().collect());
        }
        self
    }

    /// Adds the active services that the named ones depend on.
    pub(super) fn with_dependencies(self, options: &Options) -> Result<Scope, CommandError> {
        self.follow(options, |project, service| {
            let dependencies =
                project.services.get(service).into_iter().flat_map(|node| node.map("depends_on"));
            let names = dependencies.map(|(name, _)| name.to_owned());
            names.filter(|name| project.services.contains_key(name)).collect()
        })
    }

    /// Adds the services that depend on the named ones with `restart: true`.
    pub(super) fn with_bound_dependents(self, options: &Options) -> Result<Scope, CommandError> {
        self.follow(options, |project, service| {
            let is_bound =
                |node: &Node| node.find(&["depends_on", service]).is_some_and(|on| on.flag("restart"));
            project.services.iter().filter(|(_, node)| is_bound(node)).map(|(name, _)| name.clone()).collect()
        })
    }

    /// Adds the `neighbours` of the named services, and theirs. Compose: naming a service activates its profiles.
    fn follow(
        mut self,
        options: &Options,
        neighbours: fn(&compose::Project, &str) -> Vec<String>,
    ) -> Result<Scope, CommandError> {
        let Some(mut project) = self.project.clone() else { return Ok(self) };
        if self.selected.is_empty() {
            return Ok(self);
        }
        if self.selected.iter().any(|name| project.disabled.contains(name)) {
            let options = Options { starts_nothing: true, ..options.clone() };
            project = Arc::new(files::read_project(options, &self.selected)?);
            self = Scope::of_project(&project, self.selected)?;
        }

        let mut affected = BTreeSet::new();
        let mut unvisited = self.selected.clone();
        while let Some(service) = unvisited.pop() {
            if affected.insert(service.clone()) {
                unvisited.extend(neighbours(&project, &service));
            }
        }
        Ok(Scope { affected: Some(affected), project: Some(project), ..self })
    }

    /// Leaves out the steps of `pre_start`, whose containers Compose doesn't count among those of a project.
    pub(super) fn without_steps(self) -> Scope {
        let steps = Vec::from_iter(self.project.iter().flat_map(|project| project.steps.keys().cloned()));
        self.without(&steps)
    }

    /// Leaves out some services of the project.
    pub(super) fn without(mut self, services: &[String]) -> Scope {
        if !services.is_empty() {
            let kept = self.names.values().filter(|name| self.has(name) && !services.contains(name));
            self.affected = Some(kept.cloned().collect());
        }
        self
    }

    /// The named services with those that they bring along. Empty without names.
    pub(super) fn named_and_implied(&self) -> Vec<String> {
        match &self.affected {
            Some(affected) if !self.selected.is_empty() => affected.iter().cloned().collect(),
            _ => self.selected.clone(),
        }
    }

    /// Whether the command line names the service with this app id or job name.
    pub(super) fn is_named(&self, id: &str) -> bool {
        self.selected.contains(&self.name_of(id))
    }

    /// Warns about the selected services whose last active task in `tasks` has older files than the project.
    pub(super) async fn warn_about_outdated_files(&self, master: &Master, tasks: &[Task]) {
        let Some(project) = &self.project else { return };
        let mut newest = BTreeMap::new();
        for (service, service_tasks) in self.tasks(tasks) {
            if let Some(task) = service_tasks.into_iter().rfind(|task| !task.is_terminal()) {
                newest.insert(service, task);
            }
        }
        Box::pin(outdated_files::warn_about(master, project, newest)).await;
    }

    /// Says so if the ingress stands in for a selected service.
    pub(super) fn describe_stand_in(&self) -> Option<String> {
        let service = &self.project.as_ref()?.stand_in.as_ref()?.service;
        self.selected
            .contains(service)
            .then(|| format!("{service} has no container, since the ingress stands in for it"))
    }

    /// Fails if the ingress stands in for a selected service. It never does for one that is `deployed`.
    pub(super) fn refuse_stand_in(&self, deployed: &BTreeSet<String>) -> anyhow::Result<()> {
        let stand_in = self.project.as_ref().and_then(|project| project.stand_in.as_ref());
        if stand_in.is_some_and(|stand_in| !deployed.contains(&stand_in.service))
            && let Some(why) = self.describe_stand_in()
        {
            bail!("{why}; name the services behind it instead");
        }
        Ok(())
    }

    /// Whether the project was read, instead of only named.
    pub(super) fn has_files(&self) -> bool {
        self.origin.is_some()
    }

    /// Fails if the stack was applied from another project of the same name. If it isn't deployed, names those that are.
    pub async fn check_origin(&self, master: &Master) -> anyhow::Result<()> {
        if let Some(local_origin) = &self.origin {
            let record = self.fetch_own_record(master).await?;
            Box::pin(siblings::note(master, &self.stack, &record, local_origin)).await;
        }
        Ok(())
    }

    /// Fails if the record is that of another project. It is empty without files.
    pub(super) async fn fetch_own_record(&self, master: &Master) -> anyhow::Result<StackRecord> {
        let Some(local_origin) = &self.origin else { return Ok(StackRecord::default()) };
        let name = &self.stack;
        // Without access to the record, the permissions for each object decide.
        let records = Box::pin(master.find_stacks(name)).await.if_available()?;
        let record = records.unwrap_or_default().pop().unwrap_or_default();
        if let Some(other_origin) = model::stacks::find_other(&record.origin, local_origin) {
            bail!(
                "the stack {name} belongs to another project, {}; if you mean that one, use `tepui compose -p {name}` \
                 without -f",
                visible(other_origin)
            );
        }
        Ok(record)
    }

    /// The name of the service with this app id or job name.
    /// For a service that isn't known, this is the id without the stack's prefix.
    pub(super) fn name_of(&self, id: &str) -> String {
        let derived = client::stack_apps::service_name(&self.stack, id);
        self.names.get(id).map_or(derived, String::as_str).to_owned()
    }

    /// The ids of the apps that an app depends on, directly or through other services.
    pub(super) fn dependencies_of(&self, app: &str) -> BTreeSet<String> {
        let mut app_ids = BTreeSet::new();
        let mut unvisited = vec![self.name_of(app)];
        while let Some(service) = unvisited.pop() {
            for (name, _) in self.depends_on(&service) {
                let [id, _] = ids(&self.stack, name);
                if app_ids.insert(id) {
                    unvisited.push(name.clone());
                }
            }
        }
        app_ids
    }

    /// The entries of a service's `depends_on`; none without the files.
    pub(super) fn depends_on(&self, service: &str) -> impl Iterator<Item = (&String, &Node)> {
        self.dependencies.get(service).into_iter().flatten()
    }

    /// The restart policy that the files give a one-shot service.
    pub(super) fn retries(&self, service: &str) -> Option<compose::stack::Retries> {
        compose::translate::retries(self.project.as_ref()?.services.get(service)?)
    }

    /// Whether the command is about this service.
    pub(super) fn has(&self, service: &str) -> bool {
        match &self.affected {
            Some(affected) => affected.contains(service),
            None => self.selected.is_empty() || self.selected.iter().any(|name| name == service),
        }
    }

    /// The tasks of each selected service, in the given order.
    pub fn tasks<'a>(&self, tasks: &'a [Task]) -> BTreeMap<String, Vec<&'a Task>> {
        let mut services = BTreeMap::<String, Vec<&Task>>::new();
        for task in tasks {
            if let Some(name) = self.service_of(task).filter(|name| self.has(name)) {
                services.entry(name).or_default().push(task);
            }
        }
        services
    }

    /// The name of the service that a task belongs to; `None` for a task outside of this stack.
    fn service_of(&self, task: &Task) -> Option<String> {
        let is_labeled = has_label(&task.labels, (LABEL, &self.stack));
        if let Some(job) = task.name.strip_prefix(JOB_PREFIX) {
            // Earlier versions don't label the tasks of jobs.
            let is_in_group = has_label(&task.labels, (PATH_LABEL, &format!("/{}/{job}", self.stack)));
            return (is_labeled || is_in_group).then(|| self.name_of(job));
        }
        if !is_labeled {
            return None;
        }
        InstanceId::of_task(&task.id).map(|id| self.name_of(id.app.as_str()))
    }
}

/// A service of the project in the current directory.
pub(crate) struct LocalService {
    pub scope: Scope,
    pub app: PathId,
    pub job: String,
}

/// Looks up a service of the project in the current directory. `None` if no project loads, or it has no such service.
pub(crate) fn local_service(name: &str) -> Option<LocalService> {
    let options = Options { stdin: Some(Vec::new()), starts_nothing: true, ..super::default_options().ok()? };
    if name.contains('/') {
        return None;
    }
    let project = compose::load(&options).ok()?;
    let scope = Scope::of_project(&project, vec![name.to_owned()]).ok()?;
    let [app, job] = ids(&scope.stack, name);
    Some(LocalService { scope, app: PathId::new(&app), job })
}

#[cfg(test)]
mod tests {
    use client::view;

    use super::*;

    fn shop() -> Options {
        let bound = |name: &str| json!({name: {"condition": "service_started", "restart": true}});
        let optional = json!({"proxy": {"condition": "service_started", "required": false}});
        let file = json!({"services": {
            "broker": {"image": "a"},
            "worker": {"image": "a", "depends_on": bound("broker")},
            "mailer": {"image": "a", "depends_on": bound("worker")},
            "web": {"image": "a", "depends_on": ["broker"]},
            "proxy": {"image": "a", "depends_on": bound("web"), "profiles": ["https"]},
            "monitor": {"image": "a", "depends_on": optional},
        }});
        Options {
            directory: "/nonexistent/shop".into(),
            files: vec!["-".into()],
            stdin: Some(file.to_string().into_bytes()),
            ..Options::default()
        }
    }

    fn select(names: &str, options: &Options) -> Scope {
        Scope::select(names.split_whitespace().map(str::to_owned).collect(), options).unwrap().only_active()
    }

    fn affected(scope: &Scope) -> String {
        let deployed = ["broker", "mailer", "orphan", "proxy", "web", "worker"];
        Vec::from_iter(deployed.into_iter().filter(|name| scope.has(name))).join(" ")
    }

    #[test]
    fn inactive_services_are_touched_only_by_name() {
        let with_profile = Options { profiles: vec!["https".to_owned()], ..shop() };

        assert_eq!(affected(&select("", &shop())), "broker mailer web worker");
        assert_eq!(affected(&select("", &with_profile)), "broker mailer proxy web worker");
        assert_eq!(affected(&select("proxy", &shop())), "proxy");
        assert_eq!(affected(&select("", &shop()).without(&["web".to_owned()])), "broker mailer worker");
    }

    #[test]
    fn a_stack_without_files_is_touched_as_a_whole() {
        let options = Options { name: Some("shop".to_owned()), ..Options::default() };

        assert_eq!(affected(&select("", &options)), "broker mailer orphan proxy web worker");
    }

    #[test]
    fn a_restart_reaches_the_active_dependents_that_ask_for_it() {
        for (named, expected) in
            [("broker", "broker mailer worker"), ("web", "web"), ("web proxy", "proxy web")]
        {
            let scope = select(named, &shop()).with_bound_dependents(&shop()).unwrap();
            assert_eq!(affected(&scope), expected);
        }
    }

    #[test]
    fn dependencies_are_brought_along_but_not_named() {
        let scope = select("proxy", &shop()).with_dependencies(&shop()).unwrap();

        assert_eq!(affected(&scope), "broker proxy web");
        assert!(scope.is_named("/shop/proxy") && !scope.is_named("/shop/web"));
    }

    #[test]
    fn an_optional_dependency_is_brought_along_only_if_it_is_active() {
        let with_profile = Options { profiles: vec!["https".to_owned()], ..shop() };

        for (options, has_proxy) in [(shop(), false), (with_profile, true)] {
            let scope = select("monitor", &options).with_dependencies(&options).unwrap();
            assert_eq!(scope.has("proxy"), has_proxy);
        }
    }

    #[test]
    fn replaced_traefik_is_refused_only_by_name() {
        let proxy = json!({
            "image": "traefik:v3", "ports": ["80:80", "443:443"],
            "command": "--providers.docker --entrypoints.a.address=:80 --entrypoints.b.address=:443",
            "volumes": ["/var/run/docker.sock:/var/run/docker.sock"],
        });
        let labels = json!({"traefik.http.routers.r.rule": "Host(`a.b`)"});
        let file =
            json!({"services": {"proxy": proxy, "web": {"image": "app", "expose": [80], "labels": labels}}});
        let options = Options {
            directory: "/nonexistent/shop".into(),
            files: vec!["-".into()],
            stdin: Some(file.to_string().into_bytes()),
            ..Options::default()
        };

        for (selected, deployed, is_refused) in
            [("proxy", "", true), ("proxy web", "web", true), ("proxy", "proxy", false), ("", "web", false)]
        {
            let [selected, deployed] =
                [selected, deployed].map(|names| names.split_whitespace().map(str::to_owned));
            let scope = Scope::select(selected.collect(), &options).unwrap();
            assert_eq!(
                scope.refuse_stand_in(&deployed.collect()).is_err(),
                is_refused,
                "{:?}",
                scope.selected
            );
        }
    }

    #[test]
    fn tasks_are_grouped_by_service_and_other_stacks_are_left_out() {
        let instance = |app: &str, stack: &str| {
            let id = format!("{app}.2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58");
            json!({"id": id, "labels": [{"key": LABEL, "value": stack}]})
        };
        let run = |group: &str, job: &str| {
            let labels = json!([{"key": PATH_LABEL, "value": format!("{group}/{job}")}]);
            json!({"name": format!("{JOB_PREFIX}{job}"), "labels": labels})
        };
        let tasks: Vec<Task> = view(&json!([
            instance("shop_my-db", "shop"),
            instance("shop_orphan", "shop"),
            instance("shop_blog_web", "shop/blog"),
            run("/shop", "shop-migrate"),
            run("/shop-two", "shop-two-seed"),
        ]));
        let mut scope = Scope::of_stack("shop");
        scope.add(&["My_DB".to_owned()]);
        assert_eq!(Vec::from_iter(scope.tasks(&tasks).into_keys()), ["My_DB", "migrate", "orphan"]);
        scope.selected = vec!["migrate".to_owned()];
        assert_eq!(Vec::from_iter(scope.tasks(&tasks).into_keys()), ["migrate"]);
    }
}
