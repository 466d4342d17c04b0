//! Fetches the last line that a failed instance wrote to standard error, which usually names the cause.

use std::time::Duration;

use client::{Failure, Marathon, Registration, Sandbox};

use super::pods::executor_of;

/// Timeout for the agent; then the line is left out.
const AGENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer lines lose their beginning.
const MAX_LINE: u64 = 300;

/// The last line of standard error, from the sandbox of the instance that failed last.
pub async fn last_line(marathon: &Marathon, failure: &Failure) -> Option<String> {
    let read = tokio::time::timeout(AGENT_TIMEOUT, read(marathon, failure));
    let printed = read.await.ok()?.ok()?;
    let line = printed.lines().rev().map(str::trim).find(|line| !line.is_empty())?;
    Some(line.to_owned())
}

/// Reads the last `MAX_LINE` bytes of the failed task's `stderr` file.
async fn read(marathon: &Marathon, failure: &Failure) -> anyhow::Result<String> {
    let Registration { master, framework } = marathon.registration(None).await?;
    let agent = master.agent(&failure.slave_id).await?;
    let sandbox = Sandbox::of_task(agent, &framework, &executor_of(&failure.task_id), &failure.task_id);
    let size = sandbox.size("stderr").await?.unwrap_or_default();
    let end = sandbox.read("stderr", size.saturating_sub(MAX_LINE)).await?;
    Ok(String::from_utf8_lossy(&end.data).into_owned())
}
