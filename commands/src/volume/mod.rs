//! `tepui volume …`: manages persistent and named volumes, one file for each command.
//!
//! The master knows the named and persistent volumes, and Marathon which of the latter belong to apps. Each agent knows
//! its trash, and the directories that Mesos has left.

mod backup;
mod backup_list;
mod backups;
mod constraints;
mod create;
mod delete;
mod dependents;
pub(crate) mod directories;
mod export;
mod follow;
mod forget;
mod from_backup;
mod handover;
mod images;
mod import;
mod jobs;
mod list;
mod lookup;
mod purge;
pub(crate) mod quota;
mod relocate;
mod restore;
mod room;
pub(crate) mod schedule;
mod session;
pub(crate) mod sources;
mod switch;
mod target;
mod users;

use std::collections::BTreeSet;

use anyhow::bail;
use api::labels::{FRAMEWORK_LABEL, RESERVATION_LABEL};
use clap::{Arg, ArgMatches, Command};
use client::{Agent, AgentClient, Framework, Marathon, Master, Trash, Volumes};
use command_line::flags::Flags;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};
use command_line::print::{self, visible};
use model::overview::{Reservation, VolumeState};
use model::volumes::operations::Plan;
use model::volumes::{ListedVolume, Presence, VolumeList, VolumeRecord};
use security::access::Path;
use stack::logic::volumes::records::Records;
use stack::read::trashed;
use stack::rollout::volumes::post;

use super::reservation;

pub(crate) use session::confirm;
pub use target::read_target;

const COMMANDS: &[Member] = members![
    list, create, delete, restore, purge, forget, export, import, relocate as "move", backup, backups, schedule, target,
    quota
];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List, back up, restore, move and delete named and persistent volumes", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn volume_argument() -> Arg {
    Arg::new("volume")
        .required(true)
        .value_name("VOLUME")
        .help("ID or VOLUME from `tepui volume list`, or VOLUME@HOST")
}

fn volume_of(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("volume").map_or("", |text| text.trim())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    Persistent,
    Named,
}

/// A volume that exists, or is in the trash.
#[derive(Clone, Debug, Default, serde::Serialize)]
struct Volume {
    id: String,
    /// The persistence id, or the path of a named volume.
    volume: String,
    kind: Kind,
    state: VolumeState,
    /// The app that it belongs to.
    app: Option<String>,
    agent_id: String,
    host: String,
    role: String,
    /// In MB; 0 for a named volume, which has no size.
    size: f64,
    /// The disk usage of a named volume, as last measured.
    used_bytes: Option<u64>,
    /// When this copy was last backed up, in seconds since the epoch.
    last_backup: Option<u64>,
    /// Whether it is in the trash until it is purged, since a restore or a move has replaced it.
    is_kept: bool,
    /// Whether it has returned after it was replaced, so that it may have the only trace of later writes.
    is_diverged: bool,
    /// Whether it is older than its last backup or import.
    is_reverted: bool,
    /// The apps, jobs and tasks that mount it now.
    users: BTreeSet<String>,
    /// The paths of the other workloads that have mounted a named volume, and return to it.
    past_users: BTreeSet<String>,
    /// The record of a named volume outside of the trash.
    #[serde(skip)]
    record: Option<VolumeRecord>,
    /// When it was destroyed, in seconds since the epoch.
    destroyed: Option<f64>,
    /// The path on its host, if it is a directory of which the agent has no record.
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<String>,
    /// Root of its PATH or MOUNT disk, if it is in the trash or such a directory.
    #[serde(skip)]
    disk: Option<String>,
    /// Marathon's id of its reservation, if it exists.
    #[serde(skip)]
    reservation: Option<String>,
    /// The instance of its app that has it, or had it.
    #[serde(skip)]
    instance: Option<String>,
}

impl Volume {
    fn is_directory(&self) -> bool {
        self.directory.is_some()
    }

    /// The id that tells this copy's backups from those of others: its record's id, or without a record its agent's.
    fn copy(&self) -> &String {
        self.record.as_ref().map_or(&self.agent_id, |record| &record.id)
    }
}

/// The value of a reservation's label. The row lists its labels as `key=value`.
fn label<'a>(row: &'a Reservation, key: &str) -> Option<&'a str> {
    row.labels.iter().find_map(|label| label.strip_prefix(key)?.strip_prefix('='))
}

/// Describes a volume that exists. `app_volumes` is Marathon's `/v2/volumes`, and `frameworks` the master's `/frameworks`.
fn describe_existing(row: &Reservation, app_volumes: &Volumes, frameworks: &[Framework]) -> Option<Volume> {
    let volume = row.volume.clone()?;
    let owner = app_volumes.apps.iter().find_map(|app| {
        Some((app.id.as_str(), app.volumes.iter().find(|app_volume| app_volume.persistence_id == volume)?))
    });

    let reservation = label(row, RESERVATION_LABEL);
    let framework = label(row, FRAMEWORK_LABEL).unwrap_or_default();
    let is_of_other_framework = app_volumes.framework_id.as_deref() != Some(framework)
        && frameworks.iter().any(|listed| listed.id == framework && listed.active);
    // Only a client that may see all apps gets the list of reservations.
    let is_unknown = reservation
        .zip(app_volumes.reservations.as_ref())
        .is_some_and(|(id, known_ids)| known_ids.iter().all(|known_id| known_id != id));

    let state = match owner {
        // Its agent is back, which Marathon learns only from an offer.
        Some((_, row)) if row.state == VolumeState::Lost => VolumeState::Replaced,
        Some((_, row)) => row.state,
        None if is_unknown && !is_of_other_framework && row.used_by.is_empty() => VolumeState::Orphaned,
        None if row.used_by.is_empty() => VolumeState::Unused,
        None => VolumeState::InUse,
    };

    Some(Volume {
        id: row.id.clone(),
        state,
        app: owner.map(|(app, _)| app.to_owned()),
        instance: owner.map(|(_, row)| row.instance.clone()),
        is_diverged: owner.is_some_and(|(_, row)| row.is_diverged),
        users: match owner {
            Some((app, _)) if !row.used_by.is_empty() => BTreeSet::from([app.to_owned()]),
            _ => BTreeSet::new(),
        },
        agent_id: row.agent.clone(),
        host: row.hostname.clone(),
        role: row.role.clone(),
        size: row.amounts.strip_prefix("disk:").and_then(|size| size.parse().ok()).unwrap_or_default(),
        reservation: reservation.map(str::to_owned),
        volume,
        ..Volume::default()
    })
}

async fn change_trash(agent: &AgentClient, query: &str) -> anyhow::Result<()> {
    post(agent, format!("/api/trash?{query}")).await
}

/// Fetches the volumes of all agents, with those in their trash.
async fn fetch_all(master: &Master, marathon: &Marathon) -> anyhow::Result<Vec<Volume>> {
    // Marathon records a volume before it exists, so fetch the reservations first. Otherwise a new volume
    // would look orphaned.
    let rows = reservation::fetch(master, "q", "").await?;
    let marathon_ids: Vec<&str> = rows.iter().filter_map(|row| label(row, FRAMEWORK_LABEL)).collect();
    let mut app_volumes = Volumes::default();
    let mut frameworks = Vec::new();
    if !marathon_ids.is_empty() {
        match marathon.get::<Volumes>("/v2/volumes").await {
            Ok(answer) => {
                app_volumes = answer;
                if marathon_ids.iter().any(|id| app_volumes.framework_id.as_deref() != Some(*id)) {
                    frameworks = master.frameworks().await?;
                }
            }
            Err(error) => {
                print::note(format_args!("the apps of volumes are unknown: {}", model::error_chain(&error)));
            }
        }
    }

    let mut volumes: Vec<Volume> =
        rows.iter().filter_map(|row| describe_existing(row, &app_volumes, &frameworks)).collect();
    let list = Records::fetch(master).await?.list;
    for volume in &mut volumes {
        volume.is_reverted = list.is_reverted(&volume.agent_id, &volume.volume);
        if volume.state == VolumeState::InUse && list.down.contains(&volume.agent_id) {
            volume.state = VolumeState::Unreachable;
        }
    }
    for host in list.unlisted.values() {
        print::note(visible(&format!("the named volumes of {host} are not known yet")));
    }

    let mut trashed = fetch_trashed(master, &list).await?;
    // A volume that is being created or destroyed has no record on its agent for a moment.
    trashed.retain(|entry| {
        let is_same = |existing: &Volume| {
            existing.agent_id == entry.agent_id && existing.reference() == entry.reference()
        };
        !entry.is_directory() || !volumes.iter().any(is_same)
    });
    volumes.extend(trashed);
    volumes.extend(list.volumes.iter().map(|row| describe_named(row.clone(), &list)));

    let backups = list.backups.unwrap_or_default();
    let times = backups.last_backups();
    for volume in &mut volumes {
        let time = times.get(&(volume.volume.as_str(), volume.copy().as_str())).copied();
        volume.last_backup = time;
    }

    for operation in list.operations.iter().flatten() {
        mark_old_copies(&mut volumes, &operation.plan);
    }

    volumes.sort_by(|a, b| (&a.host, &a.volume, &a.id).cmp(&(&b.host, &b.volume, &b.id)));
    Ok(volumes)
}

/// Shows the copies that an operation replaces as moving or restoring.
fn mark_old_copies(volumes: &mut [Volume], plan: &Plan) {
    let state = if plan.is_move() { VolumeState::Moving } else { VolumeState::Restoring };
    for volume in volumes {
        if ![VolumeState::InUse, VolumeState::Unused, VolumeState::Waiting].contains(&volume.state) {
            continue;
        }
        for part in &plan.parts {
            if let Some(old) = &part.old
                && part.volume.name == volume.volume
                && old.agent_id == volume.agent_id
            {
                volume.state = state;
                break;
            }
        }
    }
}

fn describe_named(row: ListedVolume, list: &VolumeList) -> Volume {
    let ListedVolume { record, users } = row;
    let state = match record.state {
        Presence::Missing | Presence::Stranded | Presence::Deleted => VolumeState::Missing,
        _ if list.down.contains(&record.agent_id) => VolumeState::Unreachable,
        _ if record.is_sealed => VolumeState::Moving,
        _ if record.containers > 0 || !users.is_empty() => VolumeState::InUse,
        _ => VolumeState::Unused,
    };

    Volume {
        // An agent can have a missing and a present copy of one path.
        id: if state == VolumeState::Missing {
            record.id.clone()
        } else {
            stack::read::named_volumes::id_of(&record.agent_id, &record.path)
        },
        volume: record.path.clone(),
        kind: Kind::Named,
        state,
        agent_id: record.agent_id.clone(),
        host: if record.is_only_backed_up() { "-".to_owned() } else { record.host.clone() },
        role: record.role().to_owned(),
        used_bytes: record.bytes,
        is_reverted: !record.is_lost() && list.is_reverted(&record.agent_id, &record.path),
        past_users: record.workloads.difference(&users).filter(|path| *path != "/").cloned().collect(),
        users,
        record: Some(record),
        ..Volume::default()
    }
}

async fn fetch_trashed(master: &Master, list: &VolumeList) -> anyhow::Result<Vec<Volume>> {
    let found = trashed::fetch_all(master, list).await?;
    Ok(found.into_iter().flat_map(|(agent, trash)| volumes_in_trash(&agent, trash)).collect())
}

/// An agent's trashed volumes and Mesos' directories.
fn volumes_in_trash(agent: &Agent, trash: Trash) -> Vec<Volume> {
    let template = Volume { agent_id: agent.id.clone(), host: agent.hostname.clone(), ..Volume::default() };
    let directories = trash.orphans.into_iter().map(|orphan| Volume {
        id: stack::read::named_volumes::id_of(&template.agent_id, &orphan.path),
        volume: orphan.volume,
        state: VolumeState::Orphaned,
        role: orphan.role,
        directory: Some(orphan.path),
        disk: orphan.disk,
        ..template.clone()
    });

    let entries = trash.volumes.into_iter().filter(|entry| !entry.is_restored);
    let volumes = entries.map(|entry| Volume {
        id: entry.id,
        volume: entry.volume,
        kind: if entry.is_named { Kind::Named } else { Kind::Persistent },
        state: VolumeState::Trashed,
        role: entry.role,
        size: entry.size,
        destroyed: entry.destroyed,
        is_kept: entry.is_kept,
        is_diverged: entry.is_diverged,
        disk: entry.disk,
        ..template.clone()
    });
    volumes.chain(directories).collect()
}

/// Whether a volume is a named one outside of the trash, which can't be restored or purged.
fn is_live_named(volume: &Volume) -> bool {
    volume.kind == Kind::Named && volume.state != VolumeState::Trashed
}

/// The paths that a name may stand for. A plain name is in the user's team, as it is for the team's workloads.
async fn paths_for(master: &Master, name: &str) -> client::Result<Vec<String>> {
    let homes = if name.contains('/') { Vec::new() } else { master.default_paths().await? };
    if homes.is_empty() || homes.iter().any(Path::is_root) {
        return Ok(vec![format!("/{}", name.trim_start_matches('/'))]);
    }
    let paths: BTreeSet<String> = homes.iter().map(|home| format!("{}/{name}", home.top_level())).collect();
    Ok(paths.into_iter().collect())
}

/// Whether `place` is one of `paths`, or lies below one.
fn is_below(paths: &[String], place: &str) -> bool {
    paths.iter().any(|path| {
        place
            .strip_prefix(path.trim_end_matches('/'))
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// A line for each current volume of the apps, jobs and stacks at these paths.
fn list_below(volumes: &[Volume], paths: &[String]) -> String {
    let is_at_paths = |volume: &&Volume| {
        ![VolumeState::Trashed, VolumeState::Replaced].contains(&volume.state)
            && (is_below(paths, &volume.volume)
                || users::workloads(volume).iter().any(|path| is_below(paths, path)))
    };
    let lines = volumes
        .iter()
        .filter(is_at_paths)
        .map(|volume| visible(&format!("  {} on {}", volume.volume, volume.host)));
    Vec::from_iter(lines).join("\n")
}

/// The only volume with this id, persistence id or name, which `@HOST` may follow. Of several, those that the command
/// can use count.
async fn find<'a>(
    flags: &Flags,
    master: &Master,
    volumes: &'a [Volume],
    target: &str,
    is_usable: fn(&Volume) -> bool,
) -> anyhow::Result<&'a Volume> {
    let is_exact_name = volumes.iter().any(|volume| volume.volume == target);
    let parts = if is_exact_name { None } else { target.rsplit_once('@') };
    let name = parts.map_or(target, |(name, _)| name);
    let paths = paths_for(master, name).await?;
    let agent = match parts {
        Some((_, host)) => match crate::agents::find(flags, master, host).await {
            Ok(agent) => agent.id,
            Err(error) if error.downcast_ref::<client::Error>().is_some_and(|why| !why.is_unavailable()) => {
                return Err(error);
            }
            // The agent may have left, or be hidden from this user.
            Err(_) => host.to_owned(),
        },
        None => String::new(),
    };

    let matches = |volume: &&Volume| {
        let has_id = volume.id.eq_ignore_ascii_case(name)
            || volume.record.as_ref().is_some_and(|record| record.id == name);
        (has_id || volume.volume == name || paths.contains(&volume.volume))
            && parts
                .is_none_or(|(_, host)| volume.host.eq_ignore_ascii_case(host) || volume.agent_id == agent)
    };
    let mut matching: Vec<&Volume> = volumes.iter().filter(matches).collect();
    if matching.iter().copied().any(is_usable) {
        matching.retain(|volume| is_usable(volume));
    }

    let below = list_below(volumes, &paths);
    match matching[..] {
        [only] => Ok(only),
        [] if !below.is_empty() => {
            bail!("there is no volume '{}'; name one of these:\n{below}", visible(target))
        }
        [] => match volumes.iter().find(|volume| volume.volume.ends_with(&format!("/{target}"))) {
            Some(similar) => {
                bail!("there is no volume '{}'; did you mean {}?", visible(target), visible(&similar.volume))
            }
            None => bail!("there is no volume '{}'; see `tepui volume list`", visible(target)),
        },
        [first, ..] if matching.iter().all(|volume| volume.agent_id == first.agent_id) => {
            bail!("several volumes are named '{}'; give an ID from `tepui volume list`", visible(target))
        }
        _ => bail!(
            "several volumes are named '{}'; give an ID from `tepui volume list`, or add @HOST or @AGENT_ID",
            visible(target)
        ),
    }
}
