//! A lowest layer with the mount points that every container needs and most images lack. Without it, each start would
//! create them on the disk, and each exit remove them.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Mutex;

use locking::lock;
use model::file_names::encode;
use runtime::{ContainerSpec, Rootfs};

const DIRECTORIES: [&str; 4] = ["dev", "proc", "sys", "etc"];
const FILES: [&str; 3] = ["etc/hostname", "etc/hosts", "etc/resolv.conf"];
/// Larger images get no further layer, which might exceed the kernel's limit.
const MAX_LAYERS: usize = 128;

/// Adds the layer to a container's overlay, and creates it in `parent` on first use. The runtime creates what is still
/// missing, so a failure does no harm. Blocks.
pub(super) fn add_layer(parent: &Path, spec: &mut ContainerSpec) {
    let (Rootfs::Overlay { lower, .. }, Some(sandbox)) = (&mut spec.rootfs, &spec.sandbox) else { return };
    let Ok(sandbox) = sandbox.target.strip_prefix("/") else { return };
    // The layer contains the sandbox's mount point, so there is one layer for each sandbox path.
    let layer = parent.join(encode(&sandbox.to_string_lossy()));
    if lower.len() < MAX_LAYERS && create(&layer, sandbox).is_ok() {
        lower.push(layer);
    }
}

/// Creates the layer in one step, since it must not change once it is mounted.
fn create(layer: &Path, sandbox: &Path) -> io::Result<()> {
    static CREATING: Mutex<()> = Mutex::new(());
    let _guard = lock(&CREATING);
    if layer.exists() {
        return Ok(());
    }
    let draft = layer.with_file_name(".draft");
    images::remove_tree(&draft)?;
    for directory in sandbox.ancestors().chain(DIRECTORIES.map(Path::new)) {
        fs::create_dir_all(draft.join(directory))?;
        fs::set_permissions(draft.join(directory), Permissions::from_mode(0o755))?;
    }
    for file in FILES {
        File::create(draft.join(file))?.set_permissions(Permissions::from_mode(0o644))?;
    }
    fs::rename(draft, layer)
}

#[cfg(test)]
mod tests {
    use runtime::{ContainerId, SandboxMount};

    use super::*;

    fn lower_after(parent: &Path, layers: usize, sandbox: &str) -> Vec<std::path::PathBuf> {
        let rootfs =
            Rootfs::Overlay { lower: vec!["/image".into(); layers], upper: "/u".into(), work: "/w".into() };
        let mut spec =
            ContainerSpec { rootfs, ..ContainerSpec::new(ContainerId::new("c").unwrap(), Vec::new()) };
        spec.sandbox = Some(SandboxMount { source: "/s".into(), target: sandbox.into() });
        add_layer(parent, &mut spec);
        let Rootfs::Overlay { lower, .. } = spec.rootfs else { unreachable!() };
        lower
    }

    #[test]
    fn the_layer_is_the_lowest_and_has_only_the_current_sandbox() {
        let parent = tempfile::tempdir().unwrap();
        fs::create_dir_all(parent.path().join(".draft/left-by-a-crash")).unwrap();
        for (sandbox, top) in [("/mnt/mesos/sandbox", "mnt"), ("/work", "work")] {
            let lower = lower_after(parent.path(), 2, sandbox);
            assert_eq!((lower.len(), &lower), (3, &lower_after(parent.path(), 2, sandbox)));
            assert!(lower[2].join(&sandbox[1..]).is_dir() && lower[2].join("etc/hosts").is_file());
            assert_eq!(fs::read_dir(&lower[2]).unwrap().count(), DIRECTORIES.len() + 1, "{top}");
        }
    }

    #[test]
    fn a_container_starts_without_the_layer_if_it_does_not_fit() {
        let parent = tempfile::tempdir().unwrap();
        assert_eq!(lower_after(parent.path(), MAX_LAYERS, "/work").len(), MAX_LAYERS);
        assert_eq!(lower_after(Path::new("/proc/none"), 1, "/work").len(), 1);
    }
}
