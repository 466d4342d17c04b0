//! Decides which copies of mounted files make room in the secret store. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use master::logic::{SecretShortage, SecretSize};
use model::secrets::SecretPath;
use model::secrets::copies::without_digest;

use super::Workloads;

/// The words of a record that may be the name of a secret. A copy's name is unique, since it ends with a digest.
fn names(record: &[u8]) -> impl Iterator<Item = &[u8]> {
    record.split(|byte| !byte.is_ascii_alphanumeric() && !b"-_.".contains(byte))
}

fn is_copy(secret: &SecretSize) -> bool {
    without_digest(secret.path.as_str()).is_some()
}

fn name_of(secret: &SecretSize) -> &[u8] {
    secret.path.as_str().rsplit('/').next().unwrap_or_default().as_bytes()
}

/// Whether an apply in progress may be about to deploy `copy`. The apply that needs the room for `new_secret` keeps only
/// the copies that it has written, and writes the others again if it needs them.
fn is_being_applied(copy: &SecretSize, new_secret: &SecretSize, workloads: &Workloads) -> bool {
    let Some(apply_start) = workloads.applies.get(copy.path.folder()) else { return false };
    let is_same_apply = is_copy(new_secret) && new_secret.path.folder() == copy.path.folder();
    !is_same_apply || (*apply_start..=new_secret.changed).contains(&copy.changed)
}

/// Unused copies go first, and then those of the oldest versions. The result is empty unless it frees enough.
pub(super) fn choose_evicted(shortage: &SecretShortage, workloads: &Workloads) -> Vec<SecretPath> {
    let needed: BTreeSet<&[u8]> = workloads.needed.iter().flat_map(|(_, record)| names(record)).collect();
    let mut last_versions: BTreeMap<&[u8], i64> = BTreeMap::new();
    for (version, record) in &workloads.history {
        for name in names(record) {
            let last = last_versions.entry(name).or_insert(*version);
            *last = (*version).max(*last);
        }
    }

    // A version's copies are evicted together: losing one breaks the version, and the apply's next file needs room too.
    // The key is the last version that used the copy. `None`, for unused copies, sorts first.
    let mut by_version: BTreeMap<Option<i64>, Vec<&SecretSize>> = BTreeMap::new();
    for copy in shortage.neighbours.iter().filter(|secret| is_copy(secret)) {
        if !needed.contains(name_of(copy)) && !is_being_applied(copy, &shortage.new, workloads) {
            by_version.entry(last_versions.get(name_of(copy)).copied()).or_default().push(copy);
        }
    }

    let mut evicted = Vec::new();
    let mut bytes = 0;
    for copies in by_version.into_values() {
        bytes += copies.iter().map(|copy| copy.bytes).sum::<usize>();
        evicted.extend(copies.into_iter().map(|copy| copy.path.clone()));
        if evicted.len() >= shortage.count && bytes >= shortage.bytes {
            return evicted;
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const APPLY_BEGAN: f64 = 100.0;
    const NOW: f64 = 110.0;

    #[derive(Clone, Debug)]
    struct Stored {
        stack: &'static str,
        is_copy: bool,
        is_needed: bool,
        versions: Vec<i64>,
        bytes: usize,
        changed: f64,
    }

    impl Stored {
        fn path(&self, number: usize) -> SecretPath {
            let prefix = if self.is_copy { "stack-a.conf" } else { "password" };
            format!("{}/{prefix}-{number:016x}", self.stack).parse().unwrap()
        }

        /// `/shop` writes the new copy, while `/shop/blog` is being applied too.
        fn must_stay(&self) -> bool {
            let is_just_written = self.stack == "/shop" && self.changed == APPLY_BEGAN;
            !self.is_copy || self.is_needed || self.stack == "/shop/blog" || is_just_written
        }
    }

    prop_compose! {
        fn stored()(
            stack in proptest::sample::select(vec!["/shop", "/shop/blog", "/shop/wiki"]),
            is_copy in prop::bool::weighted(0.9),
            is_needed in prop::bool::weighted(0.2),
            versions in vec(0..9_i64, 0..3),
            bytes in 1..100_usize,
            // The last one was written before the wall clock stepped back.
            changed in proptest::sample::select(vec![1.0, 50.0, APPLY_BEGAN, 9000.0]),
        ) -> Stored {
            Stored { stack, is_copy, is_needed, versions, bytes, changed }
        }
    }

    proptest! {
            #[test]
            fn only_history_goes_oldest_first_and_only_as_far_as_it_helps(
                secrets in vec(stored(), 0..30),
                count in 1..4_usize,
                bytes in 0..400_usize,
            ) {
                let applies = ["/shop", "/shop/blog"].map(|stack| (stack.to_owned(), APPLY_BEGAN));
                let mut workloads = Workloads { applies: applies.into(), ..Workloads::default() };
                let mut neighbours = Vec::new();
                for (number, secret) in secrets.iter().enumerate() {
                    let path = secret.path(number);
                    let record = serde_json::json!({"source": path.as_str()}).to_string().into_bytes();
                    workloads.history.extend(secret.versions.iter().map(|version| (*version, record.clone())));
                    if secret.is_needed {
     workloads.needed.push((String::new(), record));
    }
                    neighbours.push(SecretSize { path, bytes: secret.bytes, changed: secret.changed });
                }
                let path = "/shop/stack-new-0123456789abcdef".parse().unwrap();
                let new = SecretSize { path, bytes: 1, changed: NOW };
                let evicted = choose_evicted(&SecretShortage { new, count, bytes, neighbours }, &workloads);

                let last_version = |secret: &Stored| secret.versions.iter().copied().max();
                let is_enough = |secrets: &[&Stored]| {
                    secrets.len() >= count && secrets.iter().map(|secret| secret.bytes).sum::<usize>() >= bytes
                };
                let is_evicted = |(number, secret): &(usize, &Stored)| evicted.contains(&secret.path(*number));
                let mut gone: Vec<&Stored> = secrets.iter().enumerate().filter(is_evicted).map(|pair| pair.1).collect();
                let mut history: Vec<&Stored> = secrets.iter().filter(|secret| !secret.must_stay()).collect();
                prop_assert!(gone.iter().all(|secret| !secret.must_stay()));
                prop_assert_eq!(!gone.is_empty(), is_enough(&history));
                let Some(newest) = gone.iter().map(|secret| last_version(secret)).max() else { return Ok(()) };
                prop_assert!(is_enough(&gone));
                history.retain(|secret| last_version(secret) <= newest);
                prop_assert_eq!(history.len(), gone.len());
                gone.retain(|secret| last_version(secret) < newest);
                prop_assert!(!is_enough(&gone));
            }
        }
}
