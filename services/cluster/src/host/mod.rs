//! The client side of the cluster service: how a host joins, and how it follows the cluster from then on.

mod agent;
mod cached_view;
mod follower;
mod machine;
mod new_authority;
mod rejoin;
mod server;
mod server_dir;

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use authority::client::Servers;
use authority::{Claim, HostKey, JoinRequest, files};
use model::text::shell_word;
use security::tls::{CA_FILE, CERT_FILE};
use serving::address::{own_addresses, source_for};

use crate::messages::{Admission, Applicant, JOIN_PATH};
use crate::{ClusterError, HostKind, JoinToken, Layout, Membership, Reason, TokenKind};

pub(crate) use agent::{STOPPED_PATH, stopped_message};
pub use agent::{forget_agent_id, open_agent, report_stopped};
pub(crate) use authority::client::{check_in, exchange, json_request};
pub(crate) use cached_view::CachedView;
pub use follower::Follower;
pub(crate) use server::write_server_certificate;
pub use server::{HostOptions, change_settings, open_server, restore};
pub(crate) use server_dir::mark_fenced;
pub use server_dir::{may_agent_return, record_agent_registration, replace_state, state_entries};

/// A documentation address, which only the default route covers. No packet is sent to it.
const ANYWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
/// How often a join is repeated while the cluster has no leader. A failover takes longer than one request waits.
const FAILOVER_RETRIES: usize = 2;

/// How long a host waits for the servers before it starts from its cached view.
const CHECK_IN_TIMEOUT: Duration = Duration::from_secs(8);

/// Chooses the address of this host: `--ip`, else that of the route to a server, that of the default route, or the
/// only one.
fn choose_address(ip_flag: Option<IpAddr>, servers: &[IpAddr]) -> Result<IpAddr, ClusterError> {
    // A cluster that already runs on IPv6 can still grow and be restored.
    let is_ipv6 = |ip: &IpAddr| ip.to_canonical().is_ipv6() && !ip.is_loopback();
    let needs_ipv4 = servers.iter().all(|server| server.is_ipv4() && !server.is_loopback());
    if needs_ipv4
        && ip_flag.is_none_or(|ip| ip.is_unspecified() || is_ipv6(&ip))
        && own_addresses().is_empty()
    {
        return Err(ClusterError::NoIpv4);
    }
    if let Some(address) = ip_flag.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_unspecified()) {
        return if is_local(address) { Ok(address) } else { Err(ClusterError::ForeignAddress(address)) };
    }
    let only_address = || {
        let addresses = own_addresses();
        if addresses.len() == 1 { addresses.first().copied().map(IpAddr::V4) } else { None }
    };
    let routed = servers.iter().chain([&ANYWHERE]).find_map(|target| source_for(*target));
    routed.or_else(only_address).ok_or(ClusterError::NoAddress)
}

/// Whether this host has the address, which is when a socket can bind it.
fn is_local(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Whether a host that has joined at this address has lost it, or was given another `--ip`.
fn has_moved(joined: IpAddr, ip_flag: Option<IpAddr>) -> bool {
    ip_flag.is_some_and(|ip| !ip.is_unspecified() && ip.to_canonical() != joined) || !is_local(joined)
}

/// How a machine with a copy of this member's work directory becomes a host of its own.
fn steps_for_clone(member: &Membership) -> String {
    let kind = TokenKind::from(member.kind);
    // Without a final slash.
    let dir = member.layout.root().components().as_path().display().to_string();
    format!(
        "If this machine is a clone, set the copied state and volumes aside with `systemctl stop tepui-{kind}; mv -T {} \
         {}`. Then join it as a new host, with --join and a token from `tepui token create {kind}`",
        shell_word(&dir),
        shell_word(&format!("{dir}.copy-of-{}", member.address))
    )
}

/// The error of a host that has started at another address than it has joined with.
fn address_changed(member: &Membership, remedy: &str) -> ClusterError {
    let remedy = format!("{remedy}. {}", steps_for_clone(member));
    ClusterError::AddressChanged { joined: member.address, remedy }
}

/// The IP addresses of a token's servers. A name that doesn't resolve is reported by the first request.
async fn resolve(token: &JoinToken) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for server in token.endpoints() {
        let resolved = tokio::net::lookup_host((server.host, server.port)).await;
        addresses.extend(resolved.into_iter().flatten().map(|address| address.ip()));
    }
    // Overlay networks need IPv4.
    addresses.sort_by_key(IpAddr::is_ipv6);
    addresses
}

fn applicant(address: IpAddr, kind: HostKind, key: &HostKey) -> Applicant {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_else(|_| address.to_string());
    Applicant { address, name: name.trim().to_owned(), kind, key: key.public(), former_address: None }
}

/// Redeems a token. The key is on disk before the cluster learns of it, so an interrupted join can be repeated. The
/// caller holds the lock of the work directory.
async fn join(
    layout: &Layout,
    token: &JoinToken,
    address: IpAddr,
    kind: HostKind,
) -> Result<Admission, ClusterError> {
    token.require_kind(kind.into())?;

    let dir = layout.tls();
    let mut servers = Servers::of_cluster(token.endpoints());
    let remedy = "write it into the token as HOST[:PORT], between @ and /";
    let ca = servers.fetch_ca(&token.fingerprint).await.map_err(|error| error.suggest_address(remedy))?;
    files::create_dir(&dir)?;
    files::replace(&dir.join(CA_FILE), &ca, files::PUBLIC)?;

    let former_address = machine::former_address(layout, address);
    let request = |key: HostKey| {
        let host = Applicant { former_address, ..applicant(address, kind, &key) };
        JoinRequest::signed(token, Claim::Host(host), &key)
    };
    let first_request = request(HostKey::read_or_create(&dir)?)?;
    let mut outcome = servers.post(&dir.join(CA_FILE), JOIN_PATH, &first_request).await;
    for _ in 0..FAILOVER_RETRIES {
        if outcome.as_ref().is_err_and(|error| error.reason() == Some(Reason::Unavailable)) {
            outcome = servers.post(&dir.join(CA_FILE), JOIN_PATH, &first_request).await;
        }
    }

    match outcome {
        // The host's key was revoked, so retry with a new one.
        Err(error) if error.reason() == Some(Reason::NotMember) => {
            if dir.join(CERT_FILE).exists() {
                files::remove(&dir.join(CERT_FILE))?;
            }
            servers.post(&dir.join(CA_FILE), JOIN_PATH, &request(HostKey::create(&dir)?)?).await
        }
        // The servers don't know this host's work directory.
        Err(error) if error.reason() == Some(Reason::Conflict) => match Membership::read(layout) {
            Ok(Some(member)) if member.address != address => {
                Err(Reason::Conflict.because(format!("{error}. {}", steps_for_clone(&member))).into())
            }
            _ => Err(error),
        },
        outcome => outcome,
    }
}
