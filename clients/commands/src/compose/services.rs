//! The deployed services of a stack, and stopping and starting them in the order of their dependencies.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use api::definition::{AppDefinition, Definition};
use client::stack_apps::{StackApps, refuse_start, scale_change, start_change, stop_change};
use client::{App, Permissions, WithJson, escape};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use command_line::print::{self, visible};
use http::Method;
use model::stacks::StackChange;
use serde_json::{Value, json};
use stack::Clients;
use stack::logic::health::outages::Outages;
use stack::read::feed::Feed;
use stack::read::outages;
use stack::rollout::record::Lease;
use stack::rollout::restart::RestartRelease;
pub(super) use stack::rollout::stopping::{QUERY, fail_with, job_name, put, stop_jobs, tiers};
use stack::rollout::stopping::{Workloads, change_schedules, stop};
use tokio::time::{Instant, timeout_at};

use super::project::Scope;
use super::start_order::{Launch, Launched, Starts, is_created, restart_with_owners};
use crate::stack::hooked_tasks::HookedTasks;
use crate::stack::{ServerFlags, edited_files, interaction};

model::flags! {
    pub struct ChangeFlags {
        /// Take over from another command that is changing the stack, instead of waiting for it.
        force_unlock: bool,
        servers: ServerFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChangeFlags>();

/// How long `restart` watches the new instances for a crash.
const CRASH_WATCH: Duration = Duration::from_millis(500);
/// Like [`QUERY`], if new instances needn't open the ports of the old ones.
pub(super) const UNGATED_QUERY: &str = "force=true&checkSecrets=true";

#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    Stop,
    /// The stop that ends an attached `up`, which may have named a service without a container.
    End,
    /// With this signal.
    Kill(u32),
    Start,
    /// With the project whose edited files are sent.
    Restart(&'a compose::Options),
}

/// The selected services.
pub(super) struct Services(pub Workloads);

impl std::ops::Deref for Services {
    type Target = Workloads;

    fn deref(&self) -> &Workloads {
        &self.0
    }
}

impl Services {
    pub async fn fetch(clients: &Clients, scope: &Scope) -> anyhow::Result<Services> {
        let Workloads { mut apps, mut jobs } = Box::pin(Workloads::fetch(clients, &scope.stack)).await?;
        apps.retain(|app| scope.has(&scope.name_of(&app.id)));
        for WithJson { typed: app, .. } in &mut apps {
            app.dependencies.extend(scope.dependencies_of(&app.id));
        }
        jobs.retain(|job| scope.has(&scope.name_of(job_name(job))));

        if apps.is_empty() && jobs.is_empty() {
            Box::pin(stack::read::access::require_role(&clients.master, &scope.stack)).await?;
        }
        Ok(Services(Workloads { apps, jobs }))
    }

    pub fn names(&self, scope: &Scope) -> BTreeSet<String> {
        let ids = self.apps.iter().map(|app| app.id.as_str()).chain(self.jobs.iter().map(job_name));
        ids.map(|id| scope.name_of(id)).collect()
    }

    /// Whether an app depends on another selected one, and so may exit until that accepts connections.
    pub fn has_dependencies(&self, id: &str) -> bool {
        let app = self.apps.iter().find(|app| app.id == id);
        app.is_some_and(|app| self.apps.iter().any(|other| app.dependencies.contains(&other.id)))
    }
}

pub(super) fn run(flags: &Flags, scope: &Scope, kind: Change<'_>) -> CommandResult {
    let force_unlock = flags.typed::<ChangeFlags>().force_unlock.get()?;
    super::with_clients(flags, async |clients| change(clients, scope, kind, force_unlock).await)
}

/// Makes a change while it holds the stack's lease.
pub(super) async fn change(
    clients: &Clients,
    scope: &Scope,
    kind: Change<'_>,
    force_unlock: bool,
) -> anyhow::Result<ExitCode> {
    scope.check_origin(&clients.master).await?;
    let lease = Lease::new(&clients.master, &scope.stack)?;
    let mut hooked = HookedTasks::default();
    let work = async {
        lease.acquire(force_unlock).await?;
        // The command that held the lease may have created the stack.
        scope.fetch_own_record(&clients.master).await?;

        let definitions = match kind {
            Change::Restart(files) if scope.has_files() => {
                Box::pin(edited_files::store(clients, files, &scope.named_and_implied())).await?
            }
            _ => BTreeMap::new(),
        };
        let release = Box::pin(RestartRelease::prepare(clients, &lease, &scope.stack, &definitions)).await;
        let edited = Box::pin(send_files(clients, definitions)).await?;

        let services = Services::fetch(clients, scope).await?;
        if services.names(scope).is_empty() {
            check_access(clients, &scope.stack).await?;
        }
        if !matches!(kind, Change::End) {
            scope.refuse_stand_in(&services.names(scope))?;
        }

        hooked =
            HookedTasks::read(&clients.master, &scope.stack, &Vec::from_iter(services.definitions())).await?;
        match kind {
            // Having nothing to stop is not an error, as in Docker Compose.
            Change::Stop | Change::End if services.names(scope).is_empty() => {
                print::note(format_args!("{}: nothing to stop", scope.stack));
            }
            Change::Stop | Change::End => stop(clients, &scope.stack, &services).await?,
            Change::Kill(signal) => super::kill::stop(clients, scope, &services, signal).await?,
            Change::Start => {
                start(clients, scope, &services, None).await?;
                let tasks = client::decoration(clients.master.tasks().await).unwrap_or_default();
                scope.warn_about_outdated_files(&clients.master, &tasks).await;
            }
            Change::Restart(_) => start(clients, scope, &services, Some(&edited)).await?,
        }

        let verb = match kind {
            Change::Stop | Change::End | Change::Kill(_) => "stopped",
            Change::Start => "started",
            Change::Restart(_) => "restarted",
        };
        let names = Vec::from_iter(services.names(scope));
        if !names.is_empty() && release.is_none() {
            client::decoration(
                lease.update(StackChange::RecordStep(format!("{verb} {}", names.join(", ")))).await,
            );
        }

        match release {
            Some(release) => Ok(Box::pin(release.record(clients, &lease)).await),
            None => Ok(StackChange::Release),
        }
    };
    let code = interaction::guard(&lease, Box::pin(work)).await?;
    hooked.check_stops(&clients.master).await?;
    Ok(code)
}

/// Takes the definitions with edited files, and updates jobs and apps without instances at once.
/// Returns the changes for the other apps, by app id.
async fn send_files(
    clients: &Clients,
    definitions: BTreeMap<String, Definition>,
) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut changes = BTreeMap::new();
    for (id, definition) in definitions {
        let Some(AppDefinition { container, secrets, labels, .. }) = definition.app().cloned() else {
            clients.chronos.send(Method::POST, "/iso8601", Some(&definition.to_json())).await?;
            continue;
        };
        let change = AppDefinition { container, secrets, labels, ..AppDefinition::default() }.to_json();
        if definition.count() == 0.into() {
            put(&clients.marathon, &App { id, ..App::default() }, &change, QUERY).await?;
        } else {
            changes.insert(id, change);
        }
    }
    Ok(changes)
}

/// Fails if the user has no role for a stack, which then looks empty.
async fn check_access(clients: &Clients, stack: &str) -> anyhow::Result<()> {
    let path = format!("/access/may?action=edit_apps&path=/{}", escape(stack));
    let Permissions { allowed, .. } = clients.master.get(&path).await?;
    ensure!(allowed, "you may not change apps at /{stack}; `tepui compose ls` lists your stacks");
    Ok(())
}

/// The change that gives an app that was scaled to 0 the count in the files, or else one instance if it is named.
fn scale_up(scope: &Scope, app: &App) -> Option<Value> {
    let count = scope.counts.get(&scope.name_of(&app.id)).filter(|count| **count != 0).cloned();
    let count = count.or_else(|| scope.is_named(&app.id).then(|| json!(1)))?;
    Some(scale_change(app, count, None))
}

/// Decides how a start or restart launches an app; `None` if the app stays as it is. See [`start`] for `edited`.
fn launch_of(scope: &Scope, app: &App, edited: Option<&BTreeMap<String, Value>>) -> Option<Launch> {
    let restarts = edited.is_some();
    if let Some(change) =
        edited.and_then(|changes| changes.get(&app.id).cloned()).or_else(|| start_change(app))
    {
        return Some(Launch::Change(change));
    }
    // An app that could be stopped is not scaled to 0.
    if stop_change(app).is_some() {
        if app.instances > 0 && (restarts || app.tasks.is_empty()) {
            return Some(Launch::Restart);
        }
        if app.progress.finished > 0 {
            return Some(Launch::Exited);
        }
        return (app.instances > 0 && app.tasks_running == 0).then_some(Launch::Underway);
    }
    // A restart scales an app up from 0 only if its service is named.
    let may_scale_up = !restarts || scope.is_named(&app.id);
    if may_scale_up && let Some(change) = scale_up(scope, app) {
        return Some(Launch::Change(change));
    }
    let name = scope.name_of(&app.id);
    print::note(visible(&format!(
        "{}: stays scaled to 0; `tepui compose -p {} start {name}` starts it",
        app.id, scope.stack
    )));
    None
}

/// Whether an app is down or rolled back because it has failed after the change `version`. An `is_early` app may exit
/// as long as it is restarted.
fn has_crashed(app: &App, version: &str, is_early: bool) -> bool {
    let progress = &app.progress;
    let has_failed = app.failure_since(version).is_some_and(|failure| failure.state == "TASK_FAILED");
    let is_down = progress.has_exited && app.lacks_instances() && !is_early;
    has_failed && (is_down || progress.failed > 0 || progress.rolled_back.is_some())
}

/// Fails for a service that has crashed right after its launch, or whose agent doesn't answer. Docker Compose doesn't
/// wait for health checks either: `start db` is often followed by an `exec` that makes it healthy.
async fn check_outcome(
    clients: &Clients,
    scope: &Scope,
    services: &Services,
    Launched { versions, failed, .. }: &Launched,
    watch: Duration,
) -> anyhow::Result<()> {
    let is_crashed = |app: &App| {
        versions
            .get(&app.id)
            .is_some_and(|version| has_crashed(app, version, services.has_dependencies(&app.id)))
    };

    let deadline = Instant::now() + watch;
    let mut feed = Feed::new(&clients.marathon, &scope.stack);
    let mut apps = feed.next().await?.apps;
    while !versions.is_empty()
        && Instant::now() < deadline
        && !apps.iter().any(is_crashed)
        && let Ok(status) = timeout_at(deadline, Box::pin(feed.next())).await
    {
        apps = status?.apps;
    }

    apps.retain(|app| {
        !failed.contains(&app.id) && services.apps.iter().any(|selected| selected.id == app.id)
    });
    let mut errors = Vec::new();
    for app in &apps {
        let text = visible(&format!("{0}: it has exited again; see `tepui app logs {0}`", app.id));
        if is_crashed(app) {
            Box::pin(stack::read::failed_output::report_failed(&clients.marathon, app, &versions[&app.id]))
                .await;
            errors.push(text);
        } else if (app.progress.has_exited && app.lacks_instances()) || app.progress.state == "crashing" {
            print::note(text);
        }
    }

    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Box::pin(outages::require_responsive(&clients.master, &apps)).await
}

/// Starts the services that are stopped or have finished. For a restart, `edited` holds the changes by app id, and
/// the instances of running services are replaced too. A one-shot job that has run runs again only if it is named.
async fn start(
    clients: &Clients,
    scope: &Scope,
    services: &Services,
    edited: Option<&BTreeMap<String, Value>>,
) -> anyhow::Result<()> {
    let restarts = edited.is_some();
    let all_apps = clients.marathon.get::<StackApps>(&StackApps::path_of(&scope.stack)).await?.apps;
    let deployed = services.names(scope);
    let missing = scope.selected.iter().find(|name| !deployed.contains(*name));
    // Docker: it is enough that the project has containers, even of inactive profiles.
    if missing.is_none() && deployed.is_empty() && !all_apps.is_empty() {
        print::note(format_args!("{}: nothing to start; no deployed service is active", scope.stack));
        return Ok(());
    }
    ensure!(
        missing.is_none() && !deployed.is_empty(),
        "{} is not deployed; `tepui compose -p {} up -d` creates it",
        visible(missing.unwrap_or(&scope.stack)),
        scope.stack
    );
    for app in services.apps.iter().filter(|app| restarts && app.instances > 0) {
        Box::pin(stack::read::capacity::check_restart(clients, app)).await?;
    }

    if let Some(job) = services.jobs.iter().find(|job| is_created(job)) {
        ensure!(
            scope.has_files(),
            "{} has yet to run, and only the project's files tell when; run this command in their directory, without -p",
            visible(job_name(job))
        );
    }

    let mut launches = BTreeMap::new();
    let mut obstacles = BTreeMap::new();
    for app in &services.apps {
        if let Some(refusal) = refuse_start(app) {
            obstacles.insert(app.id.clone(), visible(&refusal));
        } else if let Some(launch) = launch_of(scope, app, edited) {
            launches.insert(app.id.as_str(), launch);
        }
    }

    let find = |outages: &Outages| {
        let blockers = services.apps.iter().filter_map(|app| {
            let required =
                if launches.contains_key(app.id.as_str()) { outages.find_required(app) } else { None };
            Some((app.id.clone(), outages.find_silent_instance(app).or(required)?))
        });
        blockers.collect()
    };
    let blocked = Box::pin(outages::find_blocked(&clients.master, &find)).await?;
    for (id, blocker) in &blocked {
        let (name, host) = (visible(id), &blocker.host);
        print::note(format_args!("{name}: its agent {host} is down; going on with the other services"));
        obstacles.insert(id.clone(), format!("{name}: {blocker}"));
    }

    // After a start, a blocked app runs as soon as its agent is back. A restart at that time would be a surprise.
    if restarts {
        launches.retain(|id, _| !blocked.contains_key(*id));
    }

    restart_with_owners(&mut launches, &services.apps);
    let starts = Starts { scope, services, launches, obstacles };
    let mut launched = Box::pin(starts.launch(clients, &all_apps)).await?;
    let mut jobs = services.jobs.clone();
    jobs.retain(|job| !launched.failed.contains(job_name(job)));
    change_schedules(clients, &jobs, false).await?;

    let watch = if restarts { CRASH_WATCH } else { Duration::ZERO };
    let outcome = Box::pin(check_outcome(clients, scope, services, &launched, watch)).await;
    launched.errors.extend(outcome.err());
    fail_with(launched.errors)?;
    for job in jobs.iter().filter(|job| scope.is_named(job_name(job))) {
        if Definition::of_job(job).is_scheduled_service() {
            let service = scope.name_of(job_name(job));
            let typed = if scope.has_files() { &service } else { job_name(job) };
            print::note(format_args!("{service}: to run it now, use `tepui job run {typed}`"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_scaled_to_zero_starts_with_the_count_in_the_files_or_by_name() {
        let app: App = client::view(&json!({"id": "/shop/db"}));
        let count = |scope: &Scope| scale_up(scope, &app).and_then(|change| change["instances"].as_u64());
        let mut scope = Scope::of_stack("shop");
        scope.counts.insert("db".to_owned(), json!(3));
        assert_eq!(count(&scope), Some(3));
        scope.counts.insert("db".to_owned(), json!(0));
        assert_eq!(count(&scope), None);
        scope.selected.push("db".to_owned());
        assert_eq!(count(&scope), Some(1));
    }

    #[test]
    fn start_awaits_a_service_whose_only_instances_are_being_launched() {
        let launch = |running: u32| {
            let app = json!({"id": "/shop/db", "instances": 2, "tasks": [{}], "tasksRunning": running});
            launch_of(&Scope::of_stack("shop"), &client::view(&app), None)
        };
        assert!(matches!([launch(0), launch(1)], [Some(Launch::Underway), None]));
    }

    #[test]
    fn only_a_crash_after_the_change_fails_the_start() {
        let mut app: App = client::view(&json!({
            "instances": 1, "lastTaskFailure": {"state": "TASK_FAILED", "timestamp": "2"},
        }));
        app.progress.has_exited = true;
        assert!(has_crashed(&app, "1", false) && !has_crashed(&app, "3", false));
        assert!(!has_crashed(&app, "1", true), "it restarts until its dependencies are ready");
        app.tasks = client::view(&json!([{"state": "TASK_RUNNING"}]));
        assert!(!has_crashed(&app, "1", false), "it has recovered");
        app.progress.failed = 1;
        assert!(has_crashed(&app, "1", true), "it isn't restarted");
    }

    #[test]
    fn apps_come_after_their_selected_dependencies() {
        let apps: Vec<WithJson<App>> = client::view(&json!([
            {"id": "/api", "dependencies": ["/db", "/unselected"]},
            {"id": "/cache"},
            {"id": "/db"},
            {"id": "/web", "dependencies": ["/api", "/db"]},
        ]));
        let ids = |tier: Vec<&WithJson<App>>| tier.iter().map(|app| app.id.as_str()).collect::<String>();
        assert_eq!(tiers(&apps).into_iter().map(ids).collect::<Vec<_>>(), ["/cache/db", "/api", "/web"]);
    }
}
