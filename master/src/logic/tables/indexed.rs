//! A copy-on-write map with one secondary index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::CowMap;
use model::cow_map::VacantEntry;

/// A row that is indexed by its owner, such as a task by its agent.
pub(super) trait Row: Clone {
    type Key: Ord + Clone;
    type Owner: Ord + Clone;

    fn owner<'a>(&'a self, key: &'a Self::Key) -> &'a Self::Owner;
}

#[derive(Debug)]
pub(super) struct IndexedMap<R: Row> {
    rows: CowMap<R::Key, R>,
    /// No set is empty.
    by_owner: BTreeMap<R::Owner, BTreeSet<R::Key>>,
}

impl<R: Row> Default for IndexedMap<R> {
    fn default() -> Self {
        IndexedMap { rows: CowMap::new(), by_owner: BTreeMap::new() }
    }
}

impl<R: Row> IndexedMap<R> {
    pub(super) fn rows(&self) -> &CowMap<R::Key, R> {
        &self.rows
    }

    /// The keys of an owner's rows, in order.
    pub(super) fn keys_of<'a>(&'a self, owner: &R::Owner) -> impl Iterator<Item = &'a R::Key> + use<'a, R> {
        self.by_owner.get(owner).into_iter().flatten()
    }

    pub(super) fn insert(&mut self, key: R::Key, row: R) {
        self.remove(&key);
        self.index(row.owner(&key).clone(), key.clone());
        self.rows.insert(key, row);
    }

    /// Inserts a row at the position that [`CowMap::look_up`] has found for its key.
    pub(super) fn fill(&mut self, vacant: VacantEntry, key: R::Key, row: R) {
        self.index(row.owner(&key).clone(), key.clone());
        self.rows.fill(vacant, key, row);
    }

    /// Changes a row, and moves it in the index if its owner changes. None if there is no such row.
    pub(super) fn update<T>(&mut self, key: &R::Key, change: impl FnOnce(&mut R) -> T) -> Option<T> {
        let row = self.rows.get_mut(key)?;
        let old_owner = row.owner(key).clone();
        let result = change(row);
        if *row.owner(key) != old_owner {
            let new_owner = row.owner(key).clone();
            self.unindex(&old_owner, key);
            self.index(new_owner, key.clone());
        }
        Some(result)
    }

    pub(super) fn remove(&mut self, key: &R::Key) -> Option<R> {
        let row = self.rows.remove(key)?;
        self.unindex(row.owner(key), key);
        Some(Arc::unwrap_or_clone(row))
    }

    /// Checks that the index has exactly the rows, each under its owner, and no owner without rows.
    pub(super) fn check(&self, table: &str) -> Result<(), String> {
        let is_indexed = |(key, row): (&R::Key, &Arc<R>)| {
            self.by_owner.get(row.owner(key)).is_some_and(|keys| keys.contains(key))
        };
        let indexed: usize = self.by_owner.values().map(BTreeSet::len).sum();
        let is_complete = indexed == self.rows.len() && self.rows.iter().all(is_indexed);
        if !is_complete || self.by_owner.values().any(BTreeSet::is_empty) {
            return Err(format!("the index of {table} disagrees with the rows"));
        }
        Ok(())
    }

    /// The owners that have rows, in order.
    pub(super) fn owners(&self) -> impl Iterator<Item = &R::Owner> {
        self.by_owner.keys()
    }

    fn index(&mut self, owner: R::Owner, key: R::Key) {
        self.by_owner.entry(owner).or_default().insert(key);
    }

    fn unindex(&mut self, owner: &R::Owner, key: &R::Key) {
        if self.by_owner.get_mut(owner).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
            self.by_owner.remove(owner);
        }
    }
}
