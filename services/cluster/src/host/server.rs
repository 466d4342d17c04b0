//! Prepares the work directory of a server: creates a cluster, joins one, reopens it or restores it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use authority::{HostKey, Names, Subject, files, now};
use coordination::{FencedStore as _, FileStore, RecordChange};
use security::tls::{CA_FILE, CERT_FILE};

use super::server_dir::{self, ServerRecord};
use super::{applicant, choose_address, join, machine, rejoin, resolve};
use crate::logic::State;
use crate::{
    CERTIFICATE_LIFETIME, ClusterError, ClusterView, HostKind, JoinToken, KeyFile, Keys, Layout, Membership,
    Rehearsal, Settings,
};

#[derive(Clone, Debug, Default)]
pub struct HostOptions {
    /// `--ip`. By default it is the address with which the host has joined, or is chosen by its routes.
    pub ip: Option<IpAddr>,
    /// Further names in the server's certificate.
    pub names: Vec<String>,
}

/// Reopens the work directory. If it has not joined yet, this joins with `token_text`, or else creates a cluster.
/// Afterwards the directory has the keys and a new certificate.
pub async fn open_server(
    layout: &Layout,
    host: &HostOptions,
    token_text: Option<&str>,
) -> Result<Membership, ClusterError> {
    files::create_dir(layout.root())?;
    let _lock = files::lock(layout.root())?;
    let member = match (server_dir::read_membership(layout), token_text) {
        (Ok(Some(member)), _) => Box::pin(rejoin::reopen(member, host, token_text)).await,
        (Ok(None), Some(text)) => join_as_server(layout, host, &JoinToken::read(text)?).await,
        (Ok(None), None) if server_dir::has_run(layout) => {
            Err(ClusterError::NotEmpty(layout.root().to_owned()))
        }
        (Ok(None), None) => create(layout, host).await,
        (Err(lost @ ClusterError::StateLost { .. }), Some(text)) => {
            let joined = async { join_as_server(layout, host, &JoinToken::read(text)?).await };
            joined.await.map_err(|error| {
                tracing::warn!("failed to join again: {}", model::error_chain(&error));
                lost
            })
        }
        (Err(error), _) => Err(error),
    };
    member.inspect(machine::remember)
}

/// Creates a new cluster, with new keys and this host as its only server.
async fn create(layout: &Layout, host: &HostOptions) -> Result<Membership, ClusterError> {
    let address = choose_address(host.ip, &[])?;
    let first_server = applicant(address, HostKind::Server, &new_key(layout)?);
    let id = model::random::uuid_text(&model::random::uuid_v4(authority::random()?));
    let mut state = State::create(id, first_server, now());
    write_store(layout, state.take_changes()).await?;
    commit(layout, host, address, &Keys::generate(now())?, state.view().clone())
}

/// Joins with a token. Stores from an earlier membership are set aside.
pub(super) async fn join_as_server(
    layout: &Layout,
    host: &HostOptions,
    token: &JoinToken,
) -> Result<Membership, ClusterError> {
    let address = choose_address(host.ip, &resolve(token).await)?;
    // An invalid name must not use up the token.
    certificate_names(address, &host.names)?;

    let previous = Membership::read(layout).ok().flatten();
    if previous.is_some() && HostKey::read(&layout.tls()).is_err() {
        new_key(layout)?;
    }

    let admission = join(layout, token, address, HostKind::Server).await?;
    let previous = previous.map(|member| member.view).filter(|view| view.id == admission.view.id);
    // The token leads to a cluster from before a restore that this server has already seen.
    if previous.as_ref().is_some_and(|view| view.generation > admission.view.generation) {
        return Err(ClusterError::OtherCluster(layout.root().to_owned()));
    }

    // If the leader has the same record of this server as before, it still counts on this server's stores, so they stay.
    let record_id = |view: &ClusterView| view.server(address).map(|server| (view.generation, server.number));
    let has_same_record = previous.is_some_and(|view| record_id(&view) == record_id(&admission.view));
    if !has_same_record && server_dir::has_run(layout) {
        let aside = server_dir::set_stores_aside(layout)?;
        tracing::info!(%address, "joined the cluster again; the previous state of this server is in {}", aside.display());
    }

    ServerRecord::remember_token(layout, address, token)?;
    let keys = admission.keys.ok_or_else(|| ClusterError::Damaged("keys".to_owned()))?;
    commit(layout, host, address, &keys, admission.view)
}

/// Makes this host the only server of a cluster with these keys and records. Call it after the other stores are
/// written, since it completes the restore. The former servers are revoked, and the agents stay members.
/// A rehearsal gets neither the agents nor the keys, except for that of the secrets.
pub async fn restore(
    layout: &Layout,
    host: &HostOptions,
    keys: &Keys,
    records: &BTreeMap<String, Vec<u8>>,
    rehearsal: Option<Rehearsal>,
) -> Result<Membership, ClusterError> {
    files::create_dir(layout.root())?;
    let _lock = files::lock(layout.root())?;
    if Membership::read(layout)?.is_some() {
        return Err(ClusterError::NotEmpty(layout.root().to_owned()));
    }

    let mut state = State::load(records)?;
    let former_servers = state.view().addresses();
    let address = choose_address(host.ip, &former_servers)?;
    let server = applicant(address, HostKind::Server, &new_key(layout)?);
    let keys = if let Some(rehearsal) = rehearsal {
        state.rehearse(server, rehearsal, now());
        keys.for_rehearsal(now())?
    } else {
        state.restore(server, now());
        keys.clone()
    };

    let copies = records.clone().into_iter().map(|(key, value)| RecordChange::Put { key, value });
    write_store(layout, copies.chain(state.take_changes()).collect()).await?;
    commit(layout, host, address, &keys, state.view().clone())
}

/// Stores new settings, before the service of a [standalone](ClusterView::is_standalone) server starts.
pub async fn change_settings(member: &mut Membership, settings: Settings) -> Result<(), ClusterError> {
    let mut store = open_store(&member.layout)?;
    let mut state = State::load(&store.lead(1).await?.records)?;
    state.begin_term(&member.view, false);
    member.view = state.set_settings(settings)?.clone();
    let changes = state.take_changes();
    if changes.is_empty() {
        return Ok(());
    }
    store.write(changes).await?;
    member.write()
}

pub(super) fn open_store(layout: &Layout) -> Result<FileStore, ClusterError> {
    FileStore::open_existing(&layout.cluster_store())
        .map_err(|error| ClusterError::from(error).into_lost_state())
}

fn new_key(layout: &Layout) -> Result<HostKey, ClusterError> {
    files::create_dir(&layout.tls())?;
    Ok(HostKey::create(&layout.tls())?)
}

/// Fills the embedded store. Records that are already there are from an attempt that was never committed.
async fn write_store(layout: &Layout, changes: Vec<RecordChange>) -> Result<(), ClusterError> {
    let mut store = FileStore::open(&layout.cluster_store())?;
    let leftovers = store.lead(1).await?.records.into_keys().map(|key| RecordChange::Remove { key });
    Ok(store.write(leftovers.chain(changes).collect()).await?)
}

/// Completes a creation, join or restore: writes the keys, a new certificate and the membership, and lifts any fence.
fn commit(
    layout: &Layout,
    host: &HostOptions,
    address: IpAddr,
    keys: &Keys,
    view: ClusterView,
) -> Result<Membership, ClusterError> {
    keys.write(layout)?;
    files::replace(&layout.tls().join(CA_FILE), keys.get(KeyFile::CaCertificate), files::PUBLIC)?;
    write_server_certificate(layout, address, &host.names)?;
    let member = Membership {
        layout: layout.clone(),
        address,
        kind: HostKind::Server,
        view,
        external: Vec::new(),
        is_new: true,
    };
    member.write()?;
    server_dir::lift_fence(layout)?;
    Ok(member)
}

fn certificate_names(address: IpAddr, extra_names: &[String]) -> Result<Names, ClusterError> {
    Names::try_from([&[address.to_string()], extra_names].concat()).map_err(ClusterError::InvalidName)
}

/// Signs a certificate with the server marker for this host's key.
pub(crate) fn write_server_certificate(
    layout: &Layout,
    address: IpAddr,
    names: &[String],
) -> Result<(), ClusterError> {
    let dir = layout.tls();
    let _lock = files::lock(&dir)?;
    let key = HostKey::read(&dir)?.public();
    let subject = Subject { names: &certificate_names(address, names)?, key: &key, is_server: true };
    let identity = ServerRecord::open(layout, address)?.identity;
    let certificate = Keys::read(layout)?.signer()?.issue_with_identity(
        &subject,
        Some(&identity),
        now(),
        CERTIFICATE_LIFETIME,
    )?;
    Ok(files::replace(&dir.join(CERT_FILE), &certificate, files::PUBLIC)?)
}
