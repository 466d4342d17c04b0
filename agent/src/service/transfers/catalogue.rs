//! Reads which backups a target has. restic can't list repositories, so the root repository has an empty snapshot for
//! each of the others, with its name as a tag.

use std::collections::{BTreeMap, BTreeSet};

use model::volumes::backups::ROOT_REPOSITORY;
use model::volumes::lines::{
    IMAGE_REPOSITORY, LineSummary, Listing, STATE_REPOSITORY, Snapshot, VOLUME_HOST,
};
use model::volumes::transfers::{BackupCompleteness, Order, VolumeRef};

use super::backups::SHORT_PATIENCE;
use super::job::Job;
use super::restic::Restic;
use super::restic_errors::{Cause, ResticError};
use super::{Result, TransferError, Transfers};

impl Restic<'_> {
    /// All snapshots that tepui has made in the repository.
    fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let host_flag = format!("--host={VOLUME_HOST}");
        let mut arguments = vec!["snapshots", "--json", "--no-lock"];
        if ![STATE_REPOSITORY, IMAGE_REPOSITORY].contains(&self.repository.as_str()) {
            arguments.push(&host_flag);
        }
        Snapshot::parse_list(&self.run(&arguments)?)
            .map_err(|why| ResticError::other(&format!("its list of snapshots is invalid: {why}")).into())
    }

    /// The snapshots of another repository of the target; none if that doesn't exist.
    fn snapshots_in(&self, repository: &str) -> Result<Vec<Snapshot>> {
        match (Restic { repository: repository.to_owned(), ..self.clone() }).snapshots() {
            Err(TransferError::Restic(why)) if why.cause == Cause::NoRepository => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// The repository as the order's cluster sees it.
    pub(super) fn listing<'a>(&'a self, order: &'a Order) -> Result<Listing<'a>> {
        // Any other cluster has created the repository by now.
        let may_be_missing = order.is_read_only() && self.repository != ROOT_REPOSITORY;
        let snapshots = if may_be_missing { self.snapshots_in(&self.repository) } else { self.snapshots() };
        Ok(Listing::new(&self.repository, order.line(), snapshots?))
    }

    /// Saves a snapshot without data.
    pub(super) fn save_note(&self, note: &Snapshot) -> Result<()> {
        self.run(&["backup", &format!("--host={VOLUME_HOST}"), &note.tag_flag(), "/dev/null"]).map(drop)
    }

    /// Opens this root repository, and notes another one in it. A target that can only be read still serves restores.
    pub(super) fn register(&self, repository: &str) -> Result<()> {
        let note = Snapshot { repository: Some(repository.to_owned()), ..Snapshot::default() };
        if self.snapshots()?.iter().all(|snapshot| snapshot.repository != note.repository)
            && let Err(error) = self.save_note(&note)
        {
            tracing::warn!(repository, "scans miss this repository until its next daily check: {error}");
        }
        Ok(())
    }

    /// The snapshots of this root repository and of all others, by repository.
    fn read_target(&self) -> Result<BTreeMap<String, Vec<Snapshot>>> {
        let root = self.snapshots()?;
        let mut names: BTreeSet<String> =
            root.iter().filter_map(|snapshot| snapshot.repository.clone()).collect();
        names.retain(|name| !name.is_empty() && !name.contains('/'));
        names.extend([STATE_REPOSITORY, IMAGE_REPOSITORY].map(str::to_owned));
        let mut repositories = BTreeMap::from([(ROOT_REPOSITORY.to_owned(), root)]);
        for name in names {
            let snapshots = self.snapshots_in(&name)?;
            repositories.insert(name, snapshots);
        }
        Ok(repositories)
    }
}

impl Transfers {
    /// Stores the backups of the order's volume in the job's progress.
    pub(super) fn list(&self, order: &Order, job: &Job) -> Result<()> {
        let volume = &order.transfer.volume;
        let restic = self.restic(order, job, volume, SHORT_PATIENCE)?;
        let listing = restic.listing(order)?;
        let (complete, others) = listing
            .backups_of(volume)
            .into_iter()
            .partition(|backup| backup.standing == BackupCompleteness::Complete);
        job.progress.send_modify(|progress| {
            progress.backups = complete;
            progress.other_backups = others;
            progress.lines = Some(listing.lines());
        });
        Ok(())
    }

    /// Stores the target's lines in the job's progress, with the last backup of every volume that the cluster sees.
    pub(super) fn scan(&self, order: &Order, job: &Job) -> Result<()> {
        let repositories = self.restic(order, job, &VolumeRef::default(), SHORT_PATIENCE)?.read_target()?;
        let lines_in = |(name, snapshots): (&String, &Vec<Snapshot>)| {
            Listing::new(name, None, snapshots.clone()).lines()
        };
        let lines = LineSummary::merged(repositories.iter().flat_map(lines_in));
        // The master does the same with these lines.
        let mut line = order.line().cloned();
        if let Some(line) = &mut line {
            line.settle(&lines);
        }
        let mut found = Vec::new();
        for (name, snapshots) in repositories {
            found.extend(Listing::new(&name, line.as_ref(), snapshots).last_backups());
        }
        job.progress.send_modify(|progress| {
            progress.found = found;
            progress.lines = Some(lines);
            progress.is_undecided = line.is_some_and(|line| line.is_undecided);
        });
        Ok(())
    }

    /// Stores the lines that have saved a cluster's state in the job's progress.
    pub(super) fn survey(&self, order: &Order, job: &Job) -> Result<()> {
        let states =
            self.restic(order, job, &VolumeRef::default(), SHORT_PATIENCE)?.snapshots_in(STATE_REPOSITORY)?;
        let lines = Listing::new(STATE_REPOSITORY, None, states).lines();
        job.progress.send_modify(|progress| progress.lines = Some(lines));
        Ok(())
    }
}
