//! Prepares the work directory of an agent: joins a cluster, or reopens it.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use authority::client::Servers;
use authority::{CaError, HostKey, RenewRequest, files};
use model::error_chain;
use security::tls::{CA_FILE, CERT_FILE};

use super::{CHECK_IN_TIMEOUT, address_changed, check_in, choose_address, has_moved, join, machine, resolve};
use crate::messages::Admission;
use crate::{ClusterError, ClusterView, HostKind, JoinToken, Layout, Membership, Reason, ServerAddress};

/// The link to the checkpoints of the agent's current id, below its work directory.
const AGENT_ID_LINK: &str = "meta/slaves/latest";
/// The directory that has this link instead, if the agent shares its work directory with Mesos.
const OWN_STATE_DIR: &str = "tepui-state";
pub(crate) const STOPPED_PATH: &str = "/stopped";
const REPORT_TIME: Duration = Duration::from_secs(20);
const REPORT_PAUSE: Duration = Duration::from_millis(500);

/// Reopens the work directory, or joins with the token in `token_text`. An agent that has joined needs no server to
/// start. It uses a token only for the server addresses in it, to change its address, or to rejoin after its removal.
pub async fn open_agent(
    layout: &Layout,
    ip: Option<IpAddr>,
    token_text: Option<&str>,
) -> Result<Membership, ClusterError> {
    files::create_dir(layout.root())?;
    let _lock = files::lock(layout.root())?;

    let stored_member = match Membership::reopen(layout, HostKind::Agent) {
        // The key still identifies a host whose membership is damaged.
        Err(ClusterError::Authority(CaError::Content { .. })) if token_text.is_some() => None,
        stored_member => stored_member?,
    };
    let mut member = match stored_member {
        Some(member) if layout.tls().join(CERT_FILE).exists() => member,
        _ => {
            let text = token_text.ok_or_else(|| ClusterError::NotJoined(layout.root().to_owned()))?;
            let token = JoinToken::read(text)?;
            return join_as_agent(layout, &token, choose_address(ip, &resolve(&token).await)?).await;
        }
    };

    let token = member.spare_token(token_text)?;
    if has_moved(member.address, ip) {
        let remedy = "give --join with a new token from `tepui token create agent`";
        let token = token.ok_or_else(|| address_changed(&member, remedy))?;
        return join_as_agent(layout, &token, choose_address(ip, &resolve(&token).await)?).await;
    }

    machine::remember(&member);

    let mut servers = member.endpoints();
    for hint in token.iter().flat_map(JoinToken::endpoints) {
        if !servers.contains(&hint) {
            servers.push(hint);
        }
    }
    // If no server answers in time, the agent starts from its cached view.
    let Ok(outcome) = tokio::time::timeout(CHECK_IN_TIMEOUT, check_in(&member, servers)).await else {
        return Ok(member);
    };

    match (outcome, token) {
        (Ok(admission), token) => {
            let stored = store_certificate(layout, &admission);
            // An equal version counts too: a stored view lacks the fields that its writer didn't know.
            if !member.view.is_newer_than(&admission.view) {
                member.view = admission.view;
            }
            if let Some(token) = token {
                member.external = needed_addresses(&token, &member.view).await.unwrap_or(member.external);
            }
            // An agent must start on a full disk, since it is needed to free space.
            if let Err(error) = stored.and_then(|()| member.write()) {
                tracing::warn!("starting with the previous certificate: {}", error_chain(&error));
            }
        }
        (Err(error), Some(token)) if error.reason() == Some(Reason::NotMember) => {
            return join_as_agent(layout, &token, member.address).await.map_err(|error| {
                match error.reason() {
                    // Another host has taken its place, so its tasks must stop.
                    Some(Reason::Conflict) => Reason::NotMember.because(error.to_string()).into(),
                    _ => error,
                }
            });
        }
        (Err(error), None) if error.reason() == Some(Reason::NotMember) => return Err(error),
        // The follower reports the cause if it persists.
        (Err(error), _) => tracing::debug!("starting from the cached view: {}", error_chain(&error)),
    }
    Ok(member)
}

/// What a host signs to report that its tasks have stopped.
pub(crate) fn stopped_message(address: IpAddr) -> String {
    format!("tepui tasks stopped {address}")
}

/// Tells the servers that this removed host has stopped its tasks. It tries for as long as a failover takes.
pub async fn report_stopped(member: &Membership) -> Result<(), ClusterError> {
    let dir = member.layout.tls();
    let report =
        RenewRequest::with_message(&dir, &member.address.to_string(), &stopped_message(member.address))?;
    let servers = Servers::of_cluster(member.endpoints());
    let deadline = Instant::now() + REPORT_TIME;
    loop {
        match servers.post::<()>(&dir.join(CA_FILE), STOPPED_PATH, &report).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(REPORT_PAUSE).await,
            reported => return reported,
        }
    }
}

/// Makes the agent with this work directory register as a new one. Its volumes stay.
pub fn forget_agent_id(work_dir: &Path) -> Result<(), ClusterError> {
    let state_dir = work_dir.join(OWN_STATE_DIR);
    let link = if state_dir.is_dir() { &state_dir } else { work_dir }.join(AGENT_ID_LINK);
    // Mesos: writes this link with an absolute target, so a relative one is tepui's.
    if link.read_link().is_ok_and(|target| target.is_relative()) {
        files::remove(&link)?;
    }
    Ok(())
}

/// Redeems `token`, and stores the new certificate and membership.
async fn join_as_agent(
    layout: &Layout,
    token: &JoinToken,
    address: IpAddr,
) -> Result<Membership, ClusterError> {
    let read_key = || HostKey::read(&layout.tls()).map(|key| key.public()).ok();
    let former_key = read_key();
    let admission = join(layout, token, address, HostKind::Agent).await;

    // The key of a removed host is replaced. Its agent was marked gone, so it needs a new id too. Volumes stay.
    if former_key.is_some() && former_key != read_key() {
        forget_agent_id(layout.root())?;
    }

    // Checked only now, since even a failed join may have replaced the key.
    let admission = admission?;
    store_certificate(layout, &admission)?;
    let member = Membership {
        layout: layout.clone(),
        address,
        kind: HostKind::Agent,
        external: needed_addresses(token, &admission.view).await.unwrap_or_default(),
        view: admission.view,
        is_new: true,
    };
    member.write()?;
    machine::remember(&member);
    tracing::info!(%address, cluster = member.view.id, "joined the cluster");
    Ok(member)
}

/// The token's external addresses; `None` if it has none. The list is empty if this host reaches the servers' own
/// addresses, which are preferred since they lead to all servers and ports.
async fn needed_addresses(token: &JoinToken, view: &ClusterView) -> Option<Vec<ServerAddress>> {
    let port = view.settings.ports.cluster;
    let external = view.external_addresses(&token.endpoints(), port);
    if external.is_empty() {
        return None;
    }
    let is_direct = Servers::of_cluster(view.endpoints(port)).fetch_ca(&token.fingerprint).await.is_ok();
    Some(if is_direct { Vec::new() } else { external })
}

pub(super) fn store_certificate(layout: &Layout, admission: &Admission) -> Result<(), ClusterError> {
    let dir = layout.tls();
    let _lock = files::lock(&dir)?;
    Ok(files::replace(&dir.join(CERT_FILE), &admission.issued.certificate, files::PUBLIC)?)
}
