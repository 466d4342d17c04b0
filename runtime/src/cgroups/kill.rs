//! Kills every process of a container, and checks whether any is left.

use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Pid, PidfdFlags};

use super::{Cgroups, Error, NESTED, files};
use crate::kernel::linux;

/// How long freezing may take. A process that waits for a disk can't be frozen; then the kill proceeds without.
const FREEZE_TIMEOUT: Duration = Duration::from_millis(100);

impl Cgroups {
    /// Sends SIGKILL to every process of the container, including those forked meanwhile. It doesn't wait for their
    /// exit. Without cgroups this does nothing.
    pub fn kill(&self) -> Result<(), Error> {
        kill_tree(&self.v2_path())?;
        // On a hybrid host, a process may have left the tracking cgroup and still be in the v1 ones.
        self.v1_members().map_or(Ok(()), |dir| signal_members(&dir, libc::SIGKILL, &[]))
    }

    /// Sends a signal, once, to every process of the container except `spared`. The processes are frozen meanwhile, so
    /// that none is missed while it is being forked, and none receives it that a signal handler starts for the
    /// shutdown. Containers that share the limits of this one keep running until it exits.
    pub fn terminate(&self, signal: i32, spared: &[i32]) -> Result<(), Error> {
        let v2_path = self.v2_path();
        // Processes that can't be frozen receive the signal as well.
        let _ = self.freeze(FREEZE_TIMEOUT);
        let nested = files::processes(&v2_path.join(NESTED)).unwrap_or_default();
        let sent = signal_members(&v2_path, signal, &[spared, &nested].concat());
        sent.and(self.thaw())
    }

    pub(crate) fn thaw(&self) -> Result<(), Error> {
        files::write_if_there(&self.v2_path().join("cgroup.freeze"), "0")
    }

    /// Freezes the container. Returns whether all processes are frozen in time; even if not, it has to be thawed.
    pub(crate) fn freeze(&self, timeout: Duration) -> Result<bool, Error> {
        let v2_path = self.v2_path();
        let deadline = Instant::now() + timeout;
        files::write_if_there(&v2_path.join("cgroup.freeze"), "1")?;
        let mut watch = self.watch_events()?;
        while files::read_table(&v2_path.join("cgroup.events"))?.get("frozen") == Some(&0) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            watch.wait(left);
        }
        Ok(files::read_table(&v2_path.join("cgroup.events"))?.get("frozen") == Some(&1))
    }

    /// The processes of the container, and of those that share its limits.
    pub(crate) fn processes(&self) -> Result<Vec<i32>, Error> {
        files::processes(&self.v2_path())
    }

    /// Whether the container has any process left; unreaped zombies don't count.
    pub fn is_populated(&self) -> Result<bool, Error> {
        let events = files::read_table(&self.v2_path().join("cgroup.events"))?;
        if events.get("populated").is_some_and(|populated| *populated != 0) {
            return Ok(true);
        }
        let Some(dir) = self.v1_members() else { return Ok(false) };
        Ok(!files::processes(&dir)?.is_empty())
    }

    /// A v1 hierarchy that lists the container's processes, on a hybrid host.
    fn v1_members(&self) -> Option<std::path::PathBuf> {
        ["freezer", "pids", "memory", "cpu"].iter().find_map(|name| self.v1(name))
    }
}

/// Sends SIGKILL to every process in a v2 cgroup and below it.
pub(super) fn kill_tree(path: &Path) -> Result<(), Error> {
    files::write_if_there(&path.join("cgroup.kill"), "1")
}

/// Sends a signal through a pidfd, and only if the process is still in the cgroup after that was opened: its pid may
/// have been reused.
fn signal_members(path: &Path, signal: i32, spared: &[i32]) -> Result<(), Error> {
    let mut pids = files::processes(path)?;
    pids.retain(|pid| !spared.contains(pid));
    if pids.is_empty() {
        return Ok(());
    }
    let open = |raw: &i32| {
        let pid = Pid::from_raw(*raw)?;
        Some((*raw, rustix::process::pidfd_open(pid, PidfdFlags::empty()).ok()?))
    };
    let opened: Vec<_> = pids.iter().filter_map(open).collect();
    let still_members = files::processes(path)?;
    for (_, process) in opened.iter().filter(|(pid, _)| still_members.contains(pid)) {
        // The process may have exited meanwhile.
        let _ = linux::send_signal(process.as_fd(), signal);
    }
    Ok(())
}
