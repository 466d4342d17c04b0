//! Places returning apps on the old cluster, which may have lost agents since their move.

use anyhow::Context as _;
use client::room::Room;
use client::room::demand::has_persistent_volumes;
use client::{Agent, AgentList, RoleQuotas};
use command_line::print::visible;

use super::super::inspect::set_count;
use super::super::old::{OldCluster, Server, Source};
use super::super::placement;
use super::Entry;

api::responses! {
    /// `/v2/info`.
    struct Info { marathon_config: MarathonConfig }
    struct MarathonConfig { mesos_leader_ui_url: String, mesos_role: Option<String> }
}

pub(super) async fn place(old: &OldCluster, mut entries: Vec<&mut Entry>) -> anyhow::Result<()> {
    entries.retain(|entry| entry.record().is_some_and(|record| record.instances > 0));
    let Some(marathon) = old.marathon.as_ref().and_then(Source::server) else { return Ok(()) };
    let Some(first) = entries.first_mut() else { return Ok(()) };

    let config = marathon.get::<Info>("/v2/info").await?.marathon_config;
    let agents = if let Some(master) = old.master.as_ref().and_then(Source::server) {
        fetch_agents(master).await.context("--old_master")?
    } else {
        // The user's credentials are not for a server that Marathon names.
        let named =
            async { fetch_agents(&Server::new(&config.mesos_leader_ui_url, None, "--old_master")?).await };
        match named.await {
            Ok(agents) => agents,
            Err(error) => {
                let text =
                    format!("the room on the old cluster is not checked without --old_master: {error:#}");
                first.verdict.notes.push(visible(&text));
                return Ok(());
            }
        }
    };

    let mut room = Room::new(&agents, &RoleQuotas::default());
    for entry in entries {
        let Some(record) = entry.record() else { continue };
        let verdict = &mut entry.verdict;
        if entry.is_deploying {
            verdict.block("a deployment on the old cluster is changing it".to_owned());
        }

        // Resident instances have kept their reservations.
        if has_persistent_volumes(&entry.old) {
            for set in
                record.volumes.iter().filter(|set| agents.iter().all(|agent| agent.hostname != set.host))
            {
                verdict.block(format!(
                    "its volumes are on {}, which has no active agent of the old cluster",
                    set.host
                ));
            }
            continue;
        }

        set_count(&mut verdict.definition, record.instances);
        if let Some(role) = &config.mesos_role {
            verdict.role.clone_from(role);
        }
        match placement::candidates(&entry.old, &agents) {
            Ok(candidates) => verdict.agents = candidates.iter().map(|agent| agent.id.clone()).collect(),
            Err(_) if agents.is_empty() => verdict.block("the old cluster has no active agent".to_owned()),
            Err(why) => verdict.block(why),
        }
        verdict.place(&mut room);
    }
    Ok(())
}

async fn fetch_agents(master: &Server) -> anyhow::Result<Vec<Agent>> {
    let list: AgentList = master.get("/master/slaves").await?;
    Ok(list.slaves.into_iter().filter(|agent| agent.active && !agent.deactivated).collect())
}
