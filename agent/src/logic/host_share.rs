//! How much of the host's memory and processes containers may take.

const MB: u64 = 1 << 20;

/// The highest default limit of processes and threads in a container: enough for large Java servers.
pub(crate) const MAX_DEFAULT_PROCESSES: u64 = 16_384;

/// The default limit of a container on a host that allows `capacity` processes. Three that leak still leave room.
pub(crate) fn default_processes(capacity: u64) -> u64 {
    (capacity / 4).min(MAX_DEFAULT_PROCESSES)
}

/// What all containers together may use. The rest is reserved for server, agent and system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share {
    pub(crate) target: u64,
    /// The room that a lowered limit leaves above the usage.
    margin: u64,
}

impl Share {
    /// The reserve is below the 1 GB that an agent doesn't offer by default, because keepers count as containers.
    /// Memory that the operator has `offered` explicitly may take half of it.
    pub(crate) fn memory(capacity: u64, offered: u64) -> Share {
        let reserve = (capacity / 8).clamp(256 * MB, 768 * MB).min(capacity / 2);
        let target = offered.clamp(capacity - reserve, capacity - reserve / 2);
        Share { target: target / MB * MB, margin: reserve / 4 }
    }

    pub(crate) fn processes(capacity: u64) -> Share {
        let reserve = (capacity / 8).max(256).min(capacity / 2);
        Share { target: capacity - reserve, margin: reserve / 4 }
    }

    /// The limit that replaces `current`. Above the target, as after an upgrade, it follows the usage down but never up.
    pub(crate) fn next_limit(self, current: Option<u64>, used: u64) -> u64 {
        used.saturating_add(self.margin).min(current.unwrap_or(u64::MAX)).max(self.target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_reserved_whatever_is_offered() {
        let target = |capacity: u64, offered: u64| Share::memory(capacity * MB, offered * MB).target / MB;

        assert_eq!([256, 1024, 4096, 65_536].map(|capacity| target(capacity, 0)), [128, 768, 3584, 64_768]);
        assert_eq!([100, 800, 9000].map(|offered| target(1024, offered)), [768, 800, 896]);
    }

    #[test]
    fn process_limits_follow_the_host() {
        let hosts = [400, 1500, 32_768, 4_194_304];

        assert_eq!(hosts.map(default_processes), [100, 375, 8192, 16_384]);
        assert_eq!(hosts.map(|capacity| Share::processes(capacity).target), [200, 1244, 28_672, 3_670_016]);
    }

    #[test]
    fn limit_approaches_the_target_without_cutting_into_usage() {
        let share = Share { target: 100, margin: 10 };

        assert_eq!(share.next_limit(None, 150), 160);
        assert_eq!(share.next_limit(Some(160), 159), 160);
        assert_eq!(share.next_limit(Some(160), 120), 130);
        assert_eq!(share.next_limit(Some(130), 20), 100);
        assert_eq!(share.next_limit(Some(50), 50), 100);
    }
}
