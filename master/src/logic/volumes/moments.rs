//! Plans which volumes a backup takes: the *moment* of their stack, as one set for each host.
//!
//! Sets are frozen one after the other, dependencies first, so that each row of a database has its file. A set consists of
//! groups, the volumes that workloads tie together. Those get a pause each if a common one fails.

use std::collections::{BTreeMap, BTreeSet};

use model::stacks::StackRecord;
use model::volumes::backups::Schedule;
use model::volumes::transfers::{Member, StackMoment};
use model::volumes::{Origin, VolumeRecord};

use super::VolumeTable;
use super::sources::BackupSource;
use crate::logic::StackTable;

/// How long a scheduled backup waits for a command that changes its stack, in seconds.
const LEASE_WAIT: u64 = 600;

/// What asks for a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Occasion {
    Schedule,
    /// A user names one volume.
    Volume,
    /// A user names its stack.
    Stack,
}

/// The volumes that an agent copies in one pause.
#[derive(Clone, Debug)]
pub struct BackupSet {
    pub agent: String,
    pub groups: Vec<Vec<Member>>,
}

impl BackupSet {
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.groups.iter().flatten()
    }
}

/// A backup that is to be planned.
pub struct MomentRequest<'a> {
    /// The volume that is due, or was named.
    pub first: &'a BackupSource,
    pub sources: &'a [BackupSource],
    pub stacks: &'a StackTable,
    pub occasion: Occasion,
    /// The id of the moment.
    pub id: String,
    /// In seconds since the epoch.
    pub now: u64,
}

fn members_of(group: &[&BackupSource]) -> Vec<Member> {
    group.iter().map(|source| source.member.clone()).collect()
}

impl MomentRequest<'_> {
    fn stack(&self) -> Option<&StackRecord> {
        if !self.first.is_sole_copy {
            return None;
        }
        self.stacks
            .values()
            .find(|stack| stack.has_volume(&self.first.member.volume.name))
            .map(|stack| &**stack)
    }
}

impl VolumeTable {
    /// The sets in their order; none if a scheduled backup has to wait.
    pub fn plan_moment(&self, request: &MomentRequest<'_>) -> Vec<BackupSet> {
        let MomentRequest { first, sources, occasion, .. } = *request;
        let Some(stack) = request.stack() else {
            return vec![BackupSet {
                agent: first.agent.clone(),
                groups: vec![members_of(&first.tied_sources(sources))],
            }];
        };

        let mut groups = self.find_groups(request, stack);
        if occasion == Occasion::Schedule && self.must_wait(request, stack, &groups) {
            return Vec::new();
        }
        let moment = StackMoment {
            stack: stack.name.clone(),
            id: request.id.clone(),
            size: self.count_volumes(request, stack, &groups),
        };

        // The retries of one volume would use up the retention of the others.
        if occasion == Occasion::Schedule && self.has_failed(first) {
            groups.retain(|group| {
                group
                    .iter()
                    .any(|source| self.due_time(source, request.now).is_some_and(|due| due <= request.now))
            });
        }

        let mut sets: Vec<BackupSet> = Vec::new();
        let mut joint_sets: Vec<usize> = Vec::new();
        for group in groups {
            let agent = &group[0].agent;
            let mut members = members_of(&group);
            for member in members.iter_mut().filter(|member| stack.has_volume(&member.volume.name)) {
                member.moment = Some(moment.clone());
            }

            let may_join = group.iter().all(|source| self.may_share_pause(request, source));
            if may_join && let Some(index) = joint_sets.iter().find(|index| sets[**index].agent == *agent) {
                sets[*index].groups.push(members);
                continue;
            }
            if may_join {
                joint_sets.push(sets.len());
            }
            sets.push(BackupSet { agent: agent.clone(), groups: vec![members] });
        }

        for set in &mut sets {
            let kept = self.last_moments_beside(stack, set);
            set.groups.iter_mut().flatten().for_each(|member| member.kept_moments.clone_from(&kept));
        }
        sets
    }

    /// The moment of the last backup of each volume that a stack has outside a set.
    fn last_moments_beside(&self, stack: &StackRecord, set: &BackupSet) -> Vec<String> {
        let is_beside =
            |path: &str| stack.has_volume(path) && set.members().all(|member| member.volume.name != path);
        let mut statuses = Vec::from_iter(self.statuses().filter(|status| is_beside(&status.volume.name)));
        statuses.sort_by_key(|status| status.history.succeeded);

        let newest: BTreeMap<_, _> =
            statuses.iter().map(|status| (&status.volume, &status.history.moment)).collect();
        newest.into_values().flatten().cloned().collect()
    }

    /// Whether a volume of the stack with this schedule belongs to the moment.
    fn is_in_moment(&self, request: &MomentRequest<'_>, path: &str, schedule: Option<Schedule>) -> bool {
        let first = &request.first.member;
        if request.occasion == Occasion::Stack {
            return !self.needs_no_backups_at(path);
        }
        path == first.volume.name
            || first.schedule.zip(schedule).is_some_and(|(timing, other)| timing.has_timing_of(&other))
    }

    /// The groups with a volume of the moment, dependencies first.
    fn find_groups<'a>(
        &self,
        request: &MomentRequest<'a>,
        stack: &StackRecord,
    ) -> Vec<Vec<&'a BackupSource>> {
        let repository = request.first.member.volume.repository();
        let is_wanted = |source: &&BackupSource| {
            let Member { volume, schedule, .. } = &source.member;
            source.is_sole_copy
                && stack.has_volume(&volume.name)
                && volume.repository() == repository
                && self.is_in_moment(request, &volume.name, *schedule)
        };
        let order = &stack.settings.volume_order;
        let mut wanted: Vec<&BackupSource> = request.sources.iter().filter(is_wanted).collect();
        wanted.sort_by_cached_key(|source| {
            order.iter().position(|path| *path == source.member.volume.name).unwrap_or(order.len())
        });

        let mut groups: Vec<Vec<&BackupSource>> = Vec::new();
        for source in wanted {
            if !groups.iter().flatten().any(|other| std::ptr::eq(*other, source)) {
                let candidates = request
                    .sources
                    .iter()
                    .filter(|other| other.member.schedule.is_some() || is_wanted(other));
                groups.push(source.tied_among(candidates));
            }
        }
        groups
    }

    /// The size of the moment, with the volumes that can't be backed up now.
    fn count_volumes(
        &self,
        request: &MomentRequest<'_>,
        stack: &StackRecord,
        groups: &[Vec<&BackupSource>],
    ) -> usize {
        let repository = request.first.member.volume.repository();
        let is_expected = |record: &&VolumeRecord| {
            let volume = model::volumes::transfers::VolumeRef {
                role: record.role().to_owned(),
                name: record.path.clone(),
            };
            stack.has_volume(&record.path)
                && record.origin != Origin::PerHost
                && !record.workloads.is_empty()
                && volume.repository() == repository
                && self.is_in_moment(
                    request,
                    &record.path,
                    self.schedule_of(&volume).map(|(schedule, _)| schedule),
                )
        };

        let mut paths: BTreeSet<&String> =
            self.map.all().filter(is_expected).map(|record| &record.path).collect();
        paths.extend(
            groups
                .iter()
                .flatten()
                .map(|source| &source.member.volume.name)
                .filter(|path| stack.has_volume(path)),
        );
        paths.len()
    }

    /// During a deploy the release is unknown, and during a restore the volumes may be of two moments.
    fn must_wait(
        &self,
        request: &MomentRequest<'_>,
        stack: &StackRecord,
        groups: &[Vec<&BackupSource>],
    ) -> bool {
        let now = request.now;
        let is_idle = groups.iter().flatten().all(|source| !source.is_in_use);
        let due = self.due_time(request.first, now).unwrap_or_default();
        let is_leased = stack.lease.as_ref().is_some_and(|lease| {
            // A row of deploys must not hold it back for ever.
            let since = if due == 0 { lease.since } else { due as f64 };
            lease.expires > now as f64 && (now as f64) < since + LEASE_WAIT as f64
        });
        is_leased || (is_idle && stack.unfinished_restore().is_some())
    }

    fn has_failed(&self, source: &BackupSource) -> bool {
        self.history(&source.member).is_some_and(|history| history.failures > 0)
    }

    /// A pause that is likely to fail would stall the other services for nothing.
    fn may_share_pause(&self, request: &MomentRequest<'_>, source: &BackupSource) -> bool {
        let own_pause = self.history(&source.member).and_then(|history| history.own_pause.as_ref());
        request.occasion != Occasion::Schedule
            || !(self.has_failed(source) || own_pause.is_some_and(|pause| request.now < pause.until))
    }
}

#[cfg(test)]
mod tests {
    use model::stacks::{Lease, StackSettings};
    use model::volumes::backups::{BackupStatus, History, OwnPause};
    use model::volumes::{MapContext, Presence, VolumeMap};

    use super::*;
    use crate::logic::BackupEntry;

    const NOW: u64 = 1_000_000;
    const HOURLY: Schedule = Schedule {
        every_secs: 3600,
        keep: 24,
        keep_daily: 0,
        max_pause: std::time::Duration::from_secs(10),
        is_from_stack: false,
    };

    /// The database's volume `/shop/zdb`, then `/shop/uploads`, each with a workload of its own, and a daily `/shop/media`.
    struct Shop {
        table: VolumeTable,
        stack: StackRecord,
    }

    impl Shop {
        fn new(agents: [&str; 3], uploads: Presence) -> Shop {
            let paths = ["/shop/zdb", "/shop/uploads", "/shop/media"].map(str::to_owned);
            let records = paths.iter().zip(agents).map(|(path, agent)| VolumeRecord {
                path: path.clone(),
                agent_id: agent.to_owned(),
                workloads: [format!("{path}-user")].into(),
                state: if path == "/shop/uploads" { uploads } else { Presence::Present },
                containers: 1,
                ..VolumeRecord::default()
            });
            let map = VolumeMap::of(records.collect::<Vec<_>>(), MapContext::default());
            let settings = StackSettings {
                volumes: paths.clone().into(),
                volume_order: paths.into(),
                ..StackSettings::default()
            };
            let stack = StackRecord { name: "shop".to_owned(), settings, ..StackRecord::default() };

            let mut shop = Shop { table: VolumeTable { map, ..VolumeTable::default() }, stack };
            for (path, schedule) in [("/", HOURLY), ("/shop/media", Schedule::default())] {
                shop.put(BackupEntry::Schedule { path: path.to_owned(), schedule, since: 0 });
            }
            shop
        }

        fn put(&mut self, entry: BackupEntry) {
            self.table.backups.insert(entry.key(), entry);
        }

        fn set_history(&mut self, path: &str, history: History) {
            let volume =
                model::volumes::transfers::VolumeRef { role: "shop".to_owned(), name: path.to_owned() };
            self.put(BackupEntry::Status(BackupStatus { volume, copy: String::new(), history }));
        }

        /// Each set as its volumes, and the size of the moment.
        fn plan(&self, path: &str, occasion: Occasion) -> String {
            let sources = self.table.sources(std::iter::empty());
            let first = sources.iter().find(|source| source.member.volume.name == path).unwrap();
            let mut stacks = StackTable::new();
            stacks.insert("shop".to_owned(), self.stack.clone());
            let request = MomentRequest {
                first,
                sources: &sources,
                stacks: &stacks,
                occasion,
                id: "1".to_owned(),
                now: NOW,
            };

            let sets = self.table.plan_moment(&request);
            let names = |set: &BackupSet| {
                Vec::from_iter(set.members().map(|member| &member.volume.name[6..])).join("+")
            };
            let size =
                sets.first().and_then(|set| set.groups[0][0].moment.as_ref()).map_or(0, |moment| moment.size);
            format!("{} of {size}", Vec::from_iter(sets.iter().map(names)).join(", "))
        }
    }

    #[test]
    fn volumes_with_one_schedule_share_a_pause_or_follow_the_database() {
        for occasion in [Occasion::Schedule, Occasion::Volume] {
            let one_host = Shop::new(["a", "a", "a"], Presence::Present);
            assert_eq!(one_host.plan("/shop/uploads", occasion), "zdb+uploads of 2");
            assert_eq!(one_host.plan("/shop/media", occasion), "media of 1");

            let two_hosts = Shop::new(["b", "a", "a"], Presence::Present);
            assert_eq!(two_hosts.plan("/shop/uploads", occasion), "zdb, uploads of 2");
        }
    }

    #[test]
    fn a_whole_stack_has_all_volumes_that_need_backups() {
        let mut shop = Shop::new(["b", "a", "a"], Presence::Present);
        assert_eq!(shop.plan("/shop/media", Occasion::Stack), "zdb, uploads+media of 3");

        shop.put(BackupEntry::Unneeded { path: "/shop/uploads".to_owned() });
        assert_eq!(shop.plan("/shop/media", Occasion::Stack), "zdb, media of 2");
    }

    #[test]
    fn a_moment_without_a_lost_volume_is_incomplete() {
        assert_eq!(
            Shop::new(["a", "b", "a"], Presence::Stranded).plan("/shop/zdb", Occasion::Schedule),
            "zdb of 2"
        );
    }

    #[test]
    fn a_failing_volume_neither_stalls_nor_repeats_the_others() {
        let mut shop = Shop::new(["a", "a", "a"], Presence::Present);
        shop.set_history("/shop/zdb", History { ended: NOW - 60, ..History::default() });
        shop.set_history("/shop/uploads", History { ended: NOW - 60, failures: 1, ..History::default() });
        assert_eq!(shop.plan("/shop/uploads", Occasion::Schedule), "uploads of 2");
        assert_eq!(shop.plan("/shop/zdb", Occasion::Schedule), "zdb, uploads of 2");

        for (until, expected) in [(NOW + 1, "zdb, uploads of 2"), (NOW, "zdb+uploads of 2")] {
            let own_pause = Some(OwnPause { until, cause: String::new() });
            shop.set_history("/shop/uploads", History { own_pause, ..History::default() });
            assert_eq!(shop.plan("/shop/zdb", Occasion::Schedule), expected);
        }
    }

    #[test]
    fn a_schedule_waits_ten_minutes_for_a_deploy() {
        let mut shop = Shop::new(["a", "a", "a"], Presence::Present);
        shop.stack.lease = Some(Lease { since: NOW as f64, expires: NOW as f64 + 20.0, ..Lease::default() });

        for (overdue, expected) in [(599, " of 0"), (600, "zdb+uploads of 2")] {
            shop.set_history("/shop/zdb", History { ended: NOW - 3600 - overdue, ..History::default() });
            assert_eq!(shop.plan("/shop/zdb", Occasion::Schedule), expected);
            assert_eq!(shop.plan("/shop/zdb", Occasion::Volume), "zdb+uploads of 2");
        }
    }
}
