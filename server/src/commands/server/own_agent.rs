//! The agent of `tepui server --agent`. The master can shut it down, but the rest of the server runs on.

use std::convert::Infallible;
use std::time::Duration;

use cluster::{Layout, Membership};
use command_line::invocation::CommandError;
use model::error_chain;

use crate::commands::removal::stop_tasks;
use crate::process::{AgentPart, Config, Running};

/// Pause between the starts of an agent whose machine is down for maintenance.
const MAINTENANCE_PAUSE: Duration = Duration::from_secs(15);

/// Runs until a component fails. An agent that the master has shut down starts again, if it may.
pub(super) async fn supervise(
    data_plane: &mut Running,
    part: Option<AgentPart>,
    membership: &Membership,
) -> Result<Infallible, CommandError> {
    loop {
        wait_for_shutdown(data_plane, &membership.layout).await?;
        let is_gone = data_plane.agents.pop().is_some_and(|agent| agent.is_gone());
        let Some(part) = &part else { continue };

        Box::pin(stop_tasks(part.config.clone(), Some(membership))).await;
        if let Err(error) = Box::pin(restart(data_plane, part, &membership.layout, is_gone)).await {
            tracing::warn!("this server runs on without its agent: {error:#}");
        }
    }
}

/// Waits until the master shuts the agent down, and records its registration meanwhile.
async fn wait_for_shutdown(data_plane: &mut Running, layout: &Layout) -> Result<(), CommandError> {
    if let Some(mut registered) = data_plane.agents.first().map(agent::Running::registered) {
        tokio::select! {
            biased;
            true = async { registered.wait_for(|is_registered| *is_registered).await.is_ok() } => {}
            ended = data_plane.ended() => return ended,
        }
        if let Err(error) = cluster::record_agent_registration(layout) {
            tracing::warn!("failed to record the agent's registration: {}", error_chain(&error));
        }
    }
    data_plane.ended().await
}

async fn restart(
    data_plane: &mut Running,
    part: &AgentPart,
    layout: &Layout,
    is_gone: bool,
) -> anyhow::Result<()> {
    if is_gone {
        anyhow::ensure!(
            cluster::may_agent_return(layout),
            "it was removed; to add it again with its volumes, give --join with a new token from `tepui token create \
             server`"
        );
        cluster::forget_agent_id(&part.config.work_dir)?;
        tracing::info!("this server has a new token, so it returns as a new agent with the same volumes");
    } else {
        tokio::time::sleep(MAINTENANCE_PAUSE).await;
    }

    let config = Box::new(Config { agent: Some(part.clone()), ..Config::default() });
    Ok(data_plane.start(config).await?)
}
