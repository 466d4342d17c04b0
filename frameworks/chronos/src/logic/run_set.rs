//! A set of run numbers, stored as ranges.

use serde::{Deserialize, Serialize};

/// Maximum number of ranges. Beyond that the smallest gap is filled, so the set can have false positives, but no false
/// negatives.
const MAX_RANGES: usize = 32;

/// A set of runs. Each run covers the numbers up to the next run, so unused numbers leave no gaps.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RunSet(Vec<(u64, u64)>);

impl RunSet {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a run, which is followed by `next`.
    pub(super) fn insert(&mut self, run: u64, next: u64) {
        self.0.push((run, next));
        self.0.sort_unstable();
        // Merge ranges that touch, and then the closest ones while there are too many.
        let gap = |ranges: &[(u64, u64)]| ranges[1].0.saturating_sub(ranges[0].1);
        while let Some((i, gap)) = self.0.windows(2).map(gap).enumerate().min_by_key(|(_, gap)| *gap)
            && (gap == 0 || self.0.len() > MAX_RANGES)
        {
            let (_, end) = self.0.remove(i + 1);
            self.0[i].1 = end.max(self.0[i].1);
        }
    }

    /// Removes a run, which is followed by `next`.
    pub(super) fn remove(&mut self, run: u64, next: u64) {
        // Each range is split into its parts before and after the run; empty parts are dropped.
        let parts = |&(from, to): &(u64, u64)| [(from, to.min(run)), (from.max(next), to)];
        self.0 = self.0.iter().flat_map(parts).filter(|(from, to)| from < to).collect();
    }

    /// The first gap at or after `from`; its end is `u64::MAX` if nothing follows.
    pub(super) fn gap(&self, from: u64) -> (u64, u64) {
        let inside = self.0.iter().find(|range| range.0 <= from && from < range.1);
        let from = inside.map_or(from, |range| range.1);
        (from, self.0.iter().find(|range| range.0 > from).map_or(u64::MAX, |range| range.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_ranges_grow_and_shrink() {
        let mut set = RunSet::default();
        [(3, 4), (5, 10), (4, 5)].into_iter().for_each(|(run, next)| set.insert(run, next));
        assert_eq!(set, RunSet(vec![(3, 10)]));
        assert_eq!((set.gap(0), set.gap(3), set.gap(12)), ((0, 3), (10, u64::MAX), (12, u64::MAX)));
        set.remove(4, 5);
        assert_eq!((set.gap(3), set.gap(5)), ((4, 5), (10, u64::MAX)));
        for run in 10..100 {
            set.insert(run * 3, run * 3 + 1);
        }
        assert_eq!(set.0.len(), MAX_RANGES);
    }
}
