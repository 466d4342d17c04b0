//! `/ui/backups?volume=…`: the backups of a volume, and the button that takes one.

use anyhow::{bail, ensure};
use askama::Template;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::VolumeState;
use model::volumes::transfers::Backup;
use stack::volumes::listing::fetch_unreachable;
use stack::volumes::session::Session;
use stack::volumes::{Kind, Volume};

use super::{agent_link, backups_link, link};
use crate::activities::{About, Gate, Refusal};
use crate::frame::{Frame, NavItem, change_error, error_page, go_to, page};
use crate::parts::Time;
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::time;
use crate::user_servers::UserServers;

/// Maximum number of listed backups.
pub(super) const MAX_ROWS: usize = 500;

/// The volume in a page's query.
#[derive(Clone)]
pub struct Wanted {
    pub name: String,
    /// Tells several copies apart; may be empty.
    pub copy: String,
}

impl Wanted {
    pub fn of(request: &PageRequest) -> Wanted {
        let [name, copy] =
            ["volume", "copy"].map(|key| request.parameter(key).unwrap_or_default().to_owned());
        Wanted { name, copy }
    }

    pub fn link(&self) -> String {
        backups_link(&self.name, &self.copy)
    }

    pub fn restore_link(&self, backup: &str, replaces: bool) -> String {
        let mode = if replaces { "1" } else { "" };
        link(
            "/ui/restore",
            &[("volume", &self.name), ("copy", &self.copy), ("backup", backup), ("replace", mode)],
        )
    }

    /// All volumes, and this one. Of several copies it is the one that workloads return to.
    pub async fn find(&self, session: &Session) -> anyhow::Result<(Vec<Volume>, Volume)> {
        let mut volumes = session.volumes().await?;
        volumes.extend(Box::pin(fetch_unreachable(&session.master(), &session.marathon, &volumes)).await?);

        let is_wanted = |volume: &&Volume| {
            volume.volume == self.name && (self.copy.is_empty() || *volume.copy() == self.copy)
        };
        let mut copies: Vec<&Volume> = volumes.iter().filter(is_wanted).collect();
        if copies.iter().any(|copy| copy.is_bound()) {
            copies.retain(|copy| copy.is_bound());
        }

        let volume = match copies[..] {
            [only] => only.clone(),
            [] => {
                let why = "It was deleted, replaced or moved, or you may not see it. Choose one in the list of volumes.";
                bail!(Refusal(StatusCode::NOT_FOUND, why.to_owned()))
            }
            _ => bail!("Several agents have a volume {}. Choose one in the list of volumes.", self.name),
        };
        Ok((volumes, volume))
    }

    /// Like [`Wanted::find`], for a user who must be an editor of the volume.
    pub async fn find_editable(
        &self,
        session: &Session,
        roles: &Roles,
    ) -> anyhow::Result<(Vec<Volume>, Volume)> {
        let (volumes, volume) = self.find(session).await?;
        let path = access_path(&volume);
        ensure!(roles.may_edit(&path), Refusal::needs_editor(&path));
        Ok((volumes, volume))
    }
}

/// The path at which roles for a volume are granted.
fn access_path(volume: &Volume) -> String {
    match &volume.app {
        Some(app) => app.clone(),
        None if volume.kind == Kind::Named => volume.volume.clone(),
        None => format!("/{}", volume.role.trim_start_matches('*')),
    }
}

#[derive(Template)]
#[template(path = "backups.html")]
struct BackupsPage {
    frame: Frame,
    wanted: Wanted,
    listing: Listing,
    notes: Vec<String>,
    /// The page of a backup that this user has begun.
    activity: Option<String>,
    now: f64,
}

struct Listing {
    volume: Volume,
    has_target: bool,
    /// Newest first, each with the copy that it is of.
    backups: Vec<(Backup, String)>,
    /// The number of older ones, and of those from partial sets or other clusters.
    unlisted: usize,
}

impl BackupsPage {
    fn schedule_link(&self) -> String {
        link("/ui/schedule", &[("path", &access_path(&self.listing.volume))])
    }

    fn may_edit(&self) -> bool {
        self.frame.roles.may_edit(&access_path(&self.listing.volume))
    }

    fn may_back_up(&self) -> bool {
        let is_away = [VolumeState::Missing, VolumeState::Unreachable].contains(&self.listing.volume.state);
        self.may_edit() && self.listing.has_target && !is_away
    }
}

fn seconds(backup: &Backup) -> f64 {
    (backup.time_ms / 1000) as f64
}

/// The other volumes that were saved at the same moment.
fn companions(backup: &Backup) -> String {
    Vec::from_iter(backup.companions.iter().map(|companion| companion.volume.name.as_str())).join(", ")
}

async fn list(servers: &UserServers, wanted: &Wanted) -> anyhow::Result<Listing> {
    let session = servers.session().await?;
    let (volumes, volume) = wanted.find(&session).await?;
    if session.backups.target.is_none() {
        return Ok(Listing { volume, has_target: false, backups: Vec::new(), unlisted: 0 });
    }

    let list = session.list_with_earlier(&session.reader(Some(&volume)).await?, &volume.reference()).await?;
    let newest = list.complete.iter().rev().take(MAX_ROWS);
    let backups =
        Vec::from_iter(newest.map(|backup| (backup.clone(), list.describe_origin(backup, &volumes))));
    Ok(Listing { volume, has_target: true, unlisted: list.all().count() - backups.len(), backups })
}

pub async fn show(request: PageRequest) -> Response {
    let wanted = Wanted::of(&request);
    let activities = &request.console.activities;
    let read = async {
        let servers = UserServers::of(&request)?;
        let wanted = wanted.clone();
        activities.preview(async move || list(&servers, &wanted).await).await
    };
    let (listing, notes) = match read.await {
        Ok(found) => found,
        Err(why) => return error_page(&request, NavItem::Volumes, "volume", &why),
    };

    let as_data = format!("tepui volume backups {}", model::text::shell_word(&wanted.name));
    let frame = Box::pin(Frame::load(&request, NavItem::Volumes, &wanted.name, as_data)).await;
    let activity = activities.link_of_running(&wanted.link(), &request.logins.name);
    // Each listing reads the backup target, so the page doesn't refresh itself.
    let frame = Frame { is_live: false, ..frame };
    page(StatusCode::OK, &BackupsPage { frame, wanted, listing, notes, activity, now: time::now() })
}

pub async fn take(request: PageRequest) -> Response {
    match Box::pin(start(&request)).await {
        Ok(activity) => go_to(&activity),
        Err(why) => change_error(&request, NavItem::Volumes, &why),
    }
}

async fn start(request: &PageRequest) -> Result<String, RequestError> {
    let wanted = Wanted::of(request);
    let about = About {
        title: format!("Backup of {}", wanted.name),
        nav_item: NavItem::Volumes,
        owner: request.logins.name.clone(),
        back: wanted.link(),
        again: wanted.link(),
    };

    let servers = UserServers::of(request)?;
    let roles = Roles::load(request).await;
    let work = async move |gate: Gate| {
        let session = servers.session().await?;
        let (_, volume) = wanted.find_editable(&session, &roles).await?;
        gate.open();
        Ok(session.back_up(&volume, None).await?.1)
    };
    request.console.activities.start(about, work).await
}
