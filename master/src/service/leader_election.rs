//! Leader election: contends for leadership, runs the event loop while this master leads, and contends again after it
//! lost the leadership. The state of a leader is dropped at the end of its term.

use std::sync::Arc;
use std::time::Duration;

use coordination::{LeaderTerm, Leadership, MemoryStore};
use model::MasterId;
use security::access::AccessRecord;
use serving::audit::AuditLog;
use serving::clock;
use tokio::sync::{oneshot, watch};

use super::cluster_servers::{self, Gateways};
use super::event_loop::{EventLoop, TermEnd};
use super::handle::{EventSources, Handle};
use super::registrar;
use super::registry_secrets;
use super::registry_store::{RegistryError, RegistryStore};
use super::{mesos_masters, random, uuid};
use crate::config::{Config, RegistryBackend};
use crate::logic::{RegistryOperation, RegistryState, Settings, State};
use crate::server_info::ServerInfo;
use crate::{Coordination, MasterError};

/// Pause after this master gave up its leadership, so that another one can win the election.
const CONTEND_PAUSE: Duration = Duration::from_secs(2);

/// Inputs for the terms of a leader.
pub struct LeaderContext {
    pub audit: AuditLog,
    pub gateways: Gateways,
    pub coordination: Arc<dyn Coordination>,
    pub about: Arc<ServerInfo>,
    /// The registry that was opened at the start, unless it is in ZooKeeper.
    pub store: Option<RegistryStore>,
    pub handle: Handle,
    /// Whether this master leads and has read its registry.
    pub leading: watch::Sender<bool>,
}

/// Opens a registry in a file or in memory; none if it is in ZooKeeper.
pub async fn open_store(config: &Config) -> Result<Option<RegistryStore>, MasterError> {
    if let Some(file) = &config.open_registry {
        return Ok(Some(RegistryStore::new(file.share())));
    }
    let directory = match config.registry.clone() {
        RegistryBackend::InMemory => return Ok(Some(RegistryStore::new(MemoryStore::default()))),
        RegistryBackend::Ensemble => return Ok(None),
        RegistryBackend::File(directory) => directory,
    };
    let opened = background::spawn_blocking(move || RegistryStore::file(&directory)).await;
    Ok(Some(opened.map_err(|_| MasterError::Ended("registry"))??))
}

/// Contends and leads until the master is stopped, fails, or is refused because the election is that of Mesos masters.
pub async fn lead(
    context: LeaderContext,
    sources: EventSources,
    stop: oneshot::Receiver<()>,
) -> Result<(), MasterError> {
    let coordination = context.coordination.clone();
    let refusal = mesos_masters::watch(coordination.eligibility(), context.about.config.zk.clone());
    let result = tokio::select! {
        result = Box::pin(run_terms(context, sources, stop)) => result,
        // A refused master has never led, so no term is cut short.
        error = refusal => Err(error),
    };
    coordination.withdraw().await;
    result
}

/// Runs one term after another, until the master is stopped or fails. A lost term leads to the next election.
async fn run_terms(
    mut context: LeaderContext,
    mut sources: EventSources,
    mut stop: oneshot::Receiver<()>,
) -> Result<(), MasterError> {
    let mut leadership = context.coordination.contend(context.about.candidate_info());
    let mut has_led = false;
    loop {
        let Some(term) = elected(&mut leadership, &mut sources, &mut stop).await? else { break Ok(()) };
        // The first term uses the master's own id, and each later one a new id; see `run_term`.
        let id = if std::mem::replace(&mut has_led, true) { Some(MasterId::new(uuid()?)) } else { None };
        let (end, returned) =
            Box::pin(run_term(&mut context, &term, id, &mut leadership, sources, &mut stop)).await;
        sources = returned;

        let why = match end {
            TermEnd::Stopped => break Ok(()),
            TermEnd::Failed(error) => break Err(error),
            TermEnd::Lost(why) => why,
        };

        // If the lease still holds, this master has stepped down by itself, and must withdraw for another one to win.
        let gave_up = term.lease.holds();
        tracing::warn!(why, "this master stopped leading; it stands by until it is elected again");
        if gave_up {
            drop(term);
            context.coordination.withdraw().await;
            tokio::select! {
                () = tokio::time::sleep(CONTEND_PAUSE) => {}
                _ = &mut stop => break Ok(()),
            }
            leadership = context.coordination.contend(context.about.candidate_info());
        }
    }
}

/// Waits until this master is elected. Meanwhile all inputs are dropped. Returns none if the master is stopped.
async fn elected(
    leadership: &mut watch::Receiver<Leadership>,
    sources: &mut EventSources,
    stop: &mut oneshot::Receiver<()>,
) -> Result<Option<LeaderTerm>, MasterError> {
    let has_lease = |current: &Leadership| current.term().is_some_and(|term| term.lease.holds());
    loop {
        tokio::select! {
            biased;
            won = leadership.wait_for(has_lease) => {
                let won = won.map_err(|_| MasterError::Ended("leader election"))?;
                return Ok(won.term().cloned());
            }
            _ = &mut *stop => return Ok(None),
            // Dropping an input reports an error to its sender.
            Some(input) = sources.inputs.recv() => drop(input),
            Some(_) = sources.lost_streams.recv() => {}
        }
    }
}

/// Runs one term of leadership, from loading the registry to the end. Ids that a leader creates begin with its own id.
/// A master that leads again has forgotten which ones it created, so later terms get a new `id`.
async fn run_term(
    context: &mut LeaderContext,
    term: &LeaderTerm,
    id: Option<MasterId>,
    leadership: &mut watch::Receiver<Leadership>,
    sources: EventSources,
    stop: &mut oneshot::Receiver<()>,
) -> (TermEnd, EventSources) {
    let loaded = tokio::select! {
        loaded = load(context, term) => loaded,
        _ = &mut *stop => return (TermEnd::Stopped, sources),
    };
    let (store, contents) = match loaded {
        Ok(loaded) => loaded,
        Err(error) if term.session.is_some() && is_transient(&error) => {
            return (TermEnd::Lost(model::error_chain(&error)), sources);
        }
        Err(error) => return (TermEnd::Failed(error), sources),
    };
    let seed = match random() {
        Ok(seed) => seed,
        Err(error) => return (TermEnd::Failed(error), sources),
    };

    let epoch = contents.epoch;
    context.handle.set_epoch(epoch);
    tracing::info!(epoch, agents = contents.admitted.len(), "leading");
    let master = id.unwrap_or_else(|| context.about.id.clone());
    let settings = Settings { master, epoch, ..context.about.config.settings.clone() };
    let mut state = State::new(settings, seed, clock::now());
    state.secrets.keys =
        Arc::new(registry_secrets::load_keys(&context.about.config, !contents.secrets.is_empty()));
    state.policy.acls.clone_from(&context.about.config.acls);
    state.whitelist = context.about.config.whitelist.as_ref().map(|file| file.last()).unwrap_or_default();

    let registrar = registrar::RegistrarContext {
        store,
        limit: context.about.config.registry_store_timeout,
        service_metrics: context.handle.service_metrics().clone(),
    };
    let mut event_loop = EventLoop::new(
        state,
        context.handle.clone(),
        sources,
        registrar,
        term.clone(),
        context.audit.clone(),
    );

    event_loop.elected(contents);
    context.leading.send_replace(true);
    let mut loops = background::Loops::default();
    loops.start(
        "server list",
        cluster_servers::report(
            context.about.clone(),
            context.handle.clone(),
            context.gateways.clone(),
            term.session.clone(),
        ),
    );
    let end = event_loop.run(leadership, stop).await;

    drop(loops);
    context.leading.send_replace(false);
    context.handle.set_epoch(0);
    let lost = matches!(end, TermEnd::Lost(_));
    (end, event_loop.finish(lost).await)
}

/// Takes over the registry for this term: raises the epoch and loads the contents.
async fn load(
    context: &mut LeaderContext,
    term: &LeaderTerm,
) -> Result<(RegistryStore, RegistryState), MasterError> {
    let mut store = match (context.store.take(), &term.session) {
        (Some(store), _) => store,
        (None, Some(session)) if context.about.config.registry == RegistryBackend::Ensemble => {
            RegistryStore::zookeeper(session.clone())
        }
        (None, _) => {
            let opened = open_store(&context.about.config).await?;
            opened.ok_or(MasterError::Ended("election without an ensemble"))?
        }
    };

    // Agents ignore a master with a lower epoch than the last one. So a registry that was deleted, or is only in
    // memory, must not start at epoch one again. Milliseconds of wall time grow with every start.
    let min_epoch = u64::try_from(clock::now().wall.micros() / 1000).unwrap_or(0);
    let began = std::time::Instant::now();
    let limit = context.about.config.registry_fetch_timeout;
    let slow = MasterError::Slow { what: "loading the registry", limit, flag: "registry_fetch_timeout" };
    let starts_closed = context.about.config.starts_closed;

    let loading = async {
        let mut contents = store.lead(min_epoch).await?;
        if starts_closed && *contents.grants == AccessRecord::default() {
            contents.grants = AccessRecord::closed().into();
            store.apply(&[RegistryOperation::SetGrants(contents.grants.clone())]).await?;
        }
        Ok::<_, MasterError>(contents)
    };
    let contents = tokio::time::timeout(limit, loading).await.map_err(|_| slow)??;

    context.handle.service_metrics().fetched(clock::now().instant, began.elapsed(), store.size());
    Ok((store, contents))
}

/// Whether a later term, or another master, may succeed after this error.
fn is_transient(error: &MasterError) -> bool {
    match error {
        MasterError::Slow { .. } => true,
        MasterError::Registry(RegistryError::Store(error)) => error.is_transient(),
        _ => false,
    }
}
