//! The checkpoint of reservations, volumes and operations: one file that is replaced as a whole.
//!
//! The directory of a new volume exists before the file names it. Files of a volume are deleted or moved only after the
//! file says so, and it keeps saying so until that is done: a restarted agent completes it.

use std::io;
use std::path::PathBuf;

use model::{Resource, Resources};
use prost::Message;
use wire::v1;

use super::CheckpointError;
use super::disk::{Directories, damaged, failed, read_file, replace};
use crate::logic::{SavedResources, VolumeChange};
use crate::service::paths::Paths;
use crate::service::trash::Trash;
use crate::service::volume_dirs::{VolumeDir, delete_destroyed};

/// Content of the file. Append-only: fields are added, never changed.
#[derive(Clone, PartialEq, Message)]
struct ResourcesRecord {
    /// Always set, since no record may be empty.
    #[prost(bool, tag = "1")]
    is_present: bool,
    #[prost(message, repeated, tag = "2")]
    resources: Vec<v1::Resource>,
    #[prost(message, repeated, tag = "3")]
    operations: Vec<v1::Operation>,
    /// Volumes whose files may still have to be deleted or moved, oldest first.
    #[prost(message, repeated, tag = "4")]
    departures: Vec<Departure>,
}

/// A volume that has left its directory.
#[derive(Clone, PartialEq, Message)]
struct Departure {
    #[prost(message, required, tag = "1")]
    from: v1::Resource,
    /// The volume with its new role; none if it was destroyed.
    #[prost(message, optional, tag = "2")]
    to: Option<v1::Resource>,
}

/// The file, and the directories of volumes.
#[derive(Debug)]
pub(super) struct ResourcesFile {
    paths: Paths,
    /// The content on disk, without the departures that are done.
    record: ResourcesRecord,
}

impl ResourcesFile {
    pub(super) fn new(paths: Paths) -> ResourcesFile {
        ResourcesFile { paths, record: ResourcesRecord { is_present: true, ..Default::default() } }
    }

    fn directory(&self) -> PathBuf {
        self.paths.meta().join("resources")
    }

    /// The checkpoint file. Mesos' own file in the same directory has another name, and is left untouched.
    fn file(&self) -> PathBuf {
        self.directory().join("reservations.info")
    }

    /// Reads the checkpoint, which is empty if the file is missing, and finishes pending deletions and moves of volumes.
    pub(super) fn load(&mut self) -> Result<SavedResources, CheckpointError> {
        let record: ResourcesRecord = match read_file(&self.file()) {
            Err(CheckpointError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                delete_destroyed(&self.paths, std::iter::empty());
                return Ok(SavedResources::default());
            }
            read => read?,
        };
        let checkpointed = Resources::from_wire(&record.resources)
            .map_err(|error| damaged(&self.file(), &error.to_string()))?;
        let operations = record.operations.clone();
        self.record = record;
        delete_destroyed(&self.paths, checkpointed.iter());
        self.finish_departures();
        Ok(SavedResources { checkpointed, operations })
    }

    /// Creates the directories of new volumes, replaces the checkpoint, and then deletes or moves the files of the others.
    pub(super) fn write(
        &mut self,
        saved: &SavedResources,
        changes: &[VolumeChange],
    ) -> Result<(), CheckpointError> {
        self.finish_departures();
        let mut departures = self.record.departures.clone();
        for change in changes {
            departures.extend(self.prepare(change)?);
        }
        let resources = saved.checkpointed.to_wire();
        let operations = saved.operations.clone();
        let record = ResourcesRecord { is_present: true, resources, operations, departures };
        if let Err(error) = self.store(&record) {
            // The file may have been replaced without being synced, so try to put the old content back.
            let _ = self.store(&self.record);
            return Err(error);
        }
        self.record = record;
        self.finish_departures();
        Ok(())
    }

    /// Makes the part of a volume change that precedes the checkpoint. Returns the deletion or move that follows it.
    fn prepare(&self, change: &VolumeChange) -> Result<Option<Departure>, CheckpointError> {
        Ok(match change {
            VolumeChange::Create(volume) => {
                let directory = self.vacant_dir(volume)?;
                Trash::new(&self.paths).prepare(volume, &directory)?;
                directory.create().map(|()| None)?
            }
            VolumeChange::Destroy(volume) => Some(Departure { from: volume.to_wire(), to: None }),
            // The directory of such a volume doesn't depend on its role.
            VolumeChange::Move { from, .. } if from.is_on_mount_disk() => None,
            VolumeChange::Move { from, to } => {
                self.vacant_dir(to)?.make_room()?;
                Some(Departure { from: from.to_wire(), to: Some(to.to_wire()) })
            }
        })
    }

    /// The directory of a new volume. Fails if an earlier volume's files have not left it yet.
    fn vacant_dir(&self, volume: &Resource) -> Result<VolumeDir, CheckpointError> {
        let directory = VolumeDir::of(&self.paths, volume)?;
        let leaves_directory =
            |departure: &Departure| self.dir_of(&departure.from).is_ok_and(|origin| origin == directory);
        if self.record.departures.iter().any(leaves_directory) {
            let why =
                io::Error::other("the files of an earlier volume can't be removed; see the agent's log");
            return Err(failed("store a volume in", &directory.path, why));
        }
        Ok(directory)
    }

    fn volume_of(&self, message: &v1::Resource) -> Result<Resource, CheckpointError> {
        Resource::from_wire(message).map_err(|error| damaged(&self.file(), &error.to_string()))
    }

    fn dir_of(&self, message: &v1::Resource) -> Result<VolumeDir, CheckpointError> {
        VolumeDir::of(&self.paths, &self.volume_of(message)?)
    }

    /// Carries out the pending deletions and moves of volumes. Failed ones stay pending until the next write or start.
    fn finish_departures(&mut self) {
        let departures = std::mem::take(&mut self.record.departures);
        let pending_count = departures.len();
        for departure in departures {
            // If an earlier move into this directory is still pending, this move or deletion has to wait for it.
            let origin = self.dir_of(&departure.from).ok();
            let moves_to_origin =
                |pending: &Departure| pending.to.as_ref().is_some_and(|to| self.dir_of(to).ok() == origin);
            if self.record.departures.iter().any(moves_to_origin) || !self.depart(&departure) {
                self.record.departures.push(departure);
            }
        }
        if self.record.departures.len() < pending_count
            && let Err(error) = self.store(&self.record)
        {
            tracing::warn!("{}", error.chain());
        }
    }

    /// Moves a volume's files to their new directory or to the trash. Returns whether that succeeded.
    fn depart(&self, departure: &Departure) -> bool {
        let outcome = self.dir_of(&departure.from).and_then(|from| match &departure.to {
            Some(to) => from.move_to(&self.dir_of(to)?),
            None => Trash::new(&self.paths).add(&self.volume_of(&departure.from)?, &from),
        });
        outcome.inspect_err(|error| tracing::warn!("{}; the agent tries again later", error.chain())).is_ok()
    }

    fn store(&self, record: &ResourcesRecord) -> Result<(), CheckpointError> {
        Directories::write_in(&self.directory(), || replace(&self.file(), record))
    }
}

#[cfg(test)]
mod tests;
