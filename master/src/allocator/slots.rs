//! A table whose rows are found by number, so that a round compares no names.

use std::ops::{Index, IndexMut};

/// Rows by number. The number of a removed row is used again.
#[derive(Clone, Debug)]
pub(super) struct Slots<T> {
    rows: Vec<Option<T>>,
    vacant: Vec<usize>,
}

impl<T> Default for Slots<T> {
    fn default() -> Slots<T> {
        Slots { rows: Vec::new(), vacant: Vec::new() }
    }
}

impl<T> Slots<T> {
    pub(super) fn insert(&mut self, row: T) -> usize {
        let slot = self.vacant.pop().unwrap_or_else(|| {
            self.rows.push(None);
            self.rows.len() - 1
        });
        self.rows[slot] = Some(row);
        slot
    }

    pub(super) fn remove(&mut self, slot: usize) -> T {
        self.vacant.push(slot);
        self.rows[slot].take().expect("a row is removed once")
    }
}

impl<T> Index<usize> for Slots<T> {
    type Output = T;

    fn index(&self, slot: usize) -> &T {
        self.rows[slot].as_ref().expect("the number of a row is dropped with it")
    }
}

impl<T> IndexMut<usize> for Slots<T> {
    fn index_mut(&mut self, slot: usize) -> &mut T {
        self.rows[slot].as_mut().expect("the number of a row is dropped with it")
    }
}
