//! A DNS zone: names with their records. Lookups stay fast with a million names, and clones are cheap.

use core::net::IpAddr;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use model::CowMap;

/// Data of a DNS record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// A or AAAA.
    Address(IpAddr),
    /// SRV.
    Service {
        /// Host name of the service.
        target: Arc<str>,
        port: u16,
    },
}

/// A DNS record. Names are in lower case and end with a dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub name: Arc<str>,
    pub data: Data,
}

/// The records of one name, and the number of names directly below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Sorted, each with the number of times it was added: several tasks with the same name may run on one agent.
    records: Vec<(Data, u32)>,
    below: u32,
}

impl Node {
    /// All records: those of type A, then AAAA, then SRV.
    pub fn records(&self) -> impl Iterator<Item = &Data> {
        self.records.iter().map(|(data, _)| data)
    }

    pub fn a(&self) -> &[(Data, u32)] {
        &self.records[..self.end_of_a()]
    }

    pub fn aaaa(&self) -> &[(Data, u32)] {
        &self.records[self.end_of_a()..self.end_of_aaaa()]
    }

    pub fn srv(&self) -> &[(Data, u32)] {
        &self.records[self.end_of_aaaa()..]
    }

    fn end_of_a(&self) -> usize {
        self.records.partition_point(|(data, _)| matches!(data, Data::Address(IpAddr::V4(_))))
    }

    fn end_of_aaaa(&self) -> usize {
        self.records.partition_point(|(data, _)| matches!(data, Data::Address(_)))
    }

    fn add(&mut self, data: Data) {
        match self.records.binary_search_by(|(stored, _)| stored.cmp(&data)) {
            Ok(index) => self.records[index].1 += 1,
            Err(index) => self.records.insert(index, (data, 1)),
        }
    }

    fn remove(&mut self, data: &Data) {
        let Ok(index) = self.records.binary_search_by(|(stored, _)| stored.cmp(data)) else { return };
        self.records[index].1 -= 1;
        if self.records[index].1 == 0 {
            self.records.remove(index);
        }
    }

    fn is_empty(&self) -> bool {
        self.records.is_empty() && self.below == 0
    }
}

/// A name with its hash. Comparing hashes first avoids reading the texts of other names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    hash: u64,
    name: Arc<str>,
}

impl From<Arc<str>> for Key {
    fn from(name: Arc<str>) -> Key {
        Key { hash: hash_of(&name), name }
    }
}

fn hash_of(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(name.as_bytes());
    hasher.finish()
}

/// An owned or borrowed key, so that lookups don't allocate.
trait HashedName {
    fn hash(&self) -> u64;
    fn name(&self) -> &str;
}

impl HashedName for Key {
    fn hash(&self) -> u64 {
        self.hash
    }

    fn name(&self) -> &str {
        &self.name
    }
}

impl HashedName for (u64, &str) {
    fn hash(&self) -> u64 {
        self.0
    }

    fn name(&self) -> &str {
        self.1
    }
}

impl<'a> Borrow<dyn HashedName + 'a> for Key {
    fn borrow(&self) -> &(dyn HashedName + 'a) {
        self
    }
}

/// The order is that of [`Key`].
impl Ord for dyn HashedName + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        self.hash().cmp(&other.hash()).then_with(|| self.name().cmp(other.name()))
    }
}

impl PartialOrd for dyn HashedName + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn HashedName + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for dyn HashedName + '_ {}

impl Key {
    /// The parent domain; none at the top.
    fn parent(&self) -> Option<Key> {
        let (_, parent) = self.name.split_once('.')?;
        (!parent.is_empty()).then(|| Arc::<str>::from(parent).into())
    }
}

#[derive(Clone, Debug, Default)]
pub struct Zone {
    nodes: CowMap<Key, Node>,
    /// Records for the names that have none here.
    fallback: Option<Box<Zone>>,
}

impl Zone {
    /// A zone of these records.
    pub fn new(mut records: Vec<Record>) -> Zone {
        // Sorted, so that each record of a name is appended at the end.
        records.sort_unstable_by(|record, other| record.data.cmp(&other.data));
        let mut zone = Zone::default();
        records.into_iter().for_each(|record| zone.add(record));
        zone
    }

    /// The records of a name, which must be in lower case and end with a dot. A name without records may have names
    /// below it.
    pub fn get(&self, name: &str) -> Option<&Node> {
        let key: &dyn HashedName = &(hash_of(name), name);
        let best_node = self.nodes.get(key).map(|node| &**node);
        match &self.fallback {
            Some(fallback) if best_node.is_none_or(|node| node.records.is_empty()) => {
                fallback.get(name).or(best_node)
            }
            _ => best_node,
        }
    }

    /// The zone for records of a rank. A name is answered with its records of the lowest rank.
    pub(super) fn of_rank(&mut self, rank: usize) -> &mut Zone {
        (0..rank).fold(self, |zone, _| zone.fallback.get_or_insert_default())
    }

    /// All names that have records, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Node)> {
        let zones = std::iter::successors(Some(self), |zone| zone.fallback.as_deref());
        let nodes = zones.flat_map(|zone| zone.nodes.iter()).filter(|(_, node)| !node.records.is_empty());
        let entries = nodes.map(|(key, node)| (&*key.name, &**node));
        // Skip the nodes of a fallback zone that a better rank hides.
        entries.filter(|(name, node)| self.get(name).is_some_and(|answer| std::ptr::eq(answer, *node)))
    }

    /// Adds a record. It stays until it has been removed as often as it was added.
    pub fn add(&mut self, record: Record) {
        let key = Key::from(record.name);
        match self.nodes.get_mut(&key) {
            Some(node) => node.add(record.data),
            None => self.create(key, Node { records: vec![(record.data, 1)], below: 0 }),
        }
    }

    /// Inserts a node, and an empty node for each of its missing ancestors.
    fn create(&mut self, mut key: Key, mut node: Node) {
        loop {
            let parent = key.parent();
            self.nodes.insert(key, node);
            let Some(parent) = parent else { return };
            if let Some(parent_node) = self.nodes.get_mut(&parent) {
                parent_node.below += 1;
                return;
            }
            (key, node) = (parent, Node { records: Vec::new(), below: 1 });
        }
    }

    /// Removes a record once, and prunes the nodes that become empty, up through its ancestors.
    pub fn remove(&mut self, record: &Record) {
        let mut key = Key::from(record.name.clone());
        let Some(node) = self.nodes.get_mut(&key) else { return };
        node.remove(&record.data);
        while self.nodes.get(&key).is_some_and(|node| node.is_empty()) {
            self.nodes.remove(&key);
            let Some(parent) = key.parent() else { return };
            if let Some(parent_node) = self.nodes.get_mut(&parent) {
                parent_node.below -= 1;
            }
            key = parent;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn record(name: &str, last: u8) -> Record {
        let data = match last {
            0..=3 => Data::Address([10, 0, 0, last].into()),
            4..=5 => Data::Address([0, 0, 0, 0, 0, 0, 0, u16::from(last)].into()),
            _ => Data::Service { target: "a.mesos.".into(), port: last.into() },
        };
        Record { name: name.into(), data }
    }

    #[test]
    fn empty_non_terminal_names_exist() {
        let mut zone = Zone::new(vec![record("_web._tcp.marathon.mesos.", 80)]);
        for name in ["_web._tcp.marathon.mesos.", "_tcp.marathon.mesos.", "marathon.mesos.", "mesos."] {
            assert!(zone.get(name).is_some(), "{name}");
        }
        assert!(zone.get("_udp.marathon.mesos.").is_none() && zone.get("").is_none());
        assert_eq!(zone.iter().count(), 1);
        zone.add(record("marathon.mesos.", 1));
        zone.remove(&record("_web._tcp.marathon.mesos.", 80));
        assert!(zone.get("_tcp.marathon.mesos.").is_none() && zone.get("mesos.").is_some());
        zone.remove(&record("marathon.mesos.", 1));
        zone.remove(&record("marathon.mesos.", 1));
        assert!(zone.nodes.is_empty());
    }

    #[test]
    fn records_are_kept_by_type() {
        let zone = Zone::new([80, 5, 2, 4, 81, 1, 2].map(|last| record("a.mesos.", last)).into());
        let node = zone.get("a.mesos.").unwrap();
        assert_eq!((node.a().len(), node.aaaa().len(), node.srv().len()), (2, 2, 2));
        assert_eq!(node.a()[1], (record("", 2).data, 2));
        assert_eq!(node.records().count(), 6);
    }

    proptest! {
        #[test]
        fn zone_behaves_like_a_multiset(changes in proptest::collection::vec((any::<bool>(), 0..5_usize, 0..8_u8), 0..200)) {
            const NAMES: [&str; 5] = ["mesos.", "a.mesos.", "b.a.mesos.", "c.b.a.mesos.", "d.mesos."];
            let (mut zone, mut expected) = (Zone::default(), BTreeMap::new());
            for (adds, name, last) in changes {
                let record = record(NAMES[name], last);
                if adds {
                    *expected.entry(record.clone()).or_insert(0_u32) += 1;
                    zone.add(record);
                } else if let Some(count) = expected.get_mut(&record).filter(|count| **count > 0) {
                    *count -= 1;
                    zone.remove(&record);
                }
            }
            expected.retain(|_, count| *count > 0);
            let mut found = BTreeMap::new();
            for (name, node) in zone.iter() {
                let of = |(data, count): &(Data, u32)| (Record { name: name.into(), data: data.clone() }, *count);
                found.extend(node.records.iter().map(of));
            }
            prop_assert_eq!(&found, &expected);
            let rebuilt = Zone::new(expected.iter().flat_map(|(record, count)| vec![record.clone(); *count as usize]).collect());
            let nodes = |zone: &Zone| zone.nodes.iter().map(|(key, node)| (key.name.clone(), (**node).clone())).collect::<Vec<_>>();
            prop_assert_eq!(nodes(&rebuilt), nodes(&zone));
        }
    }
}
