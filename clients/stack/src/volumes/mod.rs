//! Backs up, restores and moves volumes, for the CLI and the console.
//!
//! A [`session::Session`] lists the volumes and has agents copy them. A [`switch::Switch`] checks that the users of volumes
//! can get other data, which the master then gives them. [`restore`] decides which backups those are.

pub mod backup_list;
mod constraints;
pub mod follow;
pub mod handover;
pub mod jobs;
pub mod listing;
pub mod restore;
mod room;
pub mod session;
pub mod switch;
pub mod users;

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use client::text::visible;
use model::overview::VolumeState;
use model::volumes::VolumeRecord;
use model::volumes::transfers::VolumeRef;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    #[default]
    Persistent,
    Named,
}

/// A volume that exists, or is in the trash.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Volume {
    pub id: String,
    /// The persistence id, or the path of a named volume.
    pub volume: String,
    pub kind: Kind,
    pub state: VolumeState,
    /// The app that it belongs to.
    pub app: Option<String>,
    pub agent_id: String,
    pub host: String,
    pub role: String,
    /// In MB; 0 for a named volume, which has no size.
    pub size: f64,
    /// The disk usage of a named volume, as last measured.
    pub used_bytes: Option<u64>,
    /// When this copy was last backed up, in seconds since the epoch.
    pub last_backup: Option<u64>,
    /// Whether it is in the trash until it is purged, since a restore or a move has replaced it.
    pub is_kept: bool,
    /// Whether it has returned after it was replaced, so that it may have the only trace of later writes.
    pub is_diverged: bool,
    /// Whether it is older than its last backup or import.
    pub is_reverted: bool,
    /// The apps, jobs and tasks that mount it now.
    pub users: BTreeSet<String>,
    /// The paths of the other workloads that have mounted a named volume, and return to it.
    pub past_users: BTreeSet<String>,
    /// The record of a named volume outside of the trash.
    #[serde(skip)]
    pub record: Option<VolumeRecord>,
    /// When it was destroyed, in seconds since the epoch.
    pub destroyed: Option<f64>,
    /// The path on its host, if it is a directory of which the agent has no record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// Root of its PATH or MOUNT disk, if it is in the trash or such a directory.
    #[serde(skip)]
    pub disk: Option<String>,
    /// Marathon's id of its reservation, if it exists.
    #[serde(skip)]
    pub reservation: Option<String>,
    /// The instance of its app that has it, or had it.
    #[serde(skip)]
    pub instance: Option<String>,
}

impl Volume {
    pub fn is_directory(&self) -> bool {
        self.directory.is_some()
    }

    /// The id that tells this copy's backups from those of others: its record's id, or without a record its agent's.
    pub fn copy(&self) -> &String {
        self.record.as_ref().map_or(&self.agent_id, |record| &record.id)
    }

    pub fn reference(&self) -> VolumeRef {
        VolumeRef { role: self.role.clone(), name: self.volume.clone() }
    }

    /// Whether this is former data of a named volume, on the same agent.
    pub fn is_replaced_copy_of(&self, live: &Volume) -> bool {
        self.is_kept
            && self.state == VolumeState::Trashed
            && live.record.is_some()
            && (&self.volume, &self.agent_id) == (&live.volume, &live.agent_id)
    }

    /// When it was destroyed or replaced, in whole seconds since the epoch.
    pub fn replaced_at(&self) -> Option<u64> {
        Some(std::time::Duration::try_from_secs_f64(self.destroyed?).ok()?.as_secs())
    }

    /// Whether workloads return to this copy.
    pub fn is_bound(&self) -> bool {
        self.record.as_ref().is_none_or(|record| !record.workloads.is_empty())
    }

    /// Fails for a directory that Mesos has left.
    pub fn require_managed(&self) -> anyhow::Result<()> {
        let Some(directory) = &self.directory else { return Ok(()) };
        bail!(
            "{} was left by Mesos, which may still need it; to delete it, remove {} on {}",
            self.reference(),
            visible(directory),
            visible(&self.host)
        )
    }

    pub fn require_present(&self) -> anyhow::Result<()> {
        let name = self.reference();
        ensure!(
            ![VolumeState::Missing, VolumeState::Unreachable].contains(&self.state),
            "{name} on {} is {}; bring it back, or see `tepui status` for what else can be done",
            visible(&self.host),
            self.state
        );
        Ok(())
    }
}

/// An agent that gets data.
#[derive(Clone)]
pub struct Host {
    pub id: String,
    pub name: String,
}

/// The age of a time in seconds since the epoch.
pub fn age(time: u64) -> String {
    model::time::rounded_duration(authority::now().saturating_sub(time))
}
