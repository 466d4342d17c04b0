//! Prepares the work directory of a server: creates a cluster, joins one, reopens it or restores it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use authority::{HostKey, Names, Subject, files, now};
use coordination::{FencedStore as _, FileStore, RecordChange};
use security::tls::{CA_FILE, CERT_FILE};

use super::{applicant, choose_address, join, resolve};
use crate::logic::State;
use crate::{
    CERTIFICATE_LIFETIME, ClusterError, ClusterView, HostKind, JoinToken, KeyFile, Keys, Layout, Membership,
    Settings,
};

#[derive(Clone, Debug, Default)]
pub struct HostOptions {
    /// `--ip`. By default it is the address with which the host has joined, or is chosen by its routes.
    pub ip: Option<IpAddr>,
    /// Further names in the server's certificate.
    pub names: Vec<String>,
}

/// Reopens the work directory. If it has not joined yet, this joins with the token in `join`, or else creates a cluster.
/// Afterwards the directory has the keys and a new certificate.
pub async fn open_server(
    layout: &Layout,
    host: &HostOptions,
    join: Option<&str>,
) -> Result<Membership, ClusterError> {
    files::create_dir(layout.root())?;
    let _lock = files::lock(layout.root())?;
    if let Some(member) = Membership::reopen(layout, HostKind::Server, host.ip)? {
        member.spare_token(join)?;
        write_server_certificate(layout, member.address, &host.names)?;
        return Ok(member);
    }
    if layout.store("master").exists() || layout.ensemble().exists() {
        return Err(ClusterError::NotEmpty(layout.root().to_owned()));
    }
    match join {
        Some(text) => join_as_server(layout, host, &JoinToken::read(text)?).await,
        None => create(layout, host).await,
    }
}

async fn create(layout: &Layout, host: &HostOptions) -> Result<Membership, ClusterError> {
    let address = choose_address(host.ip, &[])?;
    let first = applicant(address, HostKind::Server, &new_key(layout)?);
    let id = model::random::uuid_text(&model::random::uuid_v4(authority::random()?));
    let mut state = State::create(id, first, now());
    write_store(layout, state.take_changes()).await?;
    commit(layout, host, address, &Keys::generate(now())?, state.view().clone())
}

async fn join_as_server(
    layout: &Layout,
    host: &HostOptions,
    token: &JoinToken,
) -> Result<Membership, ClusterError> {
    let address = choose_address(host.ip, &resolve(token).await)?;
    // An invalid name must not use up the token.
    certificate_names(address, &host.names)?;
    let admission = join(layout, token, address, HostKind::Server).await?;
    let keys = admission.keys.ok_or_else(|| ClusterError::Damaged("keys".to_owned()))?;
    commit(layout, host, address, &keys, admission.view)
}

/// Makes this host the only server of a cluster with these keys and records. Call it after the other stores are
/// written, since it completes the restore. The former servers are revoked, and the agents stay members.
pub async fn restore(
    layout: &Layout,
    host: &HostOptions,
    keys: &Keys,
    records: &BTreeMap<String, Vec<u8>>,
) -> Result<Membership, ClusterError> {
    files::create_dir(layout.root())?;
    let _lock = files::lock(layout.root())?;
    if Membership::read(layout)?.is_some() {
        return Err(ClusterError::NotEmpty(layout.root().to_owned()));
    }
    let mut state = State::load(records)?;
    let former = state.view().addresses();
    let address = choose_address(host.ip, &former)?;
    state.restore(applicant(address, HostKind::Server, &new_key(layout)?), now());
    let copies = records.clone().into_iter().map(|(key, value)| RecordChange::Put { key, value });
    write_store(layout, copies.chain(state.take_changes()).collect()).await?;
    commit(layout, host, address, keys, state.view().clone())
}

/// Stores new settings, before the service of a [standalone](ClusterView::is_standalone) server starts.
pub async fn change_settings(member: &mut Membership, settings: Settings) -> Result<(), ClusterError> {
    let mut store = FileStore::open(&member.layout.cluster_store())?;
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
    Ok(member)
}

fn certificate_names(address: IpAddr, others: &[String]) -> Result<Names, ClusterError> {
    Names::try_from([&[address.to_string()], others].concat()).map_err(ClusterError::InvalidName)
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
    let certificate = Keys::read(layout)?.signer()?.issue(&subject, now(), CERTIFICATE_LIFETIME)?;
    Ok(files::replace(&dir.join(CERT_FILE), &certificate, files::PUBLIC)?)
}
