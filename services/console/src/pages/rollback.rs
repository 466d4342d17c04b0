//! `/ui/rollback/{name}`: what `tepui rollback` does, after a preview.
//!
//! The form carries the previewed release and a fingerprint of the stack's state. Under the lease the rollback is planned
//! again, and refused unless both are the same. So it never undoes a change that its user hasn't seen.

use std::time::Duration;

use anyhow::{bail, ensure};
use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::RequestError;
use http::StatusCode;
use model::stacks::{StackChange, StackRecord};
use ring::digest::{SHA256, digest};
use serde_json::Value;
use stack::Clients;
use stack::logic::planner::losses::Accepted;
use stack::read::release::fetch_record;
use stack::rollout::record::Lease;
use stack::rollout::rollback::Rollback;
use tokio::time::{Instant, sleep};
use wire::query::Query;

use super::stack_details::require_editor;
use super::{rollback_link, stack_link};
use crate::activities::{About, Gate};
use crate::frame::{Frame, NavItem, change_error, error_page, go_to, page};
use crate::session::PageRequest;
use crate::user_servers::UserServers;
use crate::{prose, time};

/// No user may be watching, so the lease is given up after this time.
const MAX_DURATION: Duration = Duration::from_mins(10);
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const LOGIN_ENDED: &str = "its login has ended";

struct Preview {
    release: u64,
    description: String,
    fingerprint: String,
    /// Whether the release still runs, so that there is nothing to roll back.
    stays: bool,
    /// Whether it deploys the release that was just rolled back.
    undoes: bool,
    /// The user whose command is changing the stack.
    changed_by: Option<String>,
}

impl Preview {
    /// Plans the rollback. The record is read first, so that an apply during the planning changes the fingerprint.
    async fn read(
        clients: &Clients,
        lease: &Lease<'_>,
        name: &str,
        requested: Option<u64>,
    ) -> anyhow::Result<(Preview, Rollback)> {
        let record: StackRecord = fetch_record(clients, name).await?.unwrap_or_default();
        let rollback =
            Box::pin(Rollback::choose(clients, lease, name, requested, &Accepted::default())).await?;

        let description = rollback.describe();
        let state = serde_json::to_vec(&(&record.last_result, &description))?;
        let preview = Preview {
            release: rollback.restored.summary.number,
            description,
            stays: rollback.stays && !rollback.plan.is_resumed,
            undoes: rollback.undoes,
            fingerprint: hex::encode(digest(&SHA256, &state)),
            changed_by: record.lease.filter(|lease| lease.expires > time::now()).map(|lease| lease.user),
        };
        Ok((preview, rollback))
    }
}

#[derive(Template)]
#[template(path = "rollback.html")]
struct RollbackPage<'a> {
    frame: Frame,
    name: &'a str,
    preview: Preview,
    notes: Vec<String>,
    /// Why the last submission was refused.
    error: String,
}

/// The release in the query, if the user may roll the stack back.
async fn admit(request: &PageRequest, name: &str) -> Result<Option<u64>, RequestError> {
    require_editor(request, name).await?;
    let invalid = |_| RequestError::Refused(StatusCode::BAD_REQUEST, "A release is a number.".to_owned());
    request.parameter("release").map(str::parse).transpose().map_err(invalid)
}

async fn render(
    request: &PageRequest,
    name: &str,
    refusal: Option<&RequestError>,
) -> Result<Response, RequestError> {
    let requested = admit(request, name).await?;
    let servers = UserServers::of(request)?;
    let stack = name.to_owned();
    let work = async move || {
        let clients = servers.clients().await?;
        let lease = Lease::new(&clients.master, &stack)?;
        Ok(Box::pin(Preview::read(&clients, &lease, &stack, requested)).await?.0)
    };
    let (preview, notes) = request.console.activities.preview(work).await?;

    let release = preview.release;
    let title = if preview.stays {
        format!("{name} still runs release {release}")
    } else if preview.undoes {
        format!("Undo the last rollback of {name}, and deploy release {release} again?")
    } else {
        format!("Roll {name} back to release {release}?")
    };
    let frame = Frame {
        is_live: false,
        ..Box::pin(Frame::load(request, NavItem::Stacks, title, String::new())).await
    };
    let (status, error) = refusal.map_or((StatusCode::OK, String::new()), |why| (why.status(), why.text()));
    Ok(page(status, &RollbackPage { frame, name, preview, notes, error }))
}

pub async fn show(request: PageRequest, Path(name): Path<String>) -> Response {
    let rendered = Box::pin(render(&request, &name, None)).await;
    rendered.unwrap_or_else(|why| error_page(&request, NavItem::Stacks, "rollback", &why))
}

pub async fn submit(request: PageRequest, Path(name): Path<String>, body: Bytes) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(&body));
    match Box::pin(start(&request, &name, &form)).await {
        Ok(activity) => go_to(&activity),
        Err(why) => {
            let rendered = Box::pin(render(&request, &name, Some(&why))).await;
            rendered.unwrap_or_else(|_| change_error(&request, NavItem::Stacks, &why))
        }
    }
}

/// A rollback as its user has seen it.
struct Order {
    name: String,
    requested: Option<u64>,
    release: u64,
    fingerprint: String,
}

async fn start(request: &PageRequest, name: &str, form: &Query) -> Result<String, RequestError> {
    let order = Order {
        name: name.to_owned(),
        requested: admit(request, name).await?,
        release: form.get("release").and_then(|number| number.parse().ok()).unwrap_or_default(),
        fingerprint: form.get("fingerprint").unwrap_or_default().to_owned(),
    };
    let about = About {
        title: format!("Rollback of {name} to release {}", order.release),
        nav_item: NavItem::Stacks,
        owner: request.logins.name.clone(),
        back: stack_link(name),
        again: rollback_link(name, Some(order.release)),
    };

    let servers = UserServers::of(request)?;
    let master = request.master();
    let work = async move |gate| {
        let is_signed_in =
            async || !matches!(master.get::<Value>("/access/may").await, Err(RequestError::Unauthorized));
        let interruption = interruption(Instant::now() + MAX_DURATION, &is_signed_in);
        let result = Box::pin(run(&servers.clients().await?, &order, gate, interruption)).await;

        // A request may have been refused first, with advice for the CLI.
        if result.is_err() && !is_signed_in().await {
            bail!(describe_interruption(LOGIN_ENDED));
        }
        result
    };
    request.console.activities.start(about, work).await
}

async fn run(
    clients: &Clients,
    order: &Order,
    gate: Gate,
    interruption: impl Future<Output = &'static str>,
) -> anyhow::Result<String> {
    let name = &order.name;
    let lease = Lease::new(&clients.master, name)?;
    let mut result = String::new();

    let work = async {
        lease.try_acquire().await?;
        let (now, mut rollback) = Box::pin(Preview::read(clients, &lease, name, order.requested)).await?;
        ensure!(
            now.release == order.release && now.fingerprint == order.fingerprint,
            "{name} has changed since the preview. This is what a rollback would do now."
        );

        gate.open();
        let message = Box::pin(rollback.complete(clients, &lease, None)).await?;
        result = format!("{name}: {message}");
        Ok(StackChange::Finish { is_success: true, message })
    };
    if let Some(cause) = lease.guard(Box::pin(work), interruption).await? {
        bail!(describe_interruption(cause));
    }
    Ok(result)
}

fn describe_interruption(cause: &str) -> String {
    format!(
        "The rollback was given up, because {cause}. The changes that were sent continue; try again to resume it."
    )
}

/// Returns why a rollback must give up its lease.
async fn interruption(deadline: Instant, is_signed_in: impl AsyncFn() -> bool) -> &'static str {
    while Instant::now() < deadline {
        if !is_signed_in().await {
            return LOGIN_ENDED;
        }
        sleep(LOGIN_CHECK_INTERVAL).await;
    }
    "it has taken 10 minutes"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_rollback_is_given_up_after_its_time_or_with_its_login() {
        assert!(interruption(Instant::now(), async || true).await.contains("10 minutes"));
        assert!(interruption(Instant::now() + MAX_DURATION, async || false).await.contains("login"));
    }
}
