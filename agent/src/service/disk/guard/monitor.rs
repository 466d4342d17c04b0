//! Polls the free space, starts the walks that the ledgers and the teams' limits ask for, and stops workloads.
//!
//! Walks run in parallel and beside the polls, so that a workload with many files doesn't delay the verdict on another.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use background::{JoinSet, run_blocking, spawn_blocking};
use locking::lock;
use model::problems::Problem;
use model::{ContainerId, Instant};
use security::access::{Path, Rule};
use serving::clock;

use super::super::free_space::{file_system, spare_space};
use super::super::usage::{Unit, Usage};
use super::items::{Item, Runs, Scope, all_runs};
use super::team_limit::TeamLimit;
use super::walk::{Size, Walker};
use super::{Disk, DiskGuard, MAX_REPORTED, Space};
use crate::logic::Event;
use crate::logic::disk_guard::{Ledger, Purpose, Reading, Writer};
use crate::service::AgentContext;
use crate::service::volume_dirs::{ROLES, disk_root};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of parallel walks outside teams.
const MAX_WALKS: usize = 16;
/// Time for which status reports a stop that leaves nothing to clean. Its refusal may end at once, or outlive the app.
const NOTICE_TIME: Duration = Duration::from_secs(300);

/// The items that are measured and recorded together, so that a move between them doesn't count as growth.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Team(Path),
    Holder(String),
}

struct Batch {
    items: Vec<Item>,
    listed_at: Instant,
}

struct Walked {
    group: Group,
    limit: Option<TeamLimit>,
    cost: Duration,
}

pub(super) struct Monitor {
    guard: Arc<DiskGuard>,
    context: AgentContext,
    runs: Runs,
    /// Each team's limit, unless its walk has it.
    limits: BTreeMap<Path, TeamLimit>,
    queued: BTreeMap<Group, Batch>,
    busy: BTreeSet<Group>,
    walks: JoinSet<Walked>,
    /// The groups that the oldest unfinished walk of everything still lacks.
    sweep: Option<BTreeSet<Group>>,
    /// The summed time of its walks so far, and that of the last finished sweep.
    walk_time: Duration,
    sweep_cost: Duration,
    /// The containers to stop, with the message. One that is still starting ignores the event, so it is repeated.
    doomed: BTreeMap<ContainerId, (Writer, String)>,
    /// The problems of the stops for a sandbox, with their times.
    notices: BTreeMap<Writer, (Instant, Problem)>,
}

/// The result of polling the disks.
struct Poll {
    at: Instant,
    needs_sweep: bool,
    pause: Duration,
    /// The work directory's disk or the named volumes' disk, whichever has less to spare. Only read for teams.
    space: Option<Space>,
}

/// The time that the fastest expected writer needs for an amount.
fn time_to_write(unit: Unit, amount: u64) -> Duration {
    let per_millisecond = match unit {
        Unit::Bytes => 4 << 20,
        Unit::Inodes => 100,
    };
    Duration::from_millis(amount / per_millisecond).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
}

impl Monitor {
    pub(super) fn new(guard: Arc<DiskGuard>, context: AgentContext) -> Monitor {
        Monitor {
            guard,
            context,
            runs: Runs::default(),
            limits: BTreeMap::new(),
            queued: BTreeMap::new(),
            busy: BTreeSet::new(),
            walks: JoinSet::new(),
            sweep: None,
            walk_time: Duration::ZERO,
            sweep_cost: Duration::ZERO,
            doomed: BTreeMap::new(),
            notices: BTreeMap::new(),
        }
    }

    /// Returns when the agent stops.
    pub(super) async fn run(mut self) -> Option<()> {
        let directories = shared_directories(&self.context).await?;
        let mut policy = self.context.policy.subscribe();
        policy.mark_changed();

        loop {
            let guard = self.guard.clone();
            let directories = directories.clone();
            let cost = self.sweep_cost;
            let poll = run_blocking(move || guard.poll(&directories, cost)).await;
            if self.guard.stops_writers {
                self.stop_writers().await?;
            }

            let teams = self.find_due_teams(&poll);
            if poll.needs_sweep || !teams.is_empty() {
                let project_paths =
                    lock(&self.guard.disks).values().flat_map(|disk| disk.ledger.project_paths()).collect();
                self.enqueue(Scope { teams, is_complete: poll.needs_sweep, project_paths }, poll.at).await?;
            }
            self.start_walks();

            let writing = self.limits.values().filter(|limit| limit.has_running);
            let pause =
                writing.map(|limit| time_to_write(Unit::Bytes, limit.room)).fold(poll.pause, Duration::min);
            let mut deadline = tokio::time::Instant::now() + pause;
            loop {
                tokio::select! {
                    () = tokio::time::sleep_until(deadline) => break,
                    () = self.guard.changed.notified() => break,
                    Ok(()) = policy.changed() => self.guard.track_existing(&self.context).await,
                    Some(walked) = self.walks.join_next() => {
                        self.finish_walk(walked.ok()?);
                        self.start_walks();
                        deadline = deadline.min(tokio::time::Instant::now() + MIN_POLL_INTERVAL);
                    }
                }
            }
        }
    }

    /// Takes over the teams' new runs, and returns the teams to measure.
    fn find_due_teams(&mut self, poll: &Poll) -> BTreeSet<Path> {
        let mut due = BTreeSet::new();
        for (path, team) in lock(&self.guard.teams).iter_mut() {
            let mut is_due = poll.needs_sweep;
            if !self.busy.contains(&Group::Team(path.clone())) {
                let limit = self.limits.entry(path.clone()).or_insert_with(|| TeamLimit::new(path.clone()));
                for (workload, run) in team.new_runs.drain(..) {
                    self.runs.add(workload, &run);
                    limit.has_running = true;
                }
                is_due |= limit.observe(poll.space, team.quota.limit);
            }
            if is_due {
                due.insert(path.clone());
            }
        }
        due
    }

    /// Lists the items of a scope, and queues their walks.
    async fn enqueue(&mut self, scope: Scope, listed_at: Instant) -> Option<()> {
        let view = self.context.reader.view().await?;
        let paths = self.context.paths.clone();
        let grants = self.context.policy.now().grants;
        let mut runs = take(&mut self.runs);
        let listed = run_blocking(move || (runs.list(&scope, &view, &paths, &grants), scope, runs));
        let (listing, scope, runs) = listed.await;
        self.runs = runs;

        if listing.is_complete {
            let directories = listing.items.iter().map(|item| item.directory.as_path()).collect();
            for disk in lock(&self.guard.disks).values_mut() {
                disk.ledger.retain(listed_at, &directories);
            }
        }

        let mut groups: BTreeMap<Group, Vec<Item>> =
            scope.teams.iter().map(|team| (Group::Team(team.clone()), Vec::new())).collect();
        for item in listing.items {
            for team in &item.teams {
                groups.entry(Group::Team(team.clone())).or_default().push(item.clone());
            }
            if scope.is_complete && item.teams.is_empty() {
                groups.entry(Group::Holder(item.holder.clone())).or_default().push(item);
            }
        }

        if scope.is_complete {
            self.sweep.get_or_insert_with(|| groups.keys().cloned().collect());
        }
        self.queued.extend(groups.into_iter().map(|(group, items)| (group, Batch { items, listed_at })));
        self.finish_sweep();
        Some(())
    }

    fn start_walks(&mut self) {
        while let Some((group, batch)) = self.next_group().and_then(|group| self.queued.remove_entry(&group))
        {
            let mut limit = if let Group::Team(team) = &group { self.limits.remove(team) } else { None };
            let guard = self.guard.clone();
            let context = self.context.clone();
            self.busy.insert(group.clone());

            self.walks.spawn(async move {
                let begun = clock::now();
                let is_for_team = limit.is_some();
                let walk = spawn_blocking(move || (guard.walk(batch, &context, is_for_team), guard, context));
                if let Ok((measured, guard, context)) = walk.await
                    && let Some(limit) = &mut limit
                {
                    limit.enforce(measured, clock::now().since(begun), &guard, &context.reader).await;
                }
                Walked { group, limit, cost: clock::now().since(begun) }
            });
        }
    }

    /// Teams never wait. Of the others, those go first that the oldest sweep lacks, so that none is starved.
    fn next_group(&self) -> Option<Group> {
        let is_team = |group: &&Group| matches!(group, Group::Team(_));
        let first = self.queued.keys().find(|group| !self.busy.contains(*group))?;
        if is_team(&first) {
            return Some(first.clone());
        }
        if self.busy.len() - self.busy.iter().filter(is_team).count() >= MAX_WALKS {
            return None;
        }

        let mut lacking = self.sweep.iter().flatten();
        Some(lacking.find(|group| !self.busy.contains(*group)).unwrap_or(first).clone())
    }

    fn finish_walk(&mut self, Walked { group, limit, cost }: Walked) {
        self.busy.remove(&group);
        if self.sweep.as_mut().is_some_and(|lacking| lacking.remove(&group)) {
            self.walk_time += cost;
        }
        self.finish_sweep();

        if let (Group::Team(team), Some(limit)) = (group, limit) {
            let is_retired = limit.empty_walks >= 2 && self.guard.retire(&team);
            if !is_retired {
                self.limits.insert(team, limit);
            }
        }
    }

    /// Ranks the disks' users if every group has been walked.
    fn finish_sweep(&mut self) {
        if self.sweep.take_if(|lacking| lacking.is_empty()).is_none() {
            return;
        }

        let now = clock::now().instant;
        self.sweep_cost = take(&mut self.walk_time);
        for disk in lock(&self.guard.disks).values_mut() {
            disk.ledger.rank(now);
        }

        // These belong to a sweep that has begun meanwhile.
        let rest: BTreeSet<Group> = self.queued.keys().chain(&self.busy).cloned().collect();
        if rest.iter().any(|group| !matches!(group, Group::Team(_))) {
            self.sweep = Some(rest);
        }
    }

    /// Stops the containers of the workloads that the ledgers stop.
    async fn stop_writers(&mut self) -> Option<()> {
        let stopped = self.judge();
        if stopped.is_empty() && self.doomed.is_empty() {
            return Some(());
        }

        // The refusal is in force by now, so this view has every container that was admitted.
        let view = self.context.reader.view().await?;
        if !stopped.is_empty() {
            for (path, run) in all_runs(&view) {
                if let Some((writer, why)) = stopped.get_key_value(&Writer::new(path, &run)) {
                    self.doomed.insert(run.container.clone(), (writer.clone(), why.clone()));
                }
            }
        }

        self.doomed.retain(|container, _| view.is_live(container));
        for (container, (writer, why)) in self.doomed.clone() {
            let is_urgent = lock(&self.guard.disks).values().any(|disk| disk.ledger.is_out_of_grace(&writer));
            let event = if is_urgent {
                Event::DiskQuotaExceeded { container, why }
            } else {
                Event::DiskFilled { container, why }
            };
            self.context.reader.send(event).await;
        }
        Some(())
    }

    /// Returns the newly stopped workloads with their messages, and lists all stopped ones as problems.
    fn judge(&mut self) -> BTreeMap<Writer, String> {
        let now = clock::now().instant;
        let grants = self.context.policy.now().grants;
        let is_exempt = |writer: &Writer| {
            grants.restrictions_at(&writer.path).is_some_and(|policy| policy.allows(Rule::BeyondQuota))
        };

        let mut stopped = BTreeMap::new();
        let mut problems = BTreeMap::new();
        for disk in lock(&self.guard.disks).values_mut() {
            for (writer, stop) in disk.ledger.judge(now, &is_exempt) {
                if stop.gain.purpose == Purpose::Sandbox {
                    self.notices.insert(writer.clone(), (now, disk.notice(&writer, &stop)));
                } else {
                    self.notices.remove(&writer);
                }
                stopped.insert(writer.clone(), disk.stop_message(&stop));
            }
            for (writer, stop) in disk.ledger.stops() {
                if stop.gain.purpose != Purpose::Sandbox || self.notices.contains_key(writer) {
                    problems.insert(writer.clone(), disk.stop_problem(writer, stop));
                }
            }
        }

        self.notices.retain(|_, (at, _)| now.since(*at) < NOTICE_TIME);
        for (writer, (_, problem)) in &self.notices {
            problems.entry(writer.clone()).or_insert_with(|| problem.clone());
        }
        serving::problems::set("stopped disk writers", problems.into_values().take(MAX_REPORTED));
        stopped
    }
}

/// The directories that workloads share, each of which may have a file system of its own.
struct SharedDirectories {
    /// Those whose space limits teams.
    main: [PathBuf; 2],
    others: BTreeSet<PathBuf>,
}

async fn shared_directories(context: &AgentContext) -> Option<Arc<SharedDirectories>> {
    let paths = &context.paths;
    let view = context.reader.view().await?;
    let disks = view.total.iter().filter(|resource| !resource.is_on_mount_disk());
    let mut others: BTreeSet<PathBuf> = disks.map(|disk| disk_root(paths, disk).join(ROLES)).collect();
    others.extend([paths.sandboxes(), paths.provisioner_root()]);

    let main = [paths.work_dir().to_owned(), paths.work_dir().join("volumes/named")];
    Some(Arc::new(SharedDirectories { main, others }))
}

impl DiskGuard {
    /// Passes the free space of each file system to its ledgers. Blocks.
    fn poll(&self, directories: &SharedDirectories, sweep_cost: Duration) -> Poll {
        let mut found = BTreeMap::new();
        let mut is_complete = true;
        for directory in directories.main.iter().chain(&directories.others) {
            if let Ok((device, space)) = file_system(directory) {
                found.entry(device).or_insert((directory, Usage::new(&space, Some(self.min_free))));
            } else {
                is_complete = false;
            }
        }

        let mut poll =
            Poll { at: clock::now().instant, needs_sweep: false, pause: MAX_POLL_INTERVAL, space: None };
        let has_teams = !lock(&self.teams).is_empty();
        if has_teams {
            let spaces =
                directories.main.iter().filter_map(|directory| spare_space(self.min_free, directory));
            poll.space = spaces.min_by_key(|space| space.spare);
        }

        let mut disks = lock(&self.disks);
        disks.retain(|(device, _), _| !is_complete || found.contains_key(device));
        for (device, (directory, usage)) in found {
            for unit in [Unit::Bytes, Unit::Inodes] {
                let new_disk = || Disk { directory: directory.clone(), unit, ledger: Ledger::default() };
                let disk = disks.entry((device, unit)).or_insert_with(new_disk);
                let level = usage.level(unit);
                poll.needs_sweep |= disk.ledger.observe(poll.at, level, sweep_cost);
                if self.stops_writers && level.minimum > 0 {
                    poll.pause = poll.pause.min(time_to_write(unit, level.slack()));
                }
            }
        }
        poll
    }

    /// Measures a batch and records it in the ledgers. Only a team's limit needs the file systems that have room. Blocks.
    fn walk(&self, mut batch: Batch, context: &AgentContext, is_for_team: bool) -> Vec<(Item, Size)> {
        let watched: BTreeSet<u64> = lock(&self.disks)
            .iter()
            .filter(|(_, disk)| disk.ledger.is_watched())
            .map(|(key, _)| key.0)
            .collect();
        let devices = if is_for_team { None } else { Some(&watched) };
        let walker = Walker { paths: &context.paths, runtime: &self.runtime, devices };

        // Sandboxes include the deleted files, which must be counted before the directories that they may leave.
        batch.items.sort_by_key(|item| item.purpose != Purpose::Sandbox);
        let measured: Vec<(Item, Size)> = batch
            .items
            .into_iter()
            .filter_map(|item| walker.measure(&item).map(|size| (item, size)))
            .collect();

        let ended = clock::now().instant;
        for ((device, unit), disk) in
            lock(&self.disks).iter_mut().filter(|(_, disk)| disk.ledger.is_watched())
        {
            for (item, size) in &measured {
                let content = size.by_device.get(device).copied().unwrap_or_default();
                let reading = Reading {
                    purpose: item.purpose.clone(),
                    holder: item.holder.clone(),
                    amount: if *unit == Unit::Bytes { content.bytes } else { content.inodes },
                    writers: item.writers.iter().map(|run| run.writer.clone()).collect(),
                    has_data: item.writers.iter().any(|run| run.has_data),
                    begun: batch.listed_at,
                    ended,
                };
                disk.ledger.record(&item.directory, reading);
            }
        }
        measured
    }
}
