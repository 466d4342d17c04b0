//! `--join` of `tepui agent`, `tepui server` and `tepui login`, and the settings of an agent that has joined a cluster.

use std::io;
use std::net::{IpAddr, SocketAddr};

use cluster::{ClusterError, ClusterView, Membership, ServerAddress};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed};
use coordination::{Leader, LeaderDetector};
use model::flags::FlagValues;
use security::jwt;
use security::tls::SERVER_URI;
use tokio::sync::watch;

/// The key with which an agent signs the tokens of its executors.
pub const EXECUTOR_KEY_FILE: &str = "executors.key";

model::flags! {
    pub struct JoinFlag {
        /// Join a cluster with this token from `tepui server` or `tepui token create`. Other users of this host can see
        /// arguments, so prefer file:///PATH or the variable TEPUI_JOIN.
        join: Option<String>,
    }
}

/// Returns the text of `--join`, and blanks it in the flags, which `/flags` shows. An empty text counts as given:
/// with an unset variable, `tepui server --join=$TOKEN` must not create a second cluster.
pub fn token(flags: &mut Flags) -> Option<String> {
    let JoinFlag { join } = flags.typed();
    let text = join.given()?.to_owned();
    flags.values.set(join.name(), "");
    Some(text)
}

/// The error of a host that failed to open its work directory or to join.
pub fn not_opened(error: ClusterError) -> CommandError {
    let error = anyhow::Error::from(error);
    let is_denied = |cause: &io::Error| cause.kind() == io::ErrorKind::PermissionDenied;
    if error.chain().filter_map(|cause| cause.downcast_ref()).any(is_denied)
        && !rustix::process::geteuid().is_root()
    {
        return failed(anyhow::anyhow!("{error:#}; run this command as root"));
    }
    failed(error)
}

/// Completes the flags of an agent from its membership. Unless `--dns` is given, its DNS servers follow the view for
/// as long as the current tokio runtime runs.
pub fn agent_config(
    values: &mut FlagValues,
    membership: &Membership,
    view: watch::Receiver<ClusterView>,
    master: &dyn LeaderDetector,
) -> Result<agent::Config, CommandError> {
    let flags = agent::Flags::from(&*values);
    // An agent that listens on all addresses keeps doing so.
    if !flags.ip.get()?.is_unspecified() {
        values.set(flags.ip.name(), membership.address.to_string());
    }
    values.set(flags.advertise_ip.name(), membership.address.to_string());
    values.set(flags.tls.server.client.ssl_dir.name(), membership.layout.tls().display().to_string());
    close_agent(values, membership)?;
    for (flag, default) in
        [(flags.host_check.name(), "true"), (flags.internal_port_clients.name(), "cluster")]
    {
        if values.given(flag).is_none_or(str::is_empty) {
            values.set(flag, default);
        }
    }

    let mut config = agent::Config::from_flags(values)?;
    config.networks.servers.set(cluster_services(&view.borrow()));
    background::Loops::start_detached(
        "server list",
        follow_servers(config.networks.servers.clone(), view.clone(), membership.external.clone()),
    );
    config.has_host_id = true;
    config.is_rehearsal = membership.view.is_rehearsal();
    config.networks.blocks_egress = membership.view.blocks_egress();

    // A rehearsal may be started with production's flags, whose --dns its containers can't reach.
    let uses_cluster_dns = flags.dns.text().is_none() || config.networks.blocks_egress;
    // An agent outside the servers' network can't reach their DNS service, and keeps its host's resolvers.
    if uses_cluster_dns && membership.external.is_empty() {
        let master = master.leader();
        config.networks.splits_dns = true;
        config.networks.dns.set(dns_servers(&view.borrow(), master.borrow().as_ref()));
        background::Loops::start_detached(
            "DNS server list",
            follow_dns(config.networks.dns.clone(), view, master),
        );
    }
    Ok(config)
}

/// Makes an agent accept only servers as masters, and only its own executors on its port. Users reach it through the
/// master, so it needs no key of the cluster.
fn close_agent(values: &mut FlagValues, membership: &Membership) -> Result<(), CommandError> {
    let flags = agent::Flags::from(&*values);
    values.set(flags.tls.ssl_master_names.name(), SERVER_URI);
    values.set(flags.authenticate_http_readonly.name(), "true");
    values.set(flags.authenticate_http_readwrite.name(), "true");
    if values.given(flags.authenticate_http_executors.name()).is_none() {
        values.set(flags.authenticate_http_executors.name(), "true");
    }
    let key = membership.layout.root().join(EXECUTOR_KEY_FILE);
    jwt::Key::create_if_missing(flags.jwt_secret_key.name(), &key).map_err(failed)?;
    values.set(flags.jwt_secret_key.name(), key.display().to_string());
    Ok(())
}

fn cluster_services(view: &ClusterView) -> Vec<SocketAddr> {
    view.addresses().into_iter().map(|server| SocketAddr::new(server, view.settings.ports.cluster)).collect()
}

/// Keeps `servers` in line with the view. Servers behind NAT connect to this host from their `external` addresses.
async fn follow_servers(
    servers: network::ServerList,
    mut view: watch::Receiver<ClusterView>,
    external: Vec<ServerAddress>,
) {
    loop {
        let port = view.borrow_and_update().settings.ports.cluster;
        let mut addresses = Vec::new();
        for server in &external {
            let resolved = tokio::net::lookup_host((server.host.clone(), server.port.unwrap_or(port))).await;
            addresses.extend(resolved.into_iter().flatten());
        }
        addresses.extend(cluster_services(&view.borrow()));
        servers.set(addresses);
        if view.changed().await.is_err() {
            return;
        }
    }
}

/// Follows the addresses of the cluster's servers.
pub fn server_addresses(mut view: watch::Receiver<ClusterView>) -> watch::Receiver<Vec<IpAddr>> {
    let (sender, receiver) = watch::channel(view.borrow().addresses());
    background::Loops::start_detached("server list", async move {
        while view.changed().await.is_ok() {
            sender.send_replace(view.borrow().addresses());
        }
    });
    receiver
}

/// Keeps the list of DNS servers in line with the cluster's servers and its leading master.
async fn follow_dns(
    dns: network::ServerList,
    mut view: watch::Receiver<ClusterView>,
    mut master: watch::Receiver<Option<Leader>>,
) {
    loop {
        tokio::select! {
            Ok(()) = view.changed() => {}
            Ok(()) = master.changed() => {}
            else => return,
        }
        dns.set(dns_servers(&view.borrow(), master.borrow().as_ref()));
    }
}

/// The cluster's DNS servers. That of the leading master comes first: it is known to be alive, and each dead one delays
/// every query.
fn dns_servers(view: &ClusterView, master: Option<&Leader>) -> Vec<SocketAddr> {
    let leader: Option<IpAddr> = master.and_then(|master| master.address.host.parse().ok());
    let mut servers = view.addresses();
    servers.sort_by_key(|server| Some(*server) != leader);
    servers.into_iter().map(|server| SocketAddr::new(server, view.settings.ports.dns)).collect()
}
