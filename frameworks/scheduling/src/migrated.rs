//! Keeps a migrated workload running as on Mesos when its old deploy scripts send definitions without tepui's labels.

use std::collections::BTreeMap;

use api::labels::{IMAGE_USER_LABEL, MIGRATED_LABELS};
use model::services::STACK_LABEL;

/// Adds the labels of a migration that the next definition doesn't set. Losing one could separate a program from its data.
pub fn keep_labels(next: &mut BTreeMap<String, String>, deployed: &BTreeMap<String, String>) {
    // A stack's file is the whole truth about its members.
    if !deployed.contains_key(IMAGE_USER_LABEL) || next.contains_key(STACK_LABEL) {
        return;
    }

    for (key, value) in MIGRATED_LABELS.iter().filter_map(|key| deployed.get_key_value(*key)) {
        next.entry(key.clone()).or_insert_with(|| value.clone());
    }
}

#[cfg(test)]
mod tests {
    use api::labels::{DOCKERENV_LABEL, ROOT_WORKDIR_LABEL};

    use super::*;

    fn kept(next: &[(&str, &str)], deployed: &[&str]) -> String {
        let mut next = next.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        keep_labels(&mut next, &deployed.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect());
        MIGRATED_LABELS.map(|key| next.get(key).map_or("-", String::as_str)).join(" ")
    }

    #[test]
    fn the_labels_of_a_migration_stay_until_they_are_set() {
        assert_eq!(kept(&[("team", "shop")], &MIGRATED_LABELS), "true true true");
        assert_eq!(kept(&[(DOCKERENV_LABEL, "false")], &MIGRATED_LABELS), "false true true");
        assert_eq!(kept(&[(STACK_LABEL, "shop")], &MIGRATED_LABELS), "- - -");
        assert_eq!(kept(&[], &[ROOT_WORKDIR_LABEL]), "- - -");
    }
}
