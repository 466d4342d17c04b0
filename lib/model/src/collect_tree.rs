//! `collect` for `BTreeMap` and `BTreeSet`, with less generated code.
//!
//! The standard `collect` sorts the items first, and each use compiles that sort again: about 7 kB of optimised code.
//! Inserting one by one shares its code with the tree's other uses, and is as fast for small trees. For thousands of
//! items on a hot path, `collect` is faster.

use std::collections::{BTreeMap, BTreeSet};

/// Adds [`collect_tree`](CollectTree::collect_tree) to all iterators.
pub trait CollectTree: Iterator + Sized {
    /// Collects into a `BTreeMap`, a `BTreeSet`, or a `Result` of one. The last value of a key wins, as with `collect`.
    fn collect_tree<C: Tree<Self::Item>>(self) -> C {
        C::from_items(self)
    }
}

impl<I: Iterator> CollectTree for I {}

/// A result of [`CollectTree::collect_tree`].
pub trait Tree<T> {
    /// Builds it from the items.
    fn from_items(items: impl Iterator<Item = T>) -> Self;
}

impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {
    fn from_items(items: impl Iterator<Item = (K, V)>) -> Self {
        let mut map = BTreeMap::new();
        for (key, value) in items {
            map.insert(key, value);
        }
        map
    }
}

impl<T: Ord> Tree<T> for BTreeSet<T> {
    fn from_items(items: impl Iterator<Item = T>) -> Self {
        let mut set = BTreeSet::new();
        for item in items {
            set.insert(item);
        }
        set
    }
}

impl<T, E, C: Tree<T>> Tree<Result<T, E>> for Result<C, E> {
    fn from_items(items: impl Iterator<Item = Result<T, E>>) -> Self {
        let mut failure = None;
        let tree = C::from_items(items.map_while(|item| item.map_err(|error| failure = Some(error)).ok()));
        failure.map_or(Ok(tree), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_equal_those_of_collect() {
        let pairs = [(2, "first"), (1, "only"), (2, "last")];
        assert_eq!(pairs.into_iter().collect_tree::<BTreeMap<_, _>>(), BTreeMap::from_iter(pairs));
        assert_eq!([3, 1, 3].into_iter().collect_tree::<BTreeSet<_>>(), BTreeSet::from([1, 3]));
    }

    #[test]
    fn the_first_error_stops_the_iterator() {
        let mut items = [Ok(1), Err("first"), Err("second")].into_iter();
        assert_eq!(items.by_ref().collect_tree::<Result<BTreeSet<u8>, _>>(), Err("first"));
        assert_eq!(items.next(), Some(Err("second")));
        let whole: Result<BTreeSet<u8>, ()> = [Ok(1)].into_iter().collect_tree();
        assert_eq!(whole, Ok(BTreeSet::from([1])));
    }
}
