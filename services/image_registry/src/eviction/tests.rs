//! Properties of the eviction, for random inventories.

use images::Algorithm;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::*;

const UPTIME: i64 = 100 * HOUR;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Unused,
    History(i64),
    Needed,
    Tagged,
}

#[derive(Clone, Debug)]
struct Pushed {
    repository: &'static str,
    layers: BTreeSet<usize>,
    /// It is an index of the previous image, if that is in its repository.
    is_index: bool,
    role: Role,
    /// The wall clock jumps at will.
    stamp: i64,
}

fn digest(kind: &str, number: usize) -> Digest {
    Digest::of(Algorithm::Sha256, format!("{kind} {number}").as_bytes())
}

fn pushes() -> impl Strategy<Value = Vec<Pushed>> {
    let repository = proptest::sample::select(vec!["shop/web", "shop/db", "shop/blog/web"]);
    let role = prop_oneof![
        3 => Just(Role::Unused),
        3 => (0..9_i64).prop_map(Role::History),
        1 => Just(Role::Needed),
        1 => Just(Role::Tagged),
    ];
    let push = (repository, btree_set(0..30_usize, 0..4), prop::bool::weighted(0.2), role, 0..1000_i64);
    let push = push.prop_map(|(repository, layers, is_index, role, stamp)| Pushed {
        repository,
        layers,
        is_index,
        role,
        stamp,
    });
    vec(push, 0..20)
}

/// The pushes are `gap` apart, and the last one is that long ago.
fn inventory(pushes: &[Pushed], gap: i64) -> (Inventory, Uses) {
    let mut inventory = Inventory { repositories: BTreeMap::new(), uptime: UPTIME, is_paused: false };
    let mut uses = Uses::default();
    for (number, push) in pushes.iter().enumerate() {
        let records = inventory.repositories.entry(push.repository.parse().unwrap()).or_default();
        let name = digest("image", number);
        let mut blobs: BTreeMap<Digest, u64> =
            push.layers.iter().map(|layer| (digest("layer", *layer), (*layer as u64 + 1) << 20)).collect();
        if push.is_index
            && let Some(part) = records.images.get(&digest("image", number.wrapping_sub(1)))
        {
            blobs.clone_from(&part.value.blobs);
        }
        blobs.insert(name.clone(), MIN_FILE_BYTES);
        let uptime = UPTIME - gap * i64::try_from(pushes.len() - number).unwrap();
        let image = Image { blobs, uptime, ..Image::default() };
        records.images.insert(name.clone(), Entry::after(None, image, push.stamp));
        match push.role {
            Role::Unused => {}
            Role::History(version) => uses.scan_history(version, name.to_string().as_bytes()),
            Role::Needed => uses.scan("an app", name.to_string().as_bytes()),
            Role::Tagged => drop(records.tags.insert(number.to_string(), Entry::after(None, name, 0))),
        }
    }
    (inventory, uses)
}

fn apply(inventory: &Inventory, change: &Catalog) -> Inventory {
    let mut catalog = Catalog { repositories: inventory.repositories.clone(), ..Catalog::default() };
    catalog.merge(change.clone(), 0);
    Inventory { repositories: catalog.repositories, ..*inventory }
}

fn has(inventory: &Inventory, number: usize) -> bool {
    let name = digest("image", number).to_string();
    inventory.repositories.values().any(|records| records.find(&name).is_some())
}

fn bytes(inventory: &Inventory) -> u64 {
    Catalog { repositories: inventory.repositories.clone(), ..Catalog::default() }.bytes(|_, _| true)
}

proptest! {
    #[test]
    fn eviction_frees_enough_and_leaves_what_must_stay_complete(
        pushes in pushes(),
        gap in prop_oneof![Just(1), Just(HOUR)],
        is_applying: bool,
        awaited in 0..30_usize,
        megabytes in 0..80_u64,
        images in 0..3_usize,
    ) {
        let (before, mut uses) = inventory(&pushes, gap);
        if is_applying {
            uses.add_apply("/shop");
        }
        let shortage = Room { bytes: megabytes << 20, images };
        let awaited = digest("layer", awaited);
        let kept = before.kept(&uses);
        let is_possible = bytes(&before) - kept.bytes >= shortage.bytes && before.count() - kept.images >= images;
        prop_assert_eq!(before.evict(&uses, shortage, |_, _| false, 0).is_some(), is_possible);
        let Some(change) = before.evict(&uses, shortage, |_, blob| *blob == awaited, 0) else { return Ok(()) };

        let after = apply(&before, &change);
        prop_assert!(bytes(&before) - bytes(&after) >= shortage.bytes);
        prop_assert!(before.count() - after.count() >= images);
        for (number, push) in pushes.iter().enumerate() {
            let is_newest = pushes[number + 1..].iter().all(|later| later.repository != push.repository);
            if matches!(push.role, Role::Needed | Role::Tagged) || is_newest && (is_applying || gap < HOUR) {
                prop_assert!(has(&after, number), "image {number} has gone");
            }
        }
        let remaining = after.blobs();
        for (repository, records) in &change.repositories {
            for (image, removal) in &records.images {
                prop_assert!(!remaining.contains_key(&(repository.directory(), image)), "an index lacks a part");
                for blob in removal.value.blobs.keys() {
                    prop_assert!(*blob != awaited && !remaining.contains_key(&(repository.directory(), blob)));
                }
            }
        }
        let paused = Inventory { is_paused: true, ..before };
        prop_assert!(shortage == Room::default() || paused.evict(&uses, shortage, |_, _| false, 0).is_none());
    }

    #[test]
    fn unused_images_go_first_and_then_the_oldest_versions(mut pushes in pushes(), images in 0..12_usize) {
        for push in &mut pushes {
            push.is_index = false;
        }
        let (before, uses) = inventory(&pushes, HOUR);
        let mut expected = Vec::new();
        for (number, push) in pushes.iter().enumerate() {
            match push.role {
                Role::Unused => expected.push((None, number)),
                Role::History(version) => expected.push((Some(version), number)),
                Role::Needed | Role::Tagged => {}
            }
        }
        expected.sort_unstable();
        expected.truncate(images);
        let change = before.evict(&uses, Room { bytes: 0, images: expected.len() }, |_, _| false, 0).unwrap();
        let after = apply(&before, &change);
        let gone: BTreeSet<usize> = (0..pushes.len()).filter(|number| !has(&after, *number)).collect();
        prop_assert_eq!(gone, expected.into_iter().map(|(_, number)| number).collect::<BTreeSet<_>>());
    }
}
