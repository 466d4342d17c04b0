//! Executes the step of a job, on its thread.

use std::io::BufWriter;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use locking::lock;
use model::named_volumes::VolumePath;
use model::volumes::backups::DEFAULT_MAX_PAUSE;
use model::volumes::transfers::{Order, Step, Transfer, VolumeRef};
use security::access::{Object, TeamId};

use super::job::Job;
use super::moves::BUFFER;
use super::snapshot::{self, Reading, SETTLE_TIME};
use super::staging::Staging;
use super::{Result, Transfers, archive, refused};
use crate::service::named_volumes::NamedVolumes;
use crate::service::persistent_seal::PersistentSeal;
use crate::service::trash::Trash;

/// Makes complete data durable, and keeps it for [`Step::Install`].
fn keep(job: &Job, staging: Staging) -> Result<()> {
    staging.sync()?;
    *lock(&job.staged) = Some(staging);
    Ok(())
}

impl Transfers {
    /// Executes an order's step. The result is a seal's token or an id for the steps that have one, and otherwise empty.
    pub(super) fn run(&self, order: &Order, job: &Job, stream: &UnixStream) -> Result<String> {
        let volume = &order.transfer.volume;
        let store = NamedVolumes::new(&self.paths);
        // Only a named volume has a path; `None` is a persistent one.
        match (&order.transfer.step, volume.path()) {
            (Step::Backup, _) => self.back_up(order, job)?,
            (Step::List, _) => self.list(order, job)?,
            (Step::Scan, _) => self.scan(order, job)?,
            (Step::Survey, _) => self.survey(order, job)?,
            (Step::Purge, _) => self.purge(order, job, None, u64::MAX)?,
            (Step::Forget { id, before_ms }, _) => self.purge(order, job, id.as_deref(), *before_ms)?,
            (Step::Verify, _) => self.verify(order, job)?,
            (Step::Send, _) => self.send(job, volume, stream)?,
            (Step::Receive, _) => {
                let (staging, token) = self.receive(job, volume, stream)?;
                return keep(job, staging).map(|()| token);
            }
            (Step::Prepare { creates_root }, _) => self.prepare(order, job, *creates_root)?,
            (Step::Maintain, _) => self.maintain(order, job)?,
            (Step::Fetch { from, backup }, _) => keep(job, self.fetch(order, job, from, backup)?)?,
            (Step::Export, _) => self.export(&order.transfer, job, stream)?,
            (Step::Import, _) => {
                let (staging, allowance) = self.reserve(job, volume)?;
                archive::unpack(stream, &staging.0, allowance.team.is_none(), |bytes| {
                    allowance.check(bytes)
                })?;
                keep(job, staging)?;
            }
            (Step::Install { staged, may_replace }, path) => {
                let id = self.install(job, volume, staged, *may_replace)?;
                // The data of a persistent volume goes to a new one, which no earlier snapshot has.
                if path.is_some() {
                    self.raise_marks(order, job, &[volume], 0);
                }
                return Ok(id);
            }
            (Step::Reinstall { id, run }, Some(path)) => {
                let id = self.reinstall(job, &path, id, run)?;
                self.raise_marks(order, job, &[volume], 0);
                return Ok(id);
            }
            (Step::FindInstall { run }, Some(path)) => {
                let displaced = store.find_displaced(&path, run)?;
                job.progress.send_modify(|progress| progress.displaced = displaced);
            }
            (Step::Reinstall { .. } | Step::FindInstall { .. }, None) => {
                return Err(refused("this is not a named volume"));
            }
            (Step::Accept, _) => self.accept(order, job)?,
            (Step::CopyOrphan { role }, _) => return self.copy_orphan(job, volume, role),
            (Step::Seal, _) => return self.seal(job, volume),
            (Step::CheckRoom { bytes }, _) => self.reserve(job, volume)?.1.check(*bytes)?,
            (Step::Succeed { id, replaces }, Some(path)) => store.succeed(&path, id, replaces)?,
            (Step::Unseal, None) => self.persistent_seal(volume).remove()?,
            (Step::Unseal, Some(path)) => store.unseal(&path)?,
            (Step::Retire { id, is_diverged }, Some(path)) => {
                store.retire(&path, id, self.team_id(volume), *is_diverged)?;
            }
            (Step::Succeed { .. } | Step::Retire { .. }, None) | (Step::Cancel, _) => {}
        }
        Ok(String::new())
    }

    /// Seals a volume, and waits until it is unused. Returns the seal's token, which an existing seal keeps.
    pub(super) fn seal(&self, job: &Job, volume: &VolumeRef) -> Result<String> {
        if let Some(path) = volume.path() {
            self.await_unused(job, volume)?;
            return Ok(NamedVolumes::new(&self.paths).seal(&path)?);
        }
        self.locate(volume)?;
        // Seal before checking for users, so that no launch can follow the check.
        let token = self.persistent_seal(volume).set()?;
        self.await_unused(job, volume).map(|()| token)
    }

    fn persistent_seal(&self, volume: &VolumeRef) -> PersistentSeal {
        PersistentSeal::of(&self.paths, &volume.role, &volume.name)
    }

    pub(super) fn is_sealed(&self, volume: &VolumeRef) -> bool {
        match volume.path() {
            Some(path) => NamedVolumes::new(&self.paths).is_sealed(&path),
            None => self.persistent_seal(volume).is_set(),
        }
    }

    fn team_id(&self, volume: &VolumeRef) -> Option<TeamId> {
        self.policy.now().grants.team_id(&Object::role(&volume.role).path).cloned()
    }

    fn await_unused(&self, job: &Job, volume: &VolumeRef) -> Result<()> {
        let is_unused = job.wait(SETTLE_TIME, || match volume.path() {
            Some(path) => Ok(!NamedVolumes::new(&self.paths).is_in_use(&path)?),
            None => Ok(self.users(&[volume])?.is_empty()),
        })?;
        is_unused.then_some(()).ok_or_else(|| {
            refused(format!("a job or task still uses {volume}; `tepui volume list --wide` names it"))
        })
    }

    /// Writes a snapshot of a volume to the stream, as a tar archive.
    fn export(&self, transfer: &Transfer, job: &Job, stream: &UnixStream) -> Result<()> {
        let volume = &transfer.volume;
        let was_sealed = self.is_sealed(volume);
        // A launch aborts a read in place, and a stream can't be retried, so a copy is preferred.
        let reading = if was_sealed { Reading::InPlace } else { Reading::SpoolIfRoom };
        let max_pause = transfer.max_pause.unwrap_or(DEFAULT_MAX_PAUSE);
        let mut copies = self.snapshot(job, &[volume], max_pause, reading, &|| Ok(true))?;
        let copy = &mut copies[0];
        if let Some(spool) = copy.complete_spool()? {
            return spool.pack(&mut BufWriter::with_capacity(BUFFER, stream), &|| job.require_wanted());
        }

        let check = || {
            if was_sealed && !self.is_sealed(volume) {
                return Err(refused("the move was cancelled"));
            }
            copy.check()
        };
        check()?;
        let data = copy.in_place().map_or_else(|| copy.staging.data(), Path::to_owned);
        let mut tar = archive::pack(&data, Some(&copy.staging.0))?;
        tar.stdout(OwnedFd::from(stream.try_clone()?));
        snapshot::run(job, &mut tar, check)
    }

    /// Gives a named volume the data of its replaced copy, unless this run has done that, and returns the volume's id.
    fn reinstall(&self, job: &Job, path: &VolumePath, id: &str, run: &str) -> Result<String> {
        let store = NamedVolumes::new(&self.paths);
        self.await_unused(job, &VolumeRef::named(path))?;

        // A running copy must not see the swap, and a second swap would revert it.
        let _turn = lock(&self.pause_turn);
        if let Some(id) = store.find_installed(path, run)? {
            return Ok(id);
        }
        Ok(store.reinstall(path, id, run, &self.policy.now().grants)?)
    }

    /// Makes the data that the job `run` has staged the content of a named volume, and returns the volume's id. For a
    /// persistent volume the data goes to the trash instead, and the result is the id of that entry.
    fn install(&self, job: &Job, volume: &VolumeRef, run: &str, may_replace: bool) -> Result<String> {
        let store = NamedVolumes::new(&self.paths);
        // An earlier process may have done it, and exited before its answer.
        if let Some(path) = volume.path()
            && let Some(id) = store.find_installed(&path, run)?
        {
            return Ok(id);
        }
        let source = self.find(volume, run)?;
        let take = || {
            lock(&source.staged)
                .take()
                .ok_or_else(|| refused("no data is staged; another command may just have installed it"))
        };
        let Some(path) = volume.path() else {
            let staging = take()?;
            return Ok(Trash::new(&self.paths).keep(volume, &staging.data(), self.team_id(volume))?.id);
        };
        self.await_unused(job, volume)?;
        // A running copy must not see the swap.
        let _turn = lock(&self.pause_turn);
        let staging = take()?;
        Ok(store.install(&path, &staging.0, run, may_replace, self.team_id(volume))?)
    }
}
