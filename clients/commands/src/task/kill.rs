//! `tepui task kill`: sends a signal to tasks.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use api::InstanceId;
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::{Marathon, Master, Optional as _, app_path, call_request};
use command_line::connection::{self, Connection, with_master};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::CommandResult;
use command_line::print;
use http::{Method, StatusCode};
use model::flags::{BadFlag, invalid_flag};
use model::services::STACK_LABEL;
use serde_json::json;
use stack::progress::warn_if_unknown;
use wire::v1::agent::{Call, call};

use super::{Ended, RunningTask, find_launched, task_argument};

model::flags! {
    pub struct KillFlags {
        master: connection::MasterFlag,
        marathon: connection::MarathonFlag,
        json: connection::JsonFlag,
        /// TERM (15): SIGTERM, and SIGKILL after the grace period. KILL (9): SIGKILL at once. Others, such as HUP, go
        /// to the main process.
        signal: String = "TERM",
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<KillFlags>();
/// The signals that stop a task, with their numbers on Linux.
pub(crate) const FATAL_SIGNALS: [u32; 2] = [SIGKILL, 15];
pub(crate) const SIGKILL: u32 = 9;
const SIGSTOP: i32 = 19;
/// Timeout for looking up the task's app. It is short, since a kill must work without Marathon.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn describe(command: Command) -> Command {
    let nine = Arg::new("nine").short('9').action(ArgAction::SetTrue).conflicts_with("signal");
    command
        .about("Kill tasks")
        .mut_arg("signal", |signal| signal.short('s'))
        .arg(nine.help("The same as --signal=KILL."))
        .arg(task_argument().num_args(1..))
}

/// Parses the name or number of a signal that can be sent to a task.
pub(crate) fn signal(text: &str) -> Result<u32, BadFlag> {
    match model::docker::signal(text.trim()) {
        None => {
            Err(invalid_flag("signal", text, "expected a signal's name such as HUP, or its number up to 63"))
        }
        Some(SIGSTOP) => {
            Err(invalid_flag("signal", text, "the container's init can't forward STOP; try TSTP"))
        }
        Some(number) => Ok(number.unsigned_abs()),
    }
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let kill_flags: KillFlags = flags.typed();
    let text = if matches.get_flag("nine") { "KILL" } else { kill_flags.signal.text() };
    let (signal, as_json) = (signal(text)?, flags.json()?);
    let targets = all_values(matches, "task");
    let marathon = Connection::new(flags).marathon().ok();
    let has_failed = with_master(flags, async |master| {
        let mut has_failed = false;
        for task in &targets {
            match Box::pin(kill(&master, marathon.as_ref(), task, signal, as_json)).await {
                // If a task has just exited, the others are killed all the same.
                Err(error) if targets.len() > 1 && !print::is_closed_pipe(&error) => {
                    print::note(format_args!("tepui: {error:#}"));
                    has_failed = true;
                }
                killed => killed?,
            }
        }
        Ok(has_failed)
    })?;
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

async fn kill(
    master: &Master,
    marathon: Option<&Marathon>,
    target: &str,
    signal: u32,
    as_json: bool,
) -> anyhow::Result<()> {
    let task = find_launched(master, target).await?;
    if let Some(marathon) = marathon
        && FATAL_SIGNALS.contains(&signal)
    {
        follow_moved_tag(marathon, task.id.as_str()).await;
    }
    send_signal(&task, signal).await?;
    let id = &task.id;
    let text = format!("signal {signal} sent to task {id}");
    Ok(print::result(as_json, &json!({"id": id, "signal": signal}), &text)?)
}

/// Sends an empty update of an app with `forcePullImage`, so that Marathon resolves its tag and the replacement gets the
/// current image; the kill alone looks like a crash. Best effort: `None` means that nothing could be checked or sent.
async fn follow_moved_tag(marathon: &Marathon, task: &str) -> Option<()> {
    const SUBJECT: &str = "newer images of its app";
    let id = InstanceId::of_task(task)?.app;
    let app = warn_if_unknown(SUBJECT, tokio::time::timeout(LOOKUP_TIMEOUT, marathon.find_app(&id)).await)?;
    let app = warn_if_unknown(SUBJECT, app.if_running()).flatten()??;
    let is_forced = app.json["container"]["docker"]["forcePullImage"] == true;
    if is_forced
        && !app.labels.contains_key(STACK_LABEL)
        && app.tasks.iter().any(|instance| instance.id == task)
    {
        let path = format!("{}?force=true", app_path(&id));
        warn_if_unknown(SUBJECT, marathon.send(Method::PATCH, &path, Some(&json!({}))).await)?;
    }
    Some(())
}

/// Sends a signal through the task's agent, because the master has no call that kills one task of another framework.
pub(crate) async fn send_signal(task: &RunningTask, signal: u32) -> anyhow::Result<()> {
    let (agent, container) = (&task.agent, &task.container.value);
    let kill =
        call::KillContainer { container_id: task.container.clone(), signal: Some(i32::try_from(signal)?) };
    let call = Call {
        r#type: Some(call::Type::KillContainer.into()),
        kill_container: Some(kill),
        ..Call::default()
    };
    let reply = agent.send(&call_request("/api/v1", &call)).await?;
    match reply.status {
        status if status.is_success() => Ok(()),
        StatusCode::NOT_FOUND => {
            bail!(Ended(format!("agent {agent} has no container {container}: the task has just ended")))
        }
        status => bail!("agent {agent} did not kill container {container}: {status} {}", reply.message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_parsed_by_name_or_number() {
        for (text, number) in [
            ("KILL", Some(9)),
            ("sigkill", Some(9)),
            ("9", Some(9)),
            ("TERM", Some(15)),
            ("HUP", Some(1)),
            ("STOP", None),
            ("0", None),
            ("HOP", None),
        ] {
            assert_eq!(signal(text).ok(), number, "{text}");
        }
    }
}
