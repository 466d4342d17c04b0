//! Client for Chronos' HTTP API, used by the job commands.

use std::time::Duration;

use anyhow::bail;
use chronos::logic::JobName;
use http::{Method, StatusCode};
use sdk::http::HttpResponse;
use serde_json::Value;
use tokio::time::Instant;

use crate::api::{self, escape, text};
use crate::commands::scheduler::client::{SchedulerClient, needs_login};
use crate::context::CommandError;
use crate::flags::Flags;
use crate::print::visible;

model::flags! {
    /// The address of Chronos.
    pub struct ChronosFlag {
        /// Chronos as host:port, several separated by commas, or its ZooKeeper URL: zk://host1:2181,…/path.
        chronos: String = "127.0.0.1:4400",
    }

    /// Flags of the commands that ask Chronos, and have no flags of their own.
    pub struct ChronosClientFlags {
        chronos: ChronosFlag,
        json: api::JsonFlag,
        connection: api::ConnectionFlags,
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Chronos may be unreachable for this long while a run is followed.
const MAX_OUTAGE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Chronos(pub SchedulerClient);

impl Chronos {
    /// Reads `--chronos`, and the flags of TLS and login.
    pub fn from_flags(flags: &Flags) -> Result<Chronos, CommandError> {
        SchedulerClient::from_flags(flags, "Chronos", &flags.typed::<ChronosFlag>().chronos).map(Chronos)
    }

    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.0.json(&self.request(Method::GET, path, None).await?)
    }

    /// Sends a request that changes something.
    pub async fn change(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<()> {
        self.request(method, path, body).await.map(drop)
    }

    pub async fn history(&self, job: &JobName) -> anyhow::Result<Value> {
        self.get(&format!("/job/history/{}", escape(job.as_str()))).await
    }

    /// Polls the history of a job until `find` returns a value. Fails if the job is deleted, or Chronos doesn't answer
    /// for a minute.
    pub async fn follow<T>(
        &self,
        job: &JobName,
        mut find: impl FnMut(&Value) -> Option<T>,
    ) -> anyhow::Result<T> {
        let mut unreachable_since = None;
        loop {
            match self.history(job).await {
                Ok(history) => {
                    unreachable_since = None;
                    if let Some(found) = find(&history) {
                        return Ok(found);
                    }
                }
                Err(error) => {
                    if unreachable_since.get_or_insert_with(Instant::now).elapsed() > MAX_OUTAGE {
                        return Err(error);
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<HttpResponse> {
        let answer = self.0.send(method, &format!("/v1/scheduler{path}"), body).await?;
        if !answer.status.is_success() {
            bail!("{}", refusal(answer.status, &answer.body));
        }
        Ok(answer)
    }
}

/// The error message for a refused request.
fn refusal(status: StatusCode, body: &[u8]) -> String {
    if status == StatusCode::UNAUTHORIZED {
        return needs_login("Chronos");
    }
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    match text(&answer, "message") {
        "" => format!("{status} {}", visible(String::from_utf8_lossy(body).trim())),
        message if message.ends_with("not found") => {
            format!("{}; `tepui job list` shows all", visible(message))
        }
        message => visible(message),
    }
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
