//! `tepui hold-tasks`: the main process of the systemd unit tepui-tasks.service. The agent's containers run in the
//! cgroup of this unit, and stop with it.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use clap::{ArgMatches, Command};
use command_line::invocation::{CommandResult, Invocation, failed};
use command_line::print;
use runtime::cgroups::{Layout, own_cgroup};

pub fn describe(command: Command) -> Command {
    command.about("Internal: holds the cgroup of containers; started by tepui-tasks.service").hide(true)
}

/// Runs until SIGTERM, and then until the last container has exited.
pub fn run(_: &Invocation, _: &ArgMatches) -> CommandResult {
    let held = own_cgroup().and_then(|own| Layout::host()?.hold_containers(&own, notify_systemd));
    held.map_err(failed)?;
    Ok(std::process::ExitCode::SUCCESS)
}

/// Reports that agents may start containers (sd_notify).
fn notify_systemd() {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send_ready(&socket) {
        print::note(format_args!("tepui: can't notify systemd: {error}"));
    }
}

/// `socket` is a path, or an abstract address if it begins with `@`.
fn send_ready(socket: &OsStr) -> io::Result<usize> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(socket),
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_readiness_is_sent_to_an_abstract_socket() {
        let name = format!("tepui-test-notify-{}", std::process::id());
        let listener = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        send_ready(format!("@{name}").as_ref()).unwrap();
        let mut message = [0; 7];
        listener.recv(&mut message).unwrap();
        assert_eq!(&message, b"READY=1");
    }
}
