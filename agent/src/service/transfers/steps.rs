//! Executes the step of a job, on its thread.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use model::volumes::backups::DEFAULT_MAX_PAUSE;
use model::volumes::transfers::{Order, Step, Transfer, VolumeRef};
use security::access::{Object, TeamId};

use super::job::Job;
use super::snapshot::{self, SETTLE_TIME, size_of_tree};
use super::staging::Staging;
use super::{Result, Transfers, archive, refused};
use crate::service::named_volumes::NamedVolumes;
use crate::service::persistent_seal::PersistentSeal;
use crate::service::trash::Trash;
use crate::sync::lock;

/// Makes complete data durable, and keeps it for [`Step::Install`].
fn keep(job: &Job, staging: Staging) -> Result<()> {
    rustix::fs::syncfs(File::open(&staging.0)?).map_err(io::Error::from)?;
    *lock(&job.staged) = Some(staging);
    Ok(())
}

impl Transfers {
    pub(super) fn run(&self, order: &Order, job: &Job, stream: &UnixStream) -> Result<String> {
        let volume = &order.transfer.volume;
        let named = NamedVolumes::new(&self.paths);
        match (&order.transfer.step, volume.path()) {
            (Step::Backup, _) => self.back_up(order, job)?,
            (Step::List, _) => {
                let backups = self.list(order, job, volume)?;
                job.progress.send_modify(|now| now.backups = backups);
            }
            (Step::Scan, _) => self.scan(order, job)?,
            (Step::Purge, _) => self.purge(order, job)?,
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
            (Step::Install { staged, may_replace }, _) => {
                return self.install(job, volume, staged, *may_replace);
            }
            (Step::Seal, Some(path)) => {
                self.await_unused(job, volume)?;
                return Ok(named.seal(&path)?);
            }
            (Step::Seal, None) => {
                self.locate(volume)?;
                // First, so that no launch follows the check.
                let token = self.persistent_seal(volume).set()?;
                return self.await_unused(job, volume).map(|()| token);
            }
            (Step::CheckRoom { bytes }, _) => self.reserve(job, volume)?.1.check(*bytes)?,
            (Step::Succeed { id, replaces }, Some(path)) => named.succeed(&path, id, replaces)?,
            (Step::Unseal, None) => self.persistent_seal(volume).remove()?,
            (Step::Unseal, Some(path)) => named.unseal(&path)?,
            (Step::Retire { id }, Some(path)) => named.retire(&path, id, self.team_id(volume))?,
            (Step::Succeed { .. } | Step::Retire { .. }, None) | (Step::Cancel, _) => {}
        }
        Ok(String::new())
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

    fn export(&self, transfer: &Transfer, job: &Job, stream: &UnixStream) -> Result<()> {
        let volume = &transfer.volume;
        let is_sealed = || self.is_sealed(volume);
        // A sealed volume needs no copy, so it can move away from a full disk.
        let in_place = self.locate(volume)?.0.filter(|_| is_sealed());
        let is_in_place = in_place.is_some();
        let (data, copies, _guard) = match in_place {
            Some(data) => {
                let guard = Transfers::hold(job, &[volume])?;
                let bytes = size_of_tree(&data)?;
                job.progress.send_modify(|now| now.total = bytes);
                (data, Vec::<(Staging, u64)>::new(), Some(guard))
            }
            None => {
                let copies =
                    self.snapshot(job, &[volume], transfer.max_pause.unwrap_or(DEFAULT_MAX_PAUSE))?;
                (copies[0].0.data(), copies, None)
            }
        };
        let check =
            || if is_in_place && !is_sealed() { Err(refused("the move was cancelled")) } else { Ok(()) };
        check()?;
        let records = copies.first().map(|(copy, _)| copy.0.clone()).or_else(|| self.named_directory(volume));
        let mut tar = archive::pack(&data, records.as_deref())?;
        tar.stdout(OwnedFd::from(stream.try_clone()?));
        snapshot::run(job, &mut tar, Duration::MAX, check).map(drop)
    }

    fn install(&self, job: &Job, volume: &VolumeRef, run: &str, may_replace: bool) -> Result<String> {
        let source = self.find(volume, run)?;
        let take = || {
            lock(&source.staged).take().ok_or_else(|| {
                refused("no data is staged; repeat the command, unless another one has just done the same")
            })
        };
        let Some(path) = volume.path() else {
            let staging = take()?;
            return Ok(Trash::new(&self.paths).keep(volume, &staging.data(), self.team_id(volume))?.id);
        };
        self.await_unused(job, volume)?;
        // A running copy must not see the swap.
        let _turn = lock(&self.pause_turn);
        let staging = take()?;
        Ok(NamedVolumes::new(&self.paths).install(&path, &staging.0, may_replace, self.team_id(volume))?)
    }
}
