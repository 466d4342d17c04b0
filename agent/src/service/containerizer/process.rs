//! The processes of a container: its first one, commands that join it, and checks. Decides their individual settings:
//! program, variables, working directory, user and terminal. Does no I/O.
//!
//! All else is the same for each process of a container, and comes from its [`spec`](super::spec): a command that joins
//! names none of it.

use std::path::PathBuf;

use images::ImageConfig;
use runtime::WindowSize;
use runtime::protocol::JoinRequest;
use wire::v1;
use wire::v1::container_info::{DockerInfo, MesosInfo, Type};

use super::command::{self, Command};
use super::docker::is_docker;
use crate::config::Config;
use crate::logic::Program;

/// Describes the process for a command: argv, variables, user and terminal. `image` supplies the default command, and
/// `cwd` is an explicitly requested working directory.
pub(super) fn process(
    command: &v1::CommandInfo,
    container: Option<&v1::ContainerInfo>,
    image: Option<&ImageConfig>,
    cwd: Option<PathBuf>,
) -> Result<JoinRequest, String> {
    let Command { program, argv } = command::merge(command, image, is_docker(container))?;
    let tty = container.and_then(|container| container.tty_info.as_ref());
    let user = command.user.as_deref().filter(|user| !user.is_empty());
    Ok(JoinRequest {
        argv,
        program,
        env: command::environment(command)?,
        cwd,
        user: user.map(user_name),
        forbidden_users: Vec::new(),
        may_change_user: false,
        privileged: false,
        terminal: tty.map(|tty| window_size(tty.window_size)),
        detach: false,
    })
}

/// A user as the runtime looks it up. An image may have no user named root.
pub(super) fn user_name(user: &str) -> String {
    if user == "root" { "0" } else { user }.to_owned()
}

/// The command of a container's first process. Mesos: a task in a group or an API call may omit it to run the image's
/// command. If the image has none either, the container still starts and exits with status 1; here it also prints the
/// reason.
pub(super) fn first_command(
    program: &Program,
    task: &v1::TaskInfo,
    image: Option<&ImageConfig>,
) -> v1::CommandInfo {
    let mut command = task.command.clone().unwrap_or_default();
    let (Program::GroupTask { task: original, .. } | Program::Client { task: original, .. }) = program else {
        return command;
    };
    if original.command.is_none() {
        command.shell = Some(false);
    }
    if let Err(why) = command::merge(&command, image, is_docker(task.container.as_ref())) {
        // The reason is passed as `$0`, so it needs no quoting.
        let script = r#"echo "$0" >&2; exit 1"#;
        command.arguments = ["/bin/sh", "-c", script, why.as_str()].map(str::to_owned).to_vec();
        (command.value, command.shell) = (Some("/bin/sh".to_owned()), Some(false));
    }
    command
}

/// The request to a container's keeper to run another command there.
pub(crate) fn join_request(
    command: &v1::CommandInfo,
    container: Option<&v1::ContainerInfo>,
) -> Result<JoinRequest, String> {
    if !command.uris.is_empty() {
        return Err(
            "Fetching (command.uris) is not supported for a command in a running container".to_owned()
        );
    }
    if !container.is_none_or(shares_all) {
        // Same message as in Mesos, with an explanation.
        return Err(
            "The provided ContainerInfo is not supported: a nested container shares everything with its \
            parent, and can only request a terminal (tty_info)"
                .to_owned(),
        );
    }

    let parameters =
        container.and_then(|container| container.docker.as_ref()).map(|docker| &docker.parameters);
    let value = |key: &str| {
        parameters?.iter().find(|parameter| parameter.key == key).map(|parameter| parameter.value.as_str())
    };
    let request = process(command, container, None, value(WORKDIR).map(PathBuf::from))?;
    Ok(match value(DETACH) {
        Some("true") => JoinRequest { detach: true, terminal: None, ..request },
        _ => request,
    })
}

/// Drops a request's user if the agent doesn't switch users. Mesos: `--no-switch_user` holds for all processes.
pub(super) fn permitted(config: &Config, request: JoinRequest) -> JoinRequest {
    if config.switch_user { request } else { JoinRequest { user: None, ..request } }
}

/// The size of a terminal, 80 by 24 by default.
fn window_size(size: Option<v1::tty_info::WindowSize>) -> WindowSize {
    let Some(size) = size else { return WindowSize { rows: 24, columns: 80 } };
    let saturate = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
    WindowSize { rows: saturate(size.rows), columns: saturate(size.columns) }
}

/// The only Docker parameters that a nested container supports, as in `docker exec`.
const WORKDIR: &str = "workdir";
const DETACH: &str = "detach";

/// Whether the container sets nothing but a terminal and those parameters. Mesos: sharing of processes, IPC and
/// cgroups is the default in a container for a session.
fn shares_all(container: &v1::ContainerInfo) -> bool {
    // Clear the allowed settings: what remains must equal an empty container of type MESOS.
    let linux = container.linux_info.clone().map(|linux| v1::LinuxInfo {
        share_pid_namespace: None,
        share_cgroups: linux.share_cgroups.filter(|shares| !shares),
        ..linux
    });
    let docker = container.docker.clone().map(|docker| {
        let unsupported = docker
            .parameters
            .iter()
            .filter(|parameter| ![WORKDIR, DETACH].contains(&parameter.key.as_str()))
            .cloned();
        DockerInfo { parameters: unsupported.collect(), ..docker }
    });
    let rest = v1::ContainerInfo {
        docker: docker.filter(|docker| *docker != DockerInfo::default()),
        tty_info: None,
        linux_info: linux.filter(|linux| *linux != v1::LinuxInfo::default()),
        mesos: container.mesos.clone().filter(|mesos| *mesos != MesosInfo::default()),
        ..container.clone()
    };
    rest == v1::ContainerInfo { r#type: Type::Mesos.into(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use wire::v1::linux_info::IpcMode;

    use super::*;

    fn shell(value: &str) -> v1::CommandInfo {
        v1::CommandInfo { value: Some(value.to_owned()), ..Default::default() }
    }

    fn mesos() -> v1::ContainerInfo {
        v1::ContainerInfo { r#type: Type::Mesos.into(), ..Default::default() }
    }

    #[test]
    fn commands_are_interpreted_as_in_mesos() {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let of = |command: &v1::CommandInfo| join_request(command, None).unwrap();
        assert_eq!(of(&shell("ls | wc")).argv, ["/bin/sh", "-c", "ls | wc"]);
        let program = v1::CommandInfo {
            shell: Some(false),
            arguments: texts(&["ls", "-l"]),
            user: Some("web".to_owned()),
            ..shell("/bin/ls")
        };
        let request = of(&program);
        assert_eq!((request.program.as_deref(), request.argv), (Some("/bin/ls"), texts(&["ls", "-l"])));
        assert_eq!((request.user.as_deref(), request.terminal), (Some("web"), None));
        for (user, expected) in [("", None), ("root", Some("0")), ("0", Some("0")), ("1:2", Some("1:2"))] {
            let command = v1::CommandInfo { user: Some(user.to_owned()), ..shell("id") };
            assert_eq!(of(&command).user.as_deref(), expected, "{user:?}");
        }
        assert!(join_request(&shell(""), None).unwrap_err().contains("empty"));
        let fetching = v1::CommandInfo { uris: vec![Default::default()], ..shell("x") };
        assert!(join_request(&fetching, None).unwrap_err().contains("command.uris"));
    }

    #[test]
    fn terminals_get_the_requested_size() {
        let of = |size: Option<(u32, u32)>| {
            let window_size = size.map(|(rows, columns)| v1::tty_info::WindowSize { rows, columns });
            let container = v1::ContainerInfo { tty_info: Some(v1::TtyInfo { window_size }), ..mesos() };
            join_request(&shell("sh"), Some(&container)).unwrap().terminal.unwrap()
        };
        assert_eq!(of(None), WindowSize { rows: 24, columns: 80 });
        assert_eq!(of(Some((50, 132))), WindowSize { rows: 50, columns: 132 });
        assert_eq!(of(Some((1 << 20, 1))), WindowSize { rows: u16::MAX, columns: 1 });
    }

    #[test]
    fn command_starts_in_the_requested_directory() {
        let with = |key: &str| {
            let parameter = v1::Parameter { key: key.to_owned(), value: "/srv".to_owned() };
            let docker = DockerInfo { parameters: vec![parameter], ..Default::default() };
            join_request(&shell("pwd"), Some(&v1::ContainerInfo { docker: Some(docker), ..mesos() }))
        };
        assert_eq!(with("workdir").unwrap().cwd, Some(PathBuf::from("/srv")));
        assert!(with("cap-add").is_err());
    }

    #[test]
    fn unsupported_nested_container_settings_are_rejected() {
        let linux = |linux: v1::LinuxInfo| v1::ContainerInfo { linux_info: Some(linux), ..mesos() };
        let share = |share| linux(v1::LinuxInfo { share_cgroups: Some(share), ..Default::default() });
        let pid = v1::LinuxInfo { share_pid_namespace: Some(true), ..Default::default() };
        let image = MesosInfo { image: Some(Default::default()) };
        for (container, is_supported) in [
            (mesos(), true),
            (v1::ContainerInfo { mesos: Some(MesosInfo::default()), ..mesos() }, true),
            (linux(pid), true),
            (share(true), true),
            (share(false), false),
            (linux(v1::LinuxInfo { shm_size: Some(1), ..Default::default() }), false),
            (linux(v1::LinuxInfo { ipc_mode: Some(IpcMode::Private.into()), ..Default::default() }), false),
            (v1::ContainerInfo { hostname: Some("h".to_owned()), ..mesos() }, false),
            (v1::ContainerInfo { volumes: vec![Default::default()], ..mesos() }, false),
            (v1::ContainerInfo { mesos: Some(image), ..mesos() }, false),
            (v1::ContainerInfo { r#type: Type::Docker.into(), ..Default::default() }, false),
        ] {
            let read = join_request(&shell("x"), Some(&container));
            assert_eq!(read.is_ok(), is_supported, "{container:?}: {read:?}");
        }
    }
}
