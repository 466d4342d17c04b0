//! Lists the volumes of a cluster.
//!
//! The master knows the named and persistent volumes, and Marathon which of the latter belong to apps. Each agent knows
//! its trash, and the directories that Mesos has left.

use std::collections::BTreeSet;

use api::labels::{FRAMEWORK_LABEL, RESERVATION_LABEL};
use client::text::visible;
use client::{Agent, AgentList, Framework, Marathon, Master, Trash, Volumes};
use model::overview::{Reservation, Reservations, VolumeState};
use model::volumes::operations::Plan;
use model::volumes::{ListedVolume, Presence, VolumeList};

use super::{Kind, Volume};
use crate::logic::volumes::records::Records;
use crate::progress;
use crate::read::trashed;

pub const RESERVATIONS_PATH: &str = "/overview/reservations";

/// Fetches all reservations for which a parameter has this value.
pub async fn fetch_reservations(
    master: &Master,
    parameter: &str,
    value: &str,
) -> anyhow::Result<Vec<Reservation>> {
    let mut rows = Vec::new();
    loop {
        let path = format!(
            "{RESERVATIONS_PATH}?{parameter}={}&limit=1000&offset={}",
            client::escape(value),
            rows.len()
        );
        let page: Reservations = master.get(&path).await?;
        let is_last = page.reservations.is_empty() || rows.len() + page.reservations.len() >= page.found;
        rows.extend(page.reservations);
        if is_last {
            return Ok(rows);
        }
    }
}

/// The value of a reservation's label. The row lists its labels as `key=value`.
pub fn label<'a>(row: &'a Reservation, key: &str) -> Option<&'a str> {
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

/// Fetches the volumes of all agents, with those in their trash.
pub async fn fetch_all(master: &Master, marathon: &Marathon) -> anyhow::Result<Vec<Volume>> {
    // Marathon records a volume before it exists, so fetch the reservations first. Otherwise a new volume
    // would look orphaned.
    let rows = fetch_reservations(master, "q", "").await?;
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
                progress::note(format_args!(
                    "the apps of volumes are unknown: {}",
                    model::error_chain(&error)
                ));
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
        progress::note(visible(&format!("the named volumes of {host} are not known yet")));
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
            crate::read::named_volumes::id_of(&record.agent_id, &record.path)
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
        id: crate::read::named_volumes::id_of(&template.agent_id, &orphan.path),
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

/// The persistent volumes on agents that are not registered, which only Marathon knows. They have no ID meanwhile.
pub async fn fetch_unreachable(
    master: &Master,
    marathon: &Marathon,
    listed: &[Volume],
) -> anyhow::Result<Vec<Volume>> {
    let AgentList { recovered_slaves, lost_slaves, .. } = master.get("/slaves").await?;
    let away: Vec<String> = recovered_slaves.into_iter().chain(lost_slaves).map(|agent| agent.id).collect();
    let mut volumes = Vec::new();
    if away.is_empty() {
        return Ok(volumes);
    }

    let app_volumes = marathon.get::<Volumes>("/v2/volumes").await.unwrap_or_else(|error| {
        progress::note(format_args!(
            "the persistent volumes of lost agents are unknown: {}",
            model::error_chain(&error)
        ));
        Volumes::default()
    });

    for app in app_volumes.apps {
        let rows = app.volumes.into_iter().filter(|row| {
            away.contains(&row.agent_id) && listed.iter().all(|volume| volume.volume != row.persistence_id)
        });
        volumes.extend(rows.map(|row| Volume {
            id: "-".to_owned(),
            volume: row.persistence_id,
            state: if row.state == VolumeState::Replaced {
                VolumeState::Replaced
            } else {
                VolumeState::Unreachable
            },
            app: Some(app.id.clone()),
            agent_id: row.agent_id,
            host: row.host,
            role: app.role.clone(),
            size: row.size,
            ..Volume::default()
        }));
    }

    if !volumes.is_empty() {
        let backups = Records::fetch(master).await?.list.backups.unwrap_or_default();
        for volume in &mut volumes {
            let status = backups.statuses.iter().find(|candidate| {
                candidate.volume.name == volume.volume && candidate.copy == volume.agent_id
            });
            volume.last_backup = status.and_then(|status| status.history.succeeded);
        }
    }
    Ok(volumes)
}
