//! `/ui/restore-stack/{name}`: what `tepui compose restore` does with `?moment=ID` or `?undo=1`, after a preview.
//! `/ui/abandon-restore/{name}` is its `--abandon`.

use anyhow::ensure;
use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::RequestError;
use http::StatusCode;
use model::stack_restores::StackRestore;
use model::stacks::{StackChange, StackRecord};
use stack::rollout::record::Lease;
use stack::rollout::restore::{ReleaseChoice, Request, Restorer, Target};
use wire::query::Query;

use super::short_form::ShortForm;
use super::stack_details::require_editor;
use super::{encode, link, moments_link, stack_link};
use crate::activities::{About, Gate, Refusal};
use crate::frame::{Frame, NavItem, change_error, error_page, go_to, page};
use crate::prose;
use crate::session::PageRequest;
use crate::user_servers::UserServers;

fn preview_link(stack: &str, parameters: &[(&str, &str)]) -> String {
    link(&format!("/ui/restore-stack/{}", encode(stack)), parameters)
}

pub fn moment_link(stack: &str, moment: &str, keeps_release: bool) -> String {
    preview_link(stack, &[("moment", moment), ("keep_release", if keeps_release { "1" } else { "" })])
}

pub fn undo_link(stack: &str) -> String {
    preview_link(stack, &[("undo", "1")])
}

pub fn resume_link(stack: &str, restore: &StackRestore) -> String {
    if restore.is_undo { undo_link(stack) } else { moment_link(stack, &restore.moment, false) }
}

pub fn abandon_link(stack: &str) -> String {
    format!("/ui/abandon-restore/{}", encode(stack))
}

/// What the query asks for, if the user may restore the stack.
async fn admit(request: &PageRequest, name: &str) -> Result<Request, RequestError> {
    require_editor(request, name).await?;

    // `latest` could be another moment by the time of the click.
    let moment = request.parameter("moment").filter(|id| id.bytes().all(|digit| digit.is_ascii_hexdigit()));
    let target = match moment {
        Some(id) => Target::Moment(id.to_owned()),
        None if request.parameter("undo").is_some() => Target::Undo,
        None => {
            let why = "Choose a moment in the list of the stack's backups.".to_owned();
            return Err(RequestError::Refused(StatusCode::BAD_REQUEST, why));
        }
    };
    let keeps_release = request.parameter("keep_release").is_some();
    let release = if keeps_release { ReleaseChoice::Newest } else { ReleaseChoice::OfMoment };
    Ok(Request { target, release, accepts_partial: true })
}

/// Changes with each deploy and restore, so that an undo never reverts what its user hasn't seen.
fn fingerprint(record: &StackRecord) -> String {
    record.last_result.as_ref().map(|result| result.time.to_string()).unwrap_or_default()
}

struct Preview {
    description: String,
    fingerprint: String,
    /// The volumes that can't go back.
    left_out: String,
}

#[derive(Template)]
#[template(path = "stack-restore.html")]
struct RestorePage<'a> {
    frame: Frame,
    name: &'a str,
    is_undo: bool,
    preview: Preview,
    notes: Vec<String>,
    /// Why the last submission was refused.
    error: String,
}

async fn render(
    request: &PageRequest,
    name: &str,
    refusal: Option<&RequestError>,
) -> Result<Response, RequestError> {
    let wanted = admit(request, name).await?;
    let is_undo = wanted.target == Target::Undo;
    let title = match &wanted.target {
        Target::Moment(id) => format!("Return {name} to {id}?"),
        Target::Undo => format!("Return {name} to its former state?"),
    };

    let servers = UserServers::of(request)?;
    let stack = name.to_owned();
    let read = async move |restorer: &Restorer<'_>| {
        let fingerprint = fingerprint(&restorer.fetch_record().await?);
        let lease = Lease::new(&restorer.clients.master, restorer.name)?;
        let prepared = Box::pin(restorer.prepare(&lease, &wanted)).await?;
        Ok(Preview { description: prepared.preview, fingerprint, left_out: prepared.left_out.join(", ") })
    };
    let work = async move || servers.with_restorer(&stack, read).await;
    let (preview, notes) = request.console.activities.preview(work).await?;

    let frame = Box::pin(Frame::load(request, NavItem::Stacks, title, String::new())).await;
    let frame = Frame { is_live: false, ..frame };
    let (status, error) = refusal.map_or((StatusCode::OK, String::new()), |why| (why.status(), why.text()));
    Ok(page(status, &RestorePage { frame, name, is_undo, preview, notes, error }))
}

pub async fn show(request: PageRequest, Path(name): Path<String>) -> Response {
    let rendered = Box::pin(render(&request, &name, None)).await;
    rendered.unwrap_or_else(|why| error_page(&request, NavItem::Stacks, "restore", &why))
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

/// A restore as its user has seen it.
struct Order {
    wanted: Request,
    typed_name: String,
    fingerprint: String,
}

async fn start(request: &PageRequest, name: &str, form: &Query) -> Result<String, RequestError> {
    let field = |key: &str| form.get(key).unwrap_or_default().trim().to_owned();
    let order = Order {
        wanted: Request { accepts_partial: form.get("partial").is_some(), ..admit(request, name).await? },
        typed_name: field("name"),
        fingerprint: field("fingerprint"),
    };
    let again = match &order.wanted.target {
        Target::Moment(id) => moment_link(name, id, order.wanted.release == ReleaseChoice::Newest),
        Target::Undo => undo_link(name),
    };
    let about = About {
        title: format!("Restore of {name}"),
        nav_item: NavItem::Stacks,
        owner: request.logins.name.clone(),
        back: stack_link(name),
        again,
    };

    let servers = UserServers::of(request)?;
    let stack = name.to_owned();
    let work = async move |gate| {
        servers.with_restorer(&stack, async |restorer: &Restorer<'_>| run(restorer, &order, gate).await).await
    };
    request.console.activities.start(about, work).await
}

async fn run(restorer: &Restorer<'_>, order: &Order, gate: Gate) -> anyhow::Result<String> {
    let name = restorer.name;
    let reminder = format!("To confirm, type the stack's name, {name}.");
    ensure!(order.typed_name == name, Refusal(StatusCode::UNPROCESSABLE_ENTITY, reminder));

    let lease = Lease::new(&restorer.clients.master, name)?;
    let mut result = String::new();
    let work = async {
        lease.try_acquire_for_restore().await?;
        ensure!(
            fingerprint(&restorer.fetch_record().await?) == order.fingerprint,
            "{name} has changed since the preview. This is what would happen now."
        );
        let prepared = Box::pin(restorer.prepare(&lease, &order.wanted)).await?;

        gate.open();
        let message = Box::pin(restorer.run(&lease, prepared)).await?;
        result = format!("{name}: {message}");
        Ok(StackChange::Finish { is_success: true, message })
    };
    // A download takes as long as it needs.
    lease.guard(Box::pin(work), std::future::pending::<()>()).await?;
    Ok(result)
}

fn abandon_form(name: &str) -> ShortForm {
    let summary = "Each volume keeps the data that it has now, which may be of two times. Stopped services stay stopped, \
                   and you can start or deploy the stack again.";
    ShortForm {
        nav_item: NavItem::Stacks,
        title: format!("Give up the restore of {name}?"),
        summary: summary.to_owned(),
        inputs: Vec::new(),
        submit: "Give up the restore",
        back: "/ui/stacks",
    }
}

pub async fn show_abandon(request: PageRequest, Path(name): Path<String>) -> Response {
    match require_editor(&request, &name).await {
        Ok(()) => abandon_form(&name).show(&request, &Query::parse(""), None).await,
        Err(why) => error_page(&request, NavItem::Stacks, "form", &why),
    }
}

pub async fn abandon(request: PageRequest, Path(name): Path<String>) -> Response {
    let start = async {
        require_editor(&request, &name).await?;
        let about = About {
            title: format!("End of the restore of {name}"),
            nav_item: NavItem::Stacks,
            owner: request.logins.name.clone(),
            back: stack_link(&name),
            again: abandon_link(&name),
        };

        let servers = UserServers::of(&request)?;
        let stack = name.clone();
        let work = async move |gate| {
            servers.with_restorer(&stack, async |restorer: &Restorer<'_>| give_up(restorer, gate).await).await
        };
        request.console.activities.start(about, work).await
    };
    match Box::pin(start).await {
        Ok(activity) => go_to(&activity),
        Err(why) => abandon_form(&name).show(&request, &Query::parse(""), Some(why)).await,
    }
}

async fn give_up(restorer: &Restorer<'_>, gate: Gate) -> anyhow::Result<String> {
    let lease = Lease::new(&restorer.clients.master, restorer.name)?;
    let mut result = String::new();
    let work = async {
        lease.try_acquire_for_restore().await?;
        gate.open();
        result = Box::pin(restorer.abandon(&lease)).await?.replace('\n', ". ");
        Ok(StackChange::Release)
    };
    lease.guard(Box::pin(work), std::future::pending::<()>()).await?;
    Ok(result)
}
