//! `/ui/schedule?path=…`: what `tepui volume schedule` does.

use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use client::delegated::RequestError;
use http::Method;
use model::time::{format_duration, parse_duration};
use model::volumes::VolumeList;
use model::volumes::backups::Schedule;
use wire::query::Query;

use super::short_form::{Input, Kind, ShortForm, invalid, needs_role};
use crate::frame::{NavItem, error_page, go_to};
use crate::roles::Roles;
use crate::session::PageRequest;

const VOLUMES: &str = "/ui/volumes";

fn form(path: &str) -> ShortForm {
    let summary = "It covers the volumes at or below this path that have no schedule of their own. Each backup pauses \
                   their containers for a moment.";
    let input = |name, label, kind, hint| Input { name, label, kind, hint };
    ShortForm {
        nav_item: NavItem::Volumes,
        title: format!("Backup schedule of {path}"),
        summary: summary.to_owned(),
        inputs: vec![
            input(
                "every",
                "Every",
                Kind::Optional,
                "Such as 1h or 1days. Leave empty to remove this schedule.",
            ),
            input(
                "keep",
                "Backups to keep",
                Kind::Required,
                "The latest ones. A lower number deletes older backups.",
            ),
            input(
                "keep_daily",
                "Days to keep",
                Kind::Required,
                "The last backup of each of these days stays too.",
            ),
        ],
        submit: "Set the schedule",
        back: VOLUMES,
    }
}

/// The schedule that applies to a path now, or else the default.
async fn fetch(request: &PageRequest, path: &str) -> Result<Schedule, RequestError> {
    if !Roles::load(request).await.may_edit(path) {
        return Err(needs_role(&format!("edit at {path}")));
    }
    let backups = request.master().get::<VolumeList>("/volumes").await?.backups.unwrap_or_default();
    Ok(backups
        .schedule_of(path)
        .map(|schedule| Schedule { is_from_stack: false, ..*schedule })
        .unwrap_or_default())
}

fn path_of(request: &PageRequest) -> Result<&str, RequestError> {
    request.parameter("path").ok_or_else(|| invalid("Choose a stack or a volume first."))
}

pub async fn show(request: PageRequest) -> Response {
    let read = async {
        let path = path_of(&request)?;
        Ok((path, fetch(&request, path).await?))
    };
    match read.await {
        Ok((path, Schedule { every_secs, keep, keep_daily, .. })) => {
            let every = format_duration(Duration::from_secs(every_secs));
            let values = Query::parse(&format!("every={every}&keep={keep}&keep_daily={keep_daily}"));
            form(path).show(&request, &values, None).await
        }
        Err(why) => error_page(&request, NavItem::Volumes, "form", &why),
    }
}

async fn save(request: &PageRequest, values: &Query) -> Result<(), RequestError> {
    let path = path_of(request)?;
    let value = |name| values.get(name).unwrap_or_default().trim();
    let number =
        |name| value(name).parse().map_err(|_| invalid(format!("expected a number, not '{}'", value(name))));

    let mut schedule = None;
    if !value("every").is_empty() {
        schedule = Some(Schedule {
            every_secs: parse_duration(value("every")).map_err(invalid)?.as_secs(),
            keep: number("keep")?,
            keep_daily: number("keep_daily")?,
            ..fetch(request, path).await?
        });
    }
    let change = stack::rollout::settings::change(path, schedule);
    request.master().change(Method::POST, "/volumes", Some(&change)).await.map(drop)
}

pub async fn submit(request: PageRequest, body: Bytes) -> Response {
    let values = Query::parse(&String::from_utf8_lossy(&body));
    match save(&request, &values).await {
        Ok(()) => go_to(&request.parameter("stack").map_or(VOLUMES.to_owned(), super::moments_link)),
        Err(why) => {
            form(request.parameter("path").unwrap_or_default()).show(&request, &values, Some(why)).await
        }
    }
}
