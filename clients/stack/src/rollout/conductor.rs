//! Carries out the effects of an [`Order`] concurrently, and feeds it their results. One feed watches all apps.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{anyhow, bail};
use api::JobName;
use client::{History, StackStatus};
use compose::stack::Condition;
use futures_util::future::{AbortHandle, LocalBoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};

use super::jobs::RunFailed;
use super::old_versions;
use super::watch::{Waits, Watch};
use crate::logic::health::target::{Target, Wait};
use crate::logic::health::verdict::without_finished_deployments;
use crate::logic::order::writers::Writer;
use crate::logic::order::{Effect, Event, Order, Service};
use crate::{Clients, progress};

/// The apps and pods that are starting, with the version of their change.
pub type Started = BTreeMap<String, Option<String>>;

pub type Task<'a, T> = LocalBoxFuture<'a, anyhow::Result<T>>;

/// What a command does to its services.
pub trait Performer {
    /// Launches apps. Those that the result lacks aren't awaited.
    fn send(&self, apps: Vec<String>) -> Task<'_, Started>;

    /// Makes a job ready to run, and pulls the images that must be there before the `stopping` apps stop.
    fn prepare(&self, _job: String, _stopping: Vec<String>) -> Task<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Runs a job to its end.
    fn run(&self, job: String) -> Task<'_, ()>;

    /// How an app is awaited that this command has started. `None` if it counts as working, and an error if it can't start.
    fn target(&self, app: &str, sent: Option<String>) -> anyhow::Result<Option<Target>>;
}

/// What has become of the services.
#[derive(Default)]
pub struct Conducted {
    pub started: Started,
    /// The awaited apps that were seen to run.
    pub running: BTreeSet<String>,
    /// The jobs that have succeeded.
    pub succeeded: Vec<String>,
    /// With the id of its service, in the order in which they came.
    pub errors: Vec<(String, anyhow::Error)>,
    /// The optional services among those.
    pub tolerated: BTreeSet<String>,
    /// See [`Order::withheld`].
    pub withheld: BTreeMap<String, Vec<String>>,
    pub is_aborted: bool,
}

/// One error with a line for each of these.
pub fn join_errors(mut errors: Vec<anyhow::Error>) -> anyhow::Error {
    if errors.len() == 1 {
        return errors.remove(0);
    }
    anyhow!(Vec::from_iter(errors.iter().map(|error| format!("{error:#}"))).join("\n"))
}

/// The result of an effect.
enum Report {
    Sent(Vec<String>, anyhow::Result<Started>),
    /// With the event of its success.
    Request(String, fn(String) -> Event, anyhow::Result<()>),
    /// Whether the job was seen to run.
    Began(String, bool),
    Ran(String, anyhow::Result<()>),
}

pub struct Conductor<'a> {
    clients: &'a Clients,
    performer: &'a dyn Performer,
    writers: &'a [Writer],
    /// What [`Condition::Started`] demands of an app.
    started_wait: Wait,
    tasks: FuturesUnordered<LocalBoxFuture<'a, Report>>,
    /// They end the waits for the start of each job.
    start_waits: BTreeMap<String, AbortHandle>,
    targets: BTreeMap<String, Target>,
    waits: BTreeMap<String, Wait>,
    events: Vec<Event>,
    result: Conducted,
}

impl<'a> Conductor<'a> {
    pub fn new(
        clients: &'a Clients,
        performer: &'a dyn Performer,
        writers: &'a [Writer],
        started_wait: Wait,
    ) -> Conductor<'a> {
        Conductor {
            clients,
            performer,
            writers,
            started_wait,
            tasks: FuturesUnordered::new(),
            start_waits: BTreeMap::new(),
            targets: BTreeMap::new(),
            waits: BTreeMap::new(),
            events: Vec::new(),
            result: Conducted::default(),
        }
    }

    /// Returns once all services have begun or are withheld, and all jobs have ended.
    pub async fn run(
        mut self,
        services: BTreeMap<String, Service>,
        watch: &mut Watch<'a>,
    ) -> anyhow::Result<Conducted> {
        let mut order = Order::new(services);
        loop {
            let mut effects = Vec::new();
            order.step(std::mem::take(&mut self.events), &mut effects);
            // A status from before an effect says nothing about it.
            if !effects.is_empty() {
                watch.feed.reset();
            }
            for effect in effects {
                self.perform(effect, watch.feed.stack);
            }

            if order.is_finished() {
                return Ok(Conducted {
                    withheld: order.withheld(),
                    is_aborted: order.is_aborted(),
                    ..self.result
                });
            }
            while self.events.is_empty() {
                Box::pin(self.await_news(watch)).await?;
            }
        }
    }

    async fn await_news(&mut self, watch: &mut Watch<'a>) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            Some(report) = self.tasks.next() => {
                self.accept(report);
                while let Some(report) = self.tasks.next().now_or_never().flatten() {
                    self.accept(report);
                }
                watch.feed.reset();
            }
            status = Box::pin(watch.feed.next()), if !self.targets.is_empty() => {
                Box::pin(self.observe(watch, without_finished_deployments(status?))).await;
            }
            else => bail!("the rollout has nothing to wait for, although it isn't finished"),
        }
        Ok(())
    }

    fn perform(&mut self, effect: Effect, stack: &'a str) {
        let Conductor { clients, performer, writers, .. } = *self;
        let writers_of = |app: &str| Vec::from_iter(writers.iter().filter(|writer| writer.successor == app));
        match effect {
            Effect::Send(apps) => {
                self.tasks.push(Box::pin(performer.send(apps.clone()).map(|sent| Report::Sent(apps, sent))));
            }
            Effect::Await(app, condition) => self.await_app(app, condition),
            Effect::Prepare { job, stopping } => {
                self.request(performer.prepare(job.clone(), stopping), job, Event::Prepared);
            }
            Effect::Stop(app) => {
                let stop = old_versions::stop(&clients.marathon, stack, writers_of(&app));
                self.request(Box::pin(stop), app, Event::Stopped);
            }
            Effect::Return(app) => {
                let start = old_versions::bring_back(clients, stack, writers_of(&app));
                self.request(Box::pin(start), app, Event::Returned);
            }
            Effect::Run { job, reports_start } => {
                if reports_start {
                    let (running, handle) = abortable(await_run(clients, job.clone()));
                    self.start_waits.insert(job.clone(), handle);
                    let job = job.clone();
                    self.tasks.push(Box::pin(running.map(|seen| Report::Began(job, seen == Ok(true)))));
                }
                self.tasks.push(Box::pin(performer.run(job.clone()).map(|result| Report::Ran(job, result))));
            }
            Effect::Tolerate(id) => {
                for (_, error) in self.result.errors.iter().filter(|(failed, _)| *failed == id) {
                    progress::warn(format_args!("{error:#}; its dependents don't require it"));
                }
                self.result.tolerated.insert(id);
            }
        }
    }

    fn request(&mut self, task: Task<'a, ()>, id: String, event: fn(String) -> Event) {
        self.tasks.push(Box::pin(task.map(move |result| Report::Request(id, event, result))));
    }

    fn await_app(&mut self, app: String, condition: Condition) {
        let sent = self.result.started.get(&app);
        match sent.map_or(Ok(None), |sent| self.performer.target(&app, sent.clone())) {
            Ok(Some(target)) => {
                let wait = if condition == Condition::Ready { Wait::Healthy } else { self.started_wait };
                self.waits.insert(app.clone(), wait);
                self.targets.insert(app, target);
            }
            Ok(None) => self.events.push(Event::Reached(app, Condition::Ready)),
            Err(error) => self.fail(app, Event::Failed, error),
        }
    }

    fn accept(&mut self, report: Report) {
        match report {
            Report::Sent(apps, Ok(started)) => {
                self.result.started.extend(started);
                self.events.extend(apps.into_iter().map(Event::Sent));
            }
            Report::Sent(apps, Err(error)) => {
                self.result.errors.push((apps[0].clone(), error));
                self.events.extend(apps.into_iter().map(Event::Refused));
            }
            Report::Request(id, event, Ok(())) => self.events.push(event(id)),
            Report::Request(id, _, Err(error)) => self.fail(id, Event::Refused, error),
            Report::Began(job, true) => self.events.push(Event::Reached(job, Condition::Started)),
            Report::Began(_, false) => {}
            Report::Ran(job, result) => {
                if let Some(handle) = self.start_waits.remove(&job) {
                    handle.abort();
                }
                match result {
                    Ok(()) => {
                        self.result.succeeded.push(job.clone());
                        self.events.push(Event::Reached(job, Condition::Ready));
                    }
                    Err(error) if error.is::<RunFailed>() => self.fail(job, Event::Failed, error),
                    Err(error) => self.fail(job, Event::Lost, error),
                }
            }
        }
    }

    fn fail(&mut self, id: String, event: fn(String) -> Event, error: anyhow::Error) {
        self.result.errors.push((id.clone(), error));
        self.events.push(event(id));
    }

    async fn observe(&mut self, watch: &mut Watch<'a>, status: StackStatus) {
        let mut errors = BTreeMap::new();
        let mut verdicts =
            watch.judge(&status, &mut self.targets, Waits::Each(&self.waits), &mut errors).await;
        // Marathon holds them back for an app of which the order knows nothing.
        if errors.keys().any(|id| !self.targets.contains_key(id)) {
            for app in verdicts.pending.extract_if(.., |app| app.progress.is_held) {
                watch.give_up(app, &self.targets[&app.id], &mut errors).await;
            }
        }

        for app in verdicts.done {
            let is_ready = self.waits[&app.id] == Wait::Healthy;
            self.targets.remove(&app.id);
            self.result.running.insert(app.id.clone());
            self.events.push(Event::Reached(
                app.id.clone(),
                if is_ready { Condition::Ready } else { Condition::Started },
            ));
        }
        for (id, error) in errors {
            self.targets.remove(&id);
            self.fail(id, Event::Failed, anyhow!(error));
        }
        if self.events.is_empty() {
            watch.explain(verdicts.pending).await;
        }
    }
}

/// Waits until a job runs. After an error, its dependents wait for its end.
async fn await_run(clients: &Clients, job: String) -> bool {
    let Ok(job) = JobName::new(&job) else { return false };
    let find_run = |history: &History| history.runs.iter().any(|run| run.outcome == "running").then_some(());
    let result = Box::pin(clients.chronos.follow(&job, find_run)).await;
    if let Err(error) = &result {
        let (job, error) = (job.as_str(), model::error_chain(error));
        crate::progress::warn(format_args!(
            "{job}: its start is unknown, so its dependents wait for its end: {error}"
        ));
    }
    result.is_ok()
}
