//! The data of an app with persistent volumes: asks for a copy of its directories, and attaches only a current one.

use anyhow::{bail, ensure};
use api::PathId;
use client::{Master, Permissions};
use command_line::flags::Flags;
use command_line::print::{self, visible};
use model::text::shell_word;

use super::super::exported::VolumeSet;
use super::Options;
use super::steps::Record;
use crate::volume::directories::{self, Directory, Earlier};

/// Fails before an app is stopped for data that this user can't attach.
pub(super) async fn require_permission(master: &Master) -> anyhow::Result<()> {
    let answer: Permissions = master.get("/access/may?action=edit_apps&path=/").await?;
    ensure!(
        answer.allowed,
        "attaching Mesos' volume directories needs the role edit at /; ask an admin to move it"
    );
    Ok(())
}

/// Looks up the directories of these volumes on tepui's agents, with their sizes and times of change.
async fn measure(sets: &[VolumeSet], flags: &Flags) -> anyhow::Result<Vec<Directory>> {
    if sets.is_empty() {
        return Ok(Vec::new());
    }
    Box::pin(directories::measure(flags, &Vec::from_iter(sets.iter().flat_map(|set| &set.ids)))).await
}

/// Prints the commands that copy the directories. Returns [`Record::outdated`].
pub(super) async fn request(app: &PathId, sets: &[VolumeSet], flags: &Flags) -> anyhow::Result<Vec<i64>> {
    let outdated = measure(sets, flags).await?.iter().map(|directory| directory.content.changed).collect();
    print_commands(app, sets);
    Ok(outdated)
}

fn print_commands(app: &PathId, sets: &[VolumeSet]) {
    if sets.is_empty() {
        return;
    }
    print::note(format_args!(
        "{app}: copy its data now. On a tepui agent, as root, with the work directories of Mesos and of that agent:"
    ));
    for VolumeSet { host, ids } in sets {
        for id in ids {
            // With -R, the part after the dot is created below the destination, and --delete stays within it.
            let source = visible(&shell_word(&format!("{host}:/var/lib/mesos/./volumes/roles/*/{id}")));
            print::note(format_args!("  rsync -aHAXR --numeric-ids --delete {source} /var/lib/tepui/agent/"));
        }
    }
}

/// Why the directories can't be attached. `is_vouched` says that the user has checked them.
fn objection(record: &Record, directories: &[Directory], is_vouched: bool) -> Option<String> {
    record.volumes.iter().flat_map(|set| &set.ids).find_map(|id| {
        let Some(directory) = directories.iter().find(|directory| directory.id == *id) else {
            return Some(format!("no agent has {id}; copy it"));
        };
        if let Some(other) = directories.iter().find(|other| other.id == *id && other.host != directory.host)
        {
            return Some(format!(
                "{id} is both on {} and on {}; keep only the complete copy",
                directory.host, other.host
            ));
        }
        if is_vouched {
            return None;
        }

        let doubt = if directory.content.entries == 0 {
            "is empty"
        } else if record.outdated.contains(&directory.content.changed) {
            "has not changed since the app stopped"
        } else if directory.content.is_unfinished {
            "looks like a copy that is running or was interrupted"
        } else {
            return None;
        };
        Some(format!(
            "{id} on {} {doubt}; copy it again, or give --copied if it is complete and current",
            directory.host
        ))
    })
}

/// Attaches nothing unless all directories are there and current.
pub(super) async fn attach(app: &PathId, record: &Record, options: Options<'_>) -> anyhow::Result<()> {
    let copies = measure(&record.volumes, options.flags).await?;
    if let Some(why) = objection(record, &copies, options.is_copied) {
        print_commands(app, &record.volumes);
        bail!("it stays stopped: {}. `tepui migrate back` starts it on the old cluster", visible(&why));
    }
    for Directory { id, host, content } in &copies {
        let size = print::bytes(content.bytes);
        print::note(visible(&format!("{app}: {id} on {host} has {} entries, {size}", content.entries)));
    }
    for set in &record.volumes {
        // A copy from an earlier move is outdated.
        Box::pin(directories::attach(options.flags, app, &set.ids, Earlier::Replace)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::directories::Content;

    #[test]
    fn missing_empty_and_outdated_copies_are_refused() {
        let set = |id: &str| VolumeSet { host: "old".to_owned(), ids: vec![id.to_owned()] };
        let record = Record { volumes: vec![set("a"), set("b")], outdated: vec![7], ..Record::default() };
        let directory = |id: &str, entries, changed| Directory {
            id: id.to_owned(),
            host: "new".to_owned(),
            content: Content { entries, changed, ..Content::default() },
        };
        let check = |second, is_vouched| objection(&record, &[directory("a", 1, 8), second], is_vouched);
        assert_eq!(check(directory("b", 1, 9), false), None);
        assert!(check(directory("b", 1, 7), false).unwrap().starts_with("b on new has not changed"));
        assert!(check(directory("b", 0, 9), false).unwrap().starts_with("b on new is empty"));
        assert_eq!(check(directory("b", 0, 7), true), None);
        assert!(check(directory("c", 1, 9), true).unwrap().starts_with("no agent has b"));
    }
}
