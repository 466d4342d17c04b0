//! Handles timers, signals and output errors. Messages of the master are handled elsewhere.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use client::{AgentList, Master, RoleQuotas, decoration};
use command_line::print;
use model::volumes::Obstacle;
use sdk::launch;
use tokio::time::Instant;
use wire::v1::TaskId;
use wire::v1::scheduler::{Call, call};

use super::super::offers;
use super::super::options::{DETACHED_FAILOVER_TIMEOUT, RunOptions};
use super::super::outcome::RunOutcome;
use super::framework::framework;
use super::streams::UserDetached;
use super::task::Phase;
use super::{Run, Step};

/// How long to wait for the end of a killed task after its grace period, and the default grace period.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);
const DEFAULT_GRACE: Duration = Duration::from_secs(3);
/// Interval for repeating a KILL or RECONCILE without effect.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Minimum wait for agents that have yet to report their volumes.
const REPORT_WAIT: Duration = Duration::from_secs(20);

impl Run {
    /// Called every second: checks timeouts, and repeats messages that the master may have missed.
    pub(super) async fn on_tick(&mut self) -> Step {
        if self.framework.is_none() {
            return self.give_up_connecting();
        }
        if let Some(outcome) = self.unexplained().or_else(|| self.give_up_killing()) {
            return Ok(Some(outcome));
        }
        if self.kill_after_has_passed() {
            self.note(match self.outage {
                None => "--kill_after has passed; killing the task",
                Some(_) => "--kill_after has passed; the task is killed as soon as the master answers",
            });
            return self.kill(1).await;
        }
        if self.outage.is_some() {
            return self.wait_for_master();
        }

        match &self.phase {
            Phase::WaitingForOffer(since) if since.elapsed() > Duration::from_secs(2) => {
                return self.check_capacity().await;
            }
            Phase::WaitingForOffer(_) => {}
            Phase::Launched(launched) => {
                let is_unseen = !launched.seen && self.last_reconcile.elapsed() >= REPEAT_INTERVAL;
                let is_kill_overdue = self.killing.is_some_and(|(_, sent)| sent.elapsed() >= REPEAT_INTERVAL);
                if is_unseen || is_kill_overdue {
                    self.repeat_requests().await;
                }
            }
        }
        Ok(None)
    }

    /// The outcome if the master is connected but doesn't report the end of a killed task in time.
    fn give_up_killing(&mut self) -> Option<RunOutcome> {
        if self.outage.is_some() {
            return None;
        }
        let (code, _) = self.killing?;
        let waited = self.kill_began?.elapsed();
        if waited < self.options.task.kill_grace.unwrap_or(DEFAULT_GRACE).saturating_add(KILL_TIMEOUT) {
            return None;
        }
        self.abandoned = true;
        let message = format!(
            "task {} has not exited {} s after it was killed; if its agent is disconnected, the task may \
             still run until the agent reconnects",
            self.options.task.id,
            waited.as_secs()
        );
        Some(RunOutcome { code, message: Some(message) })
    }

    /// Whether `--kill_after` has passed. The time also counts while the master is away.
    fn kill_after_has_passed(&self) -> bool {
        let Phase::Launched(launched) = &self.phase else { return false };
        let (Some(since), Some(after)) = (launched.running_since, self.options.kill_after) else {
            return false;
        };
        self.killing.is_none() && since.elapsed() >= after
    }

    /// Tells the user why the task has no offer yet. Fails if it can never fit the quota, or if no agent is large enough
    /// after `--wait`.
    async fn check_capacity(&mut self) -> Step {
        let Phase::WaitingForOffer(since) = self.phase else { return Ok(None) };
        let Some(master) = self.detector.leader().borrow().clone() else { return Ok(None) };
        let master = Master::new(&self.options.http, master.address);
        let Some(AgentList { slaves: mut agents, recovered_slaves, .. }) =
            decoration(master.get("/slaves").await)
        else {
            return Ok(None);
        };

        let placement = match self.placement() {
            Ok(placement) => placement,
            Err(why @ (Obstacle::Unlisted { .. } | Obstacle::Unscanned { .. }))
                if since.elapsed() < self.options.wait.max(REPORT_WAIT) =>
            {
                self.note_once(&format!("waiting: {why}"));
                return Ok(None);
            }
            Err(why) => return Err(why.into()),
        };

        agents.retain(|agent| placement.allows(&agent.id));
        let only = placement.only.as_ref().map(|_| format!("; the task's named volumes are on {placement}"));
        let only = only.unwrap_or_default();
        let why = offers::explain_shortage(&agents, &self.options.task.resources, &self.options.role);
        let is_volume_host_down = agents.is_empty() && placement.only.is_some();
        let why = why.map(|why| {
            if is_volume_host_down {
                format!("no agent offers the task's named volumes: {placement} is down")
            } else {
                why + &only
            }
        });
        let roles: RoleQuotas = decoration(master.get("/roles").await).unwrap_or_default();
        let quota = offers::explain_quota(&roles, &self.options.task.resources, &self.options.role);

        match why {
            Some(why) if since.elapsed() >= self.options.wait => return Err(anyhow!("{why}")),
            Some(why) => {
                let wait = self.options.wait.as_secs();
                self.note_once(&format!("{why}; waiting {wait} s for one that does"));
            }
            None if let Some(quota) = quota => {
                ensure!(!quota.is_permanent, "{}", quota.text);
                self.note_once(&format!("waiting for resources: {}", quota.text));
            }
            None if since.elapsed() > Duration::from_secs(5) => {
                let requested = &self.options.task.resources;
                let withheld = offers::explain_withheld_quota(
                    &agents,
                    &recovered_slaves,
                    &roles,
                    requested,
                    &self.options.role,
                );
                let cause = match offers::explain_absence(&agents, requested).or(withheld) {
                    Some(cause) => cause,
                    None => {
                        let holders = offers::describe_holders(
                            &decoration(master.frameworks().await).unwrap_or_default(),
                        );
                        format!(
                            "every agent that is large enough is in use{holders}{}",
                            client::describe_holds(&agents)
                        )
                    }
                };
                self.note_once(&format!("waiting for resources: {cause}{only}"));
            }
            None => {}
        }
        Ok(None)
    }

    /// Prints only the first reason for waiting; all later calls are ignored, whatever their text.
    fn note_once(&mut self, text: &str) {
        if !std::mem::replace(&mut self.has_noted_wait, true) {
            self.note(text);
        }
    }

    /// Requests the task's state again, and repeats a KILL, since the master may have missed them.
    pub(super) async fn repeat_requests(&mut self) {
        let Phase::Launched(launched) = &self.phase else { return };
        let task = TaskId { value: self.options.task.id.clone() };
        let agent = Some(launched.agent.clone());
        self.last_reconcile = Instant::now();
        self.scheduler.call(launch::reconcile(vec![(task.clone(), agent.clone())])).await;
        if let Some((_, sent)) = &mut self.killing {
            *sent = Instant::now();
            self.scheduler.call(launch::kill(task, agent, self.options.task.kill_grace)).await;
        }
    }

    /// Kills the task, and records `code` as this command's exit code. Before the launch, it ends the run at once.
    async fn kill(&mut self, code: u8) -> Step {
        self.killing = Some((code, Instant::now()));
        self.kill_began.get_or_insert_with(Instant::now);
        match &self.phase {
            Phase::WaitingForOffer(_) => Ok(Some(RunOutcome { code, message: None })),
            Phase::Launched(launched) => {
                let task = TaskId { value: self.options.task.id.clone() };
                let kill = launch::kill(task, Some(launched.agent.clone()), self.options.task.kill_grace);
                self.scheduler.call(kill).await;
                Ok(None)
            }
        }
    }

    /// The first signal kills the task. Once a kill is under way, a signal exits without waiting. `code` is the exit code.
    pub(super) async fn on_signal(&mut self, code: u8) -> Step {
        self.interrupted.get_or_insert_with(Instant::now);
        match (self.killing, &self.outage) {
            (None, outage) => {
                self.note(match outage {
                    None => "killing the task; interrupt again to exit at once",
                    Some(_) => {
                        "no master answers; trying for a few seconds to kill the task; interrupt again to leave the \
                         task running"
                    }
                });
                self.kill(code).await
            }
            // The framework is torn down at exit, which kills the task.
            (Some(_), None) => {
                self.abandoned = true;
                Ok(Some(RunOutcome { code, message: None }))
            }
            (Some(_), Some(_)) => Ok(Some(RunOutcome { code, ..self.without_master() })),
        }
    }

    /// Handles an error of standard output or of reading the task's output.
    pub(super) async fn on_output_error(&mut self, error: &anyhow::Error) -> Step {
        if self.killing.is_some() {
            return Ok(None);
        }
        if error.is::<UserDetached>() {
            return self.detach().await;
        }
        if !print::is_closed_pipe(error) {
            self.note(&format!("{error:#}; killing the task"));
        }
        self.kill(1).await
    }

    /// Leaves the task running, as with --detach.
    async fn detach(&mut self) -> Step {
        if self.outage.is_some() {
            return Ok(Some(self.without_master()));
        }
        let Phase::Launched(launched) = &mut self.phase else { return Ok(None) };
        // Dropping `raw` restores the local terminal.
        if let Some(output) = &mut launched.output {
            output.raw = None;
        }
        let (detach, failover_timeout) = (true, DETACHED_FAILOVER_TIMEOUT);
        let framework_info =
            framework(&RunOptions { detach, failover_timeout, ..self.options.clone() }, &self.user);
        let update = call::UpdateFramework { framework_info, ..call::UpdateFramework::default() };
        let update =
            Call { update_framework: Some(update), ..launch::call_of_type(call::Type::UpdateFramework) };
        self.scheduler.call(update).await;
        self.is_detached = true;
        let id = &self.options.task.id;
        // The task may have left the cursor in the middle of a line.
        print::note(format_args!(
            "\ntepui: left {id} running; `tepui attach {id}` returns to it, `tepui stop {id}` stops it"
        ));
        Ok(Some(RunOutcome { code: 0, message: None }))
    }
}
