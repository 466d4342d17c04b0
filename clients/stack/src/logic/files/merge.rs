//! What stays of the containers' writes when the project wins all conflicts in a directory. No I/O.
//!
//! Text files are edited one by one, so they merge. A binary file is usually part of a database, whose files only fit
//! together if all come from the same side.

use std::collections::{BTreeMap, BTreeSet};

use model::project_files::Writes;

#[derive(Clone, Debug, Default)]
pub struct Merge {
    /// The files of the project that only a container has changed or deleted. They stay so.
    pub kept: BTreeSet<String>,
    /// The binary files that would be replaced while other writes stay.
    pub mixed: BTreeSet<String>,
}

impl Merge {
    /// `project` has the hashes of its files, and `writes` is the response for the conflicts.
    pub fn new(project: &BTreeMap<String, String>, writes: Writes) -> Merge {
        let Writes { changed, deleted, added, is_partial, binary } = writes;
        let unedited =
            changed.iter().chain(&deleted).filter(|(path, hash)| project.get(*path) == Some(*hash));
        let kept: BTreeSet<String> = unedited.map(|(path, _)| path.clone()).collect();

        let has_other_files =
            is_partial || changed.keys().chain(&added).any(|path| !project.contains_key(path));
        let mixed = if has_other_files || !kept.is_empty() { binary } else { BTreeSet::new() };
        Merge { kept, mixed }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn binary_file_is_replaced_only_if_no_other_write_stays() {
        let project: BTreeMap<String, String> =
            serde_json::from_value(json!({"control": "2", "edited": "2", "same": "1"})).unwrap();
        for (others, kept_count, is_mixed) in [
            (json!({}), 0, false),
            (json!({"changed": {"edited": "1"}}), 0, false),
            (json!({"added": ["edited"]}), 0, false),
            (json!({"deleted": {"edited": "1", "dropped": "1"}}), 0, false),
            (json!({"changed": {"same": "1"}}), 1, true),
            (json!({"deleted": {"same": "1"}}), 1, true),
            (json!({"changed": {"dropped": "1"}}), 0, true),
            (json!({"added": ["journal"]}), 0, true),
            (json!({"is_partial": true}), 0, true),
        ] {
            let mut writes: Writes = serde_json::from_value(others.clone()).unwrap();
            writes.changed.insert("control".to_owned(), "1".to_owned());
            assert!(Merge::new(&project, writes.clone()).mixed.is_empty(), "{others}");

            writes.binary.insert("control".to_owned());
            let merge = Merge::new(&project, writes);
            assert_eq!(
                (merge.kept.len(), merge.mixed.contains("control")),
                (kept_count, is_mixed),
                "{others}"
            );
        }
    }
}
