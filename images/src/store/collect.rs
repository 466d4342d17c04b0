//! Chooses which names and layers garbage collection removes; does not touch the disk.

use std::collections::{BTreeMap, BTreeSet};

use crate::digest::Digest;

/// A name and the layers that it needs.
#[derive(Debug, Clone)]
pub(super) struct GcCandidate {
    pub(super) name: String,
    /// Seconds since 1970.
    pub(super) used_at: u64,
    /// Never removed.
    pub(super) kept: bool,
    pub(super) layers: BTreeSet<Digest>,
}

/// The content of the store, as far as the choice depends on it.
#[derive(Debug, Clone, Default)]
pub(super) struct GcInput {
    pub(super) names: Vec<GcCandidate>,
    /// Sizes of the layers in bytes.
    pub(super) layers: BTreeMap<Digest, u64>,
    /// Sets of layers, each in use by a root file system or by the present leases.
    pub(super) uses: Vec<BTreeSet<Digest>>,
}

/// Conditions under which names are removed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GcTarget {
    /// Seconds since the last use after which a name is removed.
    pub(super) unused_for: Option<u64>,
    /// Bytes to free: the least recently used names are removed until this is reached.
    pub(super) bytes: u64,
}

/// The names and layers to remove.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct GcPlan {
    pub(super) names: Vec<String>,
    pub(super) layers: BTreeSet<Digest>,
    pub(super) bytes: u64,
    /// Names that would be removed if they weren't in use.
    pub(super) in_use: Vec<String>,
}

/// Keeps what names, root file systems and leases need and removes the rest.
pub(super) fn choose(input: &GcInput, target: GcTarget, now: u64) -> GcPlan {
    // The number of names that need each layer.
    let mut reference_counts: BTreeMap<&Digest, usize> = BTreeMap::new();
    for layer in input.names.iter().flat_map(|candidate| &candidate.layers) {
        *reference_counts.entry(layer).or_default() += 1;
    }

    let used: BTreeSet<&Digest> = input.uses.iter().flatten().collect();
    let free = |plan: &mut GcPlan, layer: &Digest| {
        if !used.contains(layer)
            && let Some(bytes) = input.layers.get(layer)
        {
            plan.layers.insert(layer.clone());
            plan.bytes += bytes;
        }
    };

    let mut plan = GcPlan::default();
    for orphan in input.layers.keys().filter(|layer| !reference_counts.contains_key(layer)) {
        free(&mut plan, orphan);
    }

    let mut candidates: Vec<&GcCandidate> = input.names.iter().filter(|candidate| !candidate.kept).collect();
    candidates.sort_by_key(|candidate| (candidate.used_at, &candidate.name));
    for candidate in candidates {
        let is_expired =
            target.unused_for.is_some_and(|min_age| now.saturating_sub(candidate.used_at) >= min_age);
        if !is_expired && plan.bytes >= target.bytes {
            continue;
        }
        let is_used =
            !candidate.layers.is_empty() && input.uses.iter().any(|uses| candidate.layers.is_subset(uses));
        if is_used {
            plan.in_use.push(candidate.name.clone());
            continue;
        }

        for layer in &candidate.layers {
            // A layer is freed together with the last name that needs it.
            let count = reference_counts.entry(layer).or_default();
            *count -= 1;
            if *count == 0 {
                free(&mut plan, layer);
            }
        }
        plan.names.push(candidate.name.clone());
    }
    plan
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::digest::Algorithm;

    fn layer(n: u8) -> Digest {
        Digest::of(Algorithm::Sha256, &[n])
    }

    fn set(layers: &[u8]) -> BTreeSet<Digest> {
        layers.iter().map(|n| layer(*n)).collect()
    }

    fn named(name: &str, used_at: u64, kept: bool, layers: &[u8]) -> GcCandidate {
        GcCandidate { name: name.into(), used_at, kept, layers: set(layers) }
    }

    fn world() -> GcInput {
        GcInput {
            names: vec![
                named("old", 10, false, &[1, 2]),
                named("pinned", 5, true, &[1, 3]),
                named("running", 1, false, &[1, 4]),
                named("new", 90, false, &[5]),
                named("empty", 20, false, &[]),
            ],
            layers: (1..=6).map(|n| (layer(n), 100)).collect(),
            uses: vec![set(&[1, 4])],
        }
    }

    #[test]
    fn default_gc_removes_only_orphans() {
        let plan = choose(&world(), GcTarget::default(), 100);
        assert_eq!(plan, GcPlan { layers: set(&[6]), bytes: 100, ..GcPlan::default() });
    }

    #[test]
    fn old_images_are_removed_with_their_unshared_layers() {
        let plan = choose(&world(), GcTarget { unused_for: Some(50), bytes: 0 }, 100);
        assert_eq!(plan.names, ["old", "empty"]);
        assert_eq!((plan.layers, plan.bytes), (set(&[2, 6]), 200));
        assert_eq!(plan.in_use, ["running"]);
        let all = choose(&world(), GcTarget { unused_for: Some(0), bytes: 0 }, 100);
        assert_eq!(all.names, ["old", "empty", "new"]);
    }

    #[test]
    fn gc_evicts_least_recently_used_images_until_space_suffices() {
        let names = |bytes| choose(&world(), GcTarget { unused_for: None, bytes }, 100).names;
        assert!(names(100).is_empty(), "the orphan is enough");
        assert_eq!(names(150), ["old"]);
        assert_eq!(names(201), ["old", "empty", "new"]);
        assert_eq!(names(u64::MAX), ["old", "empty", "new"]);
    }

    proptest! {
        #[test]
        fn gc_never_removes_content_in_use(
            names in prop::collection::vec((0u64..100, any::<bool>(), prop::collection::vec(0u8..12, 0..5)), 0..8),
            uses in prop::collection::vec(prop::collection::vec(0u8..12, 0..5), 0..4),
            unused_for in prop::option::of(0u64..100),
            bytes in 0u64..1500,
        ) {
            let names: Vec<GcCandidate> = names
                .iter()
                .enumerate()
                .map(|(n, (used_at, kept, layers))| named(&n.to_string(), *used_at, *kept, layers))
                .collect();
            let uses = uses.iter().map(|layers| set(layers)).collect();
            let input = GcInput { names, layers: (0..12).map(|n| (layer(n), 100)).collect(), uses };
            let plan = choose(&input, GcTarget { unused_for, bytes }, 100);
            for used in input.uses.iter().flatten() {
                prop_assert!(!plan.layers.contains(used));
            }
            for named in &input.names {
                let goes = plan.names.contains(&named.name);
                prop_assert!(!(goes && named.kept));
                prop_assert!(goes || named.layers.is_disjoint(&plan.layers), "{} lost a layer", named.name);
            }
            prop_assert_eq!(plan.bytes, plan.layers.len() as u64 * 100);
        }
    }
}
