//! One session of `tepui run`, from the subscription to the last byte of output.

mod framework;
mod local_events;
mod outage;
mod placement;
mod pull;
mod streams;
mod task;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use client::{Master, decoration};
use command_line::invocation::{CommandError, failed};
use command_line::print;
use command_line::signals::Signals;
use coordination::LeaderDetector;
use sdk::client::{Client, ClientError};
use sdk::launch;
use sdk::scheduler::{Scheduler, SchedulerEvent, error_chain};
use sdk::session::{Notification, SessionOptions};
use tokio::sync::mpsc;
use tokio::time::Instant;
use wire::v1::scheduler::{Call, Event, call, event};

use super::options::RunOptions;
use super::outcome::RunOutcome;
use super::{detached, team, user, volumes};
use framework::framework;
use outage::MasterOutage;
use task::{LaunchedTask, Phase};

const ZOOKEEPER_SESSION: Duration = Duration::from_secs(10);
/// Time limit for reading the output of a task that is left running, and for the master to tear down the framework.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the task and returns the exit code.
pub async fn run(mut options: RunOptions) -> Result<u8, CommandError> {
    let mut signals = Signals::new().context("cannot listen for signals").map_err(failed)?;
    // The task may run longer than the certificate and the token are valid.
    background::spawn(options.http.follow_files());
    let detector = options.master.detector(ZOOKEEPER_SESSION);
    tokio::select! {
        applied = team::apply_policy(&mut options, &*detector) => applied.map_err(failed)?,
        exit_code = signals.next() => return Ok(exit_code),
    }

    let first_user = if let Some(name) = &options.task.user {
        name.clone()
    } else if !options.is_service
        && let Some(name) = user::of_caller()
    {
        name
    } else {
        user::of_apps(&options.http).await.map_err(failed)?
    };

    let mut run = Run::start(options.clone(), detector.clone(), first_user);
    run.may_change_user = options.task.user.is_none() && options.task.image.is_some() && !options.is_service;
    let mut outcome = run.follow(&mut signals).await.map_err(failed)?;

    // The first user was refused, so a new framework tries once more as another one.
    if let Some(user) = run.next_user.take() {
        run.leave().await;
        let cause = format!("the task can't run as {}, and failed as {user} too (see --user)", run.user);
        let tries = run.tries + 1;
        options.set_attempt(tries);
        run = Run { tries, ..Run::start(options, detector, user) };
        outcome = run.follow(&mut signals).await.context(cause).map_err(failed)?;
    }

    if run.is_detached {
        return run.print_detached().await;
    }
    let is_complete = run.drain().await;
    let warning = run.leave().await;
    let hint = if outcome.message.is_some() { run.hint.take() } else { None };
    for message in outcome.message.into_iter().chain(hint).chain(warning) {
        print::note(format_args!("tepui: {message}"));
    }
    Ok(if outcome.code == 0 && !is_complete { 1 } else { outcome.code })
}

/// The result of handling an event: `Some` ends the run with that outcome, and `None` continues it.
type Step = anyhow::Result<Option<RunOutcome>>;

struct Run {
    options: RunOptions,
    detector: Arc<dyn LeaderDetector>,
    scheduler: Scheduler,
    framework: Option<String>,
    /// The framework's user.
    user: String,
    /// Whether the task may run as the user of apps if `user` is refused.
    may_change_user: bool,
    /// Set if the task must be launched again as this user.
    next_user: Option<String>,
    /// Advice that follows the message about the task's failure.
    hint: Option<String>,
    /// Set while no master is connected.
    outage: Option<MasterOutage>,
    /// The records of the task's named volumes; `None` until the master has sent them.
    volumes: Option<model::volumes::VolumeMap>,
    phase: Phase,
    tries: u32,
    /// Set once the task is being killed: the exit code to return, and the time of the last KILL.
    killing: Option<(u8, Instant)>,
    /// Time of the first KILL.
    kill_began: Option<Instant>,
    /// Time of the first signal.
    interrupted: Option<Instant>,
    /// Whether this process exits before the task's end is known.
    abandoned: bool,
    /// Whether the user wants the task to keep running.
    is_detached: bool,
    /// Time of the last request for the task's state.
    last_reconcile: Instant,
    /// Whether the user was informed that the task waits for resources.
    has_noted_wait: bool,
    broken_output: mpsc::Receiver<anyhow::Error>,
    output_errors: mpsc::Sender<anyhow::Error>,
}

impl Run {
    fn start(mut options: RunOptions, detector: Arc<dyn LeaderDetector>, user: String) -> Run {
        volumes::qualify(&mut options.task, options.role.as_str());
        let client = Client::new(options.http.clone(), options.media);
        let mut session = SessionOptions::new(framework(&options, &user), options.seed);
        session.backoff = Duration::from_millis(300);
        session.max_backoff = Duration::from_secs(2);
        let scheduler = Scheduler::start(&*detector, client, session);

        let (output_errors, broken_output) = mpsc::channel(4);
        let now = Instant::now();
        Run {
            options,
            detector,
            scheduler,
            framework: None,
            user,
            may_change_user: false,
            next_user: None,
            hint: None,
            outage: Some(MasterOutage::since(now)),
            volumes: None,
            phase: Phase::WaitingForOffer(now),
            tries: 0,
            killing: None,
            kill_began: None,
            interrupted: None,
            abandoned: false,
            is_detached: false,
            last_reconcile: now,
            has_noted_wait: false,
            broken_output,
            output_errors,
        }
    }

    /// Handles events until the task has exited or is left running.
    async fn follow(&mut self, signals: &mut Signals) -> anyhow::Result<RunOutcome> {
        let mut tick = tokio::time::interval(Duration::from_secs(1));
        loop {
            let step = tokio::select! {
                event = self.scheduler.next() => self.on_scheduler_event(event).await,
                _ = tick.tick() => self.on_tick().await,
                exit_code = signals.next() => self.on_signal(exit_code).await,
                Some(error) = self.broken_output.recv() => self.on_output_error(&error).await,
            };
            if step.is_err() {
                self.leave().await;
            }
            if let Some(outcome) = step? {
                return Ok(outcome);
            }
        }
    }

    /// Prints a progress message to standard error, above the pull's progress if that is shown. `--quiet` suppresses it.
    fn note(&self, text: &str) {
        if self.options.quiet {
            return;
        }
        let (is_raw, pull) = match &self.phase {
            Phase::Launched(launched) => (launched.is_raw(), launched.pull.as_ref()),
            Phase::WaitingForOffer(_) => (false, None),
        };
        // In raw mode a terminal doesn't return to the beginning of the line by itself.
        let line = format!("tepui: {text}{}", if is_raw { "\r" } else { "" });
        match pull {
            Some(pull) => pull.print_above(&line),
            None => print::note(line),
        }
    }

    async fn on_scheduler_event(&mut self, event: Option<SchedulerEvent>) -> Step {
        match event {
            None => Err(anyhow!("the session with the master ended")),
            Some(SchedulerEvent::Refused { call, error }) => self.refused(&call, &error).await,
            Some(SchedulerEvent::Notice(notice)) => self.notice(notice).await,
        }
    }

    async fn notice(&mut self, notice: Notification) -> Step {
        match notice {
            Notification::Subscribed { framework_id, again } => {
                let outage = self.outage.take();
                self.framework = Some(framework_id.as_str().to_owned());
                self.volumes = None;
                if again {
                    let seconds = outage.map_or(0, |outage| outage.seconds());
                    self.note(&format!("connected to the master again after {seconds} s"));
                    self.repeat_requests().await;
                }
                Ok(None)
            }
            Notification::Disconnected { why } => self.on_disconnected(why),
            Notification::Unreachable { why, .. } => self.on_unreachable(why),
            Notification::Failed { why } => {
                Err(anyhow!("the master at {} removed the framework: {why}", self.options.master))
            }
            Notification::NotSent(call) => self.not_launched(&call).await,
            Notification::Event(event) => self.event(*event).await,
        }
    }

    async fn refused(&mut self, call: &Call, error: &ClientError) -> Step {
        tracing::warn!(
            call = call.r#type().as_str_name(),
            error = error_chain(error),
            "the master refused a call"
        );
        self.not_launched(call).await
    }

    /// If an ACCEPT was lost or refused, the task waits for another offer.
    async fn not_launched(&mut self, call: &Call) -> Step {
        if call.r#type() == call::Type::Accept
            && matches!(&self.phase, Phase::Launched(launched) if !launched.seen)
        {
            self.wait_for_another_offer().await;
        }
        Ok(None)
    }

    /// Starts the next attempt under a new task id, and asks the master for offers again.
    async fn wait_for_another_offer(&mut self) {
        self.tries += 1;
        self.options.set_attempt(self.tries);
        self.phase = Phase::WaitingForOffer(Instant::now());
        self.scheduler.call(launch::call_of_type(call::Type::Revive)).await;
    }

    async fn event(&mut self, event: Event) -> Step {
        match event.r#type() {
            event::Type::Offers => {
                self.offers(event.offers.map(|offers| offers.offers).unwrap_or_default()).await;
            }
            event::Type::Message => event.message.iter().for_each(|message| self.on_message(message)),
            event::Type::Update => {
                if let Some(update) = event.update {
                    return self.update(update.status).await;
                }
            }
            _ => {}
        }
        Ok(None)
    }

    /// Leaves the task running, and prints how to find it.
    async fn print_detached(&mut self) -> Result<u8, CommandError> {
        // Sends the pending acknowledgement, without which the agent would repeat the status.
        let _ = tokio::time::timeout(EXIT_TIMEOUT, self.scheduler.flush()).await;
        let Phase::Launched(launched) = &self.phase else { return Ok(1) };
        if !self.options.detach {
            return Ok(0);
        }
        let id = &self.options.task.id;
        print::result(self.options.json, &launched.json(id, self.framework.as_deref()), id)
            .map_err(failed)?;
        self.note_namesakes().await;
        Ok(0)
    }

    /// Warns about other tasks with the same name, since commands find tasks by name and `tepui stop` would refuse it.
    async fn note_namesakes(&self) {
        let Some(master) = self.detector.leader().borrow().clone() else { return };
        let master = Master::new(&self.options.http, master.address);
        let tasks = tokio::time::timeout(EXIT_TIMEOUT, master.tasks()).await;
        let Some(tasks) = tasks.ok().and_then(decoration) else { return };
        let (name, id) = (&self.options.task.name, &self.options.task.id);
        let others = detached::namesakes(&tasks, name, id);
        if !others.is_empty() {
            self.note(&format!(
                "other running tasks are named {name}, too; commands need the id {id} for this one"
            ));
        }
    }

    /// Waits until all output is copied; for a task that is left running, only the output so far. Returns false if
    /// log rotation has removed a part of it.
    async fn drain(&mut self) -> bool {
        let Phase::Launched(LaunchedTask { output: Some(output), .. }) = &mut self.phase else { return true };
        output.ended.send_replace(true);
        let limit = if self.abandoned { EXIT_TIMEOUT } else { Duration::MAX };
        let copies = output.copies.drain(..).collect::<Vec<_>>();
        let copied = async {
            for copy in copies {
                // A copy task fails only by a panic, which was printed.
                let _ = copy.await;
            }
        };
        // After the timeout the rest of the output is given up. A message explains how to get it.
        let _ = tokio::time::timeout(limit, copied).await;
        output.raw = None;
        let mut is_complete = true;
        while let Ok(error) = self.broken_output.try_recv() {
            is_complete &= !error.is::<super::output::IncompleteOutput>();
            if !print::is_closed_pipe(&error) {
                print::note(format_args!("tepui: {error:#}"));
            }
        }
        is_complete
    }

    /// Tears the framework down. Returns a warning if the master doesn't answer and the task may keep running.
    async fn leave(&mut self) -> Option<String> {
        if self.outage.is_some() {
            return None;
        }
        self.scheduler.call(launch::call_of_type(call::Type::Teardown)).await;
        let confirmed = tokio::time::timeout(EXIT_TIMEOUT, self.scheduler.flush()).await.is_ok();
        (self.abandoned && !confirmed)
            .then(|| format!("the master at {} doesn't answer; {}", self.options.master, self.left_running()))
    }
}
