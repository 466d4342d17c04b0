//! Lets root on a server use the client commands without logging in.

use std::net::TcpStream;
use std::path::PathBuf;

use authority::{ClusterView, HostKind, Layout, Membership, Ports, SERVER_DIR};
use coordination::HostPort;
use http_client::HttpClient;

use crate::connection::{ConnectionFlags, MasterFlag};
use crate::context::bypassing_address;
use crate::flags::Flags;

/// The work directory of the server on this host: the one that `--install` has stored, or the default.
pub fn server_dir() -> PathBuf {
    let installed = plain_text::read("/etc/tepui/server/work_dir");
    installed.as_deref().map_or(SERVER_DIR, str::trim).into()
}

/// A master of this host's cluster, and a client that authenticates as the server on this host.
#[derive(Debug)]
pub struct LocalServer {
    pub(crate) master: HostPort,
    pub(crate) ports: Ports,
    pub(crate) client: HttpClient,
    /// The cluster as the server knows it.
    pub view: Box<ClusterView>,
}

impl LocalServer {
    /// None if the flags select a cluster or credentials, or if this user can't read a server's keys.
    pub(crate) fn find(flags: &Flags) -> Option<LocalServer> {
        let MasterFlag { master, context } = flags.typed();
        let ConnectionFlags { credential, token_file, .. } = flags.typed();
        let has_cluster =
            flags.context.is_some() || context.context.is_given() || bypassing_address(flags).is_some();
        if has_cluster || credential.is_given() || token_file.is_given() {
            return None;
        }
        let member = Membership::read(&Layout::new(server_dir())).ok()??;
        // A master at the default address, such as that of `tepui dev`, takes precedence. If the server's master
        // was moved, that port belongs to another program.
        let is_moved = member.view.settings.ports.master != Ports::default().master;
        if member.kind != HostKind::Server || (!is_moved && TcpStream::connect(master.text()).is_ok()) {
            return None;
        }
        // With ZooKeeper each server has a master, which redirects to the leader.
        let host = member.view.storage.embedded_server().unwrap_or(member.address).to_string();
        let master = HostPort { host, port: member.view.settings.ports.master };
        let client = member.client().ok()?;
        Some(LocalServer { master, ports: member.view.settings.ports, client, view: Box::new(member.view) })
    }
}
