//! `/ui/moments/{name}`: the backup schedule of a stack, the moments that it can return to, and the button that adds one.

use std::time::Duration;

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::releases::ReleaseSummary;
use model::stacks::StackRecord;
use model::text::shell_word;
use model::time::format_duration;
use model::volumes::backups::BackupOverview;
use stack::logic::restore::moments::BackupMoment;
use stack::rollout::restore::Restorer;

use super::backups::MAX_ROWS;
use super::stack_details::require_editor;
use super::stack_restore::{moment_link, undo_link};
use super::{moments_link, stack_link};
use crate::activities::{About, Gate};
use crate::frame::{Frame, NavItem, change_error, error_page, go_to, page};
use crate::parts::Time;
use crate::session::PageRequest;
use crate::time;
use crate::user_servers::UserServers;

struct Row {
    id: String,
    seconds: f64,
    /// `None` if the backups name none that is still stored.
    release: Option<ReleaseSummary>,
    volumes: String,
    is_complete: bool,
}

impl Row {
    fn new(moment: &BackupMoment, record: &StackRecord) -> Row {
        let names = moment.backups.keys().filter_map(|path| path.rsplit('/').next());
        Row {
            id: moment.short_id(),
            seconds: (moment.time_ms() / 1000) as f64,
            release: moment.release().and_then(|tag| record.find_release(tag)).cloned(),
            volumes: Vec::from_iter(names).join(", "),
            is_complete: moment.is_complete(),
        }
    }
}

struct Listing {
    has_target: bool,
    /// The text of the button that reverses the last restore or undo.
    reversal: Option<&'static str>,
    /// Each volume with its schedule in words.
    schedules: Vec<(String, Option<String>)>,
    /// Newest first.
    rows: Vec<Row>,
    unlisted: usize,
}

fn describe_schedule(overview: &BackupOverview, path: &str) -> Option<String> {
    if overview.is_unneeded(path) {
        return Some("Needs no backups".to_owned());
    }
    let schedule = overview.schedule_of(path)?;
    let interval = format_duration(Duration::from_secs(schedule.every_secs));
    Some(format!("Every {interval}; keeps the last {}, and {} daily", schedule.keep, schedule.keep_daily))
}

async fn list(restorer: &Restorer<'_>) -> anyhow::Result<Listing> {
    let record = restorer.fetch_record().await?;
    let overview = &restorer.session.backups;
    let has_target = overview.target.is_some();
    let moments = if has_target { Box::pin(restorer.list_moments(&record)).await? } else { Vec::new() };

    let paths = record.settings.volumes.iter();
    Ok(Listing {
        has_target,
        reversal: record
            .restore
            .as_ref()
            .map(|last| if last.is_undo { "Redo the last restore" } else { "Undo the last restore" }),
        schedules: paths.map(|path| (path.clone(), describe_schedule(overview, path))).collect(),
        rows: moments.iter().rev().take(MAX_ROWS).map(|moment| Row::new(moment, &record)).collect(),
        unlisted: moments.len().saturating_sub(MAX_ROWS),
    })
}

#[derive(Template)]
#[template(path = "moments.html")]
struct MomentsPage<'a> {
    frame: Frame,
    name: &'a str,
    listing: Listing,
    now: f64,
}

impl MomentsPage<'_> {
    fn schedule_link(&self) -> String {
        super::link("/ui/schedule", &[("path", &format!("/{}", self.name)), ("stack", self.name)])
    }
}

async fn render(request: &PageRequest, name: &str) -> Result<Response, RequestError> {
    let servers = UserServers::of(request)?;
    let stack = name.to_owned();
    let work = async move || servers.with_restorer(&stack, list).await;
    let (listing, _) = request.console.activities.preview(work).await?;

    let as_data = format!("tepui compose -p {} restore", shell_word(name));
    let frame = Box::pin(Frame::load(request, NavItem::Stacks, format!("Backups of {name}"), as_data)).await;
    // Each listing reads the backup target, so the page doesn't refresh itself.
    let frame = Frame { is_live: false, ..frame };
    Ok(page(StatusCode::OK, &MomentsPage { frame, name, listing, now: time::now() }))
}

pub async fn show(request: PageRequest, Path(name): Path<String>) -> Response {
    let rendered = Box::pin(render(&request, &name)).await;
    rendered.unwrap_or_else(|why| error_page(&request, NavItem::Stacks, "list of backups", &why))
}

pub async fn take(request: PageRequest, Path(name): Path<String>) -> Response {
    match Box::pin(start(&request, name)).await {
        Ok(activity) => go_to(&activity),
        Err(why) => change_error(&request, NavItem::Stacks, &why),
    }
}

async fn start(request: &PageRequest, name: String) -> Result<String, RequestError> {
    require_editor(request, &name).await?;
    let about = About {
        title: format!("Backup of {name}"),
        nav_item: NavItem::Stacks,
        owner: request.logins.name.clone(),
        back: moments_link(&name),
        again: moments_link(&name),
    };

    let servers = UserServers::of(request)?;
    let work = async move |gate: Gate| {
        let backup = async |restorer: &Restorer<'_>| {
            let record = restorer.fetch_record().await?;
            gate.open();
            Ok(restorer.session.back_up_stack(&record, None).await?.1)
        };
        servers.with_restorer(&name, backup).await
    };
    request.console.activities.start(about, work).await
}
