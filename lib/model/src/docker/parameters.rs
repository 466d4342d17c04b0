//! All options of `docker run` in `docker.parameters`. [`RunOptions`] is a part of the SDK and can't get new fields, so
//! [`Parameters`] wraps it. Schedulers pass the other options to the agent unchanged.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::time::Duration;

use plain_text::escaped;
use wire::v1;
use wire::v1::capability_info::Capability;
use wire::v1::linux_info::IpcMode;

use super::hooks::{Hook, HookKind};
use super::values::{self, ExtraHost};
use super::{DeviceOption, NetworkOwner, RunOptions, mounts, option_name, unsupported};
use crate::size::parse_bytes_or_number;

/// Maximum length of a value in bytes, except for hooks and the options of [`RunOptions`].
const MAX_VALUE: usize = 4096;
/// Maximum number of values of a repeatable option, except for the options of [`RunOptions`].
const MAX_REPEATS: usize = 256;
/// Docker: the default of `cpu-period`, in microseconds.
const DEFAULT_CPU_PERIOD: u64 = 100_000;
/// The keys that [`RunOptions`] parses.
const RUN_OPTIONS: [&str; 9] =
    ["env", "hostname", "user", "workdir", "ulimit", "shm-size", "cap-add", "volume", "tmpfs"];

/// Settings of a container from all its Docker parameters.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Parameters {
    /// The options that the SDK knows, and `mount`.
    pub run: RunOptions,
    /// `entrypoint`; empty to run the command without the image's entrypoint.
    pub entrypoint: Option<String>,
    /// `group-add`: names or ids of supplementary groups.
    pub groups: Vec<String>,
    /// `cap-drop`.
    pub dropped_capabilities: Vec<Capability>,
    /// `cap-drop=ALL`.
    pub drops_all_capabilities: bool,
    /// `security-opt=no-new-privileges`.
    pub no_new_privileges: bool,
    /// `security-opt=no-new-privileges:false`.
    pub allows_new_privileges: bool,
    /// `init`: whether the agent's init is PID 1.
    pub init: Option<bool>,
    /// `volume` with only a mount point: a writable directory with the image's files, which is removed with the container.
    pub anonymous_volumes: Vec<String>,
    /// `security-opt=seccomp=unconfined`.
    pub unconfined: bool,
    /// `security-opt=seccomp=socketcall`: the usual filter, but with the call that 32-bit x86 programs open sockets with.
    pub socketcall: bool,
    /// `security-opt=apparmor=unconfined`.
    pub is_apparmor_unconfined: bool,
    /// `read-only`.
    pub read_only: bool,
    /// `sysctl` and `domainname`.
    pub sysctls: BTreeMap<String, String>,
    /// `stop-signal`, as a number.
    pub stop_signal: Option<i32>,
    /// `stop-timeout`.
    pub stop_timeout: Option<Duration>,
    /// `post-start` and `pre-stop`, which `docker run` lacks.
    pub hooks: Vec<(HookKind, Hook)>,
    /// `oom-score-adj`.
    pub oom_score_adj: Option<u16>,
    /// `network`, which the master [resolves](super::resolve_network).
    pub network: Option<String>,
    /// `ip`, which the master resolves as well.
    pub ip: Option<IpAddr>,
    /// `network-of`, which Docker lacks.
    pub network_owner: Option<NetworkOwner>,
    /// Options for name resolution.
    pub names: NameResolution,
    /// Options for cgroup limits.
    pub limits: LimitOptions,
    /// Options for which `ContainerInfo` has fields.
    pub fields: ContainerFields,
    /// `device`.
    pub devices: Vec<DeviceOption>,
    /// `gpus`. It selects nothing: the agent assigns as many GPUs as the resource `gpus` says.
    pub gpus: Option<String>,
}

/// Changes to `/etc/resolv.conf` and `/etc/hosts`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NameResolution {
    /// `dns`.
    pub servers: Vec<IpAddr>,
    /// `dns-search`; `.` stands for no domain.
    pub search: Vec<String>,
    /// `dns-option`.
    pub options: Vec<String>,
    /// `add-host`.
    pub hosts: Vec<ExtraHost>,
    /// `network-alias`.
    pub aliases: Vec<String>,
}

/// Cgroup limits. They only tighten those of the task's resources and the agent's flags.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LimitOptions {
    /// `memory`.
    pub memory_bytes: Option<u64>,
    /// `pids-limit`.
    pub pids: Option<u64>,
    /// `cpuset-cpus`.
    pub cpuset_cpus: Option<String>,
    /// `cpuset-mems`.
    pub cpuset_mems: Option<String>,
    cpus_milli: Option<u64>,
    cpu_quota: Option<u64>,
    cpu_period: Option<u64>,
}

impl LimitOptions {
    /// The CPU limit in thousandths of a CPU: `cpus`, else `cpu-quota` per `cpu-period`.
    pub fn cpu_milli(&self) -> Option<u64> {
        let period = self.cpu_period.unwrap_or(DEFAULT_CPU_PERIOD);
        self.cpus_milli.or(self.cpu_quota.map(|quota| quota.saturating_mul(1000) / period))
    }
}

/// Options that [`Parameters::apply`] converts to fields of `ContainerInfo`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ContainerFields {
    privileged: bool,
    tty: bool,
    host_pid: bool,
    host_ipc: bool,
}

/// Error: a Docker parameter is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParameterError {
    /// The value doesn't parse.
    #[error("'{value}' is not a valid value for '{key}'; expected {expected}")]
    Invalid {
        /// The parameter as it was spelt.
        key: String,
        /// Its value.
        value: String,
        /// A description of valid values.
        expected: &'static str,
    },
    /// A hook doesn't parse. Its value isn't quoted, since it may have a password.
    #[error(r#"'{key}' has an invalid value; expected JSON such as {{"command": ["sync"], "working_dir": "/data"}}"#)]
    InvalidHook {
        /// The parameter as it was spelt.
        key: String,
    },
    /// The option exists in Docker, but has no meaning here.
    #[error("'{key}' is not supported: {reason}")]
    Unsupported {
        /// The parameter as it was spelt.
        key: String,
        /// Why, or what to use instead.
        reason: &'static str,
    },
    /// Docker has no such option.
    #[error("'{key}' is not supported: it is not an option of docker run")]
    Unknown {
        /// The parameter as it was spelt.
        key: String,
    },
    /// The value is too long, or the option is repeated too often.
    #[error("'{key}' takes at most {MAX_REPEATS} values, each of at most {MAX_VALUE} bytes")]
    TooLarge {
        /// The parameter as it was spelt.
        key: String,
    },
    /// The message of [`RunOptions::add`].
    #[error("{0}")]
    RunOption(String),
}

/// A parameter that is being parsed.
struct Given<'a> {
    key: &'a str,
    value: &'a str,
}

impl Given<'_> {
    fn key(&self) -> String {
        escaped(self.key)
    }

    /// Returns the parsed value, or an error that says what was `expected`. Never panics.
    fn expect<T>(&self, parsed: Option<T>, expected: &'static str) -> Result<T, ParameterError> {
        parsed.ok_or_else(|| ParameterError::Invalid {
            key: self.key(),
            value: escaped(self.value),
            expected,
        })
    }

    fn flag(&self) -> Result<bool, ParameterError> {
        self.expect(values::flag(self.value), "true or false")
    }

    fn word(&self, expected: &'static str) -> Result<String, ParameterError> {
        self.expect(values::word(self.value), expected)
    }

    /// Like `expect`, for a limit. As in Docker, 0 and -1 mean no limit and give `None`.
    fn limit(&self, parsed: Option<u64>, expected: &'static str) -> Result<Option<u64>, ParameterError> {
        let limit = self.expect(parsed.or((self.value == "-1").then_some(0)), expected)?;
        Ok((limit > 0).then_some(limit))
    }

    /// Appends a value of a repeatable option, unless the list is full.
    fn push<T>(&self, list: &mut Vec<T>, item: T) -> Result<(), ParameterError> {
        self.check_count(list.len())?;
        list.push(item);
        Ok(())
    }

    fn check_count(&self, count: usize) -> Result<(), ParameterError> {
        if count < MAX_REPEATS { Ok(()) } else { Err(ParameterError::TooLarge { key: self.key() }) }
    }
}

/// Whether a key is `init`, which [`RunOptions`] accepts and drops, but which agents need.
fn is_init(key: &str) -> bool {
    option_name(key) == "init"
}

impl Parameters {
    /// Whether an option is accepted without effect.
    pub fn is_without_effect(key: &str) -> bool {
        RunOptions::is_without_effect(key) && !is_init(key)
    }

    /// Parses the parameters of a container.
    ///
    /// # Errors
    /// The first parameter that is refused.
    pub fn of(container: Option<&v1::ContainerInfo>) -> Result<Parameters, ParameterError> {
        let docker = container.and_then(|container| container.docker.as_ref());
        let mut parameters = Parameters::default();
        for parameter in docker.iter().flat_map(|docker| &docker.parameters) {
            parameters.add(&parameter.key, &parameter.value)?;
        }
        Ok(parameters)
    }

    /// Parses one more parameter. As with `docker run`, the last value of an option counts if it can't be repeated.
    ///
    /// # Errors
    /// The reason why the parameter is refused.
    pub fn add(&mut self, key: &str, value: &str) -> Result<(), ParameterError> {
        let name = option_name(key);
        let parameter = Given { key, value: value.trim() };
        let is_anonymous = name == "volume" && parameter.value.starts_with('/') && !value.contains(':');
        let is_run_option = RUN_OPTIONS.contains(&name.as_str()) && !is_anonymous;
        if is_run_option || Parameters::is_without_effect(key) {
            return self.run.add(key, value).map_err(ParameterError::RunOption);
        }
        if let Some(kind) = HookKind::of_parameter(key) {
            let hook =
                Hook::parse(value).ok_or_else(|| ParameterError::InvalidHook { key: parameter.key() })?;
            return parameter.push(&mut self.hooks, (kind, hook));
        }
        if value.len() > MAX_VALUE {
            return Err(ParameterError::TooLarge { key: parameter.key() });
        }
        let is_added = self.add_process(&name, &parameter)?
            || self.add_isolation(&name, &parameter)?
            || self.add_network(&name, &parameter)?
            || self.limits.add(&name, &parameter)?;
        if is_added || unsupported::is_default(&name, parameter.value) {
            return Ok(());
        }
        Err(match unsupported::reason(&name) {
            Some(reason) => ParameterError::Unsupported { key: parameter.key(), reason },
            None => ParameterError::Unknown { key: parameter.key() },
        })
    }

    /// The hooks of one kind, in the order in which they run.
    pub fn hooks_of(&self, kind: HookKind) -> impl Iterator<Item = &Hook> {
        self.hooks.iter().filter(move |(other, _)| *other == kind).map(|(_, hook)| hook)
    }

    /// Parses an option about the container's main process. Returns false if `name` is not such an option.
    fn add_process(&mut self, name: &str, parameter: &Given<'_>) -> Result<bool, ParameterError> {
        let value = parameter.value;
        match name {
            "entrypoint" => self.entrypoint = Some(value.to_owned()),
            "group-add" => {
                parameter.push(&mut self.groups, parameter.word("a group such as video or 998")?)?;
            }
            // Stored definitions may have any value.
            "init" => self.init = values::flag(value),
            "volume" => parameter.push(&mut self.anonymous_volumes, value.to_owned())?,
            "tty" => self.fields.tty = parameter.flag()?,
            "stop-signal" => {
                self.stop_signal = Some(parameter.expect(values::signal(value), "a signal such as SIGQUIT")?);
            }
            "stop-timeout" => {
                let seconds: u32 = parameter.expect(value.parse().ok(), "seconds such as 30")?;
                self.stop_timeout = Some(Duration::from_secs(seconds.into()));
            }
            "oom-score-adj" => {
                let score = value.parse().ok().filter(|score| *score <= 1000);
                self.oom_score_adj =
                    Some(parameter.expect(score, "0 to 1000; a lower score would endanger the agent")?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Parses an option about privileges, namespaces, mounts or devices. Returns false if `name` is not such an option.
    fn add_isolation(&mut self, name: &str, parameter: &Given<'_>) -> Result<bool, ParameterError> {
        let value = parameter.value;
        let is_host = || {
            let is_private = matches!(value, "" | "private" | "shareable");
            parameter.expect((is_private || value == "host").then_some(!is_private), "host or private")
        };

        match name {
            "cap-drop" if value.eq_ignore_ascii_case("all") => self.drops_all_capabilities = true,
            "cap-drop" => {
                let capability =
                    parameter.expect(values::capability(value), "ALL or a capability such as CHOWN")?;
                parameter.push(&mut self.dropped_capabilities, capability)?;
            }
            "security-opt" => self.add_security_option(parameter)?,
            "privileged" => self.fields.privileged = parameter.flag()?,
            "pid" => self.fields.host_pid = is_host()?,
            "ipc" => self.fields.host_ipc = is_host()?,
            "read-only" => self.read_only = parameter.flag()?,
            "mount" => {
                let expected = "a mount such as type=bind,source=/srv,target=/data,readonly";
                let (key, value) = parameter.expect(mounts::short_form(value), expected)?;
                parameter.expect(self.run.add(key, &value).ok(), expected)?;
            }
            "sysctl" => {
                let expected = "a setting of the network or IPC namespace, such as net.core.somaxconn=1024";
                let (name, value) = parameter.expect(values::sysctl(value), expected)?;
                parameter.check_count(self.sysctls.len())?;
                self.sysctls.insert(name, value);
            }
            "domainname" => {
                self.sysctls
                    .insert("kernel.domainname".to_owned(), parameter.word("a domain such as example.com")?);
            }
            "device" => {
                parameter.push(
                    &mut self.devices,
                    parameter.expect(DeviceOption::parse(value), DeviceOption::EXPECTED)?,
                )?;
            }
            "gpus" => self.gpus = Some(value.to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn add_security_option(&mut self, parameter: &Given<'_>) -> Result<(), ParameterError> {
        match parameter.value.split_once(['=', ':']).unwrap_or((parameter.value, "")) {
            ("no-new-privileges", value) => {
                self.no_new_privileges = parameter.expect(values::flag(value), "no-new-privileges=true")?;
                self.allows_new_privileges = !self.no_new_privileges;
            }
            ("seccomp", "unconfined") => self.unconfined = true,
            ("seccomp", "socketcall") => self.socketcall = true,
            ("seccomp", "builtin") => {
                self.unconfined = false;
                self.socketcall = false;
            }
            ("apparmor", "unconfined") => self.is_apparmor_unconfined = true,
            // Containers have no SELinux labels.
            ("label", "disable") => {}
            _ => {
                let expected = "no-new-privileges, seccomp=unconfined, seccomp=socketcall, apparmor=unconfined or label=disable";
                return parameter.expect(None, expected);
            }
        }
        Ok(())
    }

    /// Parses an option about the network or name resolution. Returns false if `name` is not such an option.
    fn add_network(&mut self, name: &str, parameter: &Given<'_>) -> Result<bool, ParameterError> {
        let names = &mut self.names;
        let address =
            || parameter.expect(parameter.value.parse::<IpAddr>().ok(), "an address such as 10.0.0.5");

        match name {
            "network" | "net" => {
                let network = values::word(parameter.value).filter(|name| !name.contains(':'));
                self.network =
                    Some(parameter.expect(network, "host, bridge, none or the name of a network")?);
            }
            NetworkOwner::PARAMETER => {
                let owner = NetworkOwner::parse(parameter.value);
                self.network_owner = Some(parameter.expect(owner, "the id of an app, such as /shop/vpn")?);
            }
            "ip" => self.ip = Some(address()?),
            "dns" => parameter.push(&mut names.servers, address()?)?,
            "dns-search" => {
                parameter.push(&mut names.search, parameter.word("a domain such as example.com")?)?;
            }
            "dns-option" | "dns-opt" => {
                parameter.push(&mut names.options, parameter.word("an option such as ndots:2")?)?;
            }
            "add-host" => {
                let host = parameter
                    .expect(ExtraHost::parse(parameter.value), "a name and an address such as db:10.0.0.5")?;
                parameter.push(&mut names.hosts, host)?;
            }
            "network-alias" | "net-alias" => {
                parameter.push(&mut names.aliases, parameter.word("a name such as db")?)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Converts the options for which Mesos has fields. Values that the container sets itself take precedence.
    pub fn apply(&self, container: &mut v1::ContainerInfo) {
        let ContainerFields { privileged, tty, host_pid, host_ipc } = self.fields;
        if privileged {
            container.docker.get_or_insert_default().privileged = Some(true);
        }
        if tty {
            container.tty_info.get_or_insert_default();
        }
        if host_pid {
            container.linux_info.get_or_insert_default().share_pid_namespace.get_or_insert(true);
        }
        if host_ipc {
            container.linux_info.get_or_insert_default().ipc_mode.get_or_insert(IpcMode::ShareParent.into());
        }
        self.run.apply(container);
    }
}

impl LimitOptions {
    /// Parses an option for a cgroup limit. Returns false if `name` is not such an option.
    fn add(&mut self, name: &str, parameter: &Given<'_>) -> Result<bool, ParameterError> {
        let value = parameter.value;
        let number = value.parse().ok();
        match name {
            "memory" => {
                self.memory_bytes = parameter.limit(parse_bytes_or_number(value), "a size such as 256m")?;
            }
            "cpus" => self.cpus_milli = parameter.limit(values::milli(value), "a number such as 0.5")?,
            "cpu-quota" => self.cpu_quota = parameter.limit(number, "microseconds such as 50000")?,
            "cpu-period" => self.cpu_period = parameter.limit(number, "microseconds such as 100000")?,
            "pids-limit" => self.pids = parameter.limit(number, "a number such as 100")?,
            "cpuset-cpus" => {
                self.cpuset_cpus = Some(parameter.expect(values::cpuset(value), "a list such as 0-3,5")?);
            }
            "cpuset-mems" => {
                self.cpuset_mems = Some(parameter.expect(values::cpuset(value), "a list such as 0,1")?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Divides validated parameters into the options that the SDK converts, and the parameters that go to the agent.
pub fn split<'a>(
    parameters: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> (RunOptions, Vec<v1::Parameter>) {
    let mut options = RunOptions::default();
    // The filter also fills `options`: it keeps only `init` and the parameters that `add` rejects.
    let for_agent =
        parameters.into_iter().filter(|(key, value)| is_init(key) || options.add(key, value).is_err());
    let for_agent = for_agent
        .map(|(key, value)| v1::Parameter { key: key.to_owned(), value: value.to_owned() })
        .collect();
    (options, for_agent)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<Parameters, ParameterError> {
        let mut parameters = Parameters::default();
        pairs.iter().try_for_each(|(key, value)| parameters.add(key, value)).map(|()| parameters)
    }

    #[test]
    fn common_option_spellings_are_parsed() {
        let parsed = parse(&[
            ("--Group-Add", " 998\r\n"),
            ("cap-drop", "cap_chown"),
            ("security-opt", "no-new-privileges:true"),
            ("read-only", ""),
            ("sysctl", "net.ipv4.ip_local_port_range=1024 2048"),
            ("stop-signal", "quit"),
            ("add-host", "db:fd00::1"),
            ("mount", "type=bind,src=/srv,dst=/data,ro"),
            ("mount", "type=tmpfs,target=/run,tmpfs-size=1m"),
            ("memory", "64m"),
            ("pids-limit", "-1"),
            ("cpu-quota", "25000"),
            ("cpu-period", "50000"),
        ])
        .unwrap();
        assert_eq!(parsed.groups, ["998"]);
        assert_eq!(parsed.dropped_capabilities, [Capability::Chown]);
        assert!(parsed.no_new_privileges && parsed.read_only);
        assert_eq!(parsed.sysctls["net.ipv4.ip_local_port_range"], "1024 2048");
        assert_eq!(parsed.stop_signal, Some(3));
        assert_eq!(
            parsed.names.hosts,
            [ExtraHost { name: "db".to_owned(), address: "fd00::1".parse().ok() }]
        );
        assert_eq!(
            Ok(parsed.run),
            RunOptions::read([("volume", "/srv:/data:ro"), ("tmpfs", "/run:size=1m")])
        );
        let limits = parsed.limits;
        assert_eq!((limits.memory_bytes, limits.pids, limits.cpu_milli()), (Some(64 << 20), None, Some(500)));
    }

    #[test]
    fn each_sysctl_has_one_spelling() {
        for (text, expected) in [
            ("net/core/somaxconn=1", "net.core.somaxconn"),
            ("net/ipv4/conf/eth0.1/forwarding=1", "net/ipv4/conf/eth0.1/forwarding"),
            ("net.ipv4.conf.eth0/1.forwarding=1", "net/ipv4/conf/eth0.1/forwarding"),
        ] {
            assert_eq!(parse(&[("sysctl", text)]).unwrap().sysctls[expected], "1");
        }
    }

    #[test]
    fn defaults_of_docker_change_nothing() {
        let pairs = [
            ("volume-driver", "local"),
            ("memory-swap", "0"),
            ("cpu-shares", "0"),
            ("runtime", "runc"),
            ("restart", "no"),
        ];
        assert_eq!(parse(&pairs), Ok(Parameters::default()));
    }

    #[test]
    fn errors_name_the_cause() {
        let long = "a".repeat(MAX_VALUE + 1);
        for (key, value, words) in [
            ("volume-driver", "rexray", "the only driver is local"),
            ("publish", "80:80", "port mappings"),
            ("colour", "red", "not an option of docker run"),
            ("sysctl", "vm.swappiness=1", "expected"),
            ("sysctl", "vm/swappiness=1", "expected"),
            ("sysctl", "net/../vm/swappiness=1", "expected"),
            ("sysctl", "net.//.vm.swappiness=1", "expected"),
            ("sysctl", "net//core/somaxconn=1", "expected"),
            ("sysctl", "net.core/../../vm/swappiness=1", "expected"),
            ("dns-search", "a\nnameserver 10.0.0.1", "expected"),
            ("add-host", "db", "expected"),
            ("stop-signal", "64", "expected"),
            ("oom-score-adj", "-500", "expected"),
            ("net", "container:web", "expected"),
            ("mount", "type=bind,source=/a:/b,target=ro", "expected"),
            ("security-opt", "seccomp=/etc/profile.json", "expected"),
            ("cpus", "NaN", "expected"),
            ("entrypoint", long.as_str(), "at most"),
        ] {
            let why = parse(&[(key, value)]).unwrap_err().to_string();
            assert!(why.contains(key) && why.contains(words), "{why}");
        }
        assert!(parse(&[("dns", "10.0.0.1"); MAX_REPEATS + 1]).is_err());
    }

    #[test]
    fn schedulers_forward_parameters_unknown_to_the_sdk() {
        let (options, others) = split([("user", "web"), ("label", "a=b"), ("dns", "10.0.0.1")]);
        assert_eq!(options.user.as_deref(), Some("web"));
        assert_eq!(others, [v1::Parameter { key: "dns".to_owned(), value: "10.0.0.1".to_owned() }]);
    }
}
