//! The copies of volumes that can be backed up, and which of them are frozen together.

use std::collections::BTreeSet;

use model::volumes::transfers::{Member, VolumeRef};
use model::volumes::{Origin, Presence, VolumeRecord};

use super::VolumeTable;
use crate::logic::tables::Agent;

/// Maximum number of a persistent volume's former names that its retention covers.
const MAX_FORMER_NAMES: usize = 20;

/// A copy of a volume that can be backed up.
#[derive(Clone, Debug)]
pub struct BackupSource {
    pub agent: String,
    pub member: Member,
    /// When its schedule was set.
    pub(super) scheduled: u64,
    pub(super) is_in_use: bool,
    /// Whether it is the one copy of a named volume that workloads use.
    pub(super) is_sole_copy: bool,
    /// Volumes that share one of these are copied together.
    pub(super) users: BTreeSet<String>,
}

impl BackupSource {
    /// This volume, and the scheduled ones that workloads tie to it, also by way of each other. So each of them starts the
    /// same group, and no later one has only some of a workload's volumes.
    pub(super) fn tied_sources<'a>(&'a self, sources: &'a [BackupSource]) -> Vec<&'a BackupSource> {
        self.tied_among(sources.iter().filter(|other| other.member.schedule.is_some()))
    }

    /// This volume, and those of the `candidates` that workloads tie to it.
    pub(super) fn tied_among<'a>(
        &'a self,
        candidates: impl Iterator<Item = &'a BackupSource>,
    ) -> Vec<&'a BackupSource> {
        let volume = &self.member.volume;
        let may_join = |other: &&BackupSource| {
            other.agent == self.agent
                && other.member.volume != *volume
                && other.member.volume.repository() == volume.repository()
        };
        let mut rest: Vec<&BackupSource> = candidates.filter(may_join).collect();
        let mut users = self.users.clone();
        let mut members = vec![self];
        while let Some(index) = rest.iter().position(|other| !other.users.is_disjoint(&users)) {
            let tied = rest.remove(index);
            users.extend(tied.users.iter().cloned());
            members.push(tied);
        }
        members
    }
}

impl VolumeTable {
    /// The names that one of Marathon's volumes had in the same app. One that was restored from the backup of another app or of a
    /// live instance leaves that its backups.
    fn former_names(&self, volume: &VolumeRef) -> Vec<VolumeRef> {
        let predecessor = |name: &VolumeRef| {
            let former = self.statuses_of(name).find_map(|status| status.history.predecessor.clone())?;
            let is_replaced = self.statuses_of(&former).all(|status| status.history.is_replaced);
            (is_replaced && VolumeRef::app_of(&former.name) == VolumeRef::app_of(&volume.name))
                .then_some(former)
        };
        std::iter::successors(predecessor(volume), predecessor).take(MAX_FORMER_NAMES).collect()
    }

    /// All copies that can be backed up: the present named volumes, and the persistent volumes of these agents.
    /// Reverted ones are left out.
    pub fn sources<'a>(&self, agents: impl Iterator<Item = &'a Agent>) -> Vec<BackupSource> {
        let mut sources = Vec::new();
        for record in self.map.all().filter(|record| record.state == Presence::Present) {
            sources.push(self.named_source(record));
        }
        for agent in agents {
            for resource in agent.total.volumes() {
                sources.push(self.persistent_source(agent, resource));
            }
        }

        sources.retain(|source| {
            source.member.volume.is_valid() && !self.is_reverted(&source.agent, &source.member.volume)
        });
        sources
    }

    fn named_source(&self, record: &VolumeRecord) -> BackupSource {
        let volume = VolumeRef { role: record.role().to_owned(), name: record.path.clone() };
        let users = record.tied_workloads().cloned().collect();
        let mut named = self.new_source(&record.agent_id, volume, &record.id, users);
        named.is_in_use = record.containers > 0;
        named.member.reverts =
            self.history(&named.member).map(|history| history.reverts.clone()).unwrap_or_default();

        // The backups of an unused clone would pass for those of its original.
        let is_original = |other: &VolumeRecord| other.id == record.id && !other.workloads.is_empty();
        if record.workloads.is_empty() && self.map.copies(&record.path).iter().any(is_original) {
            named.member.schedule = None;
        }

        // A copy that came back from the trash beside the current one doesn't continue their common history.
        let is_side_copy = record.workloads.is_empty()
            && self.map.copies(&record.path).iter().any(|other| !other.workloads.is_empty());
        named.is_sole_copy = !is_side_copy && record.origin != Origin::PerHost;
        if !is_side_copy {
            named.member.replaces.clone_from(&record.replaces);
        }
        named
    }

    fn persistent_source(&self, agent: &Agent, resource: &model::Resource) -> BackupSource {
        let name = resource.volume_id().unwrap_or_default().to_owned();
        let volume = VolumeRef { role: resource.reserved_for().to_string(), name };
        let users = volume.instance().map(|(app, _)| app).into_iter().collect();
        let mut persistent = self.new_source(agent.facts.id.as_str(), volume, agent.facts.id.as_str(), users);

        let mut used = agent.used.values().flat_map(model::Resources::volumes);
        persistent.member.is_idle = !used.any(|candidate| candidate.volume_id() == resource.volume_id());
        persistent.is_in_use = !persistent.member.is_idle;
        persistent.member.former_names = self.former_names(&persistent.member.volume);

        let names = persistent.member.former_names.iter().chain([&persistent.member.volume]);
        let statuses = names.flat_map(|name| self.statuses_of(name));
        persistent.member.reverts = statuses.flat_map(|status| status.history.reverts.clone()).collect();
        persistent
    }

    /// A source with its volume's schedule, not yet marked as in use.
    fn new_source(
        &self,
        agent: &str,
        volume: VolumeRef,
        copy: &str,
        users: BTreeSet<String>,
    ) -> BackupSource {
        let (schedule, since) = self.schedule_of(&volume).unzip();
        let member = Member { volume, copy: copy.to_owned(), schedule, ..Member::default() };
        let scheduled = since.unwrap_or_default();
        BackupSource {
            agent: agent.to_owned(),
            member,
            scheduled,
            users,
            is_in_use: false,
            is_sole_copy: false,
        }
    }
}
