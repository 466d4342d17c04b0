//! The two ends of a move. One stream has the volume as it is in use, and later what has changed until it was sealed.

use std::io::{BufReader, BufWriter, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use model::volumes::transfers::VolumeRef;

use super::job::Job;
use super::mirror::{Change, Receiver, Sender, Writers};
use super::snapshot::size_of_tree;
use super::staging::Staging;
use super::{Result, Transfers, refused};
use crate::service::named_volumes::project_records;

/// How long the master may take for the other volumes of the move. It cancels the job when it gives up.
pub(super) const MOVE_TIME: Duration = Duration::from_secs(86_400);
pub(super) const BUFFER: usize = 256 << 10;
/// How much is written between two checks of the room.
const CHECK_BYTES: u64 = 4 << 20;

impl Transfers {
    /// Sends a volume while it is in use, waits until it is sealed and unused, and then sends what has changed.
    pub(super) fn send(&self, job: &Job, volume: &VolumeRef, stream: &UnixStream) -> Result<()> {
        let mut stream = BufWriter::with_capacity(BUFFER, stream);
        // `locate` returns the data first, which is `None` if the volume was never used.
        let mut sender = Sender::default();
        let check = || job.require_wanted();
        if let Some(data) = self.locate(volume)?.0 {
            let bytes = size_of_tree(&data)?;
            job.progress.send_modify(|progress| progress.total = bytes);
            sender.copy_ahead(&data, &mut |change| Ok(change.write_to(&mut stream)?), &check)?;
        }
        Change::Ahead(true).write_to(&mut stream)?;
        stream.flush()?;

        // A persistent volume is sealed before its last container has stopped.
        if !job.wait(MOVE_TIME, || Ok(self.is_sealed(volume) && self.users(&[volume])?.is_empty()))? {
            return Err(refused("the master has not continued the move"));
        }
        let token = self.seal(job, volume)?;

        let mut sink = |change: Change| Ok(change.write_to(&mut stream)?);
        if let Some(data) = self.locate(volume)?.0 {
            sender.pass(&data, Writers::Stopped, &mut sink, &check)?;
        }
        if let Some(directory) = self.named_directory(volume) {
            Sender::send_beside(&directory, &Vec::from_iter(project_records(&directory)), &mut sink)?;
        }

        sink(Change::End(token))?;
        Ok(stream.flush()?)
    }

    /// Receives a moved volume into a staging directory, within the available space.
    /// Returns the complete data, and the token of the seal under which its last part was read.
    pub(super) fn receive(
        &self,
        job: &Job,
        volume: &VolumeRef,
        stream: &UnixStream,
    ) -> Result<(Staging, String)> {
        let (staging, allowance) = self.reserve(job, volume)?;
        let mut stream = BufReader::with_capacity(BUFFER, stream);
        let mut receiver = Receiver::new(&staging.0)?;
        let mut checked_bytes = 0;

        loop {
            match Change::read_from(&mut stream)? {
                Change::Ahead(_) => {
                    // Sync now, or the volume's stopped users would later wait for all the data to reach the disk.
                    staging.sync()?;
                    job.progress.send_modify(|progress| progress.is_ahead = true);
                }
                Change::End(token) => return allowance.check(receiver.bytes()).map(|()| (staging, token)),
                change => receiver.apply(change)?,
            }

            if receiver.bytes() >= checked_bytes + CHECK_BYTES {
                checked_bytes = receiver.bytes();
                allowance.check(checked_bytes)?;
            }
        }
    }
}
