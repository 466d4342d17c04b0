//! Prepares a server's new state beside the current one, so that a failure changes nothing.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use cluster::{Layout, Membership};
use command_line::print;
use tempfile::TempDir;

use super::stopped;
use crate::commands::join::EXECUTOR_KEY_FILE;

pub(super) struct Staging {
    dir: TempDir,
    target: Layout,
    /// Keeps a server from starting meanwhile.
    _lock: File,
}

impl Staging {
    /// Fails if the server in `target` is running.
    pub(super) async fn begin(target: &Layout) -> anyhow::Result<Staging> {
        let root = target.root();
        authority::files::create_dir(root)?;
        let lock = authority::files::lock(root)?;
        if let Ok(Some(member)) = Membership::read(target) {
            ensure!(
                member.is_server(),
                "{} belongs to `tepui agent`; give another --work_dir",
                root.display()
            );
            if stopped::is_running(&member).await {
                bail!("the server in {} is running; stop it first. Its tasks keep running", root.display());
            }
        }
        let dir = tempfile::Builder::new()
            .prefix("unfinished-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(root);
        let dir = dir.with_context(|| format!("failed to write to {}", root.display()))?;
        Ok(Staging { dir, target: target.clone(), _lock: lock })
    }

    pub(super) fn layout(&self) -> Layout {
        Layout::new(self.dir.path())
    }

    /// Puts the prepared state into place.
    pub(super) fn commit(self, member: Membership) -> anyhow::Result<Membership> {
        fs::set_permissions(self.dir.path().join("stores"), Permissions::from_mode(0o700))?;
        if let Some(aside) = cluster::replace_state(&self.target, &self.layout())? {
            print::note(format_args!("the previous state of this server is in {}", aside.display()));
        }
        Ok(Membership { layout: self.target, ..member })
    }
}

/// Makes the agent in `agent_dir` that of the server, since an address belongs to one host. Its files stay in place.
pub(super) fn link_agent(layout: &Layout, agent_dir: &Path) -> anyhow::Result<()> {
    let link = layout.agent();
    symlink(fs::canonicalize(agent_dir)?, &link)
        .with_context(|| format!("failed to create {}", link.display()))?;
    let key = agent_dir.join(EXECUTOR_KEY_FILE);
    if key.exists() {
        fs::copy(key, layout.root().join(EXECUTOR_KEY_FILE))?;
    }
    print::note(format_args!(
        "the server takes over the tasks and volumes in {}; stop and disable `tepui agent` on this host, and give its flags to the server",
        agent_dir.display()
    ));
    Ok(())
}
