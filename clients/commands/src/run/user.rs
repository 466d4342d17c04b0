//! The user of a task without `--user`: the caller's account, or for an image that can't run as that, the user of apps.
//!
//! Only the agent knows whether it or the image has the account, so the caller's is tried first. The second attempt is
//! a new framework, which the master and the agent authorize like any other.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::send_with_retry;
use model::user::UNUSABLE_USER_LABEL;
use sdk::http::{HttpClient, HttpRequest};
use serde_json::Value;
use wire::v1::TaskStatus;
use wire::v1::task_status::{Reason, Source};

/// Marathon's default `--mesos_user`.
const DEFAULT_APP_USER: &str = "root";
const INFO_TIMEOUT: Duration = Duration::from_secs(5);

/// The caller's account; none for a uid without a name, as in many CI containers.
pub(super) fn of_caller() -> Option<String> {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let uid = rustix::process::geteuid().as_raw().to_string();
    let entry = users.lines().find(|line| line.split(':').nth(2) == Some(uid.as_str()));
    let name = entry.and_then(|line| line.split(':').next()).map(str::to_owned);
    // Accounts from LDAP, and those of macOS, are not in the file.
    name.or_else(|| std::env::var("USER").ok()).filter(|name| !name.is_empty())
}

/// The default user of apps. Without a context Marathon's address is unknown, so its default is assumed.
pub(super) async fn of_apps(http: &HttpClient) -> anyhow::Result<String> {
    const UNKNOWN: &str = "Marathon's default user is unknown; give --user";
    let Some(gateway) = http.gateway() else { return Ok(DEFAULT_APP_USER.to_owned()) };

    let request = HttpRequest { timeout: INFO_TIMEOUT, ..HttpRequest::get("/v2/info") };
    let response =
        send_with_retry(&http.with_prefix("/marathon"), gateway, &request).await.context(UNKNOWN)?;
    ensure!(matches!(response.status.as_u16(), 200 | 401..=404), "{UNKNOWN}: {}", response.status);

    let info: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    Ok(info["marathon_config"]["mesos_user"].as_str().unwrap_or(DEFAULT_APP_USER).to_owned())
}

/// Whether the agent didn't start the command because of its user.
pub(super) fn is_unusable(status: &TaskStatus) -> bool {
    status.source() == Source::Agent && super::outcome::has_label(status, UNUSABLE_USER_LABEL)
}

/// Whether the command never started, but might start as another user.
pub(super) fn is_refused(status: &TaskStatus) -> bool {
    // Mesos: the master names the user that it refuses. Its other refusals, such as of a host name, apply to all users.
    let may_concern_user = status.source() == Source::Agent || status.message().contains(" user '");
    is_unusable(status) || (status.reason == Some(Reason::TaskUnauthorized.into()) && may_concern_user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_of_the_user_leads_to_a_second_attempt() {
        for (source, message, expected) in [
            (
                Source::Master,
                "Principal 'ci' no authorized to launch task t of framework f under user 'anna'",
                true,
            ),
            (Source::Agent, "Task is not authorized to launch on this agent.", true),
            (Source::Master, "host:shop.example belongs to the stack /shop/prod", false),
        ] {
            let mut status = TaskStatus { message: Some(message.to_owned()), ..TaskStatus::default() };
            status.set_source(source);
            status.set_reason(Reason::TaskUnauthorized);
            assert_eq!(is_refused(&status), expected, "{message}");
        }
    }
}
