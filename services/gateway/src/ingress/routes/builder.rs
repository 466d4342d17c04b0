//! Builds routing tables from the live view of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use discovery::{Directory, Task, TaskKey};
use model::FrameworkId;
use model::endpoints::{EndpointStatus, serving_status};
use model::limits::Usage;
use model::resources::Ranges;
use model::services::STACK_LABEL;
use routing::claims::{Claim as Name, ClaimVerdict, Kind, RouteTimes, TaskClaims};
use routing::default_route::{self, DefaultRoutes};
use security::access::PATH_LABEL;
use serving::problems::{Problem, ProblemKind, ProblemList};

use super::claims::{AppClaims, Claim, Claimant, Claims, Place};
use super::holds::{Labels, RouteHold, Wanted, created, service_path, stop_command};
use super::ports::{find_bypass, fixed_address, port_index};
use super::seniority::{self, Seniorities};
use super::{RoutingTable, Workload};
use crate::ingress::instances::Instance;
use crate::ingress::labels::{self, EntryPoints, Exposure, Exposures, PortChoice, RouteOptions};
use crate::ingress::outcomes::Outcomes;
use crate::ingress::waiting::AppOutages;

/// How long an app without tasks keeps its routes, which answer 503, in case it starts again.
const ABSENCE: Duration = Duration::from_secs(600);
/// Maximum routes per team. The master limits the names, but many apps may repeat the same ones.
const MAX_TEAM_ROUTES: usize = 20_000;

/// The tasks that share their routes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AppId {
    framework: FrameworkId,
    name: String,
    /// Names and deployment groups join only tasks of one team.
    team: Option<String>,
}

/// An app's state between builds.
#[derive(Debug)]
struct App {
    /// Apps with lower numbers were there earlier. It is 0 until the app's first build.
    number: u64,
    seniorities: Seniorities,
    /// Its creation time, which restores the order after a restart.
    since: Option<String>,
    /// The paths of the services for which it [holds](super::holds) its routes. Only a deployment group has several.
    holders: BTreeSet<String>,
    /// The labels of its tasks, oldest first. During an update, old and new tasks have different ones.
    versions: Vec<Version>,
    last_seen: Instant,
    /// The first build in which it had no tasks.
    absent_since: Option<Instant>,
    outages: Arc<AppOutages>,
    workload: Workload,
}

#[derive(Debug)]
struct Version {
    labels: BTreeMap<String, String>,
    exposures: Exposures,
    /// The index of the port of each default route, by the port of the ingress.
    defaults: BTreeMap<u16, usize>,
    /// The claims that the master has granted to the app. Only these get routes.
    owned: BTreeSet<Name>,
    problems: Vec<Problem>,
}

impl Version {
    /// Reads the labels of a task of `workload`.
    fn read(task_labels: &Labels, group: &str, allowed_ports: &Ranges, workload: &Workload) -> Version {
        let mut exposures = labels::read(task_labels, group);
        let mut problems = remove_forbidden_ports(&mut exposures, allowed_ports, workload);
        for problem in &exposures.problems {
            let cause = format!("a route is closed: {problem}");
            problems.push(workload.problem(ProblemKind::RouteClosed, cause, "correct the label"));
        }

        for (_, cause) in routing::labels::find_idle_restrictions(task_labels) {
            problems.push(workload.problem(ProblemKind::RouteClosed, cause, "correct the label"));
        }

        let standing = ClaimVerdict::read(task_labels);
        let mut owned = TaskClaims::at_gateway(task_labels).into_all();
        owned.retain(|name| standing.owns(name));
        exposures.tcp.retain(|exposure| owned.contains(&Name::port(exposure.listen)));
        for name in &standing.unowned {
            let cause = format!("it doesn't own the name {name}");
            problems.push(workload.problem(ProblemKind::RouteClosed, cause, "see `tepui claim list`"));
        }

        let DefaultRoutes { indexes: mut defaults, problem } = DefaultRoutes::read(task_labels);
        if let Some(problem) = problem {
            let cause = format!("a label has no effect: {problem}");
            problems.push(workload.problem(ProblemKind::RouteClosed, cause, "correct the label"));
        }
        if !standing.allows_default_route() {
            defaults.clear();
        }

        Version { labels: task_labels.clone(), exposures, defaults, owned, problems }
    }
}

/// The tasks of an app.
type Tasks<'a> = Vec<(&'a TaskKey, &'a Task)>;

/// Builds successive tables, remembering the age of each app and the load of each instance.
#[derive(Debug, Default)]
pub(in crate::ingress) struct TableBuilder {
    /// Apps of this group get routes.
    group: String,
    /// Ports that apps may open.
    pub(in crate::ingress) allowed_ports: Ranges,
    /// The gateway's own addresses. A route to one of them would be a loop.
    pub(in crate::ingress) own_listeners: BTreeSet<SocketAddr>,
    pub(in crate::ingress) outcomes: Outcomes,
    apps: BTreeMap<AppId, App>,
    next_number: u64,
    wanted: Wanted,
    /// The holds of the last table.
    pub(in crate::ingress) holds: Vec<RouteHold>,
    instances: BTreeMap<(TaskKey, SocketAddr), Arc<Instance>>,
    /// The problems of the last table.
    pub(in crate::ingress) problems: Vec<Problem>,
    /// Hash of the last table's inputs.
    last_hash: Option<u64>,
}

impl TableBuilder {
    pub(in crate::ingress) fn new(group: String) -> TableBuilder {
        TableBuilder { group, ..TableBuilder::default() }
    }

    /// Adds the apps that held their routes before a restart.
    pub(in crate::ingress) fn restore(&mut self, holds: &[RouteHold], now: Instant) {
        for RouteHold { framework, name, since, route_times, holders, labels } in holds.iter().cloned() {
            let mut app = App { since, holders, ..App::new(&name, &labels, now) };
            let version = Version::read(&labels, &self.group, &self.allowed_ports, &app.workload);
            app.seniorities.add(&version.owned, &RouteTimes::read(&labels));
            app.seniorities.restore(&route_times, app.since.as_ref());
            app.versions.push(version);

            let team = ClaimVerdict::read(&labels).team;
            self.apps.insert(AppId { framework: framework.as_str().into(), name, team }, app);
        }
    }

    pub(in crate::ingress) fn set_wanted(&mut self, wanted: &Wanted) {
        if self.wanted != *wanted {
            self.wanted = wanted.clone();
            self.last_hash = None;
        }
    }

    /// Builds a table, or returns `None` if nothing has changed.
    pub(in crate::ingress) fn build(&mut self, directory: &Directory, now: Instant) -> Option<RoutingTable> {
        let (tasks, hash) = exposed_tasks(directory);
        let apps = self.apps.len();
        self.apps.retain(|id, app| {
            if tasks.contains_key(id) {
                app.last_seen = now;
                let was_absent = app.absent_since.take().is_some();
                // A service keeps its routes unless it is stopped. Time spent stopped is not an outage.
                if was_absent && app.workload.stack.is_some() && app.holders.is_empty() {
                    app.outages.end();
                }
            } else if app.absent_since.is_none() {
                app.absent_since = Some(now);
            }
            !app.holders.is_empty() || now.duration_since(app.last_seen) < ABSENCE
        });
        // Nothing has changed if the tasks hash the same and no absent app has expired.
        if self.last_hash.replace(hash) == Some(hash) && self.apps.len() == apps {
            return None;
        }
        self.update_apps(&tasks, now);
        self.update_holders(&tasks);
        self.number_new_apps();
        self.number_new_routes();
        self.holds = self.apps.iter().filter_map(|(id, app)| app.hold(id)).collect();
        Some(self.table(&tasks, directory, now))
    }

    /// A service holds the routes of its latest tasks, until it is stopped or removed.
    fn update_holders(&mut self, tasks: &BTreeMap<AppId, Tasks<'_>>) {
        let running: BTreeSet<&String> =
            tasks.values().flatten().filter_map(|(_, task)| service_path(&task.labels)).collect();
        for (id, app) in &mut self.apps {
            // A service becomes another app when it joins or leaves a deployment group.
            app.holders.retain(|path| !running.contains(path));
            let own_tasks = tasks.get(id).into_iter().flatten();
            app.holders.extend(own_tasks.filter_map(|(_, task)| service_path(&task.labels)).cloned());
            app.holders.retain(|path| self.wanted.allows_hold(path));
        }
    }

    fn number_new_apps(&mut self) {
        let mut new_apps: Vec<&mut App> = self.apps.values_mut().filter(|app| app.number == 0).collect();
        new_apps
            .sort_by_cached_key(|app| (app.since.clone(), app.oldest_labels().and_then(created).cloned()));
        for app in new_apps {
            self.next_number += 1;
            app.number = self.next_number;
        }
    }

    fn number_new_routes(&mut self) {
        let mut apps: Vec<&mut App> = self.apps.values_mut().collect();
        apps.sort_by_key(|app| app.number);
        let parties = apps.into_iter().map(|app| (app.workload.stack.as_ref(), &mut app.seniorities));
        seniority::update(&mut parties.collect::<Vec<_>>(), &mut self.next_number);
    }

    /// Records the labels of all apps, and removes the absent ones that have lost a host name.
    fn update_apps(&mut self, tasks: &BTreeMap<AppId, Tasks<'_>>, now: Instant) {
        let mut new_hosts = BTreeMap::new();
        let catch_all = Name::catch_all();
        let mut has_new_default_route = false;
        for (id, tasks) in tasks {
            let gained = self.update_app(id, tasks, now);
            has_new_default_route |= gained.contains(&catch_all)
                && tasks.iter().any(|(_, task)| default_route::is_requested(&task.labels));
            new_hosts.extend(gained.into_iter().map(|host| (host, &id.team)));
        }

        // An absent app must not block some paths of a host name that has passed to another team. Nor may its routes for
        // all hosts come before a new default route.
        self.apps.retain(|id, app| {
            if tasks.contains_key(id) {
                return true;
            }

            for name in app.versions.iter().flat_map(|version| &version.owned) {
                let hides_default_route = has_new_default_route && *name == catch_all;
                if hides_default_route || new_hosts.get(name).is_some_and(|team| **team != id.team) {
                    return false;
                }
            }
            true
        });
    }

    /// Builds the table from the claims of all apps, and records its problems.
    fn table(
        &mut self,
        tasks: &BTreeMap<AppId, Tasks<'_>>,
        directory: &Directory,
        now: Instant,
    ) -> RoutingTable {
        let former = std::mem::take(&mut self.instances);
        let mut claims = Claims::default();
        let mut instances = InstanceTable { former, present: BTreeMap::new() };

        let mut apps: Vec<(&AppId, &App)> = self.apps.iter().collect();
        // Apps with tasks come first, then older apps.
        apps.sort_by_key(|(id, app)| (!tasks.contains_key(*id), app.number));

        let mut problems = Vec::new();
        let mut upstreams = Vec::new();
        let mut used_routes = BTreeMap::<&str, usize>::new();
        for (id, app) in apps {
            let tasks = tasks.get(id).map(Vec::as_slice).unwrap_or_default();
            if let Some(team) = &id.team {
                let used_routes = used_routes.entry(team).or_default();
                let routes: usize = app.versions.iter().map(|version| version.exposures.routes()).sum();
                if *used_routes + routes > MAX_TEAM_ROUTES {
                    let cause =
                        format!("it has no routes: the apps below {team} may have {MAX_TEAM_ROUTES} in all");
                    problems.push(app.workload.problem(ProblemKind::RouteClosed, cause, "remove some"));
                    continue;
                }
                *used_routes += routes;
            }

            let app_claims = app.claims(tasks, directory, self, &mut instances, &mut problems);
            claims.add(&app.claimant(), &app.seniorities, app_claims);
            let app_instances = std::mem::take(&mut instances.present);
            app.outages.observe_instances(app_instances.len(), now);
            app.outages.observe_stand_in(app_instances.values().any(|instance| instance.is_read_only), now);
            upstreams.push((app.workload.clone(), app_instances.values().cloned().collect()));
            self.instances.extend(app_instances);
        }

        for instance in instances.former.values() {
            instance.failures.set_removed();
        }

        for (team, routes) in used_routes {
            problems.extend(
                Usage::count("ingress routes", routes, MAX_TEAM_ROUTES).problem_at(team, "remove some"),
            );
        }
        problems.append(&mut claims.conflicts);
        self.problems = ProblemList::from_iter(problems).problems;

        self.outcomes.remove_expired();
        let all_tasks = tasks.values().flatten();
        let present =
            all_tasks.filter(|(_, task)| directory.endpoint(task).status != EndpointStatus::Unreachable);
        let present_tasks = present.map(|(key, _)| (*key).clone()).collect();
        RoutingTable { upstreams, present_tasks, ..claims.into_table(&self.outcomes) }
    }

    /// Records the labels of an app's tasks, and reads new ones. Returns the host names that it has gained.
    fn update_app(&mut self, id: &AppId, tasks: &[(&TaskKey, &Task)], now: Instant) -> Vec<Name> {
        let mut gained = Vec::new();
        // A deployment group is counted under its oldest app, and not under a canary.
        let labels = tasks.iter().map(|(_, task)| &task.labels);
        let Some(oldest) = labels.min_by_key(|labels| created(labels)) else { return gained };
        let app = self.apps.entry(id.clone()).or_insert_with(|| App::new(&id.name, oldest, now));

        app.versions.retain(|version| tasks.iter().any(|(_, task)| task.labels == version.labels));
        for (_, task) in tasks {
            if app.versions.iter().any(|version| version.labels == task.labels) {
                continue;
            }

            let new = Version::read(&task.labels, &self.group, &self.allowed_ports, &app.workload);
            let is_gained = |name: &&Name| {
                name.kind() == Kind::Host && !app.versions.iter().any(|version| version.owned.contains(name))
            };
            gained.extend(new.owned.iter().filter(is_gained).cloned());
            app.seniorities.add(&new.owned, &RouteTimes::read(&task.labels));
            app.versions.push(new);
        }

        app.seniorities.retain(|name| app.versions.iter().any(|version| version.owned.contains(name)));
        gained
    }
}

/// Removes the ports that the operator hasn't allowed. That is usual for a port with a host name, and a problem for others.
fn remove_forbidden_ports(exposures: &mut Exposures, allowed: &Ranges, app: &Workload) -> Vec<Problem> {
    let mut problems = Vec::new();
    exposures.tcp.retain(|exposure| {
        let port = exposure.listen;
        let is_allowed = allowed.contains(&Ranges::one(port.into(), port.into()));
        if !is_allowed && !exposures.http.iter().any(|http| http.port == exposure.port) {
            let cause =
                format!("the ingress can't open port {port} for it: it is not in --ingress_tcp_ports");
            problems.push(app.problem(
                ProblemKind::RouteClosed,
                cause,
                "choose another port, or have that flag extended",
            ));
        }
        is_allowed
    });
    problems
}

/// The tasks with labels about load balancing, by app, and a hash of everything that matters for their routes.
fn exposed_tasks(directory: &Directory) -> (BTreeMap<AppId, Tasks<'_>>, u64) {
    let mut apps = BTreeMap::<AppId, Tasks<'_>>::new();
    let mut hasher = DefaultHasher::new();
    let is_exposed = |task: &Task| labels::has_any(&task.labels) || default_route::is_requested(&task.labels);
    for (key, task) in directory.tasks().filter(|(_, task)| is_exposed(task)) {
        let standing = ClaimVerdict::read(&task.labels);
        (key, directory.endpoint(task), task.addresses.first(), &standing).hash(&mut hasher);
        let id = AppId { framework: key.0.clone(), name: app_name(task), team: standing.team };
        apps.entry(id).or_default().push((key, task));
    }
    // Tasks on unreachable agents may have been replaced long ago. Their labels count only while they are the
    // fallback.
    for tasks in apps.values_mut() {
        if serving(tasks, directory) != Some(EndpointStatus::Unreachable) {
            tasks.retain(|(_, task)| directory.endpoint(task).status != EndpointStatus::Unreachable);
        }
    }
    (apps, hasher.finish())
}

/// The apps of a deployment group have its name.
fn app_name(task: &Task) -> String {
    if let Some(group) = routing::labels::deployment_group(&task.labels) {
        return group.to_owned();
    }
    match &task.discovery {
        // The tasks of a pod have the names of their containers.
        Some(discovery) if discovery.name != task.name => format!("{}.{}", task.name, discovery.name),
        _ => task.name.clone(),
    }
}

/// The status of those tasks of an app that get new requests.
fn serving(tasks: &[(&TaskKey, &Task)], directory: &Directory) -> Option<EndpointStatus> {
    serving_status(tasks.iter().map(|(_, task)| directory.endpoint(task).status))
}

/// Whether a task is being killed, or would be if its host answered.
fn is_leaving(task: &Task, directory: &Directory, wanted: &Wanted) -> bool {
    match directory.endpoint(task).status {
        EndpointStatus::Draining => true,
        EndpointStatus::Silent | EndpointStatus::Unreachable => {
            service_path(&task.labels).is_some_and(|path| wanted.is_stopped(path))
        }
        _ => false,
    }
}

/// The instances of the former table, and those of one app in the new one.
struct InstanceTable {
    former: BTreeMap<(TaskKey, SocketAddr), Arc<Instance>>,
    present: BTreeMap<(TaskKey, SocketAddr), Arc<Instance>>,
}

impl InstanceTable {
    /// Gets or creates an instance. An existing one keeps its load counters.
    fn get(&mut self, task: &TaskKey, address: SocketAddr, new: impl FnOnce() -> Instance) -> Arc<Instance> {
        let key = (task.clone(), address);
        let existing = self.former.remove(&key);
        let make = || existing.unwrap_or_else(|| Arc::new(new()));
        self.present.entry(key).or_insert_with(make).clone()
    }
}

impl App {
    /// An app without versions, from the labels of one of its tasks.
    fn new(name: &str, labels: &Labels, now: Instant) -> App {
        let path = labels.get(PATH_LABEL).cloned();
        let parent = path.as_deref().and_then(|path| path.rsplit_once('/')).map(|(parent, _)| parent);
        // Anyone can set this label, so it counts only for the stack in which the app's path lies.
        let stack = labels.get(STACK_LABEL).map(|name| format!("/{name}"));
        let stack = stack.filter(|stack| parent == Some(stack.as_str()));
        App {
            number: 0,
            seniorities: Seniorities::default(),
            since: created(labels).cloned(),
            holders: BTreeSet::new(),
            versions: Vec::new(),
            last_seen: now,
            absent_since: None,
            outages: Arc::default(),
            workload: Workload { name: name.to_owned(), path, stack },
        }
    }

    /// The latest labels of its oldest service.
    fn oldest_labels(&self) -> Option<&Labels> {
        self.versions.iter().rev().map(|version| &version.labels).min_by_key(|labels| created(labels))
    }

    fn hold(&self, id: &AppId) -> Option<RouteHold> {
        if self.holders.is_empty() {
            return None;
        }
        Some(RouteHold {
            framework: id.framework.to_string(),
            name: id.name.clone(),
            since: self.since.clone(),
            route_times: self.seniorities.save(self.since.as_ref()),
            holders: self.holders.clone(),
            labels: self.oldest_labels()?.clone(),
        })
    }

    fn claimant(&self) -> Claimant {
        Claimant {
            app: self.workload.clone(),
            number: self.number,
            stop_command: self.workload.stack.as_ref().and_then(|stack| stop_command(stack, &self.holders)),
            outages: self.outages.clone(),
        }
    }

    /// The host paths and ports that the versions of this app claim, each with the instances that serve it.
    fn claims(
        &self,
        tasks: &[(&TaskKey, &Task)],
        directory: &Directory,
        builder: &TableBuilder,
        instances: &mut InstanceTable,
        problems: &mut Vec<Problem>,
    ) -> AppClaims {
        let TableBuilder { own_listeners, wanted, .. } = builder;
        let mut claims = AppClaims::default();
        let serving = serving(tasks, directory);
        for (version_index, version) in self.versions.iter().enumerate() {
            let version_tasks: Tasks<'_> =
                tasks.iter().filter(|(_, task)| task.labels == version.labels).copied().collect();
            if let Some((_, task)) = version_tasks.first() {
                problems.extend_from_slice(&version.problems);
                problems.extend(find_bypass(task, &version.exposures, &self.workload));
            }

            let mut instances_of = |port: &PortChoice| -> Vec<Arc<Instance>> {
                let mut found = Vec::new();
                for (key, task) in &version_tasks {
                    let endpoint = directory.endpoint(task);
                    let stands_in = endpoint.serves_reads && serving != Some(EndpointStatus::Ready);
                    if Some(endpoint.status) != serving && !stands_in {
                        continue;
                    }
                    let fixed = fixed_address(directory, task, port)
                        .filter(|address| !own_listeners.contains(address));
                    if let Some(address) = fixed.or_else(|| directory.address(task, port_index(task, port)?))
                    {
                        let new =
                            || Instance::new(key, address, self.outages.clone()).with_read_only(stands_in);
                        found.push(instances.get(key, address, new));
                    } else {
                        let cause = "a route leads to a port that its instances don't have";
                        let remedy = "add the port, or correct the label";
                        problems.push(self.workload.problem(ProblemKind::RouteClosed, cause, remedy));
                    }
                }
                found
            };

            let has_tasks = version_tasks.iter().any(|(_, task)| !is_leaving(task, directory, wanted));
            let claim = |options: &RouteOptions, weight, port: &PortChoice, instances| Claim {
                options: Arc::new(options.clone()),
                weight,
                is_fallback: false,
                has_tasks,
                is_held: !self.holders.is_empty(),
                absent_since: self.absent_since,
                instances,
                outage: self.outages.of_port(port),
            };

            for exposure in &version.exposures.http {
                // During a rolling update, instances of a closed route would get the requests of the newer,
                // open one, perhaps on another port.
                let is_closed = exposure.options.closed_by.is_some();
                let instances = if is_closed || exposure.options.is_noop {
                    Vec::new()
                } else {
                    instances_of(&exposure.port)
                };
                let claim = claim(&exposure.options, exposure.weight, &exposure.port, instances);
                add_paths(&mut claims, version_index, exposure, &version.owned, claim);
            }

            for exposure in &version.exposures.tcp {
                let instances = instances_of(&exposure.port);
                let claim = claim(&exposure.options, exposure.is_named.into(), &exposure.port, instances);
                claims.add(Place::Port(exposure.listen), version_index, &claim);
            }

            for (port, index) in &version.defaults {
                let task_port = PortChoice::Index(*index);
                let mut instances = instances_of(&task_port);
                instances.retain(|instance| !own_listeners.contains(&instance.address));
                let claim = claim(&RouteOptions::default(), 0, &task_port, instances);
                claims.add(Place::DefaultRoute(*port), version_index, &claim);
            }
        }
        claims
    }
}

/// Claims all combinations of hosts and paths that the app owns, on the ports that the exposure is for.
fn add_paths(
    claims: &mut AppClaims,
    version: usize,
    exposure: &Exposure,
    owned: &BTreeSet<Name>,
    claim: Claim,
) {
    let on_http = match exposure.entry_points {
        EntryPoints::All | EntryPoints::Http => claim.clone(),
        EntryPoints::Https => {
            let options = RouteOptions { redirects_to_https: true, ..(*claim.options).clone() };
            Claim { options: Arc::new(options), is_fallback: true, ..claim.clone() }
        }
    };
    let on_https = (exposure.entry_points != EntryPoints::Http).then_some(claim);
    for host in exposure.hosts.iter().filter(|host| owned.contains(&Name::host(host))) {
        for path in exposure.paths.iter().filter(|path| owned.contains(&Name::path(host, path))) {
            claims.add(Place::Path(false, host.clone(), path.clone()), version, &on_http);
            if let Some(claim) = &on_https {
                claims.add(Place::Path(true, host.clone(), path.clone()), version, claim);
            }
        }
    }
}
