//! Copy-on-write map: ordered like a `BTreeMap`, and cloned by raising a reference count.
//!
//! Rows are kept in chunks that clones share. The first change to a chunk after a clone copies this chunk (at most
//! [`CHUNK`] keys and `Arc`s) and the list of chunks, never a row that didn't change. So a program can give readers
//! snapshots of large tables while it goes on changing them.

use std::borrow::Borrow;
use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// Maximum number of rows of one chunk. A chunk is split in two when it would exceed this.
pub const CHUNK: usize = 128;

type Chunk<K, V> = Vec<(K, Arc<V>)>;

/// Copy-on-write map of `Arc` rows, ordered by key. Cloning it costs two reference counts.
pub struct CowMap<K, V> {
    // No chunk is empty.
    chunks: Arc<Vec<Arc<Chunk<K, V>>>>,
    // A lower bound of each chunk's keys: not greater than its first key, and greater than the last key of the chunk
    // before. A binary search reads only this list, and not the memory of a dozen chunks.
    starts: Arc<Vec<K>>,
    len: usize,
}

/// Position of a key's row, or where it would be inserted.
#[derive(Debug, PartialEq, Eq)]
struct Position {
    chunk: usize,
    row: usize,
}

/// Position for a key that has no row yet. Valid until the map changes.
#[derive(Debug)]
pub struct VacantEntry(Position);

impl<K, V> CowMap<K, V> {
    /// An empty map.
    pub fn new() -> Self {
        CowMap { chunks: Arc::default(), starts: Arc::default(), len: 0 }
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no rows.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether both maps are unchanged clones of each other.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks)
    }

    /// All rows, ordered by key.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &Arc<V>)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().map(|(key, row)| (key, row)))
    }

    /// Frees rows from the end that no other clone has, at most a chunk of them, and returns whether there are more.
    /// This spreads the work of dropping a large map. The map must not be used for lookups afterwards.
    pub fn reclaim_chunk(&mut self) -> bool {
        // If a clone shares the whole list of chunks, there are no rows to free.
        let Some(chunks) = Arc::get_mut(&mut self.chunks) else {
            *self = CowMap::new();
            return false;
        };
        for _ in 0..CHUNK {
            let Some(chunk) = chunks.pop() else { break };
            self.len -= chunk.len();
            match Arc::get_mut(&mut self.starts) {
                Some(starts) => drop(starts.pop()),
                None => self.starts = Arc::default(),
            }
            // Dropping a shared chunk frees no rows, so the loop continues until it has dropped an unshared one.
            if Arc::strong_count(&chunk) == 1 {
                break;
            }
        }
        !chunks.is_empty()
    }

    /// All keys in order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// All rows, ordered by key.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &Arc<V>> {
        self.iter().map(|(_, row)| row)
    }
}

impl<K: Ord + Clone, V> CowMap<K, V> {
    /// The row of a key.
    pub fn get<Q>(&self, key: &Q) -> Option<&Arc<V>>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let position = self.find(key).ok()?;
        Some(&self.chunks[position.chunk][position.row].1)
    }

    /// The row of a key, or the position at which [`CowMap::fill`] can insert it without another search.
    ///
    /// # Errors
    /// The key has no row.
    pub fn look_up(&self, key: &K) -> Result<&Arc<V>, VacantEntry> {
        let position = self.find(key).map_err(VacantEntry)?;
        Ok(&self.chunks[position.chunk][position.row].1)
    }

    /// Inserts a row at a position from [`CowMap::look_up`]. The map must not have changed in between.
    pub fn fill(&mut self, vacant: VacantEntry, key: K, row: V) {
        debug_assert_eq!(self.find(&key), Err(Position { ..vacant.0 }), "the map changed since the look");
        self.put(vacant.0, key, Arc::new(row));
    }

    /// Whether the key has a row.
    pub fn contains<Q>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.find(key).is_ok()
    }

    /// Inserts a row, and returns the row that it replaces.
    pub fn insert(&mut self, key: K, row: V) -> Option<Arc<V>> {
        self.insert_arc(key, Arc::new(row))
    }

    /// Inserts a shared row, and returns the row that it replaces.
    pub fn insert_arc(&mut self, key: K, row: Arc<V>) -> Option<Arc<V>> {
        match self.find(&key) {
            Ok(position) => {
                let chunks = Arc::make_mut(&mut self.chunks);
                let chunk = Arc::make_mut(&mut chunks[position.chunk]);
                Some(std::mem::replace(&mut chunk[position.row].1, row))
            }
            Err(position) => {
                self.put(position, key, row);
                None
            }
        }
    }

    /// Inserts a new row at a vacant position from `find`, and splits the chunk if it overflows.
    fn put(&mut self, position: Position, key: K, row: Arc<V>) {
        self.len += 1;
        let chunks = Arc::make_mut(&mut self.chunks);
        // Only an empty map has no chunk at that position.
        let Some(chunk) = chunks.get_mut(position.chunk) else {
            Arc::make_mut(&mut self.starts).push(key.clone());
            chunks.push(Arc::new(vec![(key, row)]));
            return;
        };
        let chunk = Arc::make_mut(chunk);
        chunk.insert(position.row, (key, row));
        if chunk.len() > CHUNK {
            let upper = chunk.split_off(CHUNK / 2);
            Arc::make_mut(&mut self.starts).insert(position.chunk + 1, upper[0].0.clone());
            chunks.insert(position.chunk + 1, Arc::new(upper));
        }
    }

    /// Removes a row, and returns it.
    pub fn remove<Q>(&mut self, key: &Q) -> Option<Arc<V>>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let position = self.find(key).ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(&mut chunks[position.chunk]);
        let (_, row) = chunk.remove(position.row);
        if chunk.is_empty() {
            chunks.remove(position.chunk);
            Arc::make_mut(&mut self.starts).remove(position.chunk);
        }
        self.len -= 1;
        Some(row)
    }

    /// Rows whose keys are in a range, ordered by key.
    pub fn range<R>(&self, range: R) -> impl Iterator<Item = (&K, &Arc<V>)>
    where
        R: RangeBounds<K>,
    {
        let start = match range.start_bound() {
            Bound::Unbounded => Position { chunk: 0, row: 0 },
            Bound::Included(key) => self.find(key).unwrap_or_else(|position| position),
            Bound::Excluded(key) => match self.find(key) {
                Ok(position) => Position { row: position.row + 1, ..position },
                Err(position) => position,
            },
        };
        let (first, rest) = match self.chunks.get(start.chunk..) {
            Some([first, rest @ ..]) => (&first[start.row.min(first.len())..], rest),
            _ => (&[][..], &[][..]),
        };
        let rows = first.iter().chain(rest.iter().flat_map(|chunk| chunk.iter()));
        rows.map(|(key, row)| (key, row)).take_while(move |(key, _)| match range.end_bound() {
            Bound::Unbounded => true,
            Bound::Included(end) => *key <= end,
            Bound::Excluded(end) => *key < end,
        })
    }

    /// Like `binary_search`: `Ok` is the position of the key's row, `Err` the position at which to insert it.
    fn find<Q>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        // The last chunk whose lower bound is not greater than the key. The first chunk takes all smaller keys without
        // lowering its bound, so that bound must stay out of the search.
        let later_starts = self.starts.get(1..).unwrap_or_default();
        let chunk = later_starts.partition_point(|start| start.borrow() <= key);
        let Some(rows) = self.chunks.get(chunk) else { return Err(Position { chunk, row: 0 }) };
        match rows.binary_search_by(|(row_key, _)| row_key.borrow().cmp(key)) {
            Ok(row) => Ok(Position { chunk, row }),
            Err(row) => Err(Position { chunk, row }),
        }
    }
}

impl<K: Ord + Clone, V: Clone> CowMap<K, V> {
    /// Mutable access to a row. It is copied first if a clone of the map still has it.
    pub fn get_mut<Q>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let position = self.find(key).ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(&mut chunks[position.chunk]);
        Some(Arc::make_mut(&mut chunk[position.row].1))
    }
}

impl<K: Ord + Clone, V> FromIterator<(K, Arc<V>)> for CowMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, Arc<V>)>>(rows: I) -> Self {
        let mut table = CowMap::new();
        for (key, row) in rows {
            table.insert_arc(key, row);
        }
        table
    }
}

impl<K, V> Clone for CowMap<K, V> {
    fn clone(&self) -> Self {
        CowMap { chunks: self.chunks.clone(), starts: self.starts.clone(), len: self.len }
    }
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> Self {
        CowMap::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for CowMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AgentId;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[derive(Clone, Debug)]
    enum Op {
        Insert(u16, u32),
        Fill(u16, u32),
        Remove(u16),
        Change(u16, u32),
        Snapshot,
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            4 => (0u16..700, any::<u32>()).prop_map(|(k, v)| Op::Insert(k, v)),
            2 => (0u16..700, any::<u32>()).prop_map(|(k, v)| Op::Fill(k, v)),
            2 => (0u16..700).prop_map(Op::Remove),
            2 => (0u16..700, any::<u32>()).prop_map(|(k, v)| Op::Change(k, v)),
            1 => Just(Op::Snapshot),
        ]
    }

    fn rows(table: &CowMap<u16, u32>) -> Vec<(u16, u32)> {
        table.iter().map(|(k, v)| (*k, **v)).collect()
    }

    proptest! {
        #[test]
        fn cow_map_matches_btree_map_and_snapshots_are_immutable(ops in proptest::collection::vec(op(), 0..1500), at in 0u16..700) {
            let (mut table, mut model) = (CowMap::new(), BTreeMap::new());
            let mut snapshots = Vec::new();
            for op in ops {
                match op {
                    Op::Insert(k, v) => {
                        let old = table.insert(k, v).map(|row| *row);
                        prop_assert_eq!(old, model.insert(k, v));
                    }
                    Op::Fill(k, v) => match table.look_up(&k) {
                        Ok(row) => prop_assert_eq!(Some(&**row), model.get(&k)),
                        Err(vacant) => {
                            table.fill(vacant, k, v);
                            prop_assert_eq!(model.insert(k, v), None);
                        }
                    },
                    Op::Remove(k) => prop_assert_eq!(table.remove(&k).map(|row| *row), model.remove(&k)),
                    Op::Change(k, v) => {
                        prop_assert_eq!(table.get_mut(&k).map(|row| *row = v), model.get_mut(&k).map(|row| *row = v));
                    }
                    Op::Snapshot => snapshots.push((table.clone(), rows(&table))),
                }
                prop_assert_eq!(table.len(), model.len());
                let bounds = table.starts.iter().zip(table.chunks.iter()).map(|(start, chunk)| (start, chunk[0].0));
                prop_assert!(bounds.skip(1).all(|(start, first)| *start <= first), "{:?}", table.starts);
                prop_assert_eq!(table.starts.len(), table.chunks.len());
            }
            prop_assert_eq!(rows(&table), model.iter().map(|(k, v)| (*k, *v)).collect::<Vec<_>>());
            let got: Vec<u16> = table.range(at..at + 90).map(|(k, _)| *k).collect();
            prop_assert_eq!(got, model.range(at..at + 90).map(|(k, _)| *k).collect::<Vec<_>>());
            let beyond = (Bound::Excluded(at), Bound::Unbounded);
            prop_assert_eq!(table.range(beyond).count(), model.range(beyond).count());
            for (snapshot, rows_then) in snapshots {
                prop_assert_eq!(rows(&snapshot), rows_then);
            }
        }
    }

    #[test]
    fn chunks_are_reclaimed_incrementally_without_affecting_snapshots() {
        let mut table: CowMap<usize, Arc<()>> = CowMap::new();
        let row = Arc::new(());
        (0..CHUNK * 20).for_each(|key| drop(table.insert(key, row.clone())));
        let mut old = table.clone();
        let mut alone = table.clone();
        assert!(!alone.reclaim_chunk() && alone.is_empty(), "all of it is shown elsewhere");
        (0..CHUNK * 10).for_each(|key| drop(table.remove(&key)));
        let (mut held, mut steps) = (Arc::strong_count(&row), 1);
        while old.reclaim_chunk() {
            let before = std::mem::replace(&mut held, Arc::strong_count(&row));
            assert!(before - held <= CHUNK, "{before} to {held}");
            assert_eq!(old.iter().count(), old.len());
            steps += 1;
        }
        assert!(old.is_empty() && steps > 10, "{steps}");
        assert_eq!((table.len(), Arc::strong_count(&row)), (CHUNK * 10, CHUNK * 10 + 1));
    }

    #[test]
    fn rows_are_found_by_borrowed_keys() {
        let mut table = CowMap::new();
        table.insert(AgentId::from("a"), 1);
        assert_eq!(table.get("a").map(|row| **row), Some(1));
        assert!(!table.contains("b") && table.get("").is_none());
    }
}
