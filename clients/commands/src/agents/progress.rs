//! Follows the drain of an agent, and prints what it waits for.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use client::{Marathon, Master, Masters, decoration, escape};
use command_line::print::{self, visible};
use model::overview::{Agent, AgentMoves, InstanceMove, Tasks};
use model::time::format_duration;
use stack::progress::warn_if_unknown;
use tokio::time::Instant;

use super::fetch;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The tasks that a drain waits for are named after this time without other news.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// The masters may be unreachable for this long.
const MAX_OUTAGE: Duration = Duration::from_secs(60);
/// Maximum number of tasks in one line.
const MAX_NAMED: usize = 5;

/// A drain that the master has accepted.
pub struct Progress {
    master: Master,
    masters: Masters,
    marathon: Marathon,
    id: String,
    hostname: String,
    marks_gone: bool,
    /// The lines that hold now and were printed.
    printed: BTreeSet<String>,
    last_news: Instant,
}

impl Progress {
    pub fn new(
        master: Master,
        masters: Masters,
        marathon: Marathon,
        agent: &Agent,
        marks_gone: bool,
    ) -> Progress {
        Progress {
            master,
            masters,
            marathon,
            id: agent.id.clone(),
            hostname: visible(&agent.hostname),
            marks_gone,
            printed: BTreeSet::new(),
            last_news: Instant::now(),
        }
    }

    /// Prints the instances that can't move. Returns the state of the agent.
    pub async fn report_once(&mut self) -> anyhow::Result<String> {
        let state = self.state_of(self.agent().await?.as_ref())?;
        if state == "moving" {
            let moves =
                warn_if_unknown("the instances that can't move", self.moves().await).unwrap_or_default();
            moves
                .iter()
                .filter(|instance| instance.state == "stuck")
                .for_each(|instance| print::note(describe(instance)));
        }
        Ok(state)
    }

    /// Waits until the agent is drained or gone, and returns that state.
    pub async fn wait(&mut self, timeout: Option<Duration>) -> anyhow::Result<String> {
        let (began, mut last_answer) = (Instant::now(), Instant::now());
        loop {
            match self.agent().await {
                Ok(agent) => {
                    last_answer = Instant::now();
                    let state = self.state_of(agent.as_ref())?;
                    match agent {
                        Some(agent) if state != "drained" => self.report(&agent, &state).await?,
                        _ => return Ok(state),
                    }
                }
                Err(why) if last_answer.elapsed() > MAX_OUTAGE => bail!("{why:#}. The drain continues"),
                Err(why) => {
                    self.print(vec![format!("waiting for the master: {why:#}")]);
                    if let Ok(leader) = self.masters.leader().await {
                        self.master = leader;
                    }
                }
            }

            if let Some(timeout) = timeout.filter(|timeout| began.elapsed() >= *timeout) {
                let (name, timeout) = (&self.hostname, format_duration(timeout));
                bail!(
                    "{name} is not drained after {timeout}. The drain continues; --force kills the tasks \
                     at once"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Fetches the agent; `None` if the master no longer lists it.
    async fn agent(&self) -> anyhow::Result<Option<Agent>> {
        Ok(fetch(&self.master, &format!("agent_id={}", escape(&self.id))).await?.pop())
    }

    /// The phase of the drain, or `gone`. Fails if the drain stopped for another reason.
    fn state_of(&self, agent: Option<&Agent>) -> anyhow::Result<String> {
        let name = &self.hostname;
        match agent.map(|agent| agent.maintenance.as_deref()) {
            None if self.marks_gone => Ok("gone".to_owned()),
            None => bail!("{name} has left the cluster during its drain"),
            Some(None | Some("deactivated")) => bail!("{name} was reactivated during its drain"),
            Some(Some(phase)) => Ok(phase.to_owned()),
        }
    }

    async fn moves(&self) -> anyhow::Result<Vec<InstanceMove>> {
        Ok(self
            .marathon
            .get::<AgentMoves>(&format!("/v2/agents/{}/moves", escape(&self.id)))
            .await?
            .instances)
    }

    /// Prints what is new. Fails if only instances are left that can never move.
    async fn report(&mut self, agent: &Agent, phase: &str) -> anyhow::Result<()> {
        let name = self.hostname.clone();
        let mut lines = Vec::new();
        let mut moves = Vec::new();
        if agent.state != "active" {
            let problem = visible(agent.problem.as_deref().unwrap_or(&agent.state));
            lines.push(format!("{name}: {problem}; the drain continues when the agent is back"));
        } else if phase == "moving" {
            match self.moves().await {
                Ok(fetched) => moves = fetched,
                Err(why) => {
                    lines
                        .push(format!("{name}: instances are being moved; details are unavailable: {why:#}"));
                }
            }
            lines.extend(moves.iter().map(describe));
        } else if agent.tasks > 0 {
            lines.push(format!("{name}: killing the remaining tasks"));
        }
        self.print(lines);

        if !moves.is_empty() && moves.iter().all(|instance| instance.state == "stuck") {
            bail!(
                "{name} is not drained: the instances above can't move, and no task was killed for the drain. It gets no \
                 new tasks. Repeat the command with --force to kill all its tasks, or cancel with `tepui agents \
                 reactivate`"
            );
        }

        if moves.is_empty() && agent.state == "active" && self.last_news.elapsed() > REPORT_DELAY {
            self.report_tasks().await;
        }
        Ok(())
    }

    /// Prints some of the tasks that the drain still waits for. Prints nothing if the request fails.
    async fn report_tasks(&mut self) {
        let path = format!("/overview/tasks?agent_id={}&limit={MAX_NAMED}", escape(&self.id));
        let Some(remaining) = decoration(self.master.get::<Tasks>(&path).await) else { return };
        let names = remaining.tasks.iter().map(|task| {
            format!("{} of {}", task.name, task.framework.as_deref().unwrap_or(&task.framework_id))
        });
        let line = match remaining.found {
            0 => "waiting until frameworks acknowledge their tasks' terminal updates; `tepui frameworks \
                  list` shows those that are disconnected"
                .to_owned(),
            count => format!("tasks left: {count}, such as {}", names.collect::<Vec<_>>().join(", ")),
        };
        // It is printed again only after other news.
        if self.printed.insert(line.clone()) {
            print::note(format_args!("{}: {}", self.hostname, visible(&line)));
        }
    }

    /// Prints those of the current lines that are new. If there are any, the current lines replace the remembered ones.
    fn print(&mut self, lines: Vec<String>) {
        let new_lines: Vec<&String> = lines.iter().filter(|line| !self.printed.contains(*line)).collect();
        if !new_lines.is_empty() {
            new_lines.into_iter().for_each(print::note);
            self.last_news = Instant::now();
            self.printed = lines.into_iter().collect();
        }
    }
}

fn describe(instance: &InstanceMove) -> String {
    let state = match instance.state.as_str() {
        "stuck" => "can't move",
        "waiting" => "waits",
        _ => "moves",
    };
    let InstanceMove { app, task, reason, .. } = instance;
    let separator = if reason.is_empty() { "" } else { ": " };
    visible(&format!("{app}: instance {task} {state}{separator}{reason}"))
}
