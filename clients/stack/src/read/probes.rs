//! Answers the planner's [`Probe`]s.

use std::collections::{BTreeMap, BTreeSet};

use api::admission::{Needs, Refusal};
use api::secret_users::SecretUsers;
use client::{Agent, ClaimList, Marathon, Master, Permissions, Vips, escape};
use model::services::{MAX_CHECKED_PORTS, PortReport};
use model::stacks::HostPath;
use routing::default_route::IngressInfo;

use super::agents::{self, ask_each};
use super::feed::Feed;
use super::secret_users::{self, Scheduler};
use super::{capacity, in_place, trashed};
use crate::Clients;
use crate::logic::network::default_route::owner_of;
use crate::logic::planner::facts::Facts;
use crate::logic::planner::probes::{Addresses, ByAgent, ClaimRights, PortReports, Probe};
use crate::logic::volumes::records::Records;
use crate::progress::warn_if_unknown;

/// Adds the answer to the facts.
pub async fn answer(clients: &Clients, facts: &mut Facts, probe: Probe) -> anyhow::Result<()> {
    let Clients { master, marathon, .. } = clients;
    match probe {
        Probe::Ports(names) => {
            let reports = ports(master, facts, &names).await;
            facts.probes.ports.insert(names, reports);
        }
        Probe::HostPaths(paths) => {
            let found = host_paths(master, facts, &paths).await;
            facts.probes.host_paths.insert(paths, found);
        }
        Probe::LocalAgents => facts.probes.local_agents = Some(in_place::local_agents(master, facts).await?),
        Probe::DockerWriters(paths) => {
            let writers = super::docker_mounts::find_writers(&paths);
            facts.probes.docker_writers.insert(paths, writers);
        }
        Probe::CopiesWithData(paths) => {
            let found = in_place::copies_with_data(master, facts, &paths).await?;
            facts.probes.copies_with_data.insert(paths, found);
        }
        Probe::Admission(needs) => {
            let refusals = admission(master, facts, &needs).await;
            facts.probes.admission.insert(needs, refusals);
        }
        Probe::Ingress => facts.probes.ingress = Some(ingress(marathon, &facts.name).await?),
        Probe::ClaimRights => facts.probes.claim_rights = Some(claim_rights(master, facts).await?),
        Probe::Addresses => facts.probes.addresses = Some(addresses(master, facts).await?),
        Probe::Apps => facts.probes.apps = Some(Feed::new(marathon, &facts.name).next().await?.apps),
        Probe::Capacity(scope) => facts.probes.capacity = Some(capacity::fetch(master, &scope).await?),
        Probe::Volumes => {
            // Only notes depend on these records, and they claim nothing about untracked ones.
            let records = warn_if_unknown("the existing and deleted volumes", Records::fetch(master).await);
            facts.probes.volumes = Some(records.unwrap_or_default());
        }
        Probe::Agents => {
            let records = facts.probes.volumes.as_ref().unwrap_or(&facts.records);
            let states = warn_if_unknown("the agents", Box::pin(agents::fetch(master, records)).await);
            facts.probes.agents = Some(states.unwrap_or_default());
        }
        Probe::Trash(paths) => {
            let records = facts.probes.volumes.as_ref().unwrap_or(&facts.records);
            let copies = trashed::find_last(master, &records.list, &paths).await;
            facts.probes.trash.insert(paths, copies);
        }
        Probe::SecretUsers => facts.probes.secret_users = Some(secret_users(clients).await),
    }
    Ok(())
}

async fn ports(master: &Master, facts: &Facts, names: &ByAgent<Vec<String>>) -> PortReports {
    let agents = facts.agents.iter().filter(|state| names.contains_key(&state.agent.id));
    let answers = ask_each(master, agents, "ports and firewall rules", |agent, client| async move {
        let mut reports = Vec::new();
        for batch in names[&agent.id].chunks(MAX_CHECKED_PORTS) {
            let report: PortReport =
                client.get(&format!("/ports?ports={}", escape(&batch.join(",")))).await?;
            reports.push((agent.hostname.clone(), report));
        }
        Ok(reports)
    });
    answers.await.into_iter().flat_map(|(_, reports)| reports).collect()
}

async fn host_paths(master: &Master, facts: &Facts, paths: &[String]) -> ByAgent<BTreeMap<String, HostPath>> {
    let paths: &BTreeSet<&str> = &paths.iter().map(String::as_str).collect();
    let answers = ask_each(master, &facts.agents, "host paths", |_, client| async move {
        client.locate_paths(&facts.name, paths, "entries").await
    });
    by_id(answers.await)
}

async fn admission(master: &Master, facts: &Facts, needs: &[Needs]) -> ByAgent<Vec<Vec<Refusal>>> {
    let states = facts.probes.agents.as_ref().unwrap_or(&facts.agents);
    let answers =
        ask_each(
            master,
            states,
            "allowed privileges",
            |_, client| async move { client.admission(needs).await },
        );
    by_id(answers.await)
}

fn by_id<T>(answers: Vec<(&Agent, T)>) -> ByAgent<T> {
    answers.into_iter().map(|(agent, answer)| (agent.id.clone(), answer)).collect()
}

async fn ingress(marathon: &Marathon, stack: &str) -> client::Result<IngressInfo> {
    let owner = escape(owner_of(stack).as_str());
    marathon.get(&format!("/overview/addresses?default_route={owner}")).await
}

async fn claim_rights(master: &Master, facts: &Facts) -> client::Result<ClaimRights> {
    let has_teams = facts.probes.ingress.as_ref().is_some_and(|ingress| ingress.has_teams);
    let list = if has_teams { master.get("/claims").await? } else { ClaimList::default() };

    let is_admin = may_edit(master, "/").await?;
    let may_edit_owner = is_admin || may_edit(master, owner_of(&facts.name).as_str()).await?;
    Ok(ClaimRights { list, is_admin, may_edit_owner })
}

async fn may_edit(master: &Master, path: &str) -> client::Result<bool> {
    let answer: Permissions =
        master.get(&format!("/access/may?action=edit_apps&path={}", escape(path))).await?;
    Ok(answer.allowed)
}

pub async fn addresses(master: &Master, facts: &Facts) -> client::Result<Addresses> {
    let vips: Vips = master.get("/virtual_addresses").await?;
    let agents = if facts.has_agents {
        facts.agents.iter().map(|state| state.agent.clone()).collect()
    } else {
        master.agents().await?
    };
    Ok(Addresses { vip_range: vips.range, agents })
}

pub async fn secret_users(clients: &Clients) -> SecretUsers {
    let marathon = Scheduler { name: "marathon", client: Some(&clients.marathon.0), is_optional: false };
    Box::pin(secret_users::fetch(&clients.master, &[marathon])).await
}
