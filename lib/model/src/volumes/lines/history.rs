//! Follows a named volume across its copies: each move and each restore makes a new one.

use std::collections::BTreeSet;

use crate::volumes::VolumeRecord;
use crate::volumes::transfers::Backup;

/// A volume was created again, so that its backups have two histories and neither is clearly the latest.
#[derive(Debug, PartialEq, Eq)]
pub struct TwoHistories<'a> {
    /// The last backup of the current data.
    pub current: &'a Backup,
    /// The last one of the other data.
    pub other: &'a Backup,
}

/// The ids of a copy, of those that it has replaced, and of all that backups connect with these. A restored cluster
/// learns of the moves that followed its state only from the backups.
pub(super) fn family<'a>(
    copy: &'a str,
    replaces: &'a [String],
    backups: impl Iterator<Item = &'a Backup>,
) -> BTreeSet<&'a str> {
    let with_replaced = |copy: &'a str, replaces: &'a [String]| -> BTreeSet<&'a str> {
        replaces.iter().map(String::as_str).chain([copy]).collect()
    };
    let mut family = with_replaced(copy, replaces);
    let mut links: BTreeSet<BTreeSet<&str>> =
        backups.map(|backup| with_replaced(&backup.copy, &backup.replaces)).collect();
    while let Some(link) = links.iter().find(|link| !link.is_disjoint(&family)).cloned() {
        links.remove(&link);
        family.extend(link);
    }
    family
}

/// The backup that `latest` means. `backups` are the complete ones that the cluster sees, oldest first. `record` is that
/// of a named volume's copy, if the cluster has one.
pub fn latest<'a>(
    backups: &'a [Backup],
    record: Option<&VolumeRecord>,
) -> Result<Option<&'a Backup>, TwoHistories<'a>> {
    let Some(record) = record.filter(|record| !record.is_only_backed_up()) else { return Ok(backups.last()) };
    let family = family(&record.id, &record.replaces, backups.iter());
    let is_related = |backup: &&Backup| family.contains(backup.copy.as_str());
    let Some(mut current) = backups.iter().rfind(is_related) else { return Ok(backups.last()) };
    // Only a successor's backups beat the copy's own: not those of a copy that was put aside, nor those of an earlier one
    // whose agent had a wrong clock.
    if !current.replaces.contains(&record.id) {
        current = backups.iter().rfind(|backup| backup.copy == record.id).unwrap_or(current);
    }
    // The user who restored this copy already chose among the earlier backups.
    let is_settled = record.is_restored && backups.last().as_ref().is_some_and(is_related);
    match backups.iter().rfind(|backup| !is_related(backup)) {
        Some(other) if !is_settled => Err(TwoHistories { current, other }),
        _ => Ok(Some(current)),
    }
}
