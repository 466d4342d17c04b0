//! Container settings of `tepui run` besides the image: flags of `docker run`, and of `mesos-execute`, which takes
//! Mesos' messages as JSON.

use std::net::Ipv4Addr;

use clap::{Arg, ArgMatches};
use command_line::invocation::{CommandError, usage};
use command_line::terminal;
use model::flags::{Json, Setting, invalid_flag};
use model::task_input;
use sdk::launch::TaskDescription;
use wire::V1Message;
use wire::media::{ContentType, decode_body};
use wire::v1::container_info::Type;
use wire::v1::container_info::docker_info::Network;
use wire::v1::network_info::IpAddress;
use wire::v1::{CapabilityInfo, NetworkInfo, TtyInfo};

use super::options::RunFlags;
use super::{detached, docker};

/// Flags of `mesos-execute` that tepui doesn't support, and what to do instead.
const REFUSED: &[(&str, &str)] = &[
    (
        "secret",
        "every user of the host could read it; put principal and secret into a file and give --credential=FILE. Tasks \
         get secrets by --secret_env and --secret_file",
    ),
    ("task", "describe the task with the other flags; see --help"),
    ("task_group", "agents don't run groups of tasks yet"),
    ("appc_image", "only Docker and OCI images are supported; use --image"),
    ("package", "agents don't read HDFS; put the file on a web server and give --uri"),
    ("hadoop", "agents don't read HDFS; put the file on a web server and give --uri"),
    ("hdfs", "agents don't read HDFS; put the file on a web server and give --uri"),
];

/// Marathon's name for the agents' bridge network.
const BUILT_IN_NETWORK: &str = "mesos-bridge";

fn refused() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    REFUSED.iter().chain(docker::REFUSED)
}

/// The unsupported flags, hidden from `--help`.
pub fn refused_arguments() -> impl Iterator<Item = Arg> {
    refused().map(|(name, _)| {
        let arg = Arg::new(*name).long(*name).hide(true).num_args(0..=1);
        if *name == "publish_all" { arg.short('P') } else { arg }
    })
}

/// Refuses unsupported flags. The error names the first one and an alternative.
pub fn refuse_unsupported(matches: &ArgMatches) -> Result<(), CommandError> {
    match refused().find(|(name, _)| matches.value_source(name).is_some()) {
        Some((name, why)) => Err(usage(format!("--{name}: {why}"))),
        None => Ok(()),
    }
}

/// Reads the flags into the task's description. Each of `ulimits` looks like `nofile=1024:2048`. `addresses` are those
/// that the task wants in its networks.
pub fn read(
    task: &mut TaskDescription,
    flags: &RunFlags,
    ulimits: &[String],
    addresses: &[String],
) -> Result<(), CommandError> {
    for text in ulimits {
        let why = "expected a limit such as nofile=1024 or nofile=1024:2048";
        task.options.add("ulimit", text).map_err(|_| invalid_flag("ulimit", text, why))?;
    }
    if let Some(text) = flags.shm_size.text() {
        let why = "expected a size such as 512MB";
        task.options.add("shm-size", text).map_err(|_| flags.shm_size.invalid(why))?;
    }

    if let Some(text) = flags.volumes.text() {
        let list: Result<Vec<serde_json::Value>, _> = serde_json::from_str(text);
        for entry in list.map_err(|_| flags.volumes.invalid("expected a JSON list"))? {
            let volume = message("volumes", &entry.to_string())?;
            task.container_mut().volumes.push(volume);
        }
    }

    join_networks(task, flags.networks.text().unwrap_or_default())?;
    choose_addresses(task, addresses)?;
    if let Some(text) = flags.rlimits.text() {
        task.container_mut().rlimit_info = Some(message("rlimits", text)?);
    }

    let effective = capabilities(&flags.effective_capabilities)?;
    let bounding = capabilities(&flags.bounding_capabilities)?;
    if effective.is_some() || bounding.is_some() {
        let linux = task.container_mut().linux_info.get_or_insert_default();
        linux.effective_capabilities = effective;
        linux.bounding_capabilities = bounding;
    }

    let is_interactive = flags.interactive.get()?;
    if flags.tty.get()? {
        task.container_mut().tty_info = Some(TtyInfo { window_size: terminal::size() });
    } else if is_interactive {
        add_label(task, task_input::LABEL);
    }
    if flags.detach.get()? {
        add_label(task, detached::LABEL);
    }
    Ok(())
}

pub(super) fn add_label(task: &mut TaskDescription, (key, value): (&str, &str)) {
    task.labels.push((key.to_owned(), value.to_owned()));
}

/// Reads `--networks`: one of Docker's own networks, or the names of others.
fn join_networks(task: &mut TaskDescription, text: &str) -> Result<(), CommandError> {
    let names: Vec<&str> = text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    for name in &names {
        let container = task.container_mut();
        match model::docker::built_in_network(name) {
            Some(_) if names.len() > 1 => {
                let why = format!("'{name}' can't be combined with other networks");
                return Err(invalid_flag("networks", text, &why).into());
            }
            Some(network) => container.docker.get_or_insert_default().network = Some(network.into()),
            None => {
                let network = NetworkInfo { name: Some((*name).to_owned()), ..NetworkInfo::default() };
                container.network_infos.push(network);
            }
        }
    }
    Ok(())
}

/// Reads `--ip`: the first address is that in the first network of `--networks`, and so on.
fn choose_addresses(task: &mut TaskDescription, addresses: &[String]) -> Result<(), CommandError> {
    let mut networks = task.container.iter_mut().flat_map(|container| &mut container.network_infos);
    for text in addresses {
        let address = text.trim().parse::<Ipv4Addr>();
        let address =
            address.map_err(|_| invalid_flag("ip", text, "expected an address such as 10.0.0.5"))?;
        let Some(network) = networks.next() else {
            let why =
                "name the network that has this address: --network=NAME; `tepui network list` shows all";
            return Err(invalid_flag("ip", text, why).into());
        };
        network.ip_addresses.push(IpAddress { protocol: None, ip_address: Some(address.to_string()) });
    }
    Ok(())
}

/// Makes the task's container one that runs its image as Docker does.
pub fn use_docker_type(task: &mut TaskDescription) {
    let container = task.container_mut();
    container.set_type(Type::Docker);
    // Mesos: containers of this type join overlay networks only with the network USER.
    if container.network_infos.iter().any(|network| network.name() != BUILT_IN_NETWORK) {
        container.docker.get_or_insert_default().network = Some(Network::User.into());
    }
}

/// Whether the task uses its host's network or none, so that ports can't be published.
pub fn has_no_ports(task: &TaskDescription) -> bool {
    let docker = task.container.as_ref().and_then(|container| container.docker.as_ref());
    let network = docker.and_then(|docker| docker.network);
    [Network::Host, Network::None].into_iter().any(|mode| network == Some(mode.into()))
}

fn capabilities(flag: &Setting<Option<Json>>) -> Result<Option<CapabilityInfo>, CommandError> {
    flag.text().map(|text| message(flag.name(), text)).transpose()
}

/// Parses a flag's JSON text as a Mesos message. `flag` is the name for errors.
fn message<T: V1Message>(flag: &str, text: &str) -> Result<T, CommandError> {
    decode_body(ContentType::Json, text.as_bytes())
        .map_err(|error| invalid_flag(flag, text, &error.to_string()).into())
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;
    use wire::v1::TaskInfo;

    use super::*;

    fn describe(flags: &[(&'static str, &str)], lists: [&[&str]; 2]) -> Result<TaskDescription, String> {
        let mut values = FlagValues::default();
        for (name, text) in flags {
            values.set(name, (*text).to_owned());
        }
        let [ulimits, addresses] =
            lists.map(|list| list.iter().map(ToString::to_string).collect::<Vec<String>>());
        let mut task = TaskDescription::default();
        super::read(&mut task, &RunFlags::from(&values), &ulimits, &addresses)
            .map_err(|error| format!("{error:?}"))?;
        Ok(task)
    }

    fn read(flags: &[(&'static str, &str)], ulimits: &[&str]) -> Result<TaskInfo, String> {
        let task = describe(flags, [ulimits, &[]])?;
        Ok(task.into_task_info(&Default::default(), &Default::default()))
    }

    #[test]
    fn ip_flags_are_assigned_to_networks_in_order() {
        let joined = |networks: &str, addresses: &[&str]| -> Result<(String, Option<i32>), String> {
            let mut task = describe(&[("networks", networks)], [&[], addresses])?;
            use_docker_type(&mut task);
            let container = task.container.unwrap();
            let networks = container.network_infos.iter().map(|network| {
                let addresses = network.ip_addresses.iter().map(|address| address.ip_address().to_owned());
                format!("{} {}", network.name(), addresses.collect::<String>())
            });
            let docker = container.docker.as_ref().and_then(|docker| docker.network);
            Ok((networks.collect::<Vec<_>>().join(", "), docker))
        };
        let user = Some(Network::User.into());
        assert_eq!(joined("a, b", &["10.0.0.5"]), Ok(("a 10.0.0.5, b ".to_owned(), user)));
        assert_eq!(joined("a,b", &["10.0.0.5", "10.0.1.5"]), Ok(("a 10.0.0.5, b 10.0.1.5".to_owned(), user)));
        assert_eq!(joined("mesos-bridge", &[]), Ok(("mesos-bridge ".to_owned(), None)));
        assert_eq!(joined("bridge", &[]), Ok((String::new(), Some(Network::Bridge.into()))));
        for (networks, addresses, word) in [
            ("", &["10.0.0.5"][..], "--network=NAME"),
            ("host", &["10.0.0.5"], "--network=NAME"),
            ("a", &["10.0.0"], "expected an address"),
            ("a,host", &[], "can't be combined"),
        ] {
            let error = joined(networks, addresses).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }

    #[test]
    fn settings_of_docker_and_of_mesos_execute_reach_the_task() {
        assert_eq!(read(&[], &[]).unwrap().container, None);
        let task = read(&[("shm_size", "1GB")], &["nofile=65536", "core=0"]).unwrap();
        let container = task.container.unwrap();
        assert_eq!(container.linux_info.unwrap().shm_size, Some(1024));
        assert_eq!(container.rlimit_info.unwrap().rlimits.len(), 2);
        let flags = [
            ("rlimits", r#"{"rlimits":[{"type":"RLMT_STACK","soft":8192,"hard":32768}]}"#),
            ("effective_capabilities", r#"{"capabilities":["NET_RAW"]}"#),
            ("networks", "one, two"),
            ("volumes", r#"[{"container_path":"/data","host_path":"/srv","mode":"RO"}]"#),
        ];
        let container = read(&flags, &[]).unwrap().container.unwrap();
        assert_eq!(container.rlimit_info.unwrap().rlimits[0].soft, Some(8192));
        let linux = container.linux_info.unwrap();
        assert_eq!(
            (linux.effective_capabilities.unwrap().capabilities.len(), linux.bounding_capabilities),
            (1, None)
        );
        let names: Vec<_> = container.network_infos.iter().map(|network| network.name().to_owned()).collect();
        assert_eq!((names.join(" "), container.volumes.len()), ("one two".to_owned(), 1));
    }

    #[test]
    fn stdin_is_open_only_on_request() {
        let of = |flags: &[(&'static str, &str)]| {
            let task = read(flags, &[]).unwrap();
            let has_terminal = task.container.as_ref().is_some_and(|container| container.tty_info.is_some());
            (has_terminal, task_input::is_open(&task))
        };
        assert_eq!(of(&[]), (false, false));
        assert_eq!(of(&[("interactive", "true")]), (false, true));
        assert_eq!(of(&[("tty", "true")]), (true, false));
        assert_eq!(of(&[("interactive", "true"), ("tty", "true")]), (true, false));
    }

    #[test]
    fn invalid_values_are_reported_with_their_flag() {
        for (flag, text) in [("shm_size", "big"), ("rlimits", "{"), ("volumes", "{}"), ("volumes", "[{}]")] {
            let error = read(&[(flag, text)], &[]).unwrap_err();
            assert!(error.contains(flag), "{error}");
        }
        assert!(read(&[], &["files=1"]).unwrap_err().contains("ulimit"));
    }
}
