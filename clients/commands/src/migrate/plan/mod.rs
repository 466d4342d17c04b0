//! One plan for the whole selection: where each instance goes, and what stands in the way. It changes nothing.
//!
//! `check` prints it, and `move` and `back` begin only if no entry has an objection. Both clusters keep changing, and the
//! schedulers make the real placement, so a workload is planned again just before it is started or stopped.

mod changes;
mod entry;
mod host_paths;
mod old_room;
mod routes;

use std::collections::BTreeSet;

use anyhow::ensure;
use api::definition::Definition;
use client::room::Demand;
use client::room::demand::has_persistent_volumes;
use client::{Deployment, Master};

use super::apps::Record;
use super::clusters::Clusters;
use super::inspect::{Inspector, Schedulers, Subject, set_count};
use super::mounts::Mounts;
use super::old::Source;
use super::selection::{Inventory, Selection};
use super::standing::{MigrationStage, runs};
use super::{Side, docker_labels, placement};

pub(super) use entry::{Consent, Entry};

pub(super) struct Planner<'a> {
    clusters: &'a Clusters,
    inventory: &'a Inventory,
    to: Side,
    consent: Consent,
    /// The apps that an unfinished move has stopped, such as for a copy of their data. Their room is kept.
    waiting: Vec<Definition>,
}

impl<'a> Planner<'a> {
    pub fn new(clusters: &'a Clusters, inventory: &'a Inventory, to: Side, consent: Consent) -> Planner<'a> {
        Planner { clusters, inventory, to, consent, waiting: Vec::new() }
    }

    /// The entries of the selection: apps and pods in the order in which they move, and then jobs.
    pub async fn plan(&mut self, selection: &Selection) -> anyhow::Result<Vec<Entry>> {
        let workloads = &self.inventory.marathon.workloads;
        let mut existing = self.clusters.fetch_existing(selection).await?;
        for (id, workload) in workloads {
            if let Some(new) = existing.get(id.as_str())
                && MigrationStage::of(&workload.definition, Some(new)) == MigrationStage::OnNeither
            {
                self.waiting.push(new.clone());
            }
        }

        let mut definitions: Vec<Definition> =
            selection.apps.iter().map(|id| workloads[id].definition.clone()).collect();
        if self.to == Side::Old {
            definitions.reverse();
        }
        definitions.extend(selection.families.iter().flatten().filter_map(|name| self.inventory.job(name)));

        let deploying = self.fetch_deploying(selection).await?;
        let cycles = self.inventory.cycles();
        let mut entries = Vec::new();
        for old in definitions {
            let new = existing.remove(old.id());
            let is_deploying = deploying.contains(old.id());
            let is_in_cycle = old.job().is_none() && cycles.contains(&old.path());
            entries.push(Entry { is_deploying, is_in_cycle, ..Entry::new(old, new) });
        }

        if self.to == Side::Old && !self.consent.is_forced {
            require_no_children(existing.values(), selection)?;
        }
        Box::pin(self.complete(&mut entries)).await?;
        Ok(entries)
    }

    /// Prints the findings, and fails if any entry has an objection.
    pub fn approve(&self, entries: &[Entry]) -> anyhow::Result<()> {
        for entry in entries {
            entry.verdict.report();
        }
        let objections: Vec<String> =
            entries.iter().filter_map(|entry| entry.objection(self.to, self.consent)).collect();
        ensure!(objections.is_empty(), "nothing was moved: {}", objections.join("\n  "));
        Ok(())
    }

    /// Plans these workloads again, from their present definitions. Returns the first objection.
    pub async fn recheck(&self, mut entries: Vec<Entry>) -> anyhow::Result<Option<String>> {
        Box::pin(self.complete(&mut entries)).await?;
        for entry in &entries {
            let Some(objection) = entry.objection(self.to, self.consent) else { continue };
            if entry.verdict.is_blocked() {
                let agents: client::AgentList = self.clusters.masters.leader().await?.get("/slaves").await?;
                ensure!(
                    agents.recovered_slaves.is_empty(),
                    "agents have not returned since the master's restart"
                );
                entry.verdict.report();
            }
            return Ok(Some(format!(
                "the plan no longer holds, so it keeps running on {}: {objection}",
                self.to.other().name()
            )));
        }
        Ok(None)
    }

    /// Notes that a workload has moved, so that agents report its room as used.
    pub fn finish(&mut self, id: &str) {
        self.waiting.retain(|definition| definition.id() != id);
    }

    /// Names a route of a started workload that tepui's ingress should serve, and that doesn't answer.
    pub async fn find_silent_route(&self, definition: &Definition) -> anyhow::Result<Option<String>> {
        if self.to == Side::Old || self.consent.ignores_routes {
            return Ok(None);
        }
        Box::pin(routes::find_silent(self.clusters, definition)).await
    }

    /// The ids of the apps and pods that a deployment of the old cluster is changing.
    async fn fetch_deploying(&self, selection: &Selection) -> anyhow::Result<BTreeSet<String>> {
        let server = self.clusters.old.marathon.as_ref().and_then(Source::server);
        let deployments: Vec<Deployment> = match server {
            Some(server) if !selection.apps.is_empty() && !server.names_page() => {
                server.get("/v2/deployments").await?
            }
            _ => Vec::new(),
        };
        Ok(deployments.iter().flat_map(Deployment::affected).map(|id| id.to_string()).collect())
    }

    /// Fills in the findings of the entries.
    async fn complete(&self, entries: &mut [Entry]) -> anyhow::Result<()> {
        let Clusters { old, masters, marathon, chronos } = self.clusters;
        let master = masters.leader().await?;
        let schedulers = Schedulers { marathon: Some(marathon), chronos: Some(chronos) };
        let inspector = Inspector::new(schedulers, master.clone()).await?;
        for entry in entries.iter_mut() {
            if let Some(new) = &entry.new {
                entry.changed_fields = Box::pin(changes::compare(&inspector, &entry.old, new)).await?;
            }
        }
        // A workload that is down, or runs on its target already, needs no room to be found.
        let starting = entries.iter_mut().filter(|entry| entry.is_pending(self.to)).collect();
        match self.to {
            Side::New => Box::pin(self.place_on_tepui(&inspector, &master, starting)).await,
            Side::Old => Box::pin(old_room::place(old, starting)).await,
        }
    }

    async fn place_on_tepui(
        &self,
        inspector: &Inspector<'_>,
        master: &Master,
        entries: Vec<&mut Entry>,
    ) -> anyhow::Result<()> {
        let mut room = inspector.room();
        for definition in &self.waiting {
            let candidates = placement::candidates(definition, &inspector.agents).into_iter().flatten();
            let agents = candidates.map(|agent| agent.id.clone()).collect();
            let count = Record::of(definition).map_or(0, |record| record.instances);
            let demand = Demand::of(definition, "*");
            if room.place(&demand, count, &agents).is_err() {
                room.fill(&demand, count, &agents);
            }
        }

        let verdicts = inspector.inspect(entries.iter().map(|entry| self.subject(entry)).collect()).await?;
        for (entry, verdict) in entries.into_iter().zip(verdicts) {
            entry.verdict = verdict;
            entry.add_old_blockers();
            if has_persistent_volumes(&entry.old)
                && let Some(workload) = self.inventory.marathon.workloads.get(&entry.old.path())
            {
                entry.verdict.add_volumes(&workload.volumes);
            }
            if entry.verdict.count() > 0 && !Mounts::of(&entry.old).named_volumes.is_empty() {
                entry
                    .verdict
                    .differences
                    .push("its named volumes must be imported while it is stopped".to_owned());
            }
            if !self.consent.ignores_routes {
                routes::check(master, self.inventory, &mut entry.verdict).await?;
            }

            let located = host_paths::locate(master, &inspector.agents, &entry.verdict).await;
            host_paths::choose_agents(entry, &located, &room, self.consent);
            if entry.verdict.is_blocked() && !self.consent.is_forced {
                // It won't move, so it must not take the room of others.
                entry.verdict.place(&mut room.clone());
            } else {
                entry.verdict.place(&mut room);
            }
        }
        Ok(())
    }

    /// The definition that would run: the one that tepui has, or else the old one.
    fn subject(&self, entry: &Entry) -> Subject {
        let Some(mut definition) = entry.new.clone() else {
            let mut definition = entry.old.clone();
            docker_labels::add(&mut definition, None);
            return Subject { definition, adds_docker_defaults: self.consent.adds_docker_defaults };
        };
        set_count(&mut definition, entry.old.count().number().unwrap_or(1));
        Subject { definition, adds_docker_defaults: false }
    }
}

/// Fails if one of the jobs that stay on tepui runs after a selected one, and so would never run again.
fn require_no_children<'a>(
    staying: impl Iterator<Item = &'a Definition>,
    selection: &Selection,
) -> anyhow::Result<()> {
    let leaving: BTreeSet<&String> = selection.families.iter().flatten().collect();
    for child in staying.filter(|definition| runs(definition)).filter_map(Definition::job) {
        if let Some(parent) = child.parents.items().iter().find(|parent| leaving.contains(parent)) {
            anyhow::bail!(command_line::print::visible(&format!(
                "nothing was moved: {} runs after {parent} only on tepui; create it on the old cluster, or give --force",
                child.name.as_str()
            )));
        }
    }
    Ok(())
}
