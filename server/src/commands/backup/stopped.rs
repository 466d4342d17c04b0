//! Reads the state of a stopped server, for `tepui backup` and `tepui recover`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use authority::client::Servers;
use background::JoinSet;
use clap::ArgMatches;
use cluster::{ClusterError, Ensemble, KeyFile, Keys, Layout, Membership, Storage};
use command_line::cluster_api::ClusterApiFlags;
use command_line::flags::Flags;
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed};
use command_line::local_server::server_dir;
use command_line::print;
use commands::backup::ZooKeeperFlags;
use coordination::{
    FencedStore as _, FencedStoreError, FileStore, Session, StoreContents, ZooKeeperStore, ZooKeeperUrl,
};
use ensemble::{DataCopy, Installation};

use super::snapshot::{EncodedStore, Snapshot};
use crate::commands::server::ensemble::{ROOT, credentials};
use crate::commands::server::{Component, SESSION_TIMEOUT, is_serving};

pub use commands::backup::describe;

/// Time for ZooKeeper to load a member's data.
const LOAD_TIMEOUT: Duration = Duration::from_secs(180);

type Contents = BTreeMap<String, EncodedStore>;

/// What to do about an embedded store that is missing or damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    Refuse,
    Skip,
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    commands::backup::run_with(invocation, matches, read_if_stopped)
}

/// The encoded snapshot of this host's stopped server. `None` if there is none, it runs, or a context is selected.
fn read_if_stopped(flags: &Flags) -> Result<Option<Vec<u8>>, CommandError> {
    let ClusterApiFlags { work_dir, .. } = flags.typed();
    let layout = Layout::new(work_dir.path().unwrap_or_else(server_dir));
    let Some(member) = Membership::read(&layout).ok().flatten().filter(Membership::is_server) else {
        return Ok(None);
    };
    block_on(Box::pin(async {
        if is_running(&member).await {
            return Ok(None);
        }
        if flags.context.is_some() {
            let dir = layout.root().display();
            print::note(format_args!(
                "using the current context; to save the stopped server on this host, give --work_dir={dir}"
            ));
            return Ok(None);
        }
        refuse_outdated_copy(&member).await.map_err(failed)?;
        print::note("this server is stopped, so the backup has the state as of its stop");
        let snapshot = read(&member, &flags.typed(), Damage::Refuse).await.map_err(failed)?;
        serde_json::to_vec(&snapshot).map(Some).map_err(failed)
    }))
}

/// Fails if this stopped server has only a copy of the state, which other servers go on changing.
async fn refuse_outdated_copy(member: &Membership) -> anyhow::Result<()> {
    if !matches!(member.view.storage, Storage::ZooKeeper { ensemble: Ensemble::Own { .. } }) {
        return Ok(());
    }
    let running = servers_at(member, member.view.addresses()).await;
    // A minority changes nothing, and can't take a backup itself.
    ensure!(
        running.len() <= member.view.servers.len() / 2,
        "this server is stopped, so its copy of the state is outdated; take the backup on a running one: {}",
        running.join(", ")
    );
    Ok(())
}

/// The addresses at which a server with this CA answers. Each has a few seconds, in parallel.
pub(super) async fn answering_servers(addresses: Vec<IpAddr>, port: u16, fingerprint: &str) -> Vec<String> {
    let mut probes = JoinSet::new();
    for address in addresses {
        let fingerprint = fingerprint.to_owned();
        probes.spawn(async move {
            let fetched =
                Servers::of_cluster(vec![authority::host_port(address, port)]).fetch_ca(&fingerprint).await;
            // An error about the clock also means that the server has answered.
            matches!(fetched, Ok(_) | Err(ClusterError::Clock { .. })).then_some(address)
        });
    }
    let answering: BTreeSet<IpAddr> = probes.join_all().await.into_iter().flatten().collect();
    answering.iter().map(ToString::to_string).collect()
}

/// Those of these addresses at which a server of a member's cluster answers.
pub(super) async fn servers_at(member: &Membership, addresses: Vec<IpAddr>) -> Vec<String> {
    let fingerprint = member.fingerprint().unwrap_or_default();
    answering_servers(addresses, member.view.settings.ports.cluster, &fingerprint).await
}

/// Whether this server runs. Checks both the lock and the port: this directory may be a copy, and a server that has lost its
/// address doesn't answer.
pub(super) async fn is_running(member: &Membership) -> bool {
    is_serving(&member.layout) || !servers_at(member, vec![member.address]).await.is_empty()
}

/// Takes a snapshot of a stopped server: from its embedded stores, an external ZooKeeper, or its own ZooKeeper's data.
pub(super) async fn read(
    member: &Membership,
    flags: &ZooKeeperFlags,
    damage: Damage,
) -> anyhow::Result<Snapshot> {
    let Membership { layout, address, view, .. } = member;
    super::rehearsal::refuse_saving(view)?;
    let keys =
        Keys::read(layout).context("the cluster's keys are missing; unless another server has the state, run `tepui restore BACKUP --replace`")?;

    let stores = match &view.storage {
        Storage::Embedded { server } | Storage::Moving { from: server, .. } if server != address => {
            bail!(
                "only the server {server} has the cluster's state; run this there, or if it is lost, restore a backup"
            )
        }
        Storage::Embedded { .. } | Storage::Moving { .. } => read_files(layout, damage).await?,
        Storage::ZooKeeper { ensemble: Ensemble::External { url } } => {
            Box::pin(read_zookeeper(url.trim_start_matches("zk://"), &keys)).await?
        }
        Storage::ZooKeeper { ensemble: Ensemble::Own { members } } => {
            let local_member = members.iter().find(|member| member.address == *address);
            let local_member = local_member
                .context("this server is a spare without a copy of the state; run this on another one")?;
            Box::pin(read_member(&layout.ensemble().join(local_member.id.to_string()), &keys, flags)).await?
        }
    };

    let millis = jiff::Timestamp::now().as_millisecond();
    let images = image_registry::read_catalog(&layout.image_registry(&view.id))?;
    let snapshot = Snapshot { cluster_id: view.id.clone(), millis, keys, stores, images };
    snapshot.summary().context("the apps or jobs of this server are damaged; restore a backup")?;
    Ok(snapshot)
}

/// Reads the embedded stores. With `Damage::Skip` a lost one counts as empty, if its component can start that way.
async fn read_files(layout: &Layout, damage: Damage) -> anyhow::Result<Contents> {
    let mut stores = Contents::new();
    for component in Component::ALL {
        let contents = match FileStore::open_existing(&component.file(layout)) {
            Err(lost @ FencedStoreError::Lost { .. }) => {
                let refusal = format!("{lost}; run `tepui restore BACKUP --replace`");
                let Some(empty) = super::framework_ids::empty_store(layout, component) else {
                    bail!(refusal)
                };

                let records = match component {
                    Component::Marathon => "apps and pods",
                    Component::Chronos => "jobs",
                    _ => "secrets, quotas, networks, grants and logins",
                };
                ensure!(
                    damage == Damage::Skip,
                    "{refusal}, or give up all {records} with `tepui recover --skip_damaged`"
                );
                print::note(format_args!(
                    "warning: the stored {records} are lost. Running tasks are adopted, as after the restore of an empty backup"
                ));
                Some(empty)
            }
            store => store?.read().await?,
        };
        stores.insert(component.name().to_owned(), contents.unwrap_or_default().into());
    }
    Ok(stores)
}

/// Reads the stores from a ZooKeeper member's data, through a temporary ZooKeeper on a copy of it.
async fn read_member(data_dir: &Path, keys: &Keys, flags: &ZooKeeperFlags) -> anyhow::Result<Contents> {
    let installation = Installation::find(flags.java.path().as_deref(), flags.zookeeper.path().as_deref())?;
    let scratch = tempfile::tempdir().context("failed to create a temporary directory; set TMPDIR")?;
    let start = DataCopy::start(data_dir, scratch.path(), keys.get(KeyFile::CaKey), &installation);
    let copy = tokio::time::timeout(LOAD_TIMEOUT, Box::pin(start)).await;
    let copy = copy.context("ZooKeeper did not load its data in time")??;
    let stores = read_zookeeper(&format!("{}{ROOT}", copy.address()), keys).await;
    stores.map_err(|error| {
        // The usual advice about the quorum doesn't apply to a temporary ZooKeeper with one member.
        if error.is::<coordination::NoSession>() {
            anyhow::anyhow!(
                "the temporary ZooKeeper with a copy of this server's data did not answer ({}); try again",
                error.root_cause()
            )
        } else {
            error
        }
    })
}

/// The ZooKeeper URL of a component's store, with the cluster's credentials. `location` is `HOSTS/PATH`.
fn url_of(location: &str, keys: &Keys, component: Component) -> anyhow::Result<ZooKeeperUrl> {
    Ok(format!("zk://{}@{location}/{}", credentials(keys), component.name()).parse()?)
}

async fn read_zookeeper(location: &str, keys: &Keys) -> anyhow::Result<Contents> {
    let mut stores = Contents::new();
    for component in Component::ALL {
        let session = Session::open(&url_of(location, keys, component)?, SESSION_TIMEOUT).await?;
        let contents: Option<StoreContents> = ZooKeeperStore::new(session, &component.node()).read().await?;
        let name = component.name();
        let contents = contents.with_context(|| {
            format!("ZooKeeper lacks the {name} store; use another server, or restore a backup")
        })?;
        stores.insert(name.to_owned(), contents.into());
    }
    Ok(stores)
}
