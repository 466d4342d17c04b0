//! Options of `docker run` that `mesos-execute` doesn't have. Options without an equivalent are refused with an
//! alternative.

use clap::{Arg, ArgMatches};
use command_line::flags::{all_values, repeatable};
use command_line::invocation::{CommandError, usage};
use model::docker::{DeviceOption, Parameters};
use model::flags::invalid_flag;
use sdk::launch::TaskDescription;
use wire::v1::Parameter;

use super::options::environment;

model::flags! {
    /// Options of `docker run` that are flags.
    pub struct DockerFlags {
        /// Directory in which the command starts, as an absolute path.
        workdir: Option<String>,
        /// Program to run in place of the image's entrypoint; what follows IMAGE are its arguments.
        entrypoint: Option<String>,
        /// Run the task as a privileged container, if the agent allows it.
        privileged: bool,
        /// Only 'no': `tepui app create` starts a program that is restarted when it exits.
        restart: Option<String>,
        /// Whether tepui's init is PID 1. Unless this is given, it is, except in an image that starts an init of its own.
        init: bool = "true",
        /// Mount the root filesystem read-only.
        read_only: bool,
    }
}

/// Repeatable options with their short form, value and help. Only the command line sets them: agents read a variable
/// for a host name, too.
const REPEATED: &[(&str, Option<char>, &str, &str)] = &[
    ("hostname", None, "NAME", "Host name of the task's container; also -h NAME."),
    (
        "ip",
        None,
        "ADDRESS",
        "Address of the task in the first network of --network. Repeat it for the networks after that.",
    ),
    (
        "env_file",
        None,
        "FILE",
        "File with one environment variable per line; --env takes precedence; repeatable.",
    ),
    ("label", Some('l'), "NAME[=VALUE]", "Label of the task; repeatable."),
    (
        "cap_add",
        None,
        "CAPABILITY",
        "Capability to add, such as NET_ADMIN, if the agent allows it; repeatable.",
    ),
    (
        "device",
        None,
        "DEVICE",
        "Device such as /dev/fuse or vendor.com/fpga=0, if the agent allows it (--task_devices); repeatable.",
    ),
    ("tmpfs", None, "PATH[:OPTIONS]", "Mount a tmpfs, such as /run:size=64m; repeatable."),
    ("add_host", None, "NAME:ADDRESS", "Entry for /etc/hosts; repeatable."),
    ("cap_drop", None, "CAPABILITY", "Capability to drop, or ALL; repeatable."),
    ("dns", None, "ADDRESS", "DNS server; repeatable."),
    ("group_add", None, "GROUP", "Supplementary group, by name or id; repeatable."),
    ("security_opt", None, "OPTION", "Security option, such as no-new-privileges:false; repeatable."),
    (
        "stop_signal",
        None,
        "SIGNAL",
        "Signal that stops the task, in place of the image's STOPSIGNAL or SIGTERM.",
    ),
    ("sysctl", None, "NAME=VALUE", "Sysctl of the container's namespaces; repeatable."),
];

/// Options without an equivalent, and what to do instead.
pub const REFUSED: &[(&str, &str)] = &[
    ("link", "tasks find each other by the names that `tepui dns` serves"),
    ("cpu_shares", "give --cpus, such as --cpus=0.5"),
    ("health_cmd", "only apps have health checks: use `tepui app create --health_cmd`"),
    ("ip6", "overlay networks have IPv4 addresses; give --ip"),
    ("log_driver", "the agent keeps the output; `tepui logs` prints it"),
    ("memory_reservation", "give this as --mem, and the limit as --limits=mem:256"),
    ("memory_swap", "--mem limits the memory; containers have no separate swap limit"),
    ("mount", "give --volume=HOST:CONTAINER[:ro], or --tmpfs=PATH"),
    ("network_alias", "tasks find each other by the names that `tepui dns` serves"),
    ("publish_all", "name the ports of the container: --publish=80"),
    ("stop_timeout", "give --kill_grace=10secs"),
    ("volumes_from", "give the same --volume=HOST:CONTAINER to both tasks"),
];

/// The arguments for [`REPEATED`].
pub fn arguments() -> impl Iterator<Item = Arg> {
    REPEATED.iter().map(|&(name, short, value, help)| repeatable(name, value, help).short(short))
}

/// Creates a task description with the settings of the Docker options. The caller fills in the rest.
pub fn read(flags: &DockerFlags, matches: &ArgMatches) -> Result<TaskDescription, CommandError> {
    if let Some(text) = flags.restart.text().filter(|text| !["no", ""].contains(text)) {
        return Err(usage(format!(
            "--restart={text}: a task of `tepui run` is never restarted; for restarts and rescheduling, \
             create an app: `tepui app create --id=web --image=IMAGE`"
        )));
    }

    let mut task = TaskDescription::default();
    if flags.privileged.get()? {
        task.container_mut().docker.get_or_insert_default().privileged = Some(true);
    }

    if let Some(text) = flags.workdir.text() {
        add_option(&mut task, "workdir", text)?;
    }
    for name in ["hostname", "cap_add", "tmpfs"] {
        for text in all_values(matches, name) {
            add_option(&mut task, name, &text)?;
        }
    }

    for text in all_values(matches, "device") {
        DeviceOption::parse(&text)
            .ok_or_else(|| invalid_flag("device", &text, &format!("expected {}", DeviceOption::EXPECTED)))?;
        let parameter = Parameter { key: "device".to_owned(), value: text };
        task.container_mut().docker.get_or_insert_default().parameters.push(parameter);
    }

    let init = if flags.init.is_given() { Some(flags.init.get()?) } else { None };
    let is_read_only = flags.read_only.get()?;
    for name in ["add_host", "cap_drop", "dns", "group_add", "security_opt", "stop_signal", "sysctl"] {
        for text in all_values(matches, name) {
            add_parameter(&mut task, name, &text)?;
        }
    }
    if let Some(init) = init {
        add_parameter(&mut task, "init", if init { "true" } else { "false" })?;
    }
    if is_read_only {
        add_parameter(&mut task, "read_only", "true")?;
    }

    for text in all_values(matches, "label") {
        let (key, value) = text.split_once('=').unwrap_or((text.as_str(), ""));
        task.labels.push((key.to_owned(), value.to_owned()));
    }
    Ok(task)
}

fn add_option(task: &mut TaskDescription, flag: &str, text: &str) -> Result<(), CommandError> {
    task.options.add(&flag.replace('_', "-"), text).map_err(|why| usage(format!("--{flag}: {why}")))?;
    Ok(())
}

fn add_parameter(task: &mut TaskDescription, flag: &str, text: &str) -> Result<(), CommandError> {
    let parameter = Parameter { key: flag.replace('_', "-"), value: text.to_owned() };
    // Parsed only for validation; the task gets the option as a Docker parameter.
    Parameters::default().add(&parameter.key, text).map_err(|why| usage(format!("--{flag}: {why}")))?;
    task.container_mut().docker.get_or_insert_default().parameters.push(parameter);
    Ok(())
}

/// Reads files with one variable a line. Empty lines and lines that begin with `#` are ignored.
pub fn env_files<'a>(paths: impl Iterator<Item = &'a str>) -> Result<Vec<(String, String)>, CommandError> {
    let mut variables = Vec::new();
    for path in paths {
        let invalid = |why: &str| CommandError::from(invalid_flag("env_file", path, why));
        let text = plain_text::read(path).map_err(|error| invalid(&format!("can't be read: {error}")))?;
        for (number, line) in (1..).zip(text.trim_end().replace("\r\n", "\n").split(['\n', '\r'])) {
            let line = line.trim_start();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            // Docker: names contain no whitespace, so `export NAME=value` is an error.
            let name = line.split('=').next().unwrap_or_default();
            if name.is_empty() || name.trim_end().contains(char::is_whitespace) {
                return Err(invalid(&format!(
                    "line {number}: expected NAME=value, or NAME to inherit the value"
                )));
            }
            variables.extend(environment(&[line.to_owned()])?);
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn env_files_are_parsed_as_in_docker() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap().to_owned();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            env_files([path.as_str()].into_iter()).map_err(|error| format!("{error:?}"))
        };
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let text = "\u{feff}# settings\r\nA=1=2\r\n\r\n  B=\"x y\"\r\nC=\r\n";
        assert_eq!(read(text).unwrap(), [pair("A", "1=2"), pair("B", "\"x y\""), pair("C", "")]);
        assert_eq!(read("A=1\rB=2\r").unwrap(), [pair("A", "1"), pair("B", "2")]);
        assert_eq!(read("PATH").unwrap(), [pair("PATH", &std::env::var("PATH").unwrap())]);
        assert!(read("A=1\nexport B=2").unwrap_err().contains("line 2"));
        assert!(env_files(["/no/such/file"].into_iter()).is_err());
    }

    #[test]
    fn errors_end_without_a_full_stop() {
        assert!(REFUSED.iter().all(|(_, why)| !why.ends_with('.') && !why.is_empty()));
    }
}
