//! Waits until Marathon has finished a deployment, and prints its progress.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use api::PathId;
use api::definition::Definition;
use client::{Accepted, App, Deployment, Marathon, Master, Outage, Queue, decoration};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use command_line::print::{self, visible};
use serde_json::json;
use stack::logic::health::requests::Trigger;
use stack::logic::health::status;
use stack::logic::health::verdict::{Demand, Evidence, Verdict, judge};
use stack::progress::{warn, warn_if_unknown};
use stack::read::evidence::{may_serve_routes, watch_requests};
use stack::read::failed_output;
use stack::read::outages::Unconfirmed;
use stack::read::pulls::Pulls;
use stack::read::reachability::{PORT_WAIT, Reachability};
use stack::rollout::stuck::StuckApps;
use tokio::time::Instant;

use super::offers;

model::flags! {
    /// Flags of the commands that start a deployment.
    pub struct ChangeFlags {
        /// Wait for the deployment to finish, and show its progress. --no-wait returns at once.
        wait: bool = "true",
        /// Stop waiting after this time, with exit code 1. The deployment continues.
        timeout: Option<Duration>,
        /// Override a deployment of the app that is in progress.
        force: bool,
        /// Print the resulting apps as JSON; with --no-wait, the deployment.
        json: bool,
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Apps whose progress is read per poll interval, on average. Each takes up to three requests, so a deployment of any
/// size stays well below the default `--restricted_rate_limit`.
const APPS_PER_POLL: usize = 5;
/// Wait before the result is read for apps without health checks, whose instances count as soon as they run. A broken
/// program usually fails within this time.
const UNCHECKED_APP_DELAY: Duration = Duration::from_millis(500);
/// Failing health checks are reported only after this time, because many programs need it to start.
const CHECK_REPORT_DELAY: Duration = Duration::from_secs(5);
/// Delay before Marathon is asked why an app waits. By then offers have arrived, and Marathon has read the quotas.
const OFFER_DELAY: Duration = Duration::from_secs(3);

/// Options of a change: force it, wait for it, print JSON.
#[derive(Clone, Copy, Debug)]
pub struct ChangeOptions {
    wait: bool,
    timeout: Option<Duration>,
    force: bool,
    pub json: bool,
}

impl ChangeOptions {
    pub fn read(flags: &Flags) -> Result<ChangeOptions, CommandError> {
        let change_flags: ChangeFlags = flags.typed();
        Ok(ChangeOptions {
            wait: change_flags.wait.get()?,
            timeout: change_flags.timeout.get()?,
            force: change_flags.force.get()?,
            json: change_flags.json.get()?,
        })
    }

    /// The query string for the request that makes the change, with its `?`; empty without `--force`.
    pub fn query(&self) -> &'static str {
        if self.force { "?force=true" } else { "" }
    }
}

/// A change that Marathon has accepted.
#[derive(Debug)]
pub struct Change {
    deployment: String,
    /// Time of the change, in Marathon's format.
    version: String,
    /// It changes no definition, so there may be none to roll back to.
    is_restart: bool,
}

impl Change {
    pub fn of(accepted: Accepted) -> Change {
        Change { deployment: accepted.deployment_id, version: accepted.version, is_restart: false }
    }

    pub fn of_restart(accepted: Accepted) -> Change {
        Change { is_restart: true, ..Change::of(accepted) }
    }

    /// Waits for the deployment to finish. Returns false at once if the user doesn't want to wait.
    pub async fn finish(&self, marathon: &Marathon, options: ChangeOptions) -> anyhow::Result<bool> {
        if !options.wait {
            let json = json!({"deploymentId": self.deployment, "version": self.version});
            let text = format!("deployment {} has begun", visible(&self.deployment));
            print::result(options.json, &json, &text)?;
            return Ok(false);
        }
        let mut notes = PrintedNotes { began: Instant::now(), last: BTreeMap::new() };
        let completion = self.wait_for_end(marathon, &mut notes);
        let Some(limit) = options.timeout else { return completion.await.map(|()| true) };
        let advice = if self.is_restart { "" } else { ", and `tepui app rollback APP` undoes the change" };
        match tokio::time::timeout(limit, completion).await {
            Ok(result) => result.map(|()| true),
            Err(_) => bail!(
                "the change is not finished after {limit:?} and continues{}; `tepui app explain APP` says \
                 what an app waits for{advice}",
                notes.problems()
            ),
        }
    }

    /// Waits for the deployment to finish, and prints the state of the apps.
    pub async fn finish_apps(
        &self,
        marathon: &Marathon,
        options: ChangeOptions,
        apps: &[PathId],
    ) -> anyhow::Result<()> {
        let has_ended = self.finish(marathon, options).await?;
        if has_ended { self.report(marathon, options, apps).await } else { Ok(()) }
    }

    /// Prints the state of the apps after the change. Fails if an app isn't as the change defined it.
    pub async fn report(
        &self,
        marathon: &Marathon,
        options: ChangeOptions,
        apps: &[PathId],
    ) -> anyhow::Result<()> {
        let mut found = Vec::new();
        let mut has_waited = false;
        for id in apps {
            let mut app = marathon.find_app(id).await?;
            if !has_waited && app.as_deref().is_some_and(status::runs_unchecked) {
                has_waited = true;
                tokio::time::sleep(UNCHECKED_APP_DELAY).await;
                app = marathon.find_app(id).await?;
            }
            found.push(app);
        }

        let mut master = None;
        if found.iter().flatten().any(|app| may_serve_routes(app)) {
            match Box::pin(marathon.registration(None)).await {
                Ok(registration) => master = Some(registration.master),
                Err(error) => warn(format_args!("the state of the routes is unknown: {error}")),
            }
        }

        let deadline = Instant::now() + PORT_WAIT;
        let mut problems = Vec::new();
        for (id, app) in apps.iter().zip(&found) {
            if let Some(app) = app.as_ref().filter(|app| app.instances == 0)
                && let Err(error) = Box::pin(check_stop(marathon, &Definition::of_app(&app.json))).await
            {
                problems.push(format!("{error:#}"));
                continue;
            }

            match (status::outcome(app.as_deref(), &self.version), app) {
                (Ok(outcome), Some(app)) if !options.json => {
                    print::line(&format!("{id}: {}", visible(&outcome)))?;
                    Box::pin(print_addresses(marathon, master.as_ref(), app, deadline)).await?;
                }
                (Ok(_), _) => {}
                (Err(why), _) => {
                    problems.push(format!("{id}: {why}"));
                    if let Some(app) = app {
                        problems.extend(Box::pin(self.explain_failure(marathon, id, app)).await);
                    }
                }
            }
        }

        if let Some(master) = &master
            && problems.is_empty()
        {
            let running: Vec<&App> = found.iter().flatten().map(|app| &app.typed).collect();
            Box::pin(self.check_requests(master, &running)).await;
        }

        if options.json {
            let definitions: Vec<_> = found.iter().flatten().map(|app| &app.json).collect();
            print::json(&json!({ "apps": definitions }))?;
        }
        if !problems.is_empty() {
            bail!("{}", problems.join("\n"));
        }
        Ok(())
    }

    /// Prints the output of a failed instance. Returns Marathon's explanation if instances are missing without a failure.
    async fn explain_failure(&self, marathon: &Marathon, id: &PathId, app: &App) -> Option<String> {
        failed_output::report_failed(marathon, app, &self.version).await;
        if app.tasks_running >= app.instances || app.failure_since(&self.version).is_some() {
            return None;
        }

        let explained = decoration(marathon.details(id).await)?.explanation?;
        Some(format!("{id}: {}; see `tepui app explain {id}`", explained.headline))
    }

    /// Warns if requests fail at an app whose instances the change has replaced.
    async fn check_requests(&self, master: &Master, apps: &[&App]) {
        let replaced = apps.iter().filter(|app| app.is_current(&self.version));
        let watched: Vec<_> = replaced.map(|&app| (app, Trigger::Requests)).collect();

        for ((app, _), requests) in watched.iter().zip(watch_requests(master, &watched).await) {
            let mut evidence = Evidence::from_totals(app);
            evidence.requests = requests;
            if let Verdict::Failed(why) | Verdict::Unknown(why) = judge(app, Demand::Started, &evidence) {
                warn(format_args!("{}: {why}", app.id));
            }
        }
    }

    /// Polls and prints progress until the deployment is over. Fails early if an app is stuck.
    async fn wait_for_end(&self, marathon: &Marathon, notes: &mut PrintedNotes) -> anyhow::Result<()> {
        let pulls = Pulls::default();
        let mut stuck =
            if self.is_restart { StuckApps::without_rollback_advice() } else { StuckApps::default() };
        let mut outage = Outage::default();

        loop {
            if let Some(progress) = outage.tolerate(self.print_progress(marathon, &pulls, notes).await)? {
                let Some(apps) = progress else { return Ok(()) };
                // Waits longer between rounds the more apps there are, to stay below Marathon's rate limit.
                let idle_polls = apps.len() / APPS_PER_POLL;
                for (id, app) in apps {
                    stuck.check(marathon, &id, &app, &self.version).await?;
                }

                for _ in 0..idle_polls {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    // After an error or the deployment's end, stop idling: the outer loop handles both.
                    let deployments: Vec<Deployment> =
                        decoration(marathon.get("/v2/deployments").await).unwrap_or_default();
                    if deployments.iter().all(|deployment| deployment.id != self.deployment) {
                        break;
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Prints the progress since the last call. Returns the apps that are being changed; none if the deployment is
    /// over.
    async fn print_progress(
        &self,
        marathon: &Marathon,
        pulls: &Pulls,
        notes: &mut PrintedNotes,
    ) -> anyhow::Result<Option<Vec<(PathId, App)>>> {
        let deployments: Vec<Deployment> = marathon.get("/v2/deployments").await?;
        let Some(deployment) = deployments.iter().find(|deployment| deployment.id == self.deployment) else {
            return Ok(None);
        };

        let problem = marathon.problem().await;
        let mut apps = Vec::new();
        let mut waiting_apps = Vec::new();
        for action in &deployment.current_actions {
            let Some(id) = action.app.as_deref().or(action.pod.as_deref()).map(PathId::new) else { continue };
            let Some(app) = marathon.find_app(&id).await? else {
                notes.print_new(NoteKind::Progress, &id, "stopping its instances".to_owned());
                continue;
            };

            notes.print_new(NoteKind::Progress, &id, status::progress(&app));
            if let Some(problem) = &problem {
                notes.print_new(NoteKind::Reason, &id, problem.clone());
                continue;
            }

            let awaited_pull = if app.old_count() > 0 {
                decoration(marathon.details(&id).await).and_then(|details| details.pull)
            } else {
                None
            };
            let pull = match &awaited_pull {
                Some(summary) => Some(summary.clone().rounded().to_string()),
                None => pulls.of(marathon, &app).await,
            };
            if let Some(pull) = pull {
                notes.print_new(NoteKind::Pull, &id, pull);
            }

            if let Some(failure) = app.failure_since(&self.version) {
                let text = if failure.is_pull() {
                    format!("a new instance can't start on {}: {}", failure.host, failure.message)
                } else {
                    format!("an instance failed: {failure}")
                };
                notes.print_new(NoteKind::Failure, &id, text);
            }
            if let Some(cause) = status::failed_check(&app)
                && notes.began.elapsed() > CHECK_REPORT_DELAY
            {
                notes.print_new(NoteKind::Check, &id, format!("waits for its health check: {cause}"));
            }

            // New instances may fit only once the old ones are gone.
            if app.lacks_instances() && awaited_pull.is_none() {
                waiting_apps.push(id.clone());
            }
            apps.push((id, app.typed));
        }

        if !waiting_apps.is_empty() {
            print_wait_reasons(marathon, waiting_apps, notes).await?;
        }

        Ok(Some(apps))
    }
}

/// Fails if an app that was scaled to 0 may still write to its data. The user may have no access to the master.
async fn check_stop(marathon: &Marathon, app: &Definition) -> anyhow::Result<()> {
    let read = async { Unconfirmed::fetch(marathon, &marathon.registration(None).await?.master).await };
    let unconfirmed = warn_if_unknown("the instances on unreachable agents", Box::pin(read).await);
    unconfirmed.unwrap_or_default().check_stop(app)
}

/// Prints where an app is reached, after waiting until `deadline` for the ports of its routes.
async fn print_addresses(
    marathon: &Marathon,
    master: Option<&Master>,
    app: &App,
    deadline: Instant,
) -> std::io::Result<()> {
    if app.instances == 0 {
        return Ok(());
    }

    let found = if let Some(master) = master {
        let mut routes = Reachability::of_routes(marathon, master, &app.id, deadline).await;
        routes.ask_gateway(master, app).await;
        routes
    } else {
        Reachability::fetch(marathon, &app.id).await
    };
    for address in found.addresses() {
        print::line(&format!("{}: {}", app.id, visible(&address)))?;
    }
    Ok(())
}

/// Prints why the missing instances of these apps have not been launched.
async fn print_wait_reasons(
    marathon: &Marathon,
    waiting_apps: Vec<PathId>,
    notes: &mut PrintedNotes,
) -> anyhow::Result<()> {
    // The request doesn't embed the unused offers, because a large cluster has many.
    let queue: Queue = marathon.get("/v2/queue").await?;
    for id in waiting_apps {
        let queued = offers::queued(&queue, &id).map(|entry| &entry.typed);
        // Offers don't show that an instance waits for its quota, or for the agent with its volumes.
        let details = if queued.is_some() && notes.began.elapsed() > OFFER_DELAY {
            decoration(marathon.details(&id).await).unwrap_or_default()
        } else {
            Default::default()
        };

        let why = match details.explanation {
            Some(explanation) if details.waits_for_quota_or_volumes => Some(explanation.headline),
            _ => queued.and_then(offers::summary),
        };

        if let Some(why) = why {
            let text = format!("{why}; `tepui app explain {id}` says more");
            notes.print_new(NoteKind::Reason, &id, text);
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum NoteKind {
    Progress,
    Pull,
    Failure,
    Check,
    Reason,
}

/// The last message of each kind about each app, so that only new ones are printed.
#[derive(Debug)]
struct PrintedNotes {
    began: Instant,
    last: BTreeMap<(NoteKind, PathId), String>,
}

impl PrintedNotes {
    /// The latest failure, check and reason notes, each preceded by `; ` so that they can be appended to a message.
    fn problems(&self) -> String {
        let problems = self.last.iter().filter(|((kind, _), _)| *kind >= NoteKind::Failure);
        problems.map(|((_, app), text)| format!("; {app}: {}", visible(text))).collect()
    }

    /// Prints `text` unless it repeats the previous note of this kind about the app.
    fn print_new(&mut self, kind: NoteKind, app: &PathId, text: String) {
        let last = self.last.entry((kind, app.clone())).or_default();
        if *last != text {
            print::note(format_args!("{app}: {}", visible(&text)));
            *last = text;
        }
    }
}
