//! `tepui task …`: manages tasks of all frameworks, one file for each command.

mod attach;
pub(crate) mod cp;
pub(crate) mod exec;
pub(crate) mod find;
pub(crate) mod kill;
mod list;
pub(crate) mod logs;
pub(crate) mod names;
pub(crate) mod stop;
pub(crate) mod table;
mod target;
pub(crate) mod top;

use std::process::ExitCode;

use anyhow::{anyhow, bail};
use background::JoinHandle;
use clap::{Arg, ArgMatches, Command};
use client::{AgentClient, FrameworkList, Master, Task};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};
use command_line::print;
use wire::v1::ContainerId;

use crate::container_io::attach::Outcome;
use crate::container_io::{ContainerClient, ContainerEnd};
use find::{find, pick};
use target::Target;

const COMMANDS: &[Member] = members![list, logs, exec, attach, cp, top, stop, kill];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List and kill tasks, print their output, and run commands in them", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

pub fn task_argument() -> Arg {
    Arg::new("task")
        .required(true)
        .value_name("TASK")
        .help("Name of the task or of the project's service, or path of its app such as shop/web; or its id, or a prefix of the id")
}

pub fn task_of(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("task").map_or("", String::as_str)
}

/// A task that has not terminated.
pub struct RunningTask {
    pub id: String,
    pub description: Task,
    pub container: ContainerId,
    pub agent: AgentClient,
}

/// The error for a task that has terminated, with its message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Ended(pub String);

/// Finds the one task that `target` names. Fails if it has terminated or has no container yet.
pub async fn find_running(master: &Master, target: &str) -> anyhow::Result<RunningTask> {
    let (task, agent) = find_active(master, target).await?;
    let container = task.container_id().map(str::to_owned);
    RunningTask::new(task, container, agent)
}

/// Like [`find_running`], but picks one of several instances of an app, and says which.
pub async fn pick_running(master: &Master, target: &str) -> anyhow::Result<RunningTask> {
    let tasks = master.tasks().await?;
    let target = Target::resolve(master, &tasks, target).await?;
    if target.is_idle_service(&tasks) {
        let name = target.name;
        bail!("the service {name} is not running; `tepui compose run {name} COMMAND` uses a new container");
    }

    let (task, is_choice) = pick(&tasks, target.text(&tasks))?;
    let running = RunningTask::of(master, task).await?;
    if is_choice {
        print::note(format_args!("tepui: using {}", print::visible(&running.name())));
    }
    Ok(running)
}

/// Finds a task that runs or is being launched. Until it runs, only its agent knows the container.
pub(crate) async fn find_launched(master: &Master, target: &str) -> anyhow::Result<RunningTask> {
    let (task, agent) = find_active(master, target).await?;
    let container = match task.container_id() {
        Some(container) => Some(container.to_owned()),
        None => container_at(&agent.get("/state").await?, &task).map(str::to_owned),
    };
    RunningTask::new(task, container, agent)
}

/// Finds a task that has not terminated, and its agent.
async fn find_active(master: &Master, target: &str) -> anyhow::Result<(Task, AgentClient)> {
    let tasks = master.tasks().await?;
    let task = find(&tasks, Target::resolve(master, &tasks, target).await?.text(&tasks))?;
    Ok((task.clone(), agent_of_active(master, task).await?))
}

async fn agent_of_active(master: &Master, task: &Task) -> anyhow::Result<AgentClient> {
    if task.is_terminal() {
        bail!(Ended(format!("task {} has ended: {}", task.id, task.state)));
    }
    Ok(master.agent(&task.slave_id).await?)
}

impl RunningTask {
    /// Fails if the task has terminated or has no container yet.
    pub(crate) async fn of(master: &Master, task: &Task) -> anyhow::Result<RunningTask> {
        let agent = agent_of_active(master, task).await?;
        RunningTask::new(task.clone(), task.container_id().map(str::to_owned), agent)
    }

    fn new(description: Task, container: Option<String>, agent: AgentClient) -> anyhow::Result<RunningTask> {
        let id = description.id.clone();
        let value = container.ok_or_else(|| anyhow!("task {id} has no container yet"))?;
        Ok(RunningTask { id, description, container: ContainerId { value, parent: None }, agent })
    }

    /// Its name in `tepui ps`, or its id.
    pub fn name(&self) -> String {
        names::fixed_name(&self.description).unwrap_or_else(|| self.id.clone())
    }

    pub fn containers(&self) -> ContainerClient {
        ContainerClient::new(self.agent.clone())
    }

    /// A new random id for a container nested in the task's.
    pub(crate) fn nested_id(&self) -> anyhow::Result<ContainerId> {
        let mut random = [0; 8];
        getrandom::fill(&mut random).map_err(|error| anyhow!("no random bytes: {error}"))?;
        let value = format!("tepui-{:016x}", u64::from_le_bytes(random));
        Ok(ContainerId { value, parent: Some(Box::new(self.container.clone())) })
    }
}

/// The exit code of a command that was attached to a container of a task, and exits with its code.
async fn exit_code(
    outcome: Outcome,
    end: JoinHandle<anyhow::Result<ContainerEnd>>,
    task: &str,
) -> anyhow::Result<ExitCode> {
    Ok(match outcome {
        Outcome::Detached => ExitCode::SUCCESS,
        Outcome::Interrupted(code) => ExitCode::from(code),
        Outcome::Ended => match end.await?? {
            ContainerEnd::Code(code) => ExitCode::from(code),
            ContainerEnd::Unknown => {
                print::note(format_args!("tepui: task {task} has ended"));
                // The exit code after SIGKILL.
                ExitCode::from(137)
            }
        },
    })
}

/// The id of a task's container in the agent's `/state`. A task with a command has an executor of the same id.
fn container_at<'a>(agent: &'a FrameworkList, task: &Task) -> Option<&'a str> {
    let framework = agent.frameworks.iter().find(|framework| framework.id == task.framework_id)?;
    let executor = framework.executors.iter().find(|executor| executor.id == task.id)?;
    Some(executor.container.as_str()).filter(|id| !id.is_empty())
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn container_is_resolved_before_it_is_running() {
        let agent = json!({"frameworks": [
            {"id": "F1", "executors": [{"id": "web", "container": "c1"}]},
            {"id": "F2", "executors": [{"id": "db", "container": "c2"}, {"id": "web", "container": "c3"}]},
        ]});
        let task = |framework: &str, id: &str| view::<Task>(&json!({"framework_id": framework, "id": id}));
        assert_eq!(container_at(&view(&agent), &task("F2", "web")), Some("c3"));
        assert_eq!(container_at(&view(&agent), &task("F1", "db")), None);
    }
}
