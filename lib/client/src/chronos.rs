//! Client for Chronos' HTTP API.

use std::time::Duration;

use api::JobName;
use api::responses::History;
use api::{ErrorBody, ErrorCode};
use http::{Method, StatusCode};
use http_client::HttpResponse;
use serde_json::Value;

use super::scheduler::{Info, Rejected, SchedulerClient, is_rejection};
use super::{Diff, Masters, Outage, Registration, Response, WithJson, escape, needs_credentials, parse};
use crate::error::{Error, Result, error_code};
use crate::text::visible;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Minimum time between two polls of this process, however many jobs it follows. It keeps a large stack below the default
/// `--restricted_rate_limit`.
const POLL_SPACING: Duration = Duration::from_millis(20);
static POLL_TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[derive(Debug)]
pub struct Chronos(pub SchedulerClient);

impl Chronos {
    /// Sends a request for a path below `/v1/scheduler`. An error response is an error.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<HttpResponse> {
        successful(self.0.send(method, &format!("/v1/scheduler{path}"), body).await?)
    }

    pub async fn get<T: Response>(&self, path: &str) -> Result<T> {
        self.0.parse(&self.send(Method::GET, path, None).await?)
    }

    /// The changes that sending a job would make, or the reasons why it would be refused. Only for tepui's Chronos:
    /// another one would apply them.
    pub async fn dry_run(&self, job: &Value) -> Result<Result<Diff, Vec<Rejected>>> {
        let response = self.0.send(Method::POST, "/v1/scheduler/iso8601?dryRun=true", Some(job)).await?;
        if is_rejection(response.status) {
            return Ok(Err(Rejected::all(&response, refusal(&response))));
        }
        self.0.parse(&successful(response)?).map(Ok)
    }

    /// Fails unless this is tepui's Chronos, which alone has `/info`.
    pub async fn require_dry_runs(&self) -> Result<()> {
        match self.get::<Info>("/info").await {
            Err(why) if why.is_unsupported() => Err(Error::NoDryRuns(why.into())),
            info => info.map(drop),
        }
    }

    pub async fn history(&self, job: &JobName) -> Result<WithJson<History>> {
        self.get(&format!("/job/history/{}", escape(job.as_str()))).await
    }

    /// Polls the history of a job until `find` returns a value. Fails if the job is deleted, or requests keep failing.
    pub async fn follow<T>(&self, job: &JobName, mut find: impl FnMut(&History) -> Option<T>) -> Result<T> {
        let mut outage = Outage::default();
        let began = tokio::time::Instant::now();
        loop {
            let history = match self.history(job).await {
                Err(error @ Error::Refused { code: Some(ErrorCode::JobNotFound), .. }) => return Err(error),
                result => outage.tolerate(result)?,
            };
            if let Some(value) = history.and_then(|history| find(&history)) {
                return Ok(value);
            }
            // The interval grows with the time waited, so that a short run is noticed quickly.
            tokio::time::sleep(POLL_INTERVAL.min(began.elapsed() / 10)).await;
            // Sleeping under the lock spaces out the polls of all jobs that this process follows.
            let _turn = POLL_TURN.lock().await;
            tokio::time::sleep(POLL_SPACING).await;
        }
    }

    /// Chronos' registration as a framework. `masters` overrides those that Chronos reports.
    pub async fn registration(&self, masters: Option<Masters>) -> Result<Registration> {
        let info: Info = self.get("/info").await?;
        self.0.registration(info.framework_id, &info.master, masters).await
    }

    pub async fn problem(&self) -> Option<String> {
        self.0.problem().await
    }
}

fn successful(response: HttpResponse) -> Result<HttpResponse> {
    if response.status.is_success() {
        Ok(response)
    } else {
        Err(Error::refused(&response, refusal(&response)))
    }
}

/// The message for users about an error response.
fn refusal(response: &HttpResponse) -> String {
    let HttpResponse { status, body, .. } = response;
    if *status == StatusCode::UNAUTHORIZED {
        return needs_credentials("Chronos");
    }
    let error: ErrorBody = parse(body).unwrap_or_default();
    match error.message.as_str() {
        "" => format!("{status} {}", visible(String::from_utf8_lossy(body).trim())),
        message if error_code(response) == Some(ErrorCode::JobNotFound) => {
            format!("{}; `tepui job list` shows all", visible(message))
        }
        message => visible(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_give_the_cause_and_remedy() {
        let refusal = |status, body: &'static [u8]| {
            let from = "chronos:4400".parse().unwrap();
            refusal(&HttpResponse { status, headers: Default::default(), body: body.into(), from })
        };
        let body = br#"{"message": "Job 'a' not found", "status": "Bad Request"}"#;
        assert_eq!(refusal(StatusCode::BAD_REQUEST, body), "Job 'a' not found; `tepui job list` shows all");
        assert_eq!(refusal(StatusCode::BAD_GATEWAY, b"<html>\x1b"), "502 Bad Gateway <html>\\u{1b}");
        assert!(refusal(StatusCode::UNAUTHORIZED, b"").contains("--credential"));
    }
}
