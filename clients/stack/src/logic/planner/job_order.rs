//! The order in which Chronos accepts jobs: each after its parents. No I/O.

use std::collections::BTreeMap;

/// Positions in a list of jobs.
pub struct JobOrder {
    /// Parents come before their children. Jobs at the same depth keep the order of the list.
    pub sorted: Vec<usize>,
    /// The jobs in or after a cycle.
    pub cyclic: Vec<usize>,
}

impl JobOrder {
    /// Each job is a name with the names of its parents. Parents that aren't in the list are ignored.
    pub fn new(jobs: &[(&str, Vec<&str>)]) -> JobOrder {
        let mut positions = BTreeMap::<&str, Vec<usize>>::new();
        for (position, (name, _)) in jobs.iter().enumerate() {
            positions.entry(name).or_default().push(position);
        }

        let mut children = vec![Vec::new(); jobs.len()];
        let mut unsorted_parents = vec![0_usize; jobs.len()];
        for (child, (_, parents)) in jobs.iter().enumerate() {
            for &parent in parents.iter().filter_map(|name| positions.get(name)).flatten() {
                children[parent].push(child);
                unsorted_parents[child] += 1;
            }
        }

        let mut sorted = Vec::new();
        let mut level: Vec<usize> = (0..jobs.len()).filter(|&job| unsorted_parents[job] == 0).collect();
        while !level.is_empty() {
            let mut next_level = Vec::new();
            for &child in level.iter().flat_map(|&parent| &children[parent]) {
                unsorted_parents[child] -= 1;
                if unsorted_parents[child] == 0 {
                    next_level.push(child);
                }
            }
            next_level.sort_unstable();
            sorted.extend(std::mem::replace(&mut level, next_level));
        }

        JobOrder { sorted, cyclic: (0..jobs.len()).filter(|&job| unsorted_parents[job] > 0).collect() }
    }
}
