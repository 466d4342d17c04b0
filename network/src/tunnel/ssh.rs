//! Finds the ports of the host's SSH server.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::diagnostics::open_ports::socket_inodes;
use crate::kernel::sock_diag::listening_sockets;

const DEFAULT_PORT: u16 = 22;

/// The ports on which it listens. While none runs, as before systemd activates it, those of its configuration. Blocks.
#[must_use]
pub fn ssh_ports() -> BTreeSet<u16> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let servers = processes.filter(|entry| is_server(&entry.path()));
    let inodes: BTreeSet<u32> = servers
        .filter_map(|entry| socket_inodes(entry.file_name().to_str()?.parse().ok()?).ok())
        .flatten()
        .collect();
    let sockets = listening_sockets().into_iter().flatten().filter(|socket| inodes.contains(&socket.inode));
    let ports: BTreeSet<u16> = sockets
        .filter(|socket| !socket.address.ip().is_loopback())
        .map(|socket| socket.address.port())
        .collect();
    if !ports.is_empty() {
        return ports;
    }
    let includes =
        fs::read_dir("/etc/ssh/sshd_config.d").into_iter().flatten().flatten().map(|entry| entry.path());
    let includes = includes.filter(|path| path.extension().is_some_and(|extension| extension == "conf"));
    let files =
        includes.chain([PathBuf::from("/etc/ssh/sshd_config")]).filter_map(|path| fs::read(path).ok());
    configured_ports(&String::from_utf8_lossy(&files.collect::<Vec<_>>().join(&b'\n')))
}

/// Whether a process is root's SSH server outside of containers.
fn is_server(process: &Path) -> bool {
    fs::read_to_string(process.join("comm")).is_ok_and(|name| ["sshd", "dropbear"].contains(&name.trim()))
        && process.metadata().is_ok_and(|metadata| metadata.uid() == 0)
        && fs::read_link(process.join("ns/pid")).ok() == fs::read_link("/proc/self/ns/pid").ok()
}

fn configured_ports(configuration: &str) -> BTreeSet<u16> {
    let port = |line: &str| {
        let mut words = line.split([' ', '\t', '=']).filter(|word| !word.is_empty());
        if words.next()?.eq_ignore_ascii_case("port") { words.next()?.parse().ok() } else { None }
    };
    let ports: BTreeSet<u16> = configuration.lines().filter_map(port).collect();
    if ports.is_empty() { [DEFAULT_PORT].into() } else { ports }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_ports_replace_the_default() {
        assert_eq!(configured_ports("#Port 2200\nGatewayPorts no\n"), [22].into());
        assert_eq!(configured_ports("\tport = 2222 # moved\r\nPort 443\r\n"), [443, 2222].into());
    }
}
