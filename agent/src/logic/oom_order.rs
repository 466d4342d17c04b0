//! Chooses the container that the kernel should kill first when memory runs out.
//!
//! The kernel adds each single process' share of the memory to its score, so a pool of small workers never looks large. Here
//! the same sum is taken for whole containers.

/// The highest `oom_score_adj`. A container's sum passes it when the container exceeds its request.
pub(crate) const MAX_SCORE: u16 = 1000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidate<Id> {
    pub(crate) id: Id,
    /// The score with which it has started.
    pub(crate) score: u16,
    pub(crate) memory: u64,
}

/// Whether the containers together use enough of their `limit` to be worth measuring.
pub(crate) fn is_tight(used: u64, limit: u64) -> bool {
    used > limit / 2
}

/// Whether the usage has changed enough since the last choice to make another.
pub(crate) fn is_outdated(used_then: u64, used: u64, limit: u64) -> bool {
    used.abs_diff(used_then) > limit / 64
}

/// The container that is furthest above its request, on a host with `capacity` bytes.
pub(crate) fn first_victim<Id>(
    candidates: impl IntoIterator<Item = Candidate<Id>>,
    capacity: u64,
) -> Option<Candidate<Id>> {
    let sum = |candidate: &Candidate<Id>| {
        u64::from(candidate.score) + candidate.memory.saturating_mul(1000) / capacity.max(1)
    };
    candidates.into_iter().max_by_key(sum).filter(|candidate| sum(candidate) > MAX_SCORE.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::host_share::oom_score;

    /// Takes each container's name, request and usage.
    fn victim(containers: &[(&'static str, u64, u64)]) -> Option<&'static str> {
        let candidates = containers.iter().map(|&(id, request, memory)| Candidate {
            id,
            score: oom_score(request, None, 1024),
            memory,
        });
        first_victim(candidates, 1024).map(|candidate| candidate.id)
    }

    #[test]
    fn the_container_furthest_above_its_request_goes_first() {
        assert_eq!(victim(&[("db", 400, 420), ("pool", 32, 200), ("web", 128, 140)]), Some("pool"));
        assert_eq!(victim(&[("db", 500, 500), ("web", 128, 100)]), None);
        assert_eq!(first_victim([Candidate { id: "protected", score: 0, memory: 1024 }], 1024), None);
    }

    #[test]
    fn a_roomy_or_steady_host_is_not_measured() {
        assert_eq!([320, 321].map(|used| is_tight(used, 640)), [false, true]);
        assert_eq!([489, 490, 510, 511].map(|used| is_outdated(500, used, 640)), [true, false, false, true]);
    }
}
