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
        while let Some((index, width)) = self.narrowest_gap()
            && (width == 0 || self.0.len() > MAX_RANGES)
        {
            let (_, next_end) = self.0.remove(index + 1);
            let (_, end) = &mut self.0[index];
            *end = next_end.max(*end);
        }
    }

    /// The index of the range before the narrowest gap, and the width of that gap.
    fn narrowest_gap(&self) -> Option<(usize, u64)> {
        let neighbours = self.0.iter().zip(self.0.iter().skip(1));
        let widths = neighbours.map(|((_, end), (next_start, _))| next_start.saturating_sub(*end));
        widths.enumerate().min_by_key(|(_, width)| *width)
    }

    /// Removes a run, which is followed by `next`.
    pub(super) fn remove(&mut self, run: u64, next: u64) {
        // Each range is split into its parts before and after the run; empty parts are dropped.
        let parts = |&(from, to): &(u64, u64)| [(from, to.min(run)), (from.max(next), to)];
        self.0 = self.0.iter().flat_map(parts).filter(|(from, to)| from < to).collect();
    }

    /// The first gap at or after `from`; its end is `u64::MAX` if nothing follows.
    pub(super) fn gap(&self, from: u64) -> (u64, u64) {
        let enclosing = self.0.iter().find(|(start, end)| (*start..*end).contains(&from));
        let gap_start = enclosing.map_or(from, |(_, end)| *end);
        let following = self.0.iter().find(|(start, _)| *start > gap_start);
        (gap_start, following.map_or(u64::MAX, |(start, _)| *start))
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
