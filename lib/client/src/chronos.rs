//! Client for Chronos' HTTP API.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::JobName;
use api::responses::History;
use http::{Method, StatusCode};
use http_client::HttpResponse;
use serde_json::Value;

use super::scheduler::{ErrorBody, Info, Rejected, SchedulerClient, is_rejection};
use super::{Diff, Masters, Outage, Registration, Response, WithJson, escape, needs_credentials, parse};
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
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<HttpResponse> {
        let response = self.0.send(method, &format!("/v1/scheduler{path}"), body).await?;
        ensure!(response.status.is_success(), refusal(response.status, &response.body));
        Ok(response)
    }

    pub async fn get<T: Response>(&self, path: &str) -> anyhow::Result<T> {
        self.0.parse(&self.send(Method::GET, path, None).await?)
    }

    /// The changes that sending a job would make, or the reasons why it would be refused. Only for tepui's Chronos:
    /// another one would apply them.
    pub async fn dry_run(&self, job: &Value) -> anyhow::Result<Result<Diff, Vec<Rejected>>> {
        let response = self.0.send(Method::POST, "/v1/scheduler/iso8601?dryRun=true", Some(job)).await?;
        if is_rejection(response.status) {
            return Ok(Err(by_field(&refusal(response.status, &response.body), job)));
        }
        ensure!(response.status.is_success(), refusal(response.status, &response.body));
        self.0.parse(&response).map(Ok)
    }

    /// Fails unless this is tepui's Chronos, which alone has `/info`.
    pub async fn require_dry_runs(&self) -> anyhow::Result<()> {
        self.get::<Info>("/info").await.map(drop).context("this Chronos has no dry runs")
    }

    pub async fn history(&self, job: &JobName) -> anyhow::Result<WithJson<History>> {
        self.get(&format!("/job/history/{}", escape(job.as_str()))).await
    }

    /// Polls the history of a job until `find` returns a value. Fails if requests keep failing, as for a deleted job.
    pub async fn follow<T>(
        &self,
        job: &JobName,
        mut find: impl FnMut(&History) -> Option<T>,
    ) -> anyhow::Result<T> {
        let mut outage = Outage::default();
        loop {
            let history = outage.tolerate(self.history(job).await)?;
            if let Some(found) = history.and_then(|history| find(&history)) {
                return Ok(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let _turn = POLL_TURN.lock().await;
            tokio::time::sleep(POLL_SPACING).await;
        }
    }

    /// `masters` overrides those that Chronos reports.
    pub async fn registration(&self, masters: Option<Masters>) -> anyhow::Result<Registration> {
        let info: Info = self.get("/info").await?;
        self.0.registration(info.framework_id, &info.master, masters).await
    }

    pub async fn problem(&self) -> Option<String> {
        self.0.problem().await
    }
}

fn refusal(status: StatusCode, body: &[u8]) -> String {
    if status == StatusCode::UNAUTHORIZED {
        return needs_credentials("Chronos");
    }
    let error: ErrorBody = parse(body).unwrap_or_default();
    match error.message.as_str() {
        "" => format!("{status} {}", visible(String::from_utf8_lossy(body).trim())),
        message if message.ends_with("not found") => {
            format!("{}; `tepui job list` shows all", visible(message))
        }
        message => visible(message),
    }
}

/// Splits a message such as `mem: why; container.image: why` at the fields of the job.
fn by_field(message: &str, job: &Value) -> Vec<Rejected> {
    let is_path = |path: &str| {
        !path.contains(' ') && path.split(['.', '(']).next().is_some_and(|key| job.get(key).is_some())
    };
    let mut reasons: Vec<Rejected> = Vec::new();
    for part in message.split("; ") {
        match (part.split_once(": ").filter(|(path, _)| is_path(path)), reasons.last_mut()) {
            (Some((path, text)), _) => {
                reasons.push(Rejected { path: path.to_owned(), text: text.to_owned() });
            }
            (None, Some(last)) => last.text = format!("{}; {part}", last.text),
            (None, None) => reasons.push(Rejected { path: String::new(), text: part.to_owned() }),
        }
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_say_what_is_wrong_and_what_helps() {
        let body = br#"{"message": "Job 'a' not found", "status": "Bad Request"}"#;
        assert_eq!(refusal(StatusCode::BAD_REQUEST, body), "Job 'a' not found; `tepui job list` shows all");
        assert_eq!(refusal(StatusCode::BAD_GATEWAY, b"<html>\x1b"), "502 Bad Gateway <html>\\u{1b}");
        assert!(refusal(StatusCode::UNAUTHORIZED, b"").contains("--credential"));
    }
}
