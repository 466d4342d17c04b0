//! Reopens the work directory of a server that may have a new address, or may have been removed or replaced.

use std::net::IpAddr;

use authority::client::Servers;
use authority::{HostKey, files, now};
use coordination::FencedStore as _;
use model::error_chain;

use super::server::{join_as_server, open_store};
use super::server_dir::{ServerRecord, is_fenced};
use super::{
    CHECK_IN_TIMEOUT, HostOptions, address_changed, applicant, check_in, choose_address, has_moved, is_local,
    steps_for_clone, write_server_certificate,
};
use crate::logic::State;
use crate::{ClusterError, ClusterView, HostKind, JoinToken, Membership, Reason, host_port};

/// Marks embedded stores as the copy of a running server's. It is beside them, so a restore sets it aside too.
const CLONE_FILE: &str = "cloned";

/// Joins again if the server was fenced, was removed or has moved. Only the server with the embedded stores can change its
/// address in place. The caller holds the lock of the work directory.
pub(super) async fn reopen(
    mut member: Membership,
    host: &HostOptions,
    token_text: Option<&str>,
) -> Result<Membership, ClusterError> {
    let layout = member.layout.clone();
    let record = ServerRecord::open(&layout, member.address)?;
    // A used token stays in the configuration, and must not delay every start.
    let token = member.spare_token(token_text)?.filter(|token| record.token != Some(token.id()));
    let has_moved = has_moved(member.address, host.ip);
    let has_stores = member.view.storage.embedded_server() == Some(member.address);
    let options = HostOptions { ip: if has_moved { host.ip } else { Some(member.address) }, ..host.clone() };

    if is_fenced(&layout) {
        let token = token.ok_or_else(|| ClusterError::ServerRemoved(layout.root().to_owned()))?;
        return join_as_server(&layout, &options, &token).await;
    }

    if let Some(token) = &token
        && ((has_moved && !has_stores) || must_join_again(&mut member, token).await?)
    {
        match join_as_server(&layout, &options, token).await {
            // The token may be an old one, which leads to a former server.
            Err(error) if !has_moved && error.reason() == Some(Reason::Denied) => {
                tracing::error!("failed to join again: {}", error_chain(&error));
            }
            outcome => return outcome,
        }
    }

    if has_moved {
        // Without --ip, the address may only be late at boot.
        if !has_stores || host.ip.is_none() {
            let remedy = if has_stores {
                "start it with `tepui server --ip=ADDRESS`"
            } else {
                "give --join with a new token from `tepui token create server`, or run `tepui recover` if no majority \
                 of the servers is left"
            };
            return Err(address_changed(&member, remedy));
        }
        change_address(&mut member, host).await?;
    }

    write_server_certificate(&layout, member.address, &host.names)?;
    Ok(member)
}

/// Returns true if the token's servers no longer count this server as a member. Otherwise it adopts their view, which may
/// have new addresses.
async fn must_join_again(member: &mut Membership, token: &JoinToken) -> Result<bool, ClusterError> {
    let mut servers = token.endpoints();
    servers.retain(|server| *server != host_port(member.address, member.view.settings.ports.cluster));
    if servers.is_empty() {
        ServerRecord::remember_token(&member.layout, member.address, token)?;
        return Ok(false);
    }

    let view = match tokio::time::timeout(CHECK_IN_TIMEOUT, check_in(member, servers)).await {
        Ok(Ok(admission)) => admission.view,
        Ok(Err(error)) if error.reason() == Some(Reason::NotMember) => return Ok(true),
        Ok(Err(error)) => {
            tracing::warn!("starting without the servers in --join: {}", error_chain(&error));
            return Ok(false);
        }
        Err(_) => return Ok(false),
    };
    if view.is_newer_than(&member.view) {
        // The cluster has another record of this server, as after an interrupted join. Repeat the join.
        let number = |view: &ClusterView| view.server(member.address).map(|server| server.number);
        if number(&view) != number(&member.view) {
            return Ok(true);
        }
        member.view = view;
        member.write()?;
    }
    ServerRecord::remember_token(&member.layout, member.address, token)?;
    Ok(false)
}

/// Fails if the server with the embedded stores has ever answered this host from its former address. Such a server asks
/// no leader, and its clone would run all workloads as a second cluster.
async fn refuse_clone(member: &Membership, address: IpAddr) -> Result<(), ClusterError> {
    if is_local(member.address) {
        return Ok(());
    }

    let mark = member.layout.cluster_store().with_file_name(CLONE_FILE);
    if !mark.exists() {
        let mut original =
            Servers::of_cluster(vec![host_port(member.address, member.view.settings.ports.cluster)]);
        // The clock is compared only with a server of this cluster.
        if !matches!(original.fetch_ca(&member.fingerprint()?).await, Ok(_) | Err(ClusterError::Clock { .. }))
        {
            return Ok(());
        }
        files::replace(&mark, "", files::PUBLIC)?;
    }

    let why = format!(
        "this is a copy of the server {}, which was found running. If that server is lost since, run `tepui recover \
         --ip={address}`. {}",
        member.address,
        steps_for_clone(member)
    );
    Err(Reason::Conflict.because(why).into())
}

/// Changes the address of the server with the embedded stores. It can be repeated after a crash.
async fn change_address(member: &mut Membership, host: &HostOptions) -> Result<(), ClusterError> {
    let address = choose_address(host.ip, &[])?;
    refuse_clone(member, address).await?;

    let key = HostKey::read(&member.layout.tls())?;
    let mut store = open_store(&member.layout)?;
    let mut state = State::load(&store.lead(1).await?.records)?;
    state.begin_term(&member.view, false);
    state.move_embedded_server(applicant(address, HostKind::Server, &key), now())?;
    store.write(state.take_changes()).await?;
    tracing::warn!(
        "this server has moved from {} to {address}; restart each other host with a new join token. Users run `tepui \
         context use NAME --server={address}`",
        member.address
    );
    member.address = address;
    member.view = state.view().clone();
    member.write()
}
