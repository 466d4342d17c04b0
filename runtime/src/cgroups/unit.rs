//! The systemd unit `tepui-tasks.service`, to which the cgroup of an agent's containers is delegated. This module is
//! its main process. While it runs, systemd leaves the cgroup alone. When the host shuts down, it stops the containers
//! before network and disks are gone. Restarts of the agent's own unit don't affect them.
//!
//! systemd delegates the cgroups of services and scopes, not of slices, and removes an empty one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal, kill_process};

use super::{Error, KEEPERS, Layout, files, kill, relative, remove};
use crate::kernel::linux;

/// The unit's cgroup, relative to each hierarchy's root.
const CGROUP: &str = "tepui.slice/tepui-tasks.service";
/// Polling interval while containers stop.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a new keeper may take to enter the keepers' cgroup.
const KEEPER_START_TIMEOUT: Duration = Duration::from_secs(2);

impl Layout {
    /// The cgroup of the containers' unit, if that runs on this host.
    #[must_use]
    pub fn delegated_root(&self) -> Option<&'static str> {
        self.unified.join(CGROUP).join(KEEPERS).is_dir().then_some(CGROUP)
    }

    /// Holds a cgroup until SIGTERM arrives, then stops all containers in it, each with the grace period of its task.
    /// `ready` is called once containers can be started there. The process must have one thread.
    pub fn hold_containers(&self, root: &str, ready: impl FnOnce()) -> Result<(), Error> {
        let failed = |source| Error::Read { path: root.into(), source };
        let signals = linux::watch_signals().map_err(failed)?;
        // Controllers can be enabled for the containers only if their parent cgroup has no processes.
        self.join_keepers_cgroup(root)?;
        ready();
        // This process has no children, so the only signal is SIGTERM.
        while !matches!(poll(&mut [PollFd::new(&signals, PollFlags::IN)], None), Ok(1..)) {}
        stop_containers(&self.unified.join(relative(root)?))
    }
}

/// The cgroup of the calling process, relative to each hierarchy's root.
pub fn own_cgroup() -> Result<String, Error> {
    let memberships = files::read(Path::new("/proc/self/cgroup"))?;
    // `0::` begins the line of the v2 tree.
    Ok(memberships.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default().to_owned())
}

/// Sends SIGTERM to each keeper, which stops its container, and waits for them to exit.
fn stop_containers(root: &Path) -> Result<(), Error> {
    let own_pid = std::process::id().cast_signed();
    let mut signalled = BTreeSet::from([own_pid]);
    let start = Instant::now();

    loop {
        let keepers = files::processes(&root.join(KEEPERS))?;
        for keeper in keepers.iter().filter(|keeper| !signalled.contains(keeper)) {
            // The keeper may have exited meanwhile.
            let _ = Pid::from_raw(*keeper).map(|pid| kill_process(pid, Signal::TERM));
        }
        let has_keepers = keepers.iter().any(|keeper| *keeper != own_pid);
        signalled.extend(keepers);

        if !has_keepers {
            let remaining = containers(root)?;
            if remaining.is_empty() {
                return Ok(());
            }
            // Kill the containers that have lost their keepers, once a starting keeper would have appeared.
            if start.elapsed() > KEEPER_START_TIMEOUT {
                remaining.iter().try_for_each(|container| kill::kill_tree(container))?;
            }
        }
        remove::sleep(POLL_INTERVAL);
    }
}

/// The cgroups of containers that have processes.
fn containers(root: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut populated = Vec::new();
    let entries = std::fs::read_dir(root).map_err(|source| Error::Read { path: root.to_owned(), source })?;
    for path in entries.flatten().map(|entry| entry.path()) {
        let is_container = path.is_dir() && !path.ends_with(KEEPERS);
        if is_container && !files::processes(&path)?.is_empty() {
            populated.push(path);
        }
    }
    Ok(populated)
}
