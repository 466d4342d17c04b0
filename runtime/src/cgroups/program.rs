//! Limits the memory of a host program that the agent runs, in a cgroup beside those of the containers.

use std::sync::{Mutex, PoisonError};

use super::{Cgroups, Error, LEAF, files};
use crate::launch::Runtime;
use crate::spec::{ContainerId, Controller, Isolation, Limits};

/// Keeps a cgroup from being removed between its creation and its first process.
static LOCK: Mutex<()> = Mutex::new(());

fn id_of(program: &str) -> Result<ContainerId, Error> {
    ContainerId::new(format!("tepui-{program}")).map_err(|_| Error::Name { name: program.to_owned() })
}

impl Runtime {
    fn programs_root(&self) -> &str {
        self.config.programs_root.as_ref().unwrap_or(&self.config.cgroups_root)
    }

    /// Moves a process into its program's cgroup, whose processes share `memory_bytes`.
    ///
    /// # Errors
    /// The host has no memory controller, or the process has exited.
    pub fn confine_program(&self, program: &str, pid: u32, memory_bytes: u64) -> Result<Cgroups, Error> {
        let _guard = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let layout = &self.host.layout;
        let root = self.programs_root();
        let id = id_of(program)?;
        let limits = Limits { memory_limit_bytes: Some(memory_bytes), ..Limits::default() };
        let isolation = Isolation { controllers: [Controller::Memory].into(), ..Isolation::default() };
        let cgroups = match Cgroups::create(layout, root, &id, &limits, &isolation, &[]) {
            Err(Error::Exists { .. }) => Cgroups::open(layout, root, &id)?,
            created => created?,
        };
        let tracking = if layout.is_hybrid() { cgroups.v2_path() } else { cgroups.v2_path().join(LEAF) };
        for directory in std::iter::once(tracking).chain(cgroups.v1("memory")) {
            files::write(&directory.join("cgroup.procs"), &pid.to_string())?;
        }
        Ok(cgroups)
    }

    /// Removes a program's cgroup unless it still has processes.
    pub fn release_program(&self, program: &str) {
        let _guard = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let open = |id: ContainerId| Cgroups::open(&self.host.layout, self.programs_root(), &id);
        if let Ok(cgroups) = id_of(program).and_then(open) {
            cgroups.remove_empty();
        }
        if let Some(root) = &self.config.programs_root {
            // This fails only for an invalid name, under which no cgroup exists.
            let _ = self.host.layout.remove_root(root);
        }
    }
}
