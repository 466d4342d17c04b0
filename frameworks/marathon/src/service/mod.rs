//! Runs the Marathon scheduler as a service. [`scheduling`] has the parts that it shares with other schedulers.
//!
//! `checker` runs health checks: it reads the event loop's views and sends it the results. All of this stops when the
//! process loses leadership; the next term starts from the stored records.

mod checker;
mod claims;
mod config;
mod deactivated_agents;
pub(crate) mod digests;
mod effects;
mod flags;
mod host_names;
mod launch_checks;
mod listeners;
mod probe;
mod pulls;
pub(crate) mod quotas;
mod request_drains;

use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use futures_util::future::BoxFuture;
use scheduling::{LoopHandle, SchedulerError, SchedulerProcess, Service, Term, TermEnd, TermParts};
use serving::EventHub;
use serving::clock;
use wire::v1::framework_info::{Capability, capability};

use crate::api::{Api, publish};
use crate::logic::{State, StoredState};

pub(crate) use claims::AppClaims;
pub use config::Config;
pub use flags::{Flags, IGNORED};

/// Heartbeat interval of event streams. Marathon: 10 s; nixy gives up after 15.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Starts a scheduler. When this returns, its address is bound; it answers requests as soon as a leader is elected.
pub fn start(config: Config) -> BoxFuture<'static, Result<SchedulerProcess, SchedulerError>> {
    Box::pin(async move {
        let service = MarathonService { config: config.clone() };
        let router = |context| Api::router(config.clone(), context);
        SchedulerProcess::start(&config.service, service, router).await
    })
}

/// The API's access to the scheduler on the leader. It fails once the term is over.
#[derive(Clone)]
pub(crate) struct LeaderHandle {
    pub(crate) event_loop: LoopHandle<State>,
    pub(crate) events: EventHub,
    pub(crate) claims: Arc<claims::ClaimClient>,
    /// When this process became leader.
    pub(crate) since: model::Instant,
}

/// The parts of the service that only Marathon has.
struct MarathonService {
    config: Config,
}

impl Service for MarathonService {
    type Logic = State;
    type Handle = LeaderHandle;

    const NAME: &'static str = "marathon";

    fn start_term(&self, term: Term) -> Result<(LeaderHandle, JoinSet<TermEnd>), TermEnd> {
        let config = &self.config;
        let records = term.contents.records.iter().map(|(key, value)| (key.as_str(), value.as_slice()));
        let stored = StoredState::read(term.contents.epoch, records);
        let stored = stored.map_err(|error| TermEnd::Failed(SchedulerError::from(error)))?;
        tracing::info!(
            epoch = stored.epoch,
            apps = stored.apps.len(),
            instances = stored.instances.len(),
            "leading"
        );

        let mut info = config.service.framework_info(&term.own, stored.framework.as_ref(), stored.roles());
        for key in [api::labels::MOVES_TASKS_LABEL, model::replicas::WATCH_LABEL] {
            let label = wire::v1::Label { key: key.to_owned(), value: Some("true".to_owned()) };
            info.labels.get_or_insert_default().labels.push(label);
        }
        if stored.restore_point.is_some() {
            scheduling::RestorePoint::request_facts(&mut info);
        }
        info.capabilities.push(Capability { r#type: Some(capability::Type::GpuResources.into()) });

        let master = term.master();
        let grants = term.grants();
        let logic = State::new(config.settings.clone(), term.seed()?);
        let events = EventHub::new(HEARTBEAT_INTERVAL);
        let hub = events.clone();
        let publish = Box::new(move |notice| publish(&hub, &notice));
        let (event_loop, mut parts) = term.start(TermParts { logic, stored, info, publish })?;

        parts.spawn(checker::run(event_loop.views(), event_loop.inputs(), config.max_health_checks));
        let claims = Arc::new(claims::ClaimClient {
            event_loop: event_loop.clone(),
            master: master.clone(),
            grants,
            framework_name: config.service.framework_name.clone(),
            declared: Default::default(),
        });
        parts.spawn(claims.clone().run());
        parts.spawn(deactivated_agents::run(event_loop.clone(), master.clone()));
        parts.spawn(digests::run(event_loop.clone(), master.clone()));
        parts.spawn(launch_checks::run(event_loop.clone(), master.clone()));
        parts.spawn(listeners::run(event_loop.clone(), master.clone()));
        parts.spawn(pulls::run(event_loop.clone(), master.clone()));
        parts.spawn(request_drains::run(event_loop.clone(), master.clone()));
        parts.spawn(quotas::run(event_loop.clone(), master));
        Ok((LeaderHandle { event_loop, events, claims, since: clock::now().instant }, parts))
    }

    fn event_loop(handle: &LeaderHandle) -> &LoopHandle<State> {
        &handle.event_loop
    }
}
