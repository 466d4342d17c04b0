//! Says whether an app works. Deploys, releases, `tepui app` and `tepui migrate` differ only in what they demand, and in
//! the evidence that they collect.

use client::{App, StackStatus};

use super::requests::Requests;
use super::status::failed_check;

/// Each text is a clause about the app, such as `it is unhealthy`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    Working,
    /// It doesn't work yet, but may without another change.
    Pending(String),
    Failed(String),
    /// Nothing speaks against it, but a read has failed.
    Unknown(String),
}

/// What counts as working. Each demand includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Demand {
    /// Its instances run, or have finished with success.
    Started,
    /// They pass their health checks, and have opened their predecessors' ports.
    Healthy,
    /// Its deployment has ended, it has outlasted its last crash, a server hasn't exited, and no hook has failed.
    Settled,
}

/// What is known about an app besides its status. What wasn't asked for doesn't count against it.
#[derive(Debug)]
pub struct Evidence {
    running: u64,
    healthy: u64,
    /// The routes whose port is closed, or why that couldn't be read.
    pub closed_routes: Result<Vec<String>, String>,
    pub requests: Requests,
}

impl Evidence {
    /// Counts the instances of the current definition.
    pub fn new(app: &App) -> Evidence {
        let running: Vec<_> = app.new_instances().filter(|task| task.is_running()).collect();
        let healthy = running.iter().filter(|task| task.is_healthy() == Some(true)).count();
        Evidence { running: running.len() as u64, healthy: healthy as u64, ..Evidence::from_totals(app) }
    }

    /// Counts all instances, which is right once a deployment has ended. Marathon 1.x: scaling gives instances of the
    /// same definition another version, so the current ones can't be recognised.
    pub fn from_totals(app: &App) -> Evidence {
        Evidence {
            running: app.tasks_running,
            healthy: app.tasks_healthy,
            closed_routes: Ok(Vec::new()),
            requests: Requests::Unremarkable,
        }
    }
}

/// Removes from each app the deployments that go on only for other apps. An empty token means that Marathon doesn't tell.
pub fn without_finished_deployments(mut status: StackStatus) -> StackStatus {
    let StackStatus { apps, unfinished, token } = &mut status;
    for app in apps.iter_mut().filter(|app| !token.is_empty() && !unfinished.contains(&app.id)) {
        app.deployments.clear();
    }
    status
}

pub fn judge(app: &App, demand: Demand, evidence: &Evidence) -> Verdict {
    let progress = &app.progress;
    if progress.failed > 0 {
        return Verdict::Failed(format!("it has failed, and isn't restarted: {}", progress.exit_message));
    }
    if demand == Demand::Settled && progress.is_server && progress.finished > 0 {
        return Verdict::Failed("it has exited with 0, so nothing serves its ports".to_owned());
    }
    if demand == Demand::Settled
        && let Some(why) = super::post_start::failure(app)
    {
        return Verdict::Failed(why);
    }
    if let Some(shortfall) = find_shortfall(app, demand, evidence) {
        return find_overdue(app).map_or(Verdict::Pending(shortfall), Verdict::Failed);
    }

    if let Requests::Failing { cause, .. } = &evidence.requests {
        return Verdict::Failed(format!("{cause}; see `tepui app explain {}`", app.id));
    }
    match (&evidence.closed_routes, &evidence.requests) {
        (Ok(closed), _) if !closed.is_empty() => Verdict::Failed(closed.join("; ")),
        (Err(why), _) => Verdict::Unknown(format!("the state of its routes is unknown: {why}")),
        (_, Requests::Unknown(why)) => Verdict::Unknown(format!("its requests are unknown: {why}")),
        (_, Requests::Suspect(cause)) => {
            Verdict::Pending(format!("{cause}, and no request has shown since that it works"))
        }
        _ => Verdict::Working,
    }
}

/// The first part of the demand that the instances don't meet.
fn find_shortfall(app: &App, demand: Demand, evidence: &Evidence) -> Option<String> {
    let progress = &app.progress;
    let wanted = app.instances.saturating_sub(progress.finished);
    if evidence.running < wanted {
        return Some(format!("only {} of {wanted} instances run", evidence.running));
    }

    if demand >= Demand::Healthy {
        if !app.health_checks.is_empty() && evidence.healthy < wanted {
            return Some(format!("only {} of {wanted} instances are healthy", evidence.healthy));
        }
        if let Some(cause) = &progress.awaited_port {
            return Some(cause.clone());
        }
    }

    if demand == Demand::Settled {
        if !app.deployments.is_empty() {
            return Some("its deployment hasn't ended".to_owned());
        }
        let has_crashed =
            app.last_task_failure.as_ref().is_some_and(|failure| app.is_current(&failure.version));
        if has_crashed && progress.watch_millis > 0 {
            return Some("it has only just started again after a failure".to_owned());
        }
    }
    None
}

/// The port or health check whose time is up.
fn find_overdue(app: &App) -> Option<String> {
    let progress = &app.progress;
    if let Some(cause) = &progress.awaited_port
        && progress.is_port_overdue
    {
        return Some(format!("its new instance gets no requests: {cause}"));
    }
    if progress.is_unhealthy {
        return Some(format!("it is unhealthy: {}", failed_check(app).unwrap_or("its health check fails")));
    }
    None
}

#[cfg(test)]
mod tests {
    use client::AppProgress;
    use serde_json::{Value, json};

    use super::*;

    fn app(field: &str, value: Value) -> App {
        let mut app = json!({"instances": 1, "tasks": [{"state": "TASK_RUNNING"}]});
        app[field] = value;
        client::view(&app)
    }

    fn kind(verdict: &Verdict) -> &'static str {
        match verdict {
            Verdict::Working => "working",
            Verdict::Pending(_) => "pending",
            Verdict::Failed(_) => "failed",
            Verdict::Unknown(_) => "unknown",
        }
    }

    #[test]
    fn each_demand_adds_its_conditions() {
        for (field, value, expected) in [
            ("id", json!("/web"), "working working working"),
            ("instances", json!(2), "pending pending pending"),
            ("versionInfo", json!({"lastConfigChangeAt": "2"}), "pending pending pending"),
            ("healthChecks", json!([{}]), "working pending pending"),
            ("deployments", json!([{"id": "d"}]), "working working pending"),
            (
                "progress",
                json!(AppProgress { awaited_port: Some("80".into()), ..AppProgress::default() }),
                "working pending pending",
            ),
            (
                "progress",
                json!(AppProgress {
                    awaited_port: Some("80".into()),
                    is_port_overdue: true,
                    ..AppProgress::default()
                }),
                "working failed failed",
            ),
            (
                "progress",
                json!(AppProgress { finished: 1, ..AppProgress::default() }),
                "working working working",
            ),
            (
                "progress",
                json!(AppProgress { finished: 1, is_server: true, ..AppProgress::default() }),
                "working working failed",
            ),
            ("progress", json!(AppProgress { failed: 1, ..AppProgress::default() }), "failed failed failed"),
        ] {
            let app = app(field, value.clone());
            let kinds = [Demand::Started, Demand::Healthy, Demand::Settled]
                .map(|demand| kind(&judge(&app, demand, &Evidence::new(&app))));
            assert_eq!(kinds.join(" "), expected, "{field}: {value}");
        }
    }

    #[test]
    fn a_failed_read_is_unknown_and_hides_no_failure() {
        let app = app("id", json!("/web"));
        for (closed_routes, requests, expected) in [
            (Ok(Vec::new()), Requests::Unknown("503".to_owned()), "unknown"),
            (Err("503".to_owned()), Requests::Unremarkable, "unknown"),
            (Ok(vec!["closed".to_owned()]), Requests::Unknown("503".to_owned()), "failed"),
            (Ok(Vec::new()), Requests::Suspect("it fails".to_owned()), "pending"),
        ] {
            let evidence = Evidence { closed_routes, requests, ..Evidence::new(&app) };
            assert_eq!(kind(&judge(&app, Demand::Settled, &evidence)), expected, "{evidence:?}");
        }
    }
}
