//! Refuses devices and driver files at paths where no container can have them. Pure functions.
use std::path::Path;

use super::volumes::climbs;
use crate::isolators::filesystem::{CONTAINER_ENTRIES, is_link};
use crate::isolators::lies_in;
use crate::outcome::{Failure, Stage};
use crate::spec::ContainerSpec;

pub(super) fn check(spec: &ContainerSpec) -> Result<(), Failure> {
    let edits = &spec.device_edits;
    let nodes = edits.nodes.iter().map(|node| (&node.path, misplaced_node(spec, &node.path)));
    let files =
        edits.mounts.iter().map(|mount| &mount.target).chain(edits.links.iter().map(|link| &link.path));
    let mut problems = nodes.chain(files.map(|path| (path, misplaced_file(path))));
    match problems.find_map(|(path, why)| Some((path, why?))) {
        Some((path, why)) => {
            let message = format!("the device node can't be created at {}: {why}", path.display());
            Err(Failure::refused(Stage::Prepare, message))
        }
        None => Ok(()),
    }
}

/// Why a device node can't be at `path`, if it can't.
pub(crate) fn misplaced_node(spec: &ContainerSpec, path: &Path) -> Option<&'static str> {
    // Docker takes devices beside a volume with all of the host's `/dev`, and allows access to them there.
    let mut volumes = spec.volumes.iter().filter(|volume| volume.target != Path::new("/dev"));
    if !lies_in(path, Path::new("/dev")) {
        Some("device nodes must be below /dev")
    } else if path.ancestors().any(is_link) {
        Some("the container has its own files there")
    } else if volumes.any(|volume| lies_in(path, &spec.volume_path(volume))) {
        Some("a volume is mounted there")
    } else {
        misplaced_file(path)
    }
}

/// Why a driver's file or link can't be at `path`, if it can't.
fn misplaced_file(path: &Path) -> Option<&'static str> {
    // The last test has its arguments the other way round: the path must not be `/dev` itself, or `/`.
    let is_reserved = CONTAINER_ENTRIES.iter().any(|name| lies_in(path, &Path::new("/dev").join(name)))
        || ["/proc", "/sys"].iter().any(|mount_point| lies_in(path, Path::new(mount_point)))
        || lies_in(Path::new("/dev"), path);
    if !path.is_absolute() || climbs(path) {
        Some("the path must be absolute and without ..")
    } else {
        is_reserved.then_some("the container has its own files there")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{ContainerId, Volume, VolumeSource};

    #[test]
    fn nodes_are_created_only_in_the_containers_own_dev() {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        let source = VolumeSource::Host("/srv".into());
        spec.volumes = vec![Volume { target: "/dev/data".into(), source, read_only: false }];
        assert_eq!(misplaced_node(&spec, Path::new("/dev/dri/card0")), None);
        for path in [
            "/dev",
            "/dev/",
            "/fuse",
            "dev/a",
            "/dev/../a",
            "/dev/shm/a",
            "/dev/stdin",
            "/dev/data",
            "/dev/data/a",
        ] {
            assert!(misplaced_node(&spec, Path::new(path)).is_some(), "{path}");
        }
        assert_eq!(misplaced_file(Path::new("/usr/lib/libcuda.so")), None);
        for path in ["/", "/proc/driver", "/sys/class", "lib"] {
            assert!(misplaced_file(Path::new(path)).is_some(), "{path}");
        }
    }
}
