//! The status badge of an app. Marathon provides the sentence that explains it.

use client::delegated::RequestError;
use http::StatusCode;
use model::overview::{AppRow, Apps};

use super::app_problems::REQUESTS_FAILING;
use super::link;
use crate::amounts::count;
use crate::parts::{Look, Status, Ticks};
use crate::session::PageRequest;
use crate::time;

/// Requests the state of apps from Marathon.
pub async fn read(request: &PageRequest, parameters: &[(&str, &str)]) -> Result<Apps, RequestError> {
    let path = link("/overview/apps", parameters);
    request.marathon()?.get(&path).await.map_err(|why| match why {
        RequestError::Refused(StatusCode::NOT_FOUND, _) => {
            let why = "This Marathon has no app overview. The console needs tepui's Marathon.";
            RequestError::Refused(StatusCode::NOT_IMPLEMENTED, why.to_owned())
        }
        why => why,
    })
}

pub fn status(app: &AppRow, now: f64) -> Status {
    let status = match app.state.as_str() {
        "unhealthy" => Status::new(Look::Bad, format!("{} unhealthy", count(app.unhealthy))),
        "failed" => Status::new(Look::Bad, "Failed"),
        "finished" => Status::new(Look::Off, "Finished"),
        "crashing" => Status::new(Look::Bad, "Crash loop"),
        "delayed" if app.is_crash_looping => Status::new(Look::Bad, "Crash loop"),
        "delayed" => Status::new(Look::Warn, "Delayed after failures"),
        "waiting" => Status::new(Look::Wait, format!("Waiting, {}", time::words(now - app.since))),
        "deploying" => Status::new(Look::Run, "Deploying"),
        "stopping" => Status::new(Look::Run, "Stopping"),
        "starting" => Status::new(Look::Run, "Starting"),
        "suspended" => Status::new(Look::Off, "Suspended"),
        REQUESTS_FAILING => Status::new(Look::Bad, "Requests failing"),
        "healthy" => Status::new(Look::Ok, "Healthy"),
        "running" => Status::new(Look::Ok, "Running"),
        _ => Status::new(Look::Unknown, "Unknown"),
    };
    if app.is_outage() { Status { look: Look::Bad, ..status } } else { status }
}

/// The instances of an app, one tick each.
pub fn ticks(app: &AppRow) -> Ticks {
    let launched = app.running + app.staged;
    let healthy = app.running.saturating_sub(app.unhealthy);
    Ticks::new(healthy, app.staged, app.unhealthy, app.instances.saturating_sub(launched))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn app_problems_are_described_with_counts() {
        let state = |app: Value| status(&serde_json::from_value(app).unwrap(), 1000.0);
        let unhealthy = state(json!({"state": "unhealthy", "unhealthy": 1, "running": 3}));
        assert_eq!((unhealthy.look, unhealthy.text.as_str()), (Look::Bad, "1 unhealthy"));
        let waits = state(json!({"state": "waiting", "running": 2, "instances": 3, "since": 580.0}));
        assert_eq!((waits.look, waits.text.as_str()), (Look::Wait, "Waiting, 7 minutes"));
        for name in ["delayed", "waiting"] {
            assert_eq!(state(json!({"state": name, "instances": 4, "waiting": 4})).look, Look::Bad);
        }
        for name in ["crashing", "delayed"] {
            let looping = state(json!({"state": name, "is_crash_looping": true, "running": 1}));
            assert_eq!((looping.look, looping.text.as_str()), (Look::Bad, "Crash loop"));
        }
        assert_eq!(state(json!({"state": "starting", "instances": 4})).look, Look::Run);
        assert_eq!(state(json!({"state": "of a later version"})).look, Look::Unknown);
    }
}
