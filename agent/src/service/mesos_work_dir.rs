//! Shares a work directory with the Mesos agent that used it before, so that Mesos can start there again.
//!
//! Both use the same names for checkpoints, root filesystems and the sandboxes of standalone containers, and each
//! would overwrite or collect the other's. So in such a directory tepui keeps these below [`OWN_STATE_DIR`]. Volumes
//! stay shared, and so does `slaves`, where each agent id has its own directory.

use std::fs;
use std::path::Path;

use super::checkpoint::has_mesos_info;
use super::paths::Paths;

/// The directory for tepui's own state in a work directory of Mesos. Once it exists, it is used.
pub const OWN_STATE_DIR: &str = "tepui-state";

/// Whether the checkpoints in `meta` are those of Mesos. Where an earlier tepui release has overwritten them, they
/// count as tepui's.
pub(super) fn has_mesos_checkpoints(work_dir: &Path) -> bool {
    let meta = work_dir.join("meta");
    // Only tepui writes this file and, further down, `lock`.
    if meta.join("resources/reservations.info").exists() {
        return false;
    }
    let agents = meta.join("slaves");
    match fs::read_link(agents.join("latest")) {
        // Mesos: the link is absolute.
        Ok(target) => target.is_absolute() || has_mesos_info(&agents.join(target)),
        // Mesos: an agent that shuts down removes the link.
        Err(_) => {
            let has_agent = fs::read_dir(&agents)
                .into_iter()
                .flatten()
                .flatten()
                .any(|agent| has_mesos_info(&agent.path()));
            let has_resources = ["resources.info", "resources_and_operations.state"]
                .iter()
                .any(|name| meta.join("resources").join(name).exists());
            (has_agent || has_resources) && !meta.join("lock").exists()
        }
    }
}

/// Whether a tepui agent has an id in this work directory.
pub fn has_registered(work_dir: &Path) -> bool {
    let paths = Paths::new(work_dir);
    (paths.is_shared_with_mesos() || !has_mesos_checkpoints(work_dir))
        && paths.meta().join("slaves/latest").is_symlink()
}
