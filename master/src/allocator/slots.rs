//! A table whose rows are found by number, so that a round compares no names.

use std::ops::{Index, IndexMut};

use fixedbitset::FixedBitSet;

/// The table grows by this many rows. Moving all rows of a large cluster would block the master for milliseconds.
const BLOCK: usize = 256;

/// Rows by number. The number of a removed row is used again.
#[derive(Clone, Debug)]
pub(super) struct Slots<T> {
    blocks: Vec<Vec<Option<T>>>,
    /// Number of rows, with the vacant ones.
    length: usize,
    vacant: Vec<usize>,
}

impl<T> Default for Slots<T> {
    fn default() -> Slots<T> {
        Slots { blocks: Vec::new(), length: 0, vacant: Vec::new() }
    }
}

impl<T> Slots<T> {
    /// Adds a row, and returns its number. Numbers of removed rows are used again.
    pub(super) fn insert(&mut self, row: T) -> usize {
        let slot = self.vacant.pop().unwrap_or_else(|| {
            self.blocks.resize_with(self.length / BLOCK + 1, Vec::new);
            self.blocks[self.length / BLOCK].push(None);
            self.length += 1;
            self.length - 1
        });
        self.blocks[slot / BLOCK][slot % BLOCK] = Some(row);
        slot
    }

    pub(super) fn remove(&mut self, slot: usize) -> T {
        self.vacant.push(slot);
        self.blocks[slot / BLOCK][slot % BLOCK].take().expect("a row is removed once")
    }
}

impl<T> Index<usize> for Slots<T> {
    type Output = T;

    fn index(&self, slot: usize) -> &T {
        self.blocks[slot / BLOCK][slot % BLOCK].as_ref().expect("the number of a row is dropped with it")
    }
}

impl<T> IndexMut<usize> for Slots<T> {
    fn index_mut(&mut self, slot: usize) -> &mut T {
        self.blocks[slot / BLOCK][slot % BLOCK].as_mut().expect("the number of a row is dropped with it")
    }
}

/// A set of row numbers, with one bit for each row.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotSet(FixedBitSet);

impl SlotSet {
    pub(super) fn set(&mut self, slot: usize, is_contained: bool) {
        self.0.grow(slot + 1);
        self.0.set(slot, is_contained);
    }

    pub(super) fn contains(&self, slot: usize) -> bool {
        self.0.contains(slot)
    }

    /// The numbers in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.ones()
    }
}
