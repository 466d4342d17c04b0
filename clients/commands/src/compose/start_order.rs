//! Launches the services of `start` and `restart` in the [order](stack::logic::order) of `up`. A service that fails holds
//! back only those that depend on it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow};
use api::PathId;
use api::definition::{Definition, JOB_STATUS_KEYS};
use api::labels::STARTED_LABEL;
use client::{Accepted, App, Marathon, WithJson, app_path};
use command_line::print::{self, visible};
use compose::stack::{Condition, Need};
use compose::translate::ids;
use futures_util::StreamExt as _;
use http::Method;
use serde_json::Value;
use stack::logic::health::target::{Target, Wait};
use stack::logic::order::graph::mark_optional;
use stack::logic::order::{Service, Work};
use stack::rollout::conductor::{Conductor, Performer, Started, Task, join_errors};
use stack::rollout::create::CREATED_LABEL;
use stack::rollout::jobs::OneShot;
use stack::rollout::watch::Watch;
use stack::{Clients, side_by_side};

use super::project::Scope;
use super::services::{QUERY, Services, UNGATED_QUERY, job_name, put, tiers};

/// The id of a service that waits for all apps.
const END: &str = "the end";

/// How an app gets new instances.
pub(super) enum Launch {
    Change(Value),
    Restart,
    /// Only the replicas that have exited start again.
    Exited,
    /// It restarts with the app whose network it uses.
    WithOwner,
    /// Marathon has launched it, but no instance runs yet. Docker Compose: `start` fails if the launch does.
    Underway,
}

impl Launch {
    async fn send(&self, marathon: &Marathon, app: &App, query: &str) -> anyhow::Result<Option<Accepted>> {
        match self {
            Launch::Change(change) => put(marathon, app, change, query).await.map(Some),
            Launch::Restart => {
                let path = format!("{}/restart?{query}", app_path(&PathId::new(&app.id)));
                Ok(Some(marathon.send(Method::POST, &path, None).await?))
            }
            Launch::Exited => stack::rollout::relaunch(marathon, &app.id).await.map(|()| None),
            Launch::WithOwner | Launch::Underway => Ok(None),
        }
    }
}

/// Whether an app that uses the network of `id` has no instance. It may be the one that opens the ports of that owner.
fn has_absent_guest(apps: &[WithJson<App>], id: &str) -> bool {
    apps.iter()
        .any(|app| app.tasks.is_empty() && app.container.network_owner().is_some_and(|owner| owner.app == id))
}

/// Takes back the restart of each running app whose network's owner is launched, which restarts it anyway.
pub(super) fn restart_with_owners(launches: &mut BTreeMap<&str, Launch>, apps: &[WithJson<App>]) {
    for app in apps.iter().filter(|app| !app.tasks.is_empty()) {
        if app.container.network_owner().is_some_and(|owner| launches.contains_key(owner.app.as_str()))
            && let Some(launch @ Launch::Restart) = launches.get_mut(app.id.as_str())
        {
            *launch = Launch::WithOwner;
        }
    }
}

/// What a start does.
pub(super) struct Starts<'a> {
    pub scope: &'a Scope,
    pub services: &'a Services,
    /// By the id of the app.
    pub launches: BTreeMap<&'a str, Launch>,
    /// The error of each app that can't run, by its id.
    pub obstacles: BTreeMap<String, String>,
}

#[derive(Default)]
pub(super) struct Launched {
    /// The versions of the changes, by app id.
    pub versions: BTreeMap<String, String>,
    /// The services that haven't started, and those that were held back.
    pub failed: BTreeSet<String>,
    pub errors: Vec<anyhow::Error>,
}

pub(super) fn is_created(job: &Value) -> bool {
    job["labels"][CREATED_LABEL].is_string()
}

impl Starts<'_> {
    fn app(&self, id: &str) -> Option<&WithJson<App>> {
        self.services.apps.iter().find(|app| app.id == id)
    }

    fn job(&self, name: &str) -> Option<&Value> {
        self.services.jobs.iter().find(|job| job_name(job) == name)
    }

    /// The name of a selected job, and else the id as an app.
    fn id_of(&self, service: &str) -> String {
        let job = self.services.jobs.iter().map(job_name).find(|name| self.scope.name_of(name) == service);
        job.map_or_else(|| ids(&self.scope.stack, service)[0].clone(), str::to_owned)
    }

    /// A one-shot job runs only if it is named, or was only created.
    fn work(&self, id: &str) -> Work {
        match self.job(id) {
            Some(job) if Definition::of_job(job).is_scheduled_service() => Work::Nothing,
            Some(job) if self.scope.is_named(id) || is_created(job) => Work::Run,
            None if self.app(id).is_some() => Work::Launch,
            _ => Work::Nothing,
        }
    }

    /// What the files say, and what the deployed app has besides.
    fn needs(&self, id: &str) -> Vec<Need> {
        let service = self.scope.name_of(id);
        let dependencies = self.scope.depends_on(&service);
        let mut needs: Vec<Need> =
            dependencies.map(|(name, node)| Need::read(self.id_of(name), node)).collect();

        if let Some(app) = self.app(id) {
            // The dependencies in this label only have to be started.
            let started = app.labels.get(STARTED_LABEL).and_then(Value::as_str).unwrap_or_default();
            for other in app.json["dependencies"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                let is_started = started.split(',').any(|started_id| started_id == other);
                if needs.iter().all(|need| need.id != other) {
                    let condition = if is_started { Condition::Started } else { Condition::Ready };
                    needs.push(Need { id: other.to_owned(), condition, is_required: true });
                }
            }

            // A running owner may wait for a port that only this app opens. Their agent keeps the order anyway.
            let is_running = |id: &str| {
                !self.launches.contains_key(id) && self.app(id).is_some_and(|owner| owner.tasks_running > 0)
            };
            if let Some(owner) = app.container.network_owner().filter(|owner| is_running(&owner.app)) {
                needs.retain(|need| need.id != owner.app || need.condition != Condition::Started);
            }
        }

        // An app that isn't launched waits for no health check. A job that doesn't run passes its conditions on.
        let is_one_shot = self.job(id).is_some_and(|job| !Definition::of_job(job).is_scheduled_service());
        if !is_one_shot && !self.launches.contains_key(id) {
            needs.iter_mut().for_each(|need| need.condition = Condition::Started);
        }
        needs
    }

    /// The services that the command starts, with all that they depend on.
    fn graph(&self) -> BTreeMap<String, Service> {
        let apps = self.launches.keys().copied().chain(self.obstacles.keys().map(String::as_str));
        let is_started = |job: &&Value| {
            self.work(job_name(job)) == Work::Run || Definition::of_job(job).is_scheduled_service()
        };
        let jobs = self.services.jobs.iter().filter(is_started).map(job_name);
        let mut unvisited: Vec<String> = apps.clone().chain(jobs).map(str::to_owned).collect();

        let mut graph = BTreeMap::new();
        while let Some(id) = unvisited.pop() {
            if let Entry::Vacant(entry) = graph.entry(id.clone()) {
                let needs = self.needs(&id);
                unvisited.extend(needs.iter().map(|need| need.id.clone()));
                let service = Service { work: self.work(&id), needs, is_excused: true, ..Service::default() };
                entry.insert(service);
            }
        }
        mark_optional(&mut graph);

        let needs =
            apps.map(|id| Need { id: id.to_owned(), condition: Condition::Started, is_required: false });
        graph.insert(END.to_owned(), Service { needs: needs.collect(), ..Service::default() });
        graph
    }

    /// `all_apps` also has the stack's apps that aren't selected.
    pub async fn launch(&self, clients: &Clients, all_apps: &[WithJson<App>]) -> anyhow::Result<Launched> {
        let launcher = Launcher { clients, starts: self, all_apps };
        let mut watch = Watch::new(&clients.marathon, &self.scope.stack);
        let conductor = Conductor::new(clients, &launcher, &[], Wait::Replaced);
        let conducted = Box::pin(conductor.run(self.graph(), &mut watch)).await?;

        let mut launched = Launched::default();
        for (id, version) in &conducted.started {
            launched.versions.extend(version.clone().map(|version| (id.clone(), version)));
        }
        let is_launched = |id: &str| self.launches.contains_key(id) && conducted.started.contains_key(id);
        for app in tiers(&self.services.apps).concat().iter().filter(|app| is_launched(&app.id)) {
            if conducted.running.contains(&app.id) {
                print::note(format_args!("{}: started", visible(&app.id)));
            } else if conducted.is_aborted {
                print::note(format_args!("{}: is being started nevertheless", visible(&app.id)));
            }
        }

        for (id, error) in conducted.errors {
            if !conducted.tolerated.contains(&id) {
                launched.errors.push(error);
            }
            launched.failed.insert(id);
        }
        if conducted.is_aborted {
            return Err(join_errors(launched.errors));
        }

        for (id, causes) in conducted.withheld {
            let is_stopped = self.job(&id).is_some_and(|job| Definition::of_job(job).is_stopped());
            if self.launches.contains_key(id.as_str()) || self.work(&id) == Work::Run || is_stopped {
                let text = format!("{id}: left as it was, since it waits for {}", causes.join(", "));
                launched.errors.push(anyhow!(visible(&text)));
            }
            launched.failed.insert(id);
        }
        Ok(launched)
    }
}

struct Launcher<'a> {
    clients: &'a Clients,
    starts: &'a Starts<'a>,
    all_apps: &'a [WithJson<App>],
}

impl Launcher<'_> {
    async fn launch(&self, apps: Vec<String>) -> anyhow::Result<Started> {
        let send = async |id: &String| {
            let Some((launch, app)) = self.starts.launches.get(id.as_str()).zip(self.starts.app(id)) else {
                return Ok(None);
            };
            let query = if has_absent_guest(self.all_apps, id) { UNGATED_QUERY } else { QUERY };
            launch.send(&self.clients.marathon, app, query).await
        };
        let results: Vec<_> = side_by_side(apps.iter().map(&send)).collect().await;

        let (mut started, mut errors) = (Started::new(), Vec::new());
        for (id, result) in apps.into_iter().zip(results) {
            match result {
                Ok(accepted) => drop(started.insert(id, accepted.map(|accepted| accepted.version))),
                Err(error) => errors.push(error),
            }
        }

        let Some(error) = errors.into_iter().next() else { return Ok(started) };
        for (id, _) in started.iter().filter(|(_, version)| version.is_some()) {
            print::note(format_args!("{}: is being started nevertheless", visible(id)));
        }
        Err(error)
    }

    async fn run_job(&self, name: String) -> anyhow::Result<()> {
        let scope = self.starts.scope;
        let job = self.starts.job(&name).with_context(|| format!("{name} is not deployed"))?;
        let (definition, service) = (Definition::of_job(job), scope.name_of(&name));
        let retries = scope.retries(&service);
        Box::pin(OneShot { definition: &definition, name: &service, retries }.run(self.clients, true))
            .await?;

        if is_created(job) {
            let mut definition = definition;
            definition.labels_mut().remove(CREATED_LABEL);
            // Chronos would take these counters from before the run, and lists a job without scheduled runs as disabled.
            let mut body = definition.to_json();
            if let Some(fields) = body.as_object_mut() {
                fields.retain(|key, _| !JOB_STATUS_KEYS.contains(&key.as_str()));
                fields.insert("disabled".to_owned(), false.into());
            }
            self.clients.chronos.send(Method::POST, "/iso8601", Some(&body)).await?;
        }
        Ok(())
    }
}

impl Performer for Launcher<'_> {
    fn send(&self, apps: Vec<String>) -> Task<'_, Started> {
        Box::pin(self.launch(apps))
    }

    fn run(&self, job: String) -> Task<'_, ()> {
        Box::pin(self.run_job(job))
    }

    fn target(&self, app: &str, sent: Option<String>) -> anyhow::Result<Option<Target>> {
        match self.starts.obstacles.get(app) {
            Some(obstacle) => Err(anyhow!(obstacle.clone())),
            None => Ok(Some(Target::new(sent, self.starts.services.has_dependencies(app)))),
        }
    }
}

#[cfg(test)]
mod tests {
    use compose::Options;
    use serde_json::json;

    use stack::rollout::stopping::Workloads;

    use super::*;

    /// The work and the needs of each service, if `web` is launched and `migrate` has these labels.
    fn graph(labels: &Value) -> Vec<String> {
        let file = "services:
          db: {image: a}
          search: {image: a}
          migrate: {image: a, depends_on: {db: {condition: service_healthy}}}
          web:
            image: a
            depends_on:
              migrate: {condition: service_completed_successfully}
              search: {condition: service_healthy, required: false}";
        let options = Options {
            directory: "/nonexistent/shop".into(),
            files: vec!["-".into()],
            stdin: Some(file.into()),
            ..Options::default()
        };
        let services = Services(Workloads {
            apps: client::view(&json!([
                {"id": "/shop/db"}, {"id": "/shop/search"}, {"id": "/shop/web", "dependencies": ["/shop/search"]},
            ])),
            jobs: vec![json!({"name": "shop-migrate", "labels": labels})],
        });
        let scope = Scope::select(Vec::new(), &options).unwrap();
        let launches = BTreeMap::from([("/shop/web", Launch::Restart)]);
        let starts = Starts { scope: &scope, services: &services, launches, obstacles: BTreeMap::new() };

        let describe = |(id, service): (String, Service)| {
            let needs = service.needs.iter().map(|need| format!(" {}:{:?}", need.id, need.condition));
            let optional = if service.is_optional { " optional" } else { "" };
            format!("{id} {:?}{optional}{}", service.work, String::from_iter(needs))
        };
        starts.graph().into_iter().map(describe).collect()
    }

    #[test]
    fn a_job_that_has_run_passes_its_conditions_on() {
        let expected = [
            "/shop/db Launch",
            "/shop/search Launch optional",
            "/shop/web Launch shop-migrate:Ready /shop/search:Ready",
            "shop-migrate Nothing /shop/db:Ready",
            "the end Nothing /shop/web:Started",
        ];
        assert_eq!(graph(&json!({})), expected);
    }

    #[test]
    fn a_job_that_was_only_created_runs() {
        assert_eq!(graph(&json!({CREATED_LABEL: "true"}))[3], "shop-migrate Run /shop/db:Ready");
    }

    #[test]
    fn an_app_does_not_wait_for_the_start_of_its_running_network_owner() {
        let scope = Scope::of_stack("shop");
        // Whether the owner runs, whether it is launched, and the dependencies that only have to be started.
        for (is_running, is_launched, started, expected) in [
            (true, false, "/shop/db,/shop/vpn", "/shop/db"),
            (false, false, "/shop/db,/shop/vpn", "/shop/db /shop/vpn"),
            (true, true, "/shop/db,/shop/vpn", "/shop/db /shop/vpn"),
            (true, false, "/shop/db", "/shop/db /shop/vpn"),
        ] {
            let docker = json!({"parameters": [{"key": "network-of", "value": "/shop/vpn"}]});
            let apps = client::view(&json!([
                {"id": "/shop/db", "tasksRunning": 1},
                {"id": "/shop/vpn", "tasksRunning": u8::from(is_running)},
                {
                    "id": "/shop/web", "container": {"docker": docker}, "labels": {STARTED_LABEL: started},
                    "dependencies": ["/shop/db", "/shop/vpn"],
                },
            ]));
            let services = Services(Workloads { apps, jobs: Vec::new() });
            let mut launches = BTreeMap::from([("/shop/web", Launch::Restart)]);
            if is_launched {
                launches.insert("/shop/vpn", Launch::Restart);
            }
            let starts = Starts { scope: &scope, services: &services, launches, obstacles: BTreeMap::new() };

            let awaited = Vec::from_iter(starts.needs("/shop/web").into_iter().map(|need| need.id));
            assert_eq!(awaited.join(" "), expected, "{is_running} {is_launched} {started}");
        }
    }

    #[test]
    fn a_running_app_restarts_only_with_the_owner_of_its_network() {
        let app = |id: &str, owner: &str, tasks: Value| {
            let docker = json!({"parameters": [{"key": "network-of", "value": owner}]});
            json!({"id": id, "container": {"docker": docker}, "tasks": tasks})
        };
        let apps: Vec<WithJson<App>> = client::view(&json!([
            app("/running", "/vpn:healthy", json!([{"state": "TASK_RUNNING"}])),
            app("/exited", "/vpn", json!([])),
            app("/elsewhere", "/untouched", json!([{"state": "TASK_RUNNING"}])),
        ]));
        let mut launches =
            BTreeMap::from(["/vpn", "/running", "/exited", "/elsewhere"].map(|id| (id, Launch::Restart)));

        restart_with_owners(&mut launches, &apps);

        launches.retain(|_, launch| matches!(launch, Launch::WithOwner));
        assert_eq!(Vec::from_iter(launches.into_keys()), ["/running"]);
    }

    #[test]
    fn an_owner_awaits_its_ports_unless_one_of_its_guests_is_down() {
        let docker = json!({"parameters": [{"key": "network-of", "value": "/vpn"}]});
        let absent = |tasks: Value| {
            let guest = client::view(&json!({"container": {"docker": docker}, "tasks": tasks}));
            let apps = [guest];
            ["/vpn", "/other"].map(|id| has_absent_guest(&apps, id))
        };
        assert_eq!(absent(json!([])), [true, false]);
        assert_eq!(absent(json!([{"state": "TASK_RUNNING"}])), [false, false]);
    }
}
