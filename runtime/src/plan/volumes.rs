//! Refuses volumes that no container can have. Pure functions.
use std::collections::BTreeSet;
use std::path::{Component, Path};

use crate::isolators::filesystem::{covers_system, is_link};
use crate::outcome::{Failure, Stage};
use crate::spec::{ContainerSpec, Volume, VolumeSource};

/// Refuses invalid volumes.
pub(super) fn check(spec: &ContainerSpec) -> Result<(), Failure> {
    let mut paths = BTreeSet::new();
    for volume in &spec.volumes {
        let path = spec.volume_path(volume);
        let why = misplaced(spec, volume, &path)
            .or_else(|| unusable(spec, &volume.source))
            .or_else(|| (!paths.insert(path)).then_some("another volume has that path"));
        if let Some(why) = why {
            let message = format!("the volume can't be mounted at {}: {why}", volume.target.display());
            return Err(Failure::refused(Stage::Prepare, message));
        }
    }
    Ok(())
}

/// Why a volume can't be mounted at `path`, if it can't.
fn misplaced(spec: &ContainerSpec, volume: &Volume, path: &Path) -> Option<&'static str> {
    if climbs(&volume.target) {
        Some("the path has a .. in it")
    } else if !path.is_absolute() {
        Some("the container has no sandbox for a relative path")
    } else if path.components().count() < 2 {
        Some("that is the container's root")
    } else if Some(path) == spec.sandbox_path() {
        Some("that is the sandbox itself")
    } else if covers_system(path) && !spec.may_cover_system {
        Some("the container has filesystems of its own there")
    } else if is_link(path) {
        Some("the container has a link of its own there")
    } else if volume.target.is_absolute() && may_mislead(spec) {
        Some(
            "without an image it could shadow a file that the host's set-uid programs trust; give the task \
             an image, or mount it in the sandbox",
        )
    } else {
        None
    }
}

/// Whether a command without root privileges could gain them by mounting its own `/etc/passwd`.
fn may_mislead(spec: &ContainerSpec) -> bool {
    !spec.rootfs.is_image() && !spec.isolation.no_new_privileges && spec.user.is_some()
}

/// Why the source of a volume is invalid, if it is.
fn unusable(spec: &ContainerSpec, source: &VolumeSource) -> Option<&'static str> {
    match source {
        VolumeSource::Host(path) if !path.is_absolute() || climbs(path) => {
            Some("its path on the host must be absolute and without ..")
        }
        VolumeSource::Rootfs if !spec.rootfs.is_image() => Some("the container has no image"),
        VolumeSource::Sandbox(path) if path.is_absolute() || climbs(path) || spec.sandbox.is_none() => {
            Some("its path in the sandbox must be relative and without ..")
        }
        _ => None,
    }
}

/// Whether a path has a `..` component.
pub(super) fn climbs(path: &Path) -> bool {
    path.components().any(|part| part == Component::ParentDir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{ContainerId, Rootfs, SandboxMount};

    fn spec(volumes: &[(&str, VolumeSource)]) -> ContainerSpec {
        let mut spec = ContainerSpec::new(ContainerId::new("c1").unwrap(), vec!["true".into()]);
        spec.rootfs = Rootfs::Directory("/srv/rootfs".into());
        spec.sandbox = Some(SandboxMount { source: "/srv/s".into(), target: "/mnt/mesos/sandbox".into() });
        let volume = |(target, source): &(&str, VolumeSource)| Volume {
            target: target.into(),
            source: source.clone(),
            read_only: false,
        };
        spec.volumes = volumes.iter().map(volume).collect();
        spec
    }

    fn host(path: &str) -> VolumeSource {
        VolumeSource::Host(path.into())
    }

    #[test]
    fn volume_targets_and_sources_are_validated() {
        let sandbox = |path: &str| VolumeSource::Sandbox(path.into());
        for (target, source, why) in [
            ("/data", host("/srv"), None),
            ("data/logs", host("/srv"), None),
            ("/dev/log", host("/dev/log"), None),
            ("/procs", sandbox("a/b"), None),
            ("/mnt", sandbox("."), None),
            ("/", host("/srv"), Some("root")),
            ("//.", host("/srv"), Some("root")),
            ("", host("/srv"), Some("sandbox itself")),
            ("/mnt/mesos//sandbox/", host("/srv"), Some("sandbox itself")),
            ("/data/../proc", host("/srv"), Some("..")),
            ("../x", host("/srv"), Some("..")),
            ("/proc/self/attr", host("/srv"), Some("of its own")),
            ("/sys/fs/cgroup", host("/srv"), Some("of its own")),
            ("/dev/", host("/srv"), Some("of its own")),
            ("/dev/stdout", host("/srv/log"), Some("link of its own")),
            ("/data", host("srv"), Some("absolute")),
            ("/data", host("/srv/../etc"), Some("absolute")),
            ("/data", sandbox("/srv"), Some("relative")),
            ("/data", sandbox("../x"), Some("relative")),
        ] {
            let checked = check(&spec(&[(target, source)]));
            match (why, checked) {
                (None, Ok(())) => {}
                (Some(why), Err(failure)) => assert!(failure.message.contains(why), "{target}: {failure}"),
                (_, other) => panic!("{target}: {other:?}"),
            }
        }
        let twice = spec(&[("/data", host("/a")), ("/data/.", host("/b"))]);
        assert!(check(&twice).unwrap_err().message.contains("another volume"));
        let mut bare = spec(&[("data", host("/srv"))]);
        bare.sandbox = None;
        assert!(check(&bare).unwrap_err().message.contains("no sandbox"));
    }

    #[test]
    fn volumes_cannot_shadow_files_trusted_by_host_setuid_programs() {
        let with = |target: &str, change: fn(&mut ContainerSpec)| {
            let mut spec = spec(&[(target, host("/srv"))]);
            spec.rootfs = Rootfs::Host;
            spec.isolation.no_new_privileges = false;
            spec.user = Some("web".to_owned());
            change(&mut spec);
            check(&spec).map_err(|failure| failure.message)
        };
        assert!(with("/etc", |_| {}).unwrap_err().contains("set-uid"));
        assert_eq!(with("etc", |_| {}), Ok(()));
        assert_eq!(with("/etc", |spec| spec.isolation.no_new_privileges = true), Ok(()));
        assert_eq!(with("/etc", |spec| spec.user = None), Ok(()));
    }
}
