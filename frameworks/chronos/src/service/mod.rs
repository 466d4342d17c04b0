//! Runs the Chronos scheduler as a service. [`scheduling`] has the parts that it shares with other schedulers.

mod config;
mod effects;
mod flags;
mod notifier;

use background::JoinSet;
use scheduling::{LoopHandle, SchedulerError, SchedulerProcess, Service, Term, TermEnd, TermParts};
use tokio::sync::mpsc;

use crate::api::Api;
use crate::logic::{Notice, State, StoredState};

pub use config::Config;
pub use flags::{Flags, IGNORED};

/// Starts a scheduler. When this returns, its address is bound; it answers requests as soon as a leader is elected.
pub async fn start(config: Config) -> Result<SchedulerProcess, SchedulerError> {
    let service = ChronosService { config: config.clone() };
    let router = |context| Api::router(config.clone(), context);
    SchedulerProcess::start(&config.service, service, router).await
}

/// The parts of the service that only Chronos has.
struct ChronosService {
    config: Config,
}

impl Service for ChronosService {
    type Logic = State;
    type Handle = LoopHandle<State>;

    const NAME: &'static str = "chronos";

    fn start_term(&self, term: Term) -> Result<(LoopHandle<State>, JoinSet<TermEnd>), TermEnd> {
        let config = &self.config;
        let records = term.contents.records.iter().map(|(key, value)| (key.as_str(), value.as_slice()));
        let stored = StoredState::read(term.contents.epoch, records);
        let stored = stored.map_err(|error| TermEnd::Failed(SchedulerError::from(error)))?;
        tracing::info!(epoch = stored.epoch, jobs = stored.jobs.len(), "leading");
        let mut info = config.service.framework_info(&term.own, stored.framework.as_ref(), stored.roles());
        if stored.restore_point.is_some() {
            scheduling::RestorePoint::request_facts(&mut info);
        }
        let (notices, to_send) = mpsc::channel::<Box<Notice>>(notifier::MAX_WAITING_NOTICES);
        let publish = Box::new(move |notice| {
            if notices.try_send(notice).is_err() {
                tracing::warn!("the notification queue is full; dropping a notification");
            }
        });
        let logic = State::new(config.settings.clone());
        let parts = TermParts { logic, stored, info, publish };
        let (event_loop, mut parts) = term.start(parts)?;
        parts.spawn(notifier::run(config.webhooks.clone(), to_send));
        Ok((event_loop, parts))
    }

    fn event_loop(handle: &LoopHandle<State>) -> &LoopHandle<State> {
        handle
    }
}
