//! Sets the sysctls of a container. `/proc/sys` shows those of the writer's namespaces, so the builder writes them
//! after it has entered the container's namespaces, and before it leaves the host's `/proc`.
use std::fs::File;
use std::io::{self, Write};

use nix::unistd::{Uid, seteuid};

use crate::outcome::{Failure, Stage};
use crate::plan;
use crate::spec::ContainerSpec;

/// Writes the sysctls of a spec that [`crate::plan::check`] has accepted.
pub(super) fn apply(spec: &ContainerSpec) -> Result<(), Failure> {
    for (name, value) in &spec.sysctls {
        let path = format!("/proc/sys/{}", plan::sysctl_path(name));
        let write = || File::options().write(true).open(&path)?.write_all(format!("{value}\n").as_bytes());
        let written = match (write(), spec.user_namespace) {
            // Newer kernels reserve the sysctls of an IPC namespace for the root of its user namespace.
            (Err(error), Some(ids)) if error.kind() == io::ErrorKind::PermissionDenied => {
                as_user(ids.base, write)
            }
            (written, _) => written,
        };
        written.map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::NotFound => "the container's namespaces have no such setting".to_owned(),
                _ => error.to_string(),
            };
            Failure::refused(Stage::Build, format!("can't set the sysctl {name} to {value:?}: {why}"))
        })?;
    }
    Ok(())
}

fn as_user(uid: u32, act: impl Fn() -> io::Result<()>) -> io::Result<()> {
    seteuid(Uid::from_raw(uid))?;
    let result = act();
    seteuid(Uid::from_raw(0))?;
    result
}
