//! Decides when the workloads' directories are walked, who is named for filling a disk, and who is stopped.
//!
//! Below `--min_free_disk`, a workload without data is stopped if its growth exceeds both the free space and half the
//! minimum. Growth counts since free space fell below twice the minimum, or over the last minute if that is more. The
//! workload is then refused until twice the minimum is free. One with data is only named: a database that sorts looks
//! like a leak, and must run to be cleaned.
//!
//! For example, the minimum is 10 GB, and 8 GB are free. Since 20 GB were free, a worker has written 9 GB into its
//! container, and a web server 3 GB. The worker gets its stop signal, and is killed when its grace period ends or 6 GB are
//! left. It may start again with 20 GB free. The web server keeps running, and so would the worker if it had a volume.

mod growth;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::stored_logs::service_of;
use model::{FrameworkId, Instant};
use security::access;

use super::effect::RunId;
use growth::{Change, Directory, Growth};

/// The period of recent growth.
const WINDOW: Duration = Duration::from_secs(60);
/// Shortest time between the periodic walks of a tight disk, which give growth its date.
const WALK_INTERVAL: Duration = Duration::from_secs(15);
/// Periodic walks pause this many times as long as they have taken.
const PAUSE_FACTOR: u32 = 50;
const OUTSIDE: &str = "data outside tepui's workloads";

/// A workload: all tasks of an app, pod or job, or else one executor. Other frameworks' tasks share a path, although they
/// may be unrelated.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Writer {
    pub(crate) name: String,
    pub(crate) path: access::Path,
    framework: FrameworkId,
}

impl Writer {
    pub(crate) fn new(path: access::Path, run: &RunId) -> Writer {
        let id = if run.is_of_client() { run.container.as_str() } else { run.executor.as_str() };
        // Marathon: a pod's executor has this prefix. An app's name may begin with it too.
        let pod = id.strip_prefix("instance-").and_then(service_of).filter(|pod| pod == path.as_str());
        let name = pod.or_else(|| service_of(id)).unwrap_or_else(|| id.to_owned());
        Writer { name, path, framework: run.framework.clone() }
    }
}

/// What a directory is for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// Includes what ends with its containers: their writable layers and deleted files.
    Sandbox,
    /// With the command that discards it.
    KeptRoot(String),
    /// With its name, as `--volume` takes it.
    NamedVolume(String),
    PersistentVolume,
    /// A directory or file of a Compose project that is mounted in place.
    ProjectPath,
    /// The trash, and volumes in transit.
    Storage,
}

/// The bytes or the inodes of a file system.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Level {
    pub(crate) size: u64,
    pub(crate) free: u64,
    /// 0 if `--min_free_disk` is off.
    pub(crate) minimum: u64,
    /// Whether status reports the disk.
    pub(crate) is_nearly_full: bool,
}

impl Level {
    /// Twice the minimum, or less if the file system could hardly have that much free.
    fn recovery_threshold(self) -> u64 {
        self.minimum.saturating_add(self.minimum.min(self.size.saturating_sub(self.minimum) / 2))
    }

    /// The free amount below which directories are walked.
    fn scan_threshold(self) -> u64 {
        (self.size / 5).max(self.recovery_threshold())
    }

    fn used(self) -> u64 {
        self.size.saturating_sub(self.free)
    }

    /// The growth that a workload may have.
    fn allowance(self) -> u64 {
        self.free.max(self.minimum / 2)
    }

    fn is_watched(self) -> bool {
        self.free < self.scan_threshold()
    }

    /// Whether growth may soon be reported or judged. Many disks stay for years between this and the scan threshold.
    fn is_tight(self) -> bool {
        self.is_watched() && (self.is_nearly_full || self.free / 2 < self.recovery_threshold())
    }

    /// The amount that the fastest writer may take between two polls.
    pub(crate) fn slack(self) -> u64 {
        self.free.saturating_sub(self.scan_threshold()).max(self.free.max(self.minimum) / 2)
    }
}

/// The result of walking one directory.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub(crate) purpose: Purpose,
    /// Who holds it while it has no writer.
    pub(crate) holder: String,
    pub(crate) amount: u64,
    /// Who could write there at `begun`.
    pub(crate) writers: Vec<Writer>,
    /// Whether they have a writable volume or host path, on any disk.
    pub(crate) has_data: bool,
    pub(crate) begun: Instant,
    pub(crate) ended: Instant,
}

/// By how much a workload has grown, and in which directory most.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Gain {
    pub(crate) amount: u64,
    pub(crate) directory: PathBuf,
    pub(crate) purpose: Purpose,
}

/// Why a workload was stopped.
#[derive(Clone, Debug)]
pub(crate) struct Stop {
    pub(crate) gain: Gain,
    /// The free amount that ends the refusal.
    pub(crate) needed: u64,
    /// The part of the gain that is still there, and doesn't stop the workload a second time.
    settled: u64,
    /// The usage of the disk that ends the grace period early.
    grace_limit: u64,
}

/// Who holds most, and who has grown most in the last minute, each with the amount.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Ranking {
    pub(crate) largest: Option<(String, u64)>,
    pub(crate) fastest: Option<(String, u64)>,
    /// Where the largest has most; none for data outside.
    pub(crate) place: Option<(PathBuf, Purpose)>,
    /// On a nearly full disk, the workloads that have added more than is left.
    pub(crate) fillers: BTreeMap<Writer, Gain>,
}

/// A request to walk all directories.
#[derive(Clone, Copy)]
struct Sweep {
    at: Instant,
    used: u64,
    /// The least that was used since. Unlike the free space, usage still moves while root fills its reserved blocks.
    least_used: u64,
}

/// The accounts of one file system's bytes, or of its inodes. It is empty above the scan threshold.
#[derive(Default)]
pub(crate) struct Ledger {
    level: Level,
    watched_since: Option<Instant>,
    /// Since when less than twice the minimum is free.
    marked_since: Option<Instant>,
    sweep: Option<Sweep>,
    directories: BTreeMap<PathBuf, Directory>,
    /// What no directory has accounted for, at the rankings of the last minute and the one before.
    outside: VecDeque<(Instant, u64)>,
    ranking: Ranking,
    stops: BTreeMap<Writer, Stop>,
}

impl Ledger {
    pub(crate) fn is_watched(&self) -> bool {
        self.watched_since.is_some()
    }

    pub(crate) fn ranking(&self) -> &Ranking {
        &self.ranking
    }

    /// The workloads that are refused.
    pub(crate) fn stops(&self) -> &BTreeMap<Writer, Stop> {
        &self.stops
    }

    /// The paths of projects that are in use, or in which a workload has left something.
    pub(crate) fn project_paths(&self) -> impl Iterator<Item = PathBuf> {
        let written = self.directories.iter().filter(|(_, directory)| !directory.writers.is_empty());
        written
            .filter(|(_, directory)| directory.last.purpose == Purpose::ProjectPath)
            .map(|(path, _)| path.clone())
    }

    /// Takes the result of a poll, and returns whether all directories should be walked. That last took `cost`.
    pub(crate) fn observe(&mut self, now: Instant, level: Level, cost: Duration) -> bool {
        if !level.is_watched() {
            *self = Ledger { level, ..Ledger::default() };
            return false;
        }

        let previous = std::mem::replace(&mut self.level, level);
        self.watched_since.get_or_insert(now);
        if level.free < level.recovery_threshold() {
            self.marked_since.get_or_insert(now);
        } else if self.marked_since.take().is_some() {
            self.stops.clear();
            self.directories.values_mut().for_each(Directory::clear_mark);
        }

        let used = level.used();
        if let Some(sweep) = &mut self.sweep {
            sweep.least_used = sweep.least_used.min(used);
            let lost = used - sweep.least_used;
            let has_shrunk = lost > ((level.free + lost) / 8).max(level.minimum / 64);
            let has_crossed = [level.recovery_threshold(), level.minimum]
                .iter()
                .any(|line| level.free < *line && previous.free >= *line);
            let is_outdated =
                level.is_tight() && now.since(sweep.at) >= WALK_INTERVAL.max(cost * PAUSE_FACTOR);
            if !(has_shrunk || has_crossed || is_outdated) {
                return false;
            }
        }
        self.sweep = Some(Sweep { at: now, used, least_used: used });
        true
    }

    /// Forgets the directories that a complete list lacks. A refusal ends with the root that has caused it.
    pub(crate) fn retain(&mut self, listed_at: Instant, listed: &BTreeSet<&Path>) {
        self.directories
            .retain(|path, directory| listed.contains(path.as_path()) || directory.last.begun >= listed_at);
        self.stops.retain(|_, stop| {
            stop.gain.purpose == Purpose::Sandbox || listed.contains(stop.gain.directory.as_path())
        });
    }

    pub(crate) fn record(&mut self, path: &Path, reading: Reading) {
        // An earlier walk may have skipped this file system.
        if self.watched_since.is_none_or(|since| reading.begun < since) {
            return;
        }

        if let Some(directory) = self.directories.get_mut(path) {
            directory.update(reading, self.marked_since);
        } else {
            self.directories.insert(path.to_owned(), Directory::new(reading));
        }
    }

    /// The stop that forbids the launch of a container without data. A new kept root replaces its replica's old one.
    pub(crate) fn refusal(&self, writer: &Writer, has_new_root: bool) -> Option<&Stop> {
        self.stops.get(writer).filter(|stop| !has_new_root || stop.gain.purpose == Purpose::Sandbox)
    }

    /// Whether a stopped workload must be killed now, because the disk has kept filling during its grace period.
    pub(crate) fn is_out_of_grace(&self, writer: &Writer) -> bool {
        self.stops.get(writer).is_some_and(|stop| self.level.used() > stop.grace_limit)
    }

    /// Notes a launch, since no walk may find a crash-looping writer alive. A `new_sandbox` starts `empty`.
    pub(crate) fn on_launch(&mut self, empty: &Reading, new_sandbox: Option<&Path>, directories: &[PathBuf]) {
        // Without periodic walks these notes would pile up.
        if !self.level.is_tight() {
            return;
        }

        for path in directories {
            if let Some(directory) = self.directories.get_mut(path) {
                directory.add_writers(empty);
            }
        }
        if let Some(sandbox) = new_sandbox {
            self.record(sandbox, empty.clone());
        }
    }

    /// Applies the rule, and returns the workloads to stop.
    pub(crate) fn judge(&mut self, now: Instant, is_exempt: &dyn Fn(&Writer) -> bool) -> Vec<(Writer, Stop)> {
        self.stops.retain(|writer, _| !is_exempt(writer));
        if self.level.free >= self.level.minimum {
            return Vec::new();
        }

        let mut stops = Vec::new();
        for (writer, owned) in group_by_writer(&self.directories) {
            if is_exempt(writer) || owned.iter().any(|(_, directory)| directory.has_data) {
                self.stops.remove(writer);
                continue;
            }

            let growth = Growth::total(owned.iter().map(|(_, directory)| directory.growth(now)));
            let settled = self.stops.get_mut(writer).map_or(0, |stop| {
                stop.settled = stop.settled.min(growth);
                stop.settled
            });
            let proven = Growth::total(owned.iter().map(|(_, directory)| directory.proven_growth(now)));

            if proven.saturating_sub(settled) > self.level.allowance()
                && owned.iter().any(|(_, directory)| directory.last.writers.contains(writer))
                && let Some(gain) = locate_gain(growth, &owned)
            {
                let grace_limit = self.level.used() + self.level.allowance() / 4;
                let stop =
                    Stop { gain, needed: self.level.recovery_threshold(), settled: growth, grace_limit };
                self.stops.insert(writer.clone(), stop.clone());
                stops.push((writer.clone(), stop));
            }
        }
        stops
    }

    /// Updates the ranking, once every directory has been walked.
    pub(crate) fn rank(&mut self, now: Instant) {
        let Some(sweep) = self.sweep else { return };
        let inside: u64 = self.directories.values().map(|directory| directory.last.amount).sum();
        let outside = sweep.used.saturating_sub(inside);
        while self.outside.get(1).is_some_and(|(at, _)| sweep.at.since(*at) >= WINDOW) {
            self.outside.pop_front();
        }
        let (from, earlier) = self.outside.front().copied().unwrap_or((sweep.at, outside));
        let change = Change { from, to: sweep.at, amount: i128::from(outside) - i128::from(earlier) };
        self.outside.push_back((sweep.at, outside));

        let mut held = BTreeMap::from([(OUTSIDE, i128::from(outside))]);
        let mut grown = BTreeMap::from([(OUTSIDE, change.recent_part(sweep.at))]);
        for directory in self.directories.values() {
            for holder in directory.holders() {
                *held.entry(holder).or_default() += i128::from(directory.last.amount);
                *grown.entry(holder).or_default() += directory.growth(now).recent;
            }
        }

        // Metadata and log lines make something grow on every disk.
        let noise = self.level.free.max(self.level.minimum) / 1000;
        let largest = find_most(held, 0);
        let fastest = find_most(grown, noise);
        let place = largest.as_ref().and_then(|(name, _)| self.find_place(name));
        self.ranking = Ranking { largest, fastest, place, fillers: self.find_fillers() };
    }

    /// Unlike the fastest grower, a filler stays named when the full disk has stalled it.
    fn find_fillers(&self) -> BTreeMap<Writer, Gain> {
        let mut fillers = BTreeMap::new();
        for (writer, owned) in group_by_writer(&self.directories) {
            let amount = owned.iter().map(|(_, directory)| directory.gain()).sum();
            if self.level.is_nearly_full && amount > self.level.allowance() {
                fillers.extend(locate_gain(amount, &owned).map(|gain| (writer.clone(), gain)));
            }
        }
        fillers
    }

    fn find_place(&self, holder: &str) -> Option<(PathBuf, Purpose)> {
        let held = self.directories.iter().filter(|(_, directory)| directory.holders().contains(holder));
        let (path, directory) = held.max_by_key(|(_, directory)| directory.last.amount)?;
        Some((path.clone(), directory.last.purpose.clone()))
    }
}

/// The directories of one workload.
type Owned<'a> = Vec<(&'a PathBuf, &'a Directory)>;

fn group_by_writer(directories: &BTreeMap<PathBuf, Directory>) -> BTreeMap<&Writer, Owned<'_>> {
    let mut groups: BTreeMap<&Writer, Owned<'_>> = BTreeMap::new();
    for (path, directory) in directories {
        for writer in &directory.writers {
            groups.entry(writer).or_default().push((path, directory));
        }
    }
    groups
}

fn locate_gain(amount: u64, owned: &Owned<'_>) -> Option<Gain> {
    let &(path, directory) = owned.iter().max_by_key(|(_, directory)| directory.gain())?;
    Some(Gain { amount, directory: path.clone(), purpose: directory.last.purpose.clone() })
}

/// The name with the highest amount, if that exceeds `floor`.
fn find_most(amounts: BTreeMap<&str, i128>, floor: u64) -> Option<(String, u64)> {
    let (name, amount) = amounts.into_iter().max_by_key(|(_, amount)| *amount)?;
    let amount = u64::try_from(amount).ok()?;
    (amount > floor).then(|| (name.to_owned(), amount))
}
