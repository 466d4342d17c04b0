//! The settings that tell the kernel's OOM killer what to kill. They can change while a container runs.

use std::fs;

use crate::cgroups::Error;
use crate::launch::Runtime;
use crate::spec::ContainerId;

/// Limits the passes over the processes of a container that keeps forking.
const MAX_PASSES: usize = 4;

impl Runtime {
    /// Gives `score` to the processes of a container whose current `oom_score_adj` is outdated.
    pub fn replace_oom_score(&self, id: &ContainerId, is_outdated: impl Fn(i16) -> bool, score: i16) {
        // A child that is forked during a pass inherits the old score, and is found by the next.
        for _ in 0..MAX_PASSES {
            let mut has_changed = false;
            for pid in self.processes(id).unwrap_or_default() {
                let pid = pid.to_string();
                if let Some(current) = read_score(&pid)
                    && current != score
                    && is_outdated(current)
                {
                    set_score(&pid, score);
                    has_changed |= read_score(&pid) != Some(current);
                }
            }
            if !has_changed {
                return;
            }
        }
    }

    /// Turns on [`crate::ContainerSpec::survives_oom_kills`] for a running container.
    ///
    /// # Errors
    /// Its cgroup can't be written.
    pub fn disable_group_kill(&self, id: &ContainerId) -> Result<(), Error> {
        self.cgroups(id)?.disable_group_kill()
    }

    /// The bytes that a container uses, without the caches that the kernel can drop. `None` without a memory cgroup.
    ///
    /// # Errors
    /// Its cgroup can't be read.
    pub fn memory_used(&self, id: &ContainerId) -> Result<Option<u64>, Error> {
        self.cgroups(id)?.memory_used()
    }
}

fn read_score(process: &str) -> Option<i16> {
    fs::read_to_string(format!("/proc/{process}/oom_score_adj")).ok()?.trim().parse().ok()
}

/// Sets the score of `/proc/<process>`, unless that has exited. A negative one may need `CAP_SYS_RESOURCE` on the host.
pub(crate) fn set_score(process: &str, score: i16) {
    let path = format!("/proc/{process}/oom_score_adj");
    if fs::write(&path, score.to_string()).is_err() && score < 0 {
        let _ = fs::write(&path, "0");
    }
}
