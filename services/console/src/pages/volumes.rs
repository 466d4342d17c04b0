//! `/ui/volumes`: the named and persistent volumes, with their sizes, users and last backups.

use std::collections::BTreeMap;

use askama::Template;
use axum::response::Response;
use client::Volumes;
use http::StatusCode;
use model::overview::Reservations;
use model::overview::VolumeState;
use model::volumes::backups::History;
use model::volumes::{ListedVolume, VolumeList};

use super::{agent_link, backups_link};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::session::PageRequest;
use crate::{amounts, time};

/// Maximum number of rows. Those with a problem come first.
const MAX_ROWS: usize = 500;
/// Maximum number of reservations that are searched for persistent volumes.
const MAX_RESERVATIONS: usize = 5000;

#[derive(Default)]
struct Row {
    name: String,
    copy: String,
    link: String,
    host: String,
    size: String,
    users: String,
    backup: String,
    problem: String,
}

#[derive(Template)]
#[template(path = "volumes.html")]
pub struct VolumesPage {
    frame: Frame,
    target: String,
    rows: Vec<Row>,
    is_partial: bool,
    has_trash: bool,
    /// The page of a restore that this user has begun.
    activity: Option<String>,
}

pub async fn show(request: PageRequest) -> Response {
    let list = match request.master().get::<VolumeList>("/volumes").await {
        Ok(list) => list,
        Err(why) => return error_page(&request, NavItem::Volumes, "list of volumes", &why),
    };

    let mut reserved = Reservations::default();
    // Fetch the reservations page by page, until a request fails or `MAX_RESERVATIONS` is reached.
    let is_complete = loop {
        let path = format!("/overview/reservations?offset={}", reserved.reservations.len());
        let Ok(batch) = request.master().get::<Reservations>(&path).await else { break false };
        let is_last = batch.reservations.is_empty();
        reserved.reservations.extend(batch.reservations);
        if is_last || reserved.reservations.len() >= batch.found.min(MAX_RESERVATIONS) {
            break batch.found <= MAX_RESERVATIONS;
        }
    };

    let mut frame = Frame::load(&request, NavItem::Volumes, "Volumes", "GET /volumes".to_owned()).await;
    // The page also works without Marathon.
    let mut marathon_volumes = Volumes::default();
    if let Ok(marathon) = request.marathon() {
        marathon_volumes = frame.optional_part("The apps of volumes", marathon.get("/v2/volumes").await);
    }

    let mut rows = rows_of(&list, &reserved, &marathon_volumes, time::now());
    let is_partial = !is_complete || rows.len() > MAX_ROWS;
    rows.truncate(MAX_ROWS);
    let target = list.backups.and_then(|backups| backups.target).unwrap_or_default();
    let activity = request.console.activities.link_of_running("/ui/volumes", &request.logins.name);

    page(
        StatusCode::OK,
        &VolumesPage { frame, target, rows, is_partial, activity, has_trash: !list.with_trash.is_empty() },
    )
}

/// The workloads that use a volume now, followed by the recorded ones that are not running.
fn users_of(volume: &ListedVolume) -> String {
    let idle = volume.record.workloads.difference(&volume.users).filter(|path| *path != "/");
    Vec::from_iter(volume.users.iter().cloned().chain(idle.map(|path| format!("{path} (not running)"))))
        .join(", ")
}

/// The rows of the named and persistent volumes, each with its last backup. Those with a problem come first.
fn rows_of(list: &VolumeList, reserved: &Reservations, marathon_volumes: &Volumes, now: f64) -> Vec<Row> {
    let outage = |agent: &str, name: &str| {
        if list.down.contains(agent) {
            "its agent doesn't respond".to_owned()
        } else if list.is_reverted(agent, name) {
            "it is older than its last backup or import".to_owned()
        } else {
            String::new()
        }
    };
    let named_rows = list.volumes.iter().map(|volume| Row {
        name: volume.record.path.clone(),
        copy: volume.record.id.clone(),
        link: agent_link(&volume.record.agent_id),
        host: volume.record.host.clone(),
        size: volume.record.bytes.map(|bytes| amounts::bytes(bytes as f64)).unwrap_or_default(),
        users: users_of(volume),
        problem: match &volume.record {
            record if record.is_lost() => record.loss(),
            record if record.is_sealed => "it is being moved".to_owned(),
            record => outage(&record.agent_id, &record.path),
        },
        ..Row::default()
    });
    let mut rows: Vec<Row> = named_rows.collect();

    let mut app_volumes = BTreeMap::new();
    for app in &marathon_volumes.apps {
        for volume in &app.volumes {
            let users = match volume.state {
                VolumeState::InUse => app.id.clone(),
                VolumeState::Replaced | VolumeState::Lost => format!("none: a replaced volume of {}", app.id),
                _ => format!("{} (not running)", app.id),
            };
            app_volumes.insert(volume.persistence_id.as_str(), (volume, users));
        }
    }

    // Each reservation takes its entry out of `app_volumes`, so only volumes without a row remain for the next step.
    for reservation in &reserved.reservations {
        let Some(name) = &reservation.volume else { continue };
        let size = reservation.amounts.strip_prefix("disk:").and_then(|size| size.parse::<f64>().ok());
        let users = match app_volumes.remove(name.as_str()) {
            Some((_, users)) => users,
            None => reservation.used_by.join(", "),
        };
        rows.push(Row {
            name: name.clone(),
            copy: reservation.agent.clone(),
            link: agent_link(&reservation.agent),
            host: reservation.hostname.clone(),
            size: size.map(|size| format!("{} reserved", amounts::megabytes(size))).unwrap_or_default(),
            users,
            problem: outage(&reservation.agent, name),
            ..Row::default()
        });
    }

    // The master doesn't know the reservations of a lost agent.
    let lost = app_volumes.into_values().filter(|(volume, _)| list.down.contains(&volume.agent_id));
    rows.extend(lost.map(|(volume, users)| Row {
        name: volume.persistence_id.clone(),
        copy: volume.agent_id.clone(),
        link: agent_link(&volume.agent_id),
        host: volume.host.clone(),
        users,
        problem: outage(&volume.agent_id, &volume.persistence_id),
        ..Row::default()
    }));

    add_backups(&mut rows, list, now);
    rows.sort_by_key(|row| row.problem.is_empty());
    rows
}

/// Sets each row's last backup. A backup error is shown only in rows without another problem.
fn add_backups(rows: &mut [Row], list: &VolumeList, now: f64) {
    let statuses = list.backups.iter().flat_map(|backups| &backups.statuses);
    let mut histories: BTreeMap<(String, String), &History> =
        statuses.map(|status| ((status.volume.name.clone(), status.copy.clone()), &status.history)).collect();

    for row in rows {
        let history = histories.remove(&(row.name.clone(), row.copy.clone())).cloned().unwrap_or_default();
        let ago = |at: u64| format!("{} ago", time::words((now - at as f64).max(0.0)));
        row.backup = history.succeeded.map_or_else(|| "never".to_owned(), ago);
        if row.problem.is_empty() {
            row.problem = history.error.unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_with_a_failed_backup_comes_first() {
        let status = json!({"volume": {"role": "*", "name": "/b"}, "copy": "2", "history": {"succeeded": 1, "error": "full"}});
        let volumes = json!([{"path": "/a", "id": "1"}, {"path": "/b", "id": "2", "users": ["/db"]}]);
        let list =
            serde_json::from_value(json!({"volumes": volumes, "backups": {"statuses": [status]}})).unwrap();
        let rows = rows_of(&list, &Reservations::default(), &Volumes::default(), 100.0);
        assert_eq!([&rows[0].users, &rows[0].problem, &rows[1].backup], ["/db", "full", "never"]);
        assert!(rows[0].backup.ends_with(" ago"));
    }
}
