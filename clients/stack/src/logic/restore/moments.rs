//! Groups the backups of a stack's volumes into moments, and finds the one that a command means.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use client::text::visible;
use model::releases::ReleaseTag;
use model::volumes::transfers::Backup;

/// The backups that belong together.
#[derive(Clone, Debug, Default)]
pub struct BackupMoment {
    pub id: String,
    /// By the path of the volume.
    pub backups: BTreeMap<String, Backup>,
}

impl BackupMoment {
    /// The start of its id, as users see it.
    pub fn short_id(&self) -> String {
        self.id.chars().take(8).collect()
    }

    /// The time of its oldest data, in milliseconds since the epoch.
    pub fn time_ms(&self) -> u64 {
        self.backups.values().map(|backup| backup.time_ms).min().unwrap_or_default()
    }

    /// The milliseconds between its first pause and its last.
    pub fn gap_ms(&self) -> u64 {
        self.backups.values().map(|backup| backup.time_ms - self.time_ms()).max().unwrap_or_default()
    }

    /// The release that all its backups name.
    pub fn release(&self) -> Option<&ReleaseTag> {
        let mut releases = self.backups.values().map(|backup| backup.release.as_ref());
        let first = releases.next()?;
        if releases.all(|other| other == first) { first } else { None }
    }

    pub fn is_complete(&self) -> bool {
        let mut moments = self.backups.values().filter_map(|backup| backup.moment.as_ref());
        moments.all(|moment| moment.size <= self.backups.len())
    }

    fn rank(&self) -> Option<u64> {
        self.backups.values().map(Backup::rank).max()
    }
}

/// The moments, oldest first. A backup from before its volume had a stack counts with its set, or else alone.
pub fn group(backups: BTreeMap<String, Vec<Backup>>) -> Vec<BackupMoment> {
    let mut moments: BTreeMap<String, BackupMoment> = BTreeMap::new();
    for (path, list) in backups {
        for backup in list {
            let id = match &backup.moment {
                Some(moment) => moment.id.clone(),
                None if backup.set.is_empty() => backup.id.clone(),
                None => backup.set.clone(),
            };
            let moment =
                moments.entry(id.clone()).or_insert_with(|| BackupMoment { id, ..BackupMoment::default() });
            moment.backups.insert(path.clone(), backup);
        }
    }

    let mut moments = Vec::from_iter(moments.into_values());
    moments.sort_by_key(BackupMoment::rank);
    moments
}

/// The moment that `selector` means: `latest`, or the start of its id or of that of one of its backups. `volumes` are the
/// present ones, dependencies first.
pub fn choose<'a>(
    moments: &'a [BackupMoment],
    selector: &str,
    volumes: &[String],
) -> anyhow::Result<&'a BackupMoment> {
    let selector = selector.trim().to_ascii_lowercase();
    if selector == "latest" {
        // A volume with a slower schedule has moments of its own.
        let count =
            |path: &&String| moments.iter().filter(|moment| moment.backups.contains_key(*path)).count();
        let main = volumes.iter().rev().max_by_key(count).filter(|path| count(path) > 0);
        let is_whole = |moment: &&BackupMoment| {
            moment.is_complete() && main.is_none_or(|path| moment.backups.contains_key(path))
        };
        return moments.iter().rfind(is_whole).context("no moment is complete; give the ID of one");
    }

    let is_meant = |moment: &&BackupMoment| {
        let mut ids = moment.backups.values().map(|backup| &backup.id).chain([&moment.id]);
        !selector.is_empty() && ids.any(|id| id.starts_with(&selector))
    };
    let mut matches = moments.iter().filter(is_meant);
    let moment = matches.next().with_context(|| {
        format!("there is no moment '{}'; without an ID, the command lists them", visible(&selector))
    })?;
    ensure!(matches.next().is_none(), "the IDs of several moments begin with '{}'", visible(&selector));
    Ok(moment)
}

#[cfg(test)]
mod tests {
    use model::volumes::transfers::StackMoment;

    use super::*;

    fn backup(id: &str, size: usize, second: u64, release: u64) -> Backup {
        Backup {
            id: format!("{second}{id}"),
            time_ms: second * 1000,
            moment: Some(StackMoment { stack: "shop".to_owned(), id: id.to_owned(), size }),
            release: Some(ReleaseTag { number: release, digest: release.to_string() }),
            ..Backup::default()
        }
    }

    #[test]
    fn latest_skips_incomplete_moments_and_those_of_a_slower_schedule() {
        let lists = [
            ("data", vec![backup("aa", 2, 1, 1), backup("bb", 2, 3, 1), backup("cc", 2, 6, 2)]),
            ("uploads", vec![backup("aa", 2, 1, 1), backup("bb", 2, 5, 2)]),
            ("media", vec![backup("dd", 1, 9, 2)]),
        ];
        let volumes = ["media", "data", "uploads"].map(str::to_owned);
        let moments = group(lists.map(|(path, list)| (path.to_owned(), list)).into());
        let chosen = |selector| choose(&moments, selector, &volumes).unwrap();

        assert_eq!((chosen("latest").id.as_str(), chosen("latest").gap_ms()), ("bb", 2000));
        assert_eq!(chosen("5b").release(), None, "a deploy came between its sets");
        assert_eq!(chosen("A").release().map(|tag| tag.number), Some(1));
        assert!(!chosen("cc").is_complete() && choose(&moments, "", &volumes).is_err());
    }
}
