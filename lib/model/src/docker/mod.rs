//! Parses `docker.parameters`: the options of `docker run` that an agent's containers support.

mod device;
mod hooks;
mod mounts;
mod network;
mod network_owner;
mod parameters;
mod unsupported;
mod values;
mod volume_driver;

use wire::v1;
use wire::v1::capability_info::Capability;
use wire::v1::linux_info::IpcMode;
use wire::v1::r_limit_info::RLimit;
use wire::v1::r_limit_info::r_limit::Type as LimitType;

use crate::size::parse_bytes_or_number;

pub use device::DeviceOption;
pub use hooks::{Hook, HookKind, PRE_STOP_FAILURE_LABEL, PostStart};
pub use mounts::Tmpfs;
pub use network::{NetworkError, built_in as built_in_network, resolve_network};
pub use network_owner::NetworkOwner;
pub use parameters::{ContainerFields, LimitOptions, NameResolution, ParameterError, Parameters, split};
pub use values::{ExtraHost, signal};
pub use volume_driver::resolve_volume_driver;

/// The Docker parameters that schedulers convert to fields of Mesos. [`Parameters`] has all of them.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RunOptions {
    /// `env`: additional variables. Those of the command take precedence.
    pub env: Vec<(String, String)>,
    /// `hostname`.
    pub hostname: Option<String>,
    /// `user`: user of the command, unless the command names one.
    pub user: Option<String>,
    /// `workdir`: working directory, for which Mesos has no field.
    pub workdir: Option<String>,
    /// `ulimit`.
    pub ulimits: Vec<RLimit>,
    /// `shm-size` in MB.
    pub shm_megabytes: Option<u32>,
    /// `cap-add`: capabilities in addition to the agent's default ones.
    pub capabilities: Vec<Capability>,
    /// `volume`: files and directories of the host.
    pub volumes: Vec<v1::Volume>,
    /// `tmpfs`: directories in memory, for which Mesos has no field.
    pub tmpfs: Vec<Tmpfs>,
}

/// Options that are accepted without effect: they are about Docker itself or a terminal, about swap, which containers
/// never use, or about shares that follow from the task's resources.
const WITHOUT_EFFECT: [&str; 25] = [
    "annotation",
    "attach",
    "cidfile",
    "cpu-shares",
    "detach",
    "detach-keys",
    "disable-content-trust",
    "expose",
    "init",
    "interactive",
    "kernel-memory",
    "label",
    "label-file",
    "log-driver",
    "log-opt",
    "memory-reservation",
    "memory-swap",
    "memory-swappiness",
    "name",
    "no-healthcheck",
    "platform",
    "pull",
    "quiet",
    "rm",
    "sig-proxy",
];

/// Normalises the name of an option, since users copy them from command lines.
pub(crate) fn option_name(key: &str) -> String {
    key.trim().trim_start_matches('-').to_ascii_lowercase()
}

impl RunOptions {
    /// Whether an option is accepted without effect.
    pub fn is_without_effect(key: &str) -> bool {
        let name = option_name(key);
        WITHOUT_EFFECT.contains(&name.as_str()) || name.starts_with("health-")
    }

    /// Parses parameters, given as pairs of key and value.
    ///
    /// # Errors
    /// Names the first invalid parameter, with the reason.
    pub fn read<'a>(parameters: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<RunOptions, String> {
        let mut options = RunOptions::default();
        parameters.into_iter().try_for_each(|(key, value)| options.add(key, value))?;
        Ok(options)
    }

    /// Parses one more parameter. As with `docker run`, the last value of an option counts if it can't be repeated.
    ///
    /// # Errors
    /// The reason why the parameter is invalid.
    pub fn add(&mut self, key: &str, value: &str) -> Result<(), String> {
        let invalid =
            |expected: &str| format!("'{value}' is not a valid value for '{key}'; expected {expected}");
        match option_name(key).as_str() {
            "env" => {
                let (name, value) = value
                    .split_once('=')
                    .filter(|(name, _)| !name.is_empty())
                    .ok_or_else(|| invalid("NAME=value"))?;
                self.env.push((name.to_owned(), value.to_owned()));
            }
            "hostname" => {
                let name = value.trim();
                let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
                if name.is_empty() || name.len() > 63 || !name.chars().all(is_name) {
                    return Err(invalid("a host name such as web-1"));
                }
                self.hostname = Some(name.to_owned());
            }
            "user" => match value.trim() {
                "" => return Err(invalid("a user such as nobody")),
                user => self.user = Some(user.to_owned()),
            },
            "workdir" => match value.trim() {
                path if path.starts_with('/') => self.workdir = Some(path.to_owned()),
                _ => return Err(invalid("an absolute path such as /app")),
            },
            "ulimit" => {
                let ulimit =
                    ulimit(value.trim()).ok_or_else(|| invalid("a limit such as nofile=1024:2048"))?;
                self.ulimits.retain(|earlier| earlier.r#type != ulimit.r#type);
                self.ulimits.push(ulimit);
            }
            "shm-size" => {
                let size = megabytes(value.trim()).ok_or_else(|| invalid("a size such as 256m"))?;
                self.shm_megabytes = Some(size);
            }
            "cap-add" => {
                let capability = values::capability(value.trim());
                self.capabilities.push(capability.ok_or_else(|| invalid("a capability such as NET_ADMIN"))?);
            }
            "volume" => {
                let volume = mounts::volume(value.trim());
                self.volumes.push(volume.ok_or_else(|| invalid("/on/the/host:/in/the/container or …:ro"))?);
            }
            "tmpfs" => {
                let tmpfs = mounts::tmpfs(value.trim());
                self.tmpfs.push(tmpfs.ok_or_else(|| invalid("a path such as /run:size=64m"))?);
            }
            _ if RunOptions::is_without_effect(key) => {}
            _ => {
                return Err(format!(
                    "'{key}' is not supported; supported options are env, hostname, user, workdir, ulimit, \
                     shm-size, cap-add, volume and tmpfs"
                ));
            }
        }
        Ok(())
    }

    /// Sets host name, limits and shared memory of a container unless it has values of its own, and adds the volumes.
    pub fn apply(&self, container: &mut v1::ContainerInfo) {
        if container.hostname.is_none() {
            container.hostname.clone_from(&self.hostname);
        }
        if !self.ulimits.is_empty() {
            let rlimits = &mut container.rlimit_info.get_or_insert_default().rlimits;
            let existing_types: Vec<Option<i32>> = rlimits.iter().map(|limit| limit.r#type).collect();
            rlimits
                .extend(self.ulimits.iter().filter(|limit| !existing_types.contains(&limit.r#type)).cloned());
        }
        if self.shm_megabytes.is_some() {
            let linux = container.linux_info.get_or_insert_default();
            linux.shm_size = linux.shm_size.or(self.shm_megabytes);
            // Mesos: only a private IPC namespace can have a size of shared memory.
            linux.ipc_mode = linux.ipc_mode.or(Some(IpcMode::Private.into()));
        }
        container.volumes.extend(self.volumes.iter().cloned());
    }

    /// Options that agents need as parameters: the working directory and directories in memory, for which Mesos has no
    /// fields, and capabilities, since the agent has the default ones to which they are added.
    pub fn parameters(&self) -> Vec<v1::Parameter> {
        let parameter = |key: &str, value: String| v1::Parameter { key: key.to_owned(), value };
        let capabilities = self.capabilities.iter();
        let capabilities =
            capabilities.map(|capability| parameter("cap-add", capability.as_str_name().to_owned()));
        let tmpfs = self.tmpfs.iter().map(|mount| parameter("tmpfs", mount.to_string()));
        let workdir = self.workdir.iter().map(|path| parameter("workdir", path.clone()));
        capabilities.chain(tmpfs).chain(workdir).collect()
    }
}

/// Parses `nofile=1024:2048`, `nofile=1024` or `core=-1`. Mesos: a limit without numbers is unlimited.
fn ulimit(text: &str) -> Option<RLimit> {
    let (name, value) = text.split_once('=')?;
    let limit_type = LimitType::from_str_name(&format!("RLMT_{}", name.to_ascii_uppercase()))?;
    let limit = |soft, hard| RLimit { r#type: Some(limit_type.into()), soft, hard };
    if value == "-1" || value == "-1:-1" {
        return Some(limit(None, None));
    }
    let (soft, hard) = value.split_once(':').unwrap_or((value, value));
    let (soft, hard) = (soft.parse().ok()?, hard.parse().ok()?);
    (soft <= hard).then(|| limit(Some(soft), Some(hard)))
}

/// Parses `256m`, `1g` or a number of bytes, and rounds up to megabytes.
fn megabytes(text: &str) -> Option<u32> {
    u32::try_from(parse_bytes_or_number(text)?.div_ceil(1 << 20)).ok().filter(|size| *size > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(of: LimitType, soft: Option<u64>, hard: Option<u64>) -> RLimit {
        RLimit { r#type: Some(of.into()), soft, hard }
    }

    #[test]
    fn supported_docker_options_are_parsed() {
        let options = RunOptions::read([
            ("env", "A=1=2"),
            ("env", "B="),
            ("hostname", "first"),
            ("--hostname", "web-1 "),
            ("user", "1000:1000"),
            ("workdir", "/app"),
            ("ulimit", "nofile=1:1"),
            ("ulimit", "nofile=1024:2048"),
            ("ulimit", "core=-1"),
            (" shm-size", "256m"),
            ("cap-add", "CAP_net_admin"),
            ("volume", "/srv:/data:ro"),
            ("tmpfs", "/run"),
        ]);
        let expected = RunOptions {
            env: vec![("A".into(), "1=2".into()), ("B".into(), String::new())],
            hostname: Some("web-1".into()),
            user: Some("1000:1000".into()),
            workdir: Some("/app".into()),
            ulimits: vec![
                limit(LimitType::RlmtNofile, Some(1024), Some(2048)),
                limit(LimitType::RlmtCore, None, None),
            ],
            shm_megabytes: Some(256),
            capabilities: vec![Capability::NetAdmin],
            volumes: vec![mounts::volume("/srv:/data:ro").unwrap()],
            tmpfs: vec![mounts::tmpfs("/run").unwrap()],
        };
        assert_eq!(options, Ok(expected));
        assert_eq!([megabytes("1gb"), megabytes("1"), megabytes("2048k")], [Some(1024), Some(1), Some(2)]);
    }

    #[test]
    fn docker_daemon_options_are_ignored() {
        for (key, value) in
            [("label", "a=b"), ("--log-driver", "json-file"), ("Rm", "true"), ("health-cmd", "true")]
        {
            assert_eq!(RunOptions::read([(key, value)]), Ok(RunOptions::default()), "{key}");
            assert!(RunOptions::is_without_effect(key));
        }
        assert!(!RunOptions::is_without_effect("env") && !RunOptions::is_without_effect("device"));
    }

    #[test]
    fn unsupported_options_are_rejected_by_name() {
        let why = |key, value| RunOptions::read([("env", "A=1"), (key, value)]).unwrap_err();
        assert!(why("device", "/dev/fuse").starts_with("'device' is not supported"));
        for (key, value) in [
            ("env", "A"),
            ("hostname", "a b"),
            ("user", " "),
            ("workdir", "app"),
            ("ulimit", "files=3"),
            ("ulimit", "nofile=3:2"),
            ("shm-size", "0"),
            ("shm-size", "big"),
            ("cap-add", "ALL"),
            ("cap-add", "UNKNOWN"),
            ("volume", "./data:/data"),
            ("tmpfs", "run"),
        ] {
            assert!(why(key, value).contains("expected"), "{key} {value}");
        }
    }

    #[test]
    fn container_fields_take_precedence_over_options() {
        let options = RunOptions::read([
            ("hostname", "h"),
            ("ulimit", "nofile=1"),
            ("ulimit", "core=2"),
            ("shm-size", "3m"),
        ])
        .unwrap();
        let mut container = v1::ContainerInfo::default();
        options.apply(&mut container);
        let linux = container.linux_info.clone().unwrap();
        assert_eq!((container.hostname(), linux.shm_size(), linux.ipc_mode()), ("h", 3, IpcMode::Private));
        assert_eq!(container.rlimit_info.as_ref().unwrap().rlimits, options.ulimits);
        let before = container.clone();
        let other = [("hostname", "x"), ("ulimit", "core=9"), ("shm-size", "9m")];
        RunOptions::read(other).unwrap().apply(&mut container);
        assert_eq!(container, before);
        let mut untouched = v1::ContainerInfo::default();
        RunOptions::default().apply(&mut untouched);
        assert_eq!(untouched, v1::ContainerInfo::default());
    }
}
