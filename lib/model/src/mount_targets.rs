//! Where in a container a volume may be mounted. Clients, schedulers, workload policies and agents share these rules, so
//! that a workload is refused before it is deployed.
//!
//! Paths are compared by their components, which ignores `.` and redundant slashes. The runtime checks an image's symlinks.

use std::path::{Component, Path, PathBuf};

use wire::v1;
use wire::v1::volume::source::Type as SourceType;

use crate::docker::Parameters;

/// runc: only these files of `/proc` may be covered. Programs such as LXCFS emulate them.
const PROC_FILES: [&str; 11] = [
    "cpuinfo",
    "diskstats",
    "loadavg",
    "meminfo",
    "net/dev",
    "slabinfo",
    "stat",
    "swaps",
    "sys/crypto/fips_enabled",
    "sys/kernel/ns_last_pid",
    "uptime",
];
/// The symlinks in a container's `/dev`. The runtime doesn't mount through them.
const DEV_LINKS: [&str; 6] = ["fd", "kcore", "ptmx", "stderr", "stdin", "stdout"];

/// A volume of any kind, a tmpfs or a secret file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    /// The path in the container: absolute, or relative to the sandbox.
    pub target: PathBuf,
    /// The source of a bind mount.
    pub host_path: Option<PathBuf>,
}

/// Error: no container can have a mount, whatever its privileges are.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the volume can't be mounted at '{target}': {why}; choose another path")]
pub struct InvalidTarget {
    target: String,
    why: &'static str,
}

impl Mount {
    /// All mounts of a container, including those in Docker's parameters.
    pub fn all_of(container: &v1::ContainerInfo) -> Vec<Mount> {
        let parameters = container.docker.iter().flat_map(|docker| &docker.parameters);
        let pairs = parameters.map(|parameter| (parameter.key.as_str(), parameter.value.as_str()));
        container.volumes.iter().map(Mount::from_wire).chain(Mount::from_parameters(pairs)).collect()
    }

    /// The mounts among the options of `docker run`.
    pub fn from_parameters<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Mount> {
        let mut parameters = Parameters::default();
        for (key, value) in pairs {
            // An invalid option is reported elsewhere, and must not hide the others.
            let _ = parameters.add(key, value);
        }

        let mut mounts: Vec<Mount> = parameters.run.volumes.iter().map(Mount::from_wire).collect();
        for target in
            parameters.run.tmpfs.iter().map(|tmpfs| &tmpfs.path).chain(&parameters.anonymous_volumes)
        {
            mounts.push(Mount { target: target.into(), host_path: None });
        }
        mounts
    }

    fn from_wire(volume: &v1::Volume) -> Mount {
        let host_path = match &volume.source {
            None => volume.host_path.as_ref(),
            Some(source) => match source.r#type() {
                SourceType::HostPath => source.host_path.as_ref().map(|host| &host.path),
                // Docker: an absolute path in place of a name is a bind mount.
                SourceType::DockerVolume => source.docker_volume.as_ref().map(|docker| &docker.name),
                _ => None,
            },
        };
        let host_path = host_path.filter(|path| path.starts_with('/')).map(PathBuf::from);
        Mount { target: volume.container_path.as_str().into(), host_path }
    }

    /// Validates the target.
    ///
    /// # Errors
    /// No container can have this mount.
    pub fn check(&self) -> Result<(), InvalidTarget> {
        let Some(why) = self.obstacle() else { return Ok(()) };
        let target = plain_text::escaped(&self.target.to_string_lossy());
        Err(InvalidTarget { target, why })
    }

    fn obstacle(&self) -> Option<&'static str> {
        let target = self.target.as_path();
        let proc = Path::new("/proc");

        if target.components().any(|part| part == Component::ParentDir) {
            Some("the path has a .. in it")
        } else if target == Path::new("/") {
            Some("that is the container's root")
        } else if target == proc {
            // runc takes any procfs, but only this one is known to be one before a host is chosen.
            (self.host_path.as_deref() != Some(proc)).then_some("only the host's /proc can replace it")
        } else if target.starts_with(proc) && !is_among(target, "/proc", &PROC_FILES) {
            Some("in /proc, only statistics such as meminfo and cpuinfo can be replaced")
        } else if is_among(target, "/dev", &DEV_LINKS) {
            Some("the container has a link of its own there")
        } else {
            None
        }
    }
}

/// Validates the targets of all mounts of a task.
///
/// # Errors
/// The first mount that no container can have.
pub fn check_task(task: &v1::TaskInfo) -> Result<(), InvalidTarget> {
    task.container.iter().flat_map(Mount::all_of).try_for_each(|mount| mount.check())
}

/// Whether a mount there covers `/dev`, or any part of `/sys` or `/proc`. It can undo the masked and read-only paths, so it
/// is only for workloads that may be root on the host.
pub fn is_system_path(target: &Path) -> bool {
    target == Path::new("/dev") || target.starts_with("/sys") || target.starts_with("/proc")
}

fn is_among(target: &Path, directory: &str, names: &[&str]) -> bool {
    target.strip_prefix(directory).is_ok_and(|rest| names.iter().any(|name| rest == Path::new(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_valid(host_path: &str, target: &str) -> bool {
        Mount { target: target.into(), host_path: Some(host_path.into()) }.check().is_ok()
    }

    #[test]
    fn system_paths_are_recognized_in_every_spelling() {
        for target in ["/dev", "/dev/", "//dev/.", "/sys", "/./sys//fs/cgroup", "/proc//net/./dev/"] {
            assert!(is_system_path(Path::new(target)) && is_valid("/srv", target), "{target}");
        }
        for target in ["/dev/log", "/dev/shm", "/system", "/procs", "sys", "./proc/1", "/host/proc"] {
            assert!(!is_system_path(Path::new(target)) && is_valid("/srv", target), "{target}");
        }
    }

    #[test]
    fn targets_that_no_container_can_have_are_refused() {
        for target in ["//.", "/proc/", "//proc/sys", "/proc/stat/a", "/a/../sys", "../sys", "/dev//stdout"] {
            assert!(!is_valid("/srv", target), "{target}");
        }
        assert!(is_valid("/proc/", "/proc"));
        assert!(!is_valid("/proc", "/proc/self"));
    }

    #[test]
    fn every_kind_of_mount_is_found() {
        let json = br#"{"type": "DOCKER", "volumes": [
            {"mode": "RO", "container_path": "/a", "source": {"type": "HOST_PATH", "host_path": {"path": "/h"}}},
            {"mode": "RO", "container_path": "/b", "source": {"type": "SECRET", "host_path": {"path": "/h"}}}
        ], "docker": {"image": "i", "parameters": [
            {"key": "unknown", "value": "1"},
            {"key": "volume", "value": "/h:/c"},
            {"key": "volume", "value": "named:/d"},
            {"key": "tmpfs", "value": "/e:size=1m"},
            {"key": "mount", "value": "type=tmpfs,target=/f"},
            {"key": "volume", "value": "/g"}
        ]}}"#;
        let container: v1::ContainerInfo = wire::json::from_slice(json).unwrap();

        let expected = ["/a", "/b", "/c", "/d", "/e", "/f", "/g"].map(|target| Mount {
            target: target.into(),
            host_path: matches!(target, "/a" | "/c").then(|| PathBuf::from("/h")),
        });
        assert_eq!(Mount::all_of(&container), expected);
    }
}
