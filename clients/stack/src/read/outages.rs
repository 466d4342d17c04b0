//! Reads which agents are down or deactivated, and which instances may still run on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use api::definition::Definition;
use api::{InstanceId, JOB_PREFIX};
use client::text::visible;
use client::{App, Marathon, Master, Optional as _, TaskList, escape};
use model::overview::AgentMoves;
use model::volumes::VolumeList;

use super::agents::list_down;
use crate::logic::health::outages::{Absence, Blocker, Outages};
use crate::progress::{self, warn_if_unknown};

/// How often, and how many times, a silent agent is checked again. It may only be restarting.
const SILENCE_INTERVAL: Duration = Duration::from_secs(3);
const MAX_SILENT_INTERVALS: usize = 3;

/// All absent agents. Empty under Mesos, which doesn't report them.
async fn fetch_all(master: &Master) -> client::Result<Outages> {
    let Some(volumes) = master.get::<VolumeList>("/volumes").await.if_available()? else {
        return Ok(Outages::default());
    };
    Ok(Outages::new(master.get("/slaves").await?, volumes))
}

/// Like [`fetch_all`], but empty after one cheap request if all agents answer, even if some are deactivated.
pub async fn fetch_down(master: &Master) -> client::Result<Outages> {
    if list_down(master).await?.is_empty() {
        return Ok(Outages::default());
    }
    Box::pin(fetch_all(master)).await
}

/// The outages that may explain a wait. Deactivated agents are certain to be among them only `with_closed`.
pub async fn fetch_for_wait(marathon: &Marathon, with_closed: bool) -> client::Result<Outages> {
    let master = Box::pin(marathon.registration(None)).await?.master;
    if with_closed { fetch_all(&master).await } else { fetch_down(&master).await }
}

/// The subjects that `find` reports as blocked by an agent that is down. Silent agents first get a few seconds to return.
pub async fn find_blocked(
    master: &Master,
    find: &dyn Fn(&Outages) -> BTreeMap<String, Blocker>,
) -> client::Result<BTreeMap<String, Blocker>> {
    let mut round = 0;
    loop {
        let mut blocked = find(&Box::pin(fetch_down(master)).await?);
        blocked.retain(|_, blocker| blocker.absence != Absence::Closed);
        let silent = blocked.iter().find(|(_, blocker)| blocker.absence == Absence::Silent);
        match silent {
            Some((subject, blocker)) if round == 0 => {
                progress::note(format_args!("{}: {}; waiting", visible(subject), blocker.cause));
            }
            Some(_) if round < MAX_SILENT_INTERVALS => {}
            _ => return Ok(blocked),
        }

        round += 1;
        tokio::time::sleep(SILENCE_INTERVAL).await;
    }
}

/// Fails if an instance is on an agent that stays silent.
pub async fn require_responsive(master: &Master, apps: &[App]) -> anyhow::Result<()> {
    let find = |outages: &Outages| {
        apps.iter().filter_map(|app| Some((app.id.clone(), outages.find_silent_instance(app)?))).collect()
    };
    let blocked = Box::pin(find_blocked(master, &find)).await?;

    let errors: Vec<String> =
        blocked.iter().map(|(id, blocker)| format!("{}: {blocker}", visible(id))).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// The instances and runs on agents that are down. They may still be running.
#[derive(Default)]
pub struct Unconfirmed {
    outages: Outages,
    /// The ids of those agents, by app id or job name.
    agents: BTreeMap<String, BTreeSet<String>>,
}

impl Unconfirmed {
    pub async fn fetch(marathon: &Marathon, master: &Master) -> client::Result<Unconfirmed> {
        let outages = Box::pin(fetch_down(master)).await?;
        let down: BTreeSet<&String> = outages.down_agents().collect();
        if down.is_empty() {
            return Ok(Unconfirmed::default());
        }

        // A new master doesn't know the tasks of absent agents. Marathon does, and lists even replaced instances here.
        let mut agents: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for &agent in &down {
            let moves = marathon.get::<AgentMoves>(&format!("/v2/agents/{}/moves", escape(agent))).await;
            for instance in moves.if_available()?.unwrap_or_default().instances {
                agents.entry(instance.app).or_default().insert(agent.clone());
            }
        }

        // Only the master knows the runs of jobs, and the instances of deleted apps.
        for task in master.get::<TaskList>(TaskList::LIVE_PATH).await?.tasks {
            let app = InstanceId::of_task(&task.id).map(|instance| instance.app.to_string());
            if let Some(id) = task.name.strip_prefix(JOB_PREFIX).map(str::to_owned).or(app)
                && down.contains(&task.slave_id)
                && !task.is_terminal()
            {
                agents.entry(id).or_default().insert(task.slave_id);
            }
        }

        Ok(Unconfirmed { outages, agents })
    }

    /// The app ids and job names.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.agents.keys().map(String::as_str)
    }

    /// The agents on which an app or a job may still run.
    pub fn holders(&self, id: &str) -> impl Iterator<Item = Blocker> {
        self.agents.get(id).into_iter().flatten().filter_map(|agent| self.outages.find_down(agent))
    }

    /// Says where an app or a job that was stopped or deleted may still run.
    pub fn note(&self, id: &str) {
        for Blocker { host, .. } in self.holders(id) {
            progress::note(format_args!(
                "{}: may still run on {host}, until that agent is back",
                visible(id)
            ));
        }
    }

    /// Fails if a workload that was stopped may still write to its data. Other instances only get a note.
    pub fn check_stop(&self, workload: &Definition) -> anyhow::Result<()> {
        let id = workload.id();
        let mut errors = Vec::new();
        for agent in self.agents.get(id).into_iter().flatten() {
            if let Some(holder) = self.outages.find_down(agent)
                && self.outages.has_data(workload, agent)
            {
                let host = &holder.host;
                errors.push(format!(
                    "{}: may still run on {host}, and write to its data: {holder}",
                    visible(id)
                ));
            }
        }

        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        self.note(id);
        Ok(())
    }
}

/// Says where these deleted apps and jobs may still run. That fails no command, since their data stays.
pub async fn note_deleted(marathon: &Marathon, master: &Master, ids: &[&str]) {
    if ids.is_empty() {
        return;
    }

    let unconfirmed = Box::pin(Unconfirmed::fetch(marathon, master)).await;
    let unconfirmed = warn_if_unknown("the instances on unreachable agents", unconfirmed).unwrap_or_default();
    for id in ids {
        unconfirmed.note(id);
    }
}
