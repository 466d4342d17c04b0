//! Cgroup events: notifications of changes, and counters of OOM kills and of forks that failed at the limit.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use super::{Cgroups, Error, files};

/// An open `cgroup.events`, which changes when the cgroup is frozen, gets its first process or loses its last.
pub(super) struct Watch(File);

impl Watch {
    /// Waits for a change since the last call, and returns whether there was one. A signal shortens the wait.
    pub(super) fn wait(&mut self, timeout: Duration) -> bool {
        let timeout = Timespec::try_from(timeout).ok();
        let ready = poll(&mut [PollFd::new(&self.0, PollFlags::PRI)], timeout.as_ref());
        self.clear();
        ready == Ok(1)
    }

    /// Reading the file clears the pending event. The caller sees any error when it reads the state.
    fn clear(&mut self) {
        let _ = self.0.rewind().and_then(|()| self.0.read_to_end(&mut Vec::new()));
    }
}

/// v1's memory limits: counter of failures, usage and limit. Some kernels don't increase the first.
const LIMITS: [[&str; 3]; 2] = [
    ["memory.failcnt", "memory.max_usage_in_bytes", "memory.limit_in_bytes"],
    ["memory.memsw.failcnt", "memory.memsw.max_usage_in_bytes", "memory.memsw.limit_in_bytes"],
];
/// Memory is charged in batches of pages, so a limit is reached slightly below its value.
const BATCHES: u64 = 256 << 10;

impl Cgroups {
    pub(super) fn watch_events(&self) -> Result<Watch, Error> {
        let path = self.v2_path().join("cgroup.events");
        let mut watch = Watch(File::open(&path).map_err(|source| Error::Watch { path, source })?);
        watch.clear();
        Ok(watch)
    }

    /// Number of the container's processes that the OOM killer has killed.
    pub fn oom_kills(&self) -> Result<u64, Error> {
        let Some(dir) = self.controller_path("memory") else { return Ok(0) };
        if !self.layout.is_hybrid() {
            return oom_kill(&dir.join("memory.events"));
        }
        // v1 doesn't sum this up along the tree.
        files::tree(&dir)?.iter().map(|path| oom_kill(&path.join("memory.oom_control"))).sum()
    }

    /// Whether the OOM killer of a hybrid host has killed a process of the container itself, not of a nested one.
    pub(crate) fn has_partial_oom_kill(&self) -> bool {
        self.v1("memory")
            .is_some_and(|dir| oom_kill(&dir.join("memory.oom_control")).is_ok_and(|kills| kills > 0))
    }

    /// On a hybrid host, a descriptor that becomes readable when the container or a parent cgroup runs out of memory.
    pub(crate) fn watch_oom_events(&self) -> Result<Option<OwnedFd>, Error> {
        let dir = self.v1("memory").filter(|dir| dir.exists());
        dir.map(|dir| register_event(&dir, "memory.oom_control", "")).transpose()
    }

    /// The most memory that the container has used, in bytes. cgroup v2 reports it since Linux 5.19.
    pub(crate) fn memory_peak(&self) -> Option<u64> {
        let file = if self.layout.is_hybrid() { "memory.max_usage_in_bytes" } else { "memory.peak" };
        files::read_number(&self.controller_path("memory")?.join(file)).ok()?
    }

    /// Whether the container itself has reached its memory limit. Otherwise its processes were killed because the host
    /// or a parent cgroup ran out.
    pub fn reached_memory_limit(&self) -> Result<bool, Error> {
        if !self.layout.is_hybrid() {
            let events = files::read_table(&self.v2_path().join("memory.events"))?;
            return Ok(events.get("oom").is_some_and(|times| *times > 0));
        }
        let Some(dir) = self.v1("memory") else { return Ok(false) };
        for path in files::tree(&dir)? {
            for [refusals, peak, limit] in LIMITS {
                let number = |name: &str| files::read_number(&path.join(name));
                let is_full =
                    number(peak)?.zip(number(limit)?).is_some_and(|(peak, limit)| peak + BATCHES >= limit);
                if is_full || number(refusals)?.is_some_and(|times| times > 0) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// A memory limit that the container shares with an outer one, and that was reached.
    pub(crate) fn reached_shared_memory_limit(&self) -> Result<Option<u64>, Error> {
        let Some(outer) = self.outer() else { return Ok(None) };
        match outer.memory_limit()? {
            Some(limit) if outer.reached_memory_limit()? => Ok(Some(limit)),
            _ => outer.reached_shared_memory_limit(),
        }
    }

    /// How often a fork in the container failed because of its limit of processes and threads.
    pub fn refused_threads(&self) -> Result<u64, Error> {
        let Some(dir) = self.controller_path("pids") else { return Ok(0) };

        // v1 also counts the forks that a parent's limit has refused. The peak exists since Linux 6.1.
        let number = |name: &str| files::read_number(&dir.join(name));
        if number("pids.peak")?.zip(number("pids.max")?).is_some_and(|(peak, limit)| peak < limit) {
            return Ok(0);
        }
        Ok(files::read_table(&dir.join("pids.events"))?.get("max").copied().unwrap_or(0))
    }
}

/// The counter `oom_kill` in a file of `key value` lines; 0 if it is missing.
fn oom_kill(path: &Path) -> Result<u64, Error> {
    Ok(files::read_table(path)?.get("oom_kill").copied().unwrap_or(0))
}

/// v1: a descriptor that the kernel increments at each event of a cgroup's file, as long as it is open. Some files take
/// an argument.
pub(super) fn register_event(dir: &Path, name: &str, argument: &str) -> Result<OwnedFd, Error> {
    let path = dir.join(name);
    let failed = |source: io::Error| Error::Watch { path: path.clone(), source };
    let fd =
        eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).map_err(|errno| failed(errno.into()))?;
    let file = File::open(&path).map_err(failed)?;
    let registration = format!("{} {} {argument}", fd.as_raw_fd(), file.as_raw_fd());
    files::write(&dir.join("cgroup.event_control"), registration.trim_end())?;
    Ok(fd)
}
