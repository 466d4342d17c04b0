//! Fetches the backups of a volume, and finds the one that a command means.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use client::text::visible;
use model::volumes::lines::{self, TwoHistories, UNTAGGED};
use model::volumes::transfers::{Backup, BackupCompleteness, Step, VolumeRef};

use super::session::{Session, transfer};
use super::{Volume, age};

/// How many names of one persistent volume are searched for backups.
const MAX_NAMES: usize = 20;
/// The seconds by which the clocks of a cluster may differ.
const MAX_CLOCK_SKEW: u64 = 300;
/// The state of a copy that no longer exists.
pub const GONE: &str = "gone";

#[derive(Debug, thiserror::Error)]
#[error("{0} has no backups")]
pub struct NoBackups(VolumeRef);

/// The backups of a volume, oldest first.
#[derive(Default)]
pub struct BackupList {
    pub volume: VolumeRef,
    /// Those that `latest` chooses from.
    pub complete: Vec<Backup>,
    /// The partial ones, and those of other lines.
    pub others: Vec<Backup>,
    /// A persistent volume's name at the time of a backup, by the backup's id, if it has changed since.
    former_names: BTreeMap<String, VolumeRef>,
}

impl Session {
    /// Has an agent list a volume's backups.
    pub async fn list(&self, agent: &str, volume: &VolumeRef) -> anyhow::Result<BackupList> {
        let listed = self.complete(&transfer(agent, volume, "list", Step::List)?).await?;
        Ok(BackupList {
            volume: volume.clone(),
            complete: listed.backups,
            others: listed.other_backups,
            former_names: BTreeMap::new(),
        })
    }

    /// Like `list`, with the backups under a persistent volume's former names.
    pub async fn list_with_earlier(&self, agent: &str, volume: &VolumeRef) -> anyhow::Result<BackupList> {
        let predecessor = |volume: &&VolumeRef| {
            let statuses = self.backups.statuses.iter().filter(|status| status.volume == **volume);
            statuses.filter_map(|status| status.history.predecessor.as_ref()).next_back()
        };
        let mut list = Box::pin(self.list(agent, volume)).await?;
        for name in std::iter::successors(predecessor(&volume), predecessor).take(MAX_NAMES) {
            let earlier = Box::pin(self.list(agent, name)).await?;
            list.former_names.extend(earlier.all().map(|backup| (backup.id.clone(), name.clone())));
            // The backups under a former name are older, so they go first.
            list.complete.splice(..0, earlier.complete);
            list.others.splice(..0, earlier.others);
        }
        Ok(list)
    }
}

/// The volume on an agent that is this copy of `volume`; `None` if the copy is gone.
pub fn find_copy<'a>(volumes: &'a [Volume], volume: &VolumeRef, copy: &str) -> Option<&'a Volume> {
    volumes.iter().find(|candidate| {
        candidate.volume == volume.name && candidate.copy() == copy && !candidate.agent_id.is_empty()
    })
}

pub fn line_of(backup: &Backup) -> &str {
    if backup.line.is_empty() { UNTAGGED } else { &backup.line }
}

fn describe(backup: &Backup) -> String {
    format!(
        "--backup={:.8} ({}, {} old)",
        backup.id,
        model::size::rounded_bytes(backup.bytes),
        age(backup.time_ms / 1000)
    )
}

/// Whether an agent of an earlier version has dated it in the future, so that its place among the others is unknown.
fn is_misdated(backup: &Backup) -> bool {
    backup.order.is_none() && backup.time_ms / 1000 > authority::now() + MAX_CLOCK_SKEW
}

impl BackupList {
    /// The complete backups, and then the others.
    pub fn all(&self) -> impl Iterator<Item = &Backup> {
        self.complete.iter().chain(&self.others)
    }

    /// The volume's name in a backup.
    pub fn name_in(&self, backup: &Backup) -> &VolumeRef {
        self.former_names.get(&backup.id).unwrap_or(&self.volume)
    }

    /// The copy that a backup is of.
    pub fn describe_origin(&self, backup: &Backup, volumes: &[Volume]) -> String {
        if backup.is_shared {
            return format!("other cluster (line {:.8})", line_of(backup));
        }
        let name = self.name_in(backup);
        let copy = match find_copy(volumes, &self.volume, &backup.copy) {
            _ if *name != self.volume => format!("earlier ({name})"),
            Some(copy) => format!("on {}", copy.host),
            None if name.path().is_some() => format!("earlier ({})", backup.copy),
            None => GONE.to_owned(),
        };
        if backup.standing == BackupCompleteness::Partial { format!("{copy}, partial set") } else { copy }
    }

    /// The backup that `selector` means: `latest`, or the start of an id. `current` is the volume's copy among `volumes`.
    pub fn choose(
        &self,
        selector: &str,
        current: Option<&Volume>,
        volumes: &[Volume],
    ) -> anyhow::Result<Backup> {
        let volume = &self.volume;
        ensure!(self.all().next().is_some(), NoBackups(volume.clone()));
        let selector = selector.to_ascii_lowercase();
        if selector == "latest" {
            return self.latest(current, volumes);
        }
        let mut matches =
            self.all().filter(|backup| !selector.is_empty() && backup.id.starts_with(&selector));
        let backup = matches.next().with_context(|| {
            format!("{volume} has no backup '{}'; see `tepui volume backups {volume}`", visible(&selector))
        })?;
        ensure!(matches.next().is_none(), "the IDs of several backups begin with '{}'", visible(&selector));
        Ok(backup.clone())
    }

    /// The newest complete backup of the cluster's own line, leaving out those of other hosts' copies.
    fn latest(&self, current: Option<&Volume>, volumes: &[Volume]) -> anyhow::Result<Backup> {
        let volume = &self.volume;
        let is_other_copy =
            |other: &&Volume| other.volume == volume.name && current.is_some_and(|copy| copy.id != other.id);
        let other_copies: Vec<&String> = volumes.iter().filter(is_other_copy).map(Volume::copy).collect();
        let mut candidates = self.complete.clone();
        candidates.retain(|backup| !other_copies.contains(&&backup.copy));

        let last = match lines::latest(&candidates, current.and_then(|copy| copy.record.as_ref())) {
            Ok(Some(last)) => last,
            Ok(None) => return Err(self.explain_absence()),
            Err(TwoHistories { current, other }) => bail!(
                "the backups of {volume} have two histories, since it was created again; give {} for this copy's data, or \
                 {} for that of the other one",
                describe(current),
                describe(other)
            ),
        };

        ensure!(
            !is_misdated(last) || candidates.iter().all(is_misdated),
            "the backup {:.8} of {volume} is dated in the future, so it may not be the latest; choose one from `tepui \
             volume backups {volume}`, and give its ID as --backup",
            last.id
        );
        Ok(last.clone())
    }

    fn last_with(&self, standing: BackupCompleteness) -> Option<&Backup> {
        self.others.iter().rfind(|backup| backup.standing == standing)
    }

    /// Why no backup is the latest.
    fn explain_absence(&self) -> anyhow::Error {
        let volume = &self.volume;
        if let Some(partial) = self.last_with(BackupCompleteness::Partial) {
            anyhow::anyhow!(
                "no backup of {volume} has reached the target with all other volumes of its users; to restore it anyway, \
                 give {}",
                describe(partial)
            )
        } else if self.last_with(BackupCompleteness::OtherLine).is_some() {
            anyhow::anyhow!(
                "only other clusters have backed up {volume}; give an ID from `tepui volume backups {volume} --all` as \
                 --backup, or continue one of them with `tepui volume target set --line=ID`"
            )
        } else {
            NoBackups(volume.clone()).into()
        }
    }

    /// What a user should know about the choice of a backup: why it is unusual, or which newer ones `latest` has skipped.
    pub fn remarks_on(&self, chosen: &Backup, is_latest: bool) -> Vec<String> {
        let volume = &self.volume;
        let mut remarks = Vec::new();
        match chosen.standing {
            BackupCompleteness::Partial => remarks.push(format!(
                "warning: {volume}: some volumes that were frozen with this backup have not reached the target"
            )),
            BackupCompleteness::OtherLine => remarks.push(format!("warning: {volume}: another cluster has made this backup")),
            BackupCompleteness::Complete => {}
        }

        for (standing, why) in [
            (BackupCompleteness::Partial, "its set is partial: the upload of another volume did not finish"),
            (
                BackupCompleteness::OtherLine,
                "it is of another line; see `tepui volume backups --all` and `volume target set --line`",
            ),
        ] {
            if is_latest
                && let Some(newer) = self.last_with(standing).filter(|other| other.rank() > chosen.rank())
            {
                remarks.push(format!("{volume}: skipping the newer backup {:.8}, because {why}", newer.id));
            }
        }
        remarks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(id: &str, seconds: u64) -> Backup {
        Backup { id: id.to_owned(), time_ms: seconds * 1000, ..Backup::default() }
    }

    #[test]
    fn an_older_agents_backup_from_the_future_is_not_taken_for_the_latest() {
        let complete = vec![backup("aa", authority::now()), backup("bb", authority::now() + 86_400)];
        let mut list = BackupList { complete, ..BackupList::default() };
        assert!(list.choose("latest", None, &[]).unwrap_err().to_string().contains("bb of"));
        assert_eq!(list.choose("b", None, &[]).unwrap().id, "bb");
        list.complete[1].order = Some(u64::MAX);
        assert_eq!(list.choose("latest", None, &[]).unwrap().id, "bb");
    }

    #[test]
    fn only_an_id_reaches_a_partial_set_or_another_line() {
        for (standing, hint) in
            [(BackupCompleteness::Partial, "--backup=bb"), (BackupCompleteness::OtherLine, "--line")]
        {
            let others = vec![Backup { standing, ..backup("bb", 2) }];
            let mut list = BackupList { others, ..BackupList::default() };
            assert!(list.choose("latest", None, &[]).unwrap_err().to_string().contains(hint));
            let by_id = list.choose("BB", None, &[]).unwrap();
            assert!(list.remarks_on(&by_id, false)[0].starts_with("warning"));
            list.complete.push(backup("aa", 1));
            let latest = list.choose("latest", None, &[]).unwrap();
            assert!(
                latest.id == "aa"
                    && list.remarks_on(&latest, true)[0].contains("skipping the newer backup bb")
            );
        }
    }
}
