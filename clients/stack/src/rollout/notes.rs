//! What a command says while it waits for apps. Failures are mentioned at once, and a wait once it is unusual.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::PathId;
use client::text::visible;
use client::{App, Marathon, decoration};

use crate::logic::health::outages::Absence;
use crate::logic::health::status;
use crate::logic::health::target::Target;
use crate::progress;
use crate::read::failed_output;
use crate::read::outages::{self, Unconfirmed};
use crate::read::pulls::Pulls;

/// How long it normally takes to replace an app's instances, to start a program, and to get an offer.
const USUAL_ROLLOUT: Duration = Duration::from_secs(20);
const USUAL_START: Duration = Duration::from_secs(10);
const USUAL_OFFER: Duration = Duration::from_secs(1);
/// Failed apps whose output is shown. Further ones mostly have the same cause.
const MAX_OUTPUTS: usize = 5;

/// The maps are by app and kind of message.
#[derive(Default)]
pub(super) struct Notes {
    printed: BTreeMap<(String, &'static str), String>,
    waiting_since: BTreeMap<(String, &'static str), Instant>,
}

impl Notes {
    /// Prints `text` unless it repeats the previous message of this kind about the app.
    pub fn print(&mut self, app: &str, kind: &'static str, text: String) {
        let last = self.printed.entry((app.to_owned(), kind)).or_default();
        if *last != text {
            progress::note(format_args!("{app}: {}", visible(&text)));
            *last = text;
        }
    }

    /// Prints a wait that has lasted longer than `usual`. `None` ends it.
    fn print_wait(&mut self, app: &str, kind: &'static str, usual: Duration, text: Option<String>) {
        let key = (app.to_owned(), kind);
        let Some(text) = text else {
            self.waiting_since.remove(&key);
            return;
        };

        if self.waiting_since.entry(key).or_insert_with(Instant::now).elapsed() > usual {
            self.print(app, kind, text);
        }
    }

    /// Prints what is new about a pending app.
    pub fn print_progress(&mut self, app: &App, target: &Target) {
        if app.progress.rolled_back.is_none() {
            self.print_wait(&app.id, "progress", USUAL_ROLLOUT, Some(status::progress(app)));
        }
        let check = status::failed_check(app).map(|cause| format!("waits for its health check: {cause}"));
        self.print_wait(&app.id, "check", USUAL_START, check);
        let port = app.progress.awaited_port.as_ref().map(|cause| describe_port_wait(app, cause));
        self.print_wait(&app.id, "port", USUAL_START, port);

        if let Some(lost) = app.tasks.iter().find(|task| task.state == "TASK_UNREACHABLE") {
            self.print(&app.id, "agent", format!("its agent {} is unreachable", lost.host));
        }
        if app.progress.rolled_back.is_some() {
            self.print(&app.id, "rollback", "rolling back; the other services keep their changes".to_owned());
        }

        let watch = Duration::from_millis(app.progress.watch_millis);
        let is_watched = watch > Duration::from_secs(1)
            && app.new_instances().all(|task| task.is_healthy() != Some(false));
        if is_watched && !self.printed.contains_key(&(app.id.clone(), "watch")) {
            let text = format!("watching the new instances for {:.0} s", watch.as_secs_f64());
            self.print(&app.id, "watch", text);
        }

        if let Some(failure) = status::counted_failure(app, &target.since) {
            let text = if failure.is_pull() {
                format!("a new instance can't start on {}: {}", failure.host, failure.message)
            } else {
                format!("an instance failed: {failure}")
            };
            self.print(&app.id, "failure", text);
            if target.is_early && app.progress.rolled_back.is_none() {
                self.print(&app.id, "early", "restarts until its dependencies are ready".to_owned());
            }
        }
    }

    /// Names the agents that can't confirm that instances of these apps have stopped.
    pub async fn explain_stop(&mut self, marathon: &Marathon, apps: &[&str]) -> Option<()> {
        let master = decoration(marathon.registration(None).await)?.master;
        let unconfirmed = decoration(Box::pin(Unconfirmed::fetch(marathon, &master)).await)?;

        for app in apps {
            // Nothing waits for a lost agent.
            if let Some(holder) = unconfirmed.holders(app).find(|holder| holder.absence == Absence::Silent) {
                self.print(app, "agent", format!("waits, because {holder}"));
            }
        }
        Some(())
    }

    /// Prints why instances are missing: an image pull, or Marathon's reason for its wait.
    pub async fn explain(&mut self, marathon: &Marathon, pulls: &Pulls, app: &App) {
        let id = &app.id;
        let mut reason = None;
        if app.lacks_instances() {
            let details = decoration(marathon.details(&PathId::new(id)).await).unwrap_or_default();
            let pull = match details.pull {
                Some(summary) => Some(summary.rounded().to_string()),
                None => pulls.of(marathon, app).await,
            };

            let waits = details.apps.iter().any(|row| row.waiting > 0 && row.state != "delayed");
            if let Some(pull) = pull {
                self.print(id, "pull", pull);
            } else if waits && let Some(why) = details.explanation {
                reason = Some(format!("{}; `tepui app explain {id}` says more", why.headline));
            }
        }
        self.print_wait(id, "reason", USUAL_OFFER, reason);
    }
}

/// Says what a new instance waits for, for how long, and whether another one serves meanwhile.
fn describe_port_wait(app: &App, cause: &str) -> String {
    let progress = &app.progress;
    let is_served =
        app.tasks.iter().any(|task| task.is_running() && !progress.awaiting_ports.contains(&task.id));
    let outage = if is_served { "" } else { "; the service is down meanwhile" };
    format!("waits up to {} s for its new instance: {cause}{outage}", progress.port_timeout_seconds)
}

/// Prints the output of a failed app, and adds its message to `errors`.
pub(crate) async fn report_failure(
    marathon: &Marathon,
    app: &App,
    target: &Target,
    why: &str,
    errors: &mut BTreeMap<String, String>,
) {
    // Such an app has no output to show, and Marathon knows only that no offer fits.
    if app.progress.state == "waiting"
        && let Some(outages) = decoration(Box::pin(outages::fetch_for_wait(marathon, true)).await)
        && let Some(blocker) = outages.find_required(app)
    {
        errors.insert(app.id.clone(), format!("{}: {blocker}", visible(&app.id)));
        return;
    }

    let mut why = why.to_owned();
    if errors.len() < MAX_OUTPUTS {
        Box::pin(failed_output::report_failed(marathon, app, &target.since)).await;
    }
    if app.progress.state == "waiting"
        && let Some(details) = decoration(marathon.details(&PathId::new(&app.id)).await)
        && let Some(explanation) = details.explanation
    {
        why = format!("{why} ({})", explanation.headline);
    }

    errors.insert(app.id.clone(), describe_failure(app, &why));
}

fn describe_failure(app: &App, why: &str) -> String {
    let id = &app.id;
    // Only an instance that hasn't opened its ports fails while it runs.
    let is_port_failure =
        app.last_task_failure.as_ref().is_some_and(|failure| failure.state == "TASK_RUNNING");
    let lacks_port = app.progress.is_port_overdue || (is_port_failure && app.progress.rolled_back.is_some());
    let remedy =
        if lacks_port { ". To close a port on purpose, remove it or its route from the service" } else { "" };
    visible(&format!("{id}: {why}; see `tepui app logs {id}` and `tepui app explain {id}`{remedy}"))
}
