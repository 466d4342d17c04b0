//! Configures the device with `wg`, which speaks to the kernel and to `wireguard-go` alike. Keys pass only through pipes.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Command, Stdio};

use super::{BYPASS_MARK, Settings, TunnelError};
use crate::kernel::links::TUNNEL_DEVICE;

/// The device as `wg show … dump` prints it.
pub(super) struct Configuration {
    private_key: String,
    port: String,
    mark: String,
    /// By public key.
    pub peers: BTreeMap<String, PeerState>,
}

pub(super) struct PeerState {
    pub allowed_ips: String,
    /// The bytes that have arrived; 0 without a handshake.
    pub received: u64,
}

impl Configuration {
    pub fn matches(&self, settings: &Settings, private_key: &str) -> bool {
        let peers = settings
            .peers
            .iter()
            .filter_map(|(address, peer)| Some((peer.key.as_ref()?, format!("{address}/32"))));
        let wanted: BTreeMap<&String, String> = peers.collect();
        self.private_key == private_key
            && self.port == settings.port.to_string()
            && self.mark == format!("{BYPASS_MARK:#x}")
            && wanted.into_iter().eq(self.peers.iter().map(|(key, peer)| (key, peer.allowed_ips.clone())))
    }
}

fn run(arguments: &[&str], input: &str) -> Result<String, TunnelError> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => TunnelError::NoTool,
        _ => TunnelError::Tool(error.to_string()),
    };
    let mut command = Command::new("wg");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    if let Some(mut stdin) = child.stdin.take() {
        // If it exits early, its own message says why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        // It quotes an invalid line, which may have the private key.
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(TunnelError::Tool(message.split(['`', '\n']).next().unwrap_or("").to_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub fn generate_key() -> Result<String, TunnelError> {
    run(&["genkey"], "")
}

pub fn public_key(private_key: &str) -> Result<String, TunnelError> {
    run(&["pubkey"], private_key)
}

pub(super) fn read() -> Result<Configuration, TunnelError> {
    let dump = run(&["show", TUNNEL_DEVICE, "dump"], "")?;
    let mut lines = dump.lines().map(|line| line.split('\t').collect::<Vec<_>>());
    let Some(&[private_key, _, port, mark]) = lines.next().as_deref() else {
        return Err(TunnelError::Tool("its output has an unknown format".to_owned()));
    };
    let mut peers = BTreeMap::new();
    for fields in lines {
        if let [key, _, _, allowed_ips, handshake, received, ..] = fields[..] {
            let received = if handshake == "0" { 0 } else { received.parse().unwrap_or(0) };
            peers.insert(key.to_owned(), PeerState { allowed_ips: allowed_ips.to_owned(), received });
        }
    }
    Ok(Configuration {
        private_key: private_key.to_owned(),
        port: port.to_owned(),
        mark: mark.to_owned(),
        peers,
    })
}

/// Sets the peers without ending their sessions. One that isn't in `endpoints` keeps the address from which it was heard.
pub(super) fn write(
    settings: &Settings,
    private_key: &str,
    endpoints: &BTreeMap<Ipv4Addr, Ipv4Addr>,
) -> Result<(), TunnelError> {
    let port = settings.port;
    let mut text =
        format!("[Interface]\nPrivateKey={private_key}\nListenPort={port}\nFwMark={BYPASS_MARK}\n");
    for (address, peer) in &settings.peers {
        let Some(key) = &peer.key else { continue };
        text += &format!("[Peer]\nPublicKey={key}\nAllowedIPs={address}/32\n");
        if let Some(endpoint) = endpoints.get(address) {
            text += &format!("Endpoint={endpoint}:{port}\n");
        }
    }
    let Err(error) = run(&["syncconf", TUNNEL_DEVICE, "/dev/stdin"], &text) else { return Ok(()) };
    let is_taken =
        read()?.port != port.to_string() && UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).is_err();
    Err(if is_taken { TunnelError::PortTaken(port) } else { error })
}

pub(super) fn clear() -> Result<(), TunnelError> {
    run(&["setconf", TUNNEL_DEVICE, "/dev/stdin"], "[Interface]\n").map(drop)
}
