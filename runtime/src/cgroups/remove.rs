//! Removes a container's cgroups with all cgroups nested in them.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use backoff::Backoff;
use rustix::event::{Timespec, poll};

use super::{Cgroups, Error, LEAF, files};

/// Longest wait between two attempts where the kernel sends no notification (v1).
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(20);

impl Cgroups {
    /// Removes the container's cgroups if they are empty and have no nested ones, the usual case. True when nothing is
    /// left; otherwise some may be gone.
    pub(crate) fn remove_empty(&self) -> bool {
        let leaf = (!self.layout.is_hybrid()).then(|| self.v2_path().join(LEAF));
        leaf.into_iter().chain(self.paths()).all(|path| remove_one(&path).is_ok())
    }

    /// Removes the container's cgroups in every hierarchy, deepest first, waiting at most `timeout` for processes that
    /// are exiting ([`Cgroups::kill`] them before). Missing cgroups are not an error.
    ///
    /// # Errors
    /// [`Error::Busy`] with the processes that remain; the other hierarchies are still cleaned up.
    pub fn remove(&self, timeout: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        self.await_empty(deadline)?;
        let mut result = Ok(());
        for path in self.paths() {
            result = result.and(remove_tree(&path, deadline));
        }
        result
    }

    /// Returns when the tracking cgroup is empty, or at the deadline.
    fn await_empty(&self, deadline: Instant) -> Result<(), Error> {
        if !self.v2_path().exists() {
            return Ok(());
        }
        let mut watch = self.watch_events()?;
        while self.is_populated()? {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            // A process left in a v1 cgroup causes no event of the tracking cgroup, so the wait is short.
            watch.wait(left.min(MAX_RETRY_PAUSE));
        }
        Ok(())
    }
}

/// Removes a cgroup with all nested ones, waiting until `deadline` for processes that are exiting.
pub(super) fn remove_tree(top: &Path, deadline: Instant) -> Result<(), Error> {
    let backoff = Backoff::new(Duration::from_millis(1), MAX_RETRY_PAUSE);
    let mut pause = backoff.first();
    loop {
        // `tree` lists parents first, but children have to be removed first.
        let mut cgroups = files::tree(top)?;
        cgroups.reverse();
        let Some((path, source)) =
            cgroups.iter().find_map(|path| remove_one(path).err().map(|error| (path, error)))
        else {
            return Ok(());
        };
        let time_left = deadline.saturating_duration_since(Instant::now());
        if source.raw_os_error() != Some(libc::EBUSY) || time_left.is_zero() {
            let processes = files::processes(path).unwrap_or_default().into_iter().take(10).collect();
            return Err(Error::Busy { path: path.clone(), processes, source });
        }
        sleep(pause.min(time_left));
        pause = backoff.after(pause);
    }
}

fn remove_one(path: &Path) -> io::Result<()> {
    match fs::remove_dir(path) {
        Err(error) if files::is_gone(&error) => Ok(()),
        done => done,
    }
}

/// Pauses between two checks. A signal only shortens the pause.
pub(super) fn sleep(duration: Duration) {
    let _ = poll(&mut [], Timespec::try_from(duration).ok().as_ref());
}
