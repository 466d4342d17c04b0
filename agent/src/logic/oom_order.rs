//! Picks the container that the kernel should kill first when the containers are about to reach their common limit.
//!
//! The kernel compares single processes, so a pool of small workers never looks large, and a leak looks smaller than a
//! database. Here whole containers are compared. While they have room none is picked, so that a command on the host
//! that takes all memory is killed itself.
//!
//! With a limit of 800 MB, a pick is made above 700 MB, or at 500 MB if the last second has added over 200. A database
//! that is 250 MB above its request is then spared for a service that is 150 above and has taken the last 100.

use std::collections::BTreeMap;
use std::time::Duration;

const MB: u64 = 1 << 20;

/// The most free memory that still counts as a shortage.
const MAX_MARGIN: u64 = 512 * MB;
/// How far the current growth is extrapolated.
const FORECAST: Duration = Duration::from_secs(1);
/// How long a pick outlasts the shortage, while half of the limit is used. A killed worker makes room only until it is replaced.
const PICK_TIME: Duration = Duration::from_secs(3);
/// Longest time between two rankings during a shortage.
const RANKING_INTERVAL: Duration = Duration::from_secs(1);
/// The fastest leak that the polling keeps up with while there is room.
const MAX_BYTES_PER_MS: u64 = 2 * MB;
const MIN_PAUSE: Duration = Duration::from_millis(100);
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(2);

/// What all containers together use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// Since any fixed moment.
    pub(crate) at: Duration,
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl Sample {
    /// The time until the next sample, which is shorter the sooner a leak could reach the limit.
    pub(crate) fn pause(self) -> Duration {
        let room = self.limit.saturating_sub(self.used);
        Duration::from_millis(room / MAX_BYTES_PER_MS).clamp(MIN_PAUSE, MAX_PAUSE)
    }

    fn is_short(self, previous: Sample) -> bool {
        let elapsed = self.at.saturating_sub(previous.at).max(MIN_PAUSE);
        let expected =
            scale(self.used.saturating_sub(previous.used), FORECAST.as_millis(), elapsed.as_millis());
        self.used.saturating_add(expected) > self.limit - (self.limit / 8).min(MAX_MARGIN)
    }

    /// The smallest change of usage that matters.
    fn step(self) -> u64 {
        self.limit / 64
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) memory: u64,
    /// `None` for a container that is never picked.
    pub(crate) request: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    reading: Reading,
    /// Its part of the last eighth of the limit that containers have taken.
    growth: u64,
}

impl Usage {
    /// Containers above their requests go first. The others matter if the limit is below the sum of all requests.
    fn blame(self, sample: Sample) -> Option<(bool, u64)> {
        let excess = self.reading.memory.saturating_sub(self.reading.request?);
        (excess > 0 || self.growth > sample.step()).then_some((excess > 0, excess + 2 * self.growth))
    }
}

pub(crate) struct OomOrder<Id> {
    usages: BTreeMap<Id, Usage>,
    previous: Option<Sample>,
    /// The sample at which the containers were last measured.
    ranked: Option<Sample>,
    /// With the last time at which memory was short.
    victim: Option<(Id, Duration)>,
}

impl<Id: Ord + Clone> OomOrder<Id> {
    pub(crate) fn new() -> Self {
        OomOrder { usages: BTreeMap::new(), previous: None, ranked: None, victim: None }
    }

    pub(crate) fn victim(&self) -> Option<&Id> {
        self.victim.as_ref().map(|(id, _)| id)
    }

    /// Takes a sample, and returns whether the victim was chosen anew. Only then is each container measured.
    pub(crate) fn update(&mut self, sample: Sample, measure: impl FnOnce() -> BTreeMap<Id, Reading>) -> bool {
        let is_short = sample.is_short(self.previous.replace(sample).unwrap_or(sample));
        let is_due = self.ranked.is_none_or(|ranked| {
            let is_old = sample.at.saturating_sub(ranked.at) >= RANKING_INTERVAL;
            sample.used.abs_diff(ranked.used) > sample.step()
                || (is_old && (is_short || self.victim.is_some()))
        });
        if !is_due {
            return false;
        }

        self.ranked = Some(sample);
        self.record(measure(), sample.limit / 8);
        if is_short {
            let blames = self.usages.iter().filter_map(|(id, usage)| Some((usage.blame(sample)?, id)));
            self.victim = blames.max().map(|(_, id)| (id.clone(), sample.at));
        }

        let is_over = !is_short && sample.used < sample.limit / 2;
        self.victim.take_if(|(id, at)| {
            is_over || sample.at.saturating_sub(*at) >= PICK_TIME || !self.usages.contains_key(id)
        });
        true
    }

    /// Adds each container's change to its growth. New growth displaces earlier growth beyond a total of `window`.
    fn record(&mut self, readings: BTreeMap<Id, Reading>, window: u64) {
        let earlier = std::mem::take(&mut self.usages);
        for (id, reading) in readings {
            let baseline =
                earlier.get(&id).map_or(0, |usage| usage.reading.memory.saturating_sub(usage.growth));
            self.usages.insert(id, Usage { reading, growth: reading.memory.saturating_sub(baseline) });
        }

        let total: u64 = self.usages.values().map(|usage| usage.growth).sum();
        if total > window {
            for usage in self.usages.values_mut() {
                usage.growth = scale(usage.growth, window.into(), total.into());
            }
        }
    }
}

fn scale(bytes: u64, numerator: u128, denominator: u128) -> u64 {
    u64::try_from(u128::from(bytes) * numerator / denominator).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes one sample a second. All sizes are in MB.
    struct Host {
        order: OomOrder<&'static str>,
        readings: BTreeMap<&'static str, Reading>,
        limit: u64,
        now: Duration,
    }

    impl Host {
        fn new(limit: u64) -> Host {
            Host { order: OomOrder::new(), readings: BTreeMap::new(), limit: limit * MB, now: Duration::ZERO }
        }

        fn tick(&mut self) -> Option<&'static str> {
            self.now += Duration::from_secs(1);
            let used = self.readings.values().map(|reading| reading.memory).sum();
            self.order.update(Sample { at: self.now, used, limit: self.limit }, || self.readings.clone());
            self.order.victim().copied()
        }

        fn set(&mut self, id: &'static str, request: Option<u64>, memory: u64) -> Option<&'static str> {
            self.readings.insert(id, Reading { memory: memory * MB, request: request.map(|size| size * MB) });
            self.tick()
        }

        /// Lets a new container grow by 5 MB a second.
        fn grow(&mut self, id: &'static str, request: Option<u64>, memory: u64) -> Option<&'static str> {
            (0..=memory).step_by(5).fold(None, |_, memory| self.set(id, request, memory))
        }
    }

    #[test]
    fn nobody_is_picked_while_the_containers_have_room() {
        let mut host = Host::new(800);

        assert_eq!(host.grow("db", Some(128), 690), None);
        assert_eq!(host.set("db", Some(128), 710), Some("db"));
    }

    #[test]
    fn a_leak_goes_before_a_larger_database() {
        let mut host = Host::new(800);
        host.grow("db", Some(128), 450);

        assert_eq!(host.grow("leak", Some(128), 300), Some("leak"));
    }

    #[test]
    fn an_old_leak_goes_before_a_database_that_takes_the_rest() {
        for (request, memory) in [(128, 250), (300, 290)] {
            let mut host = Host::new(800);
            host.grow("leak", Some(128), 500);

            assert_eq!(host.grow("db", Some(request), memory), Some("leak"));
        }
    }

    #[test]
    fn a_fast_leak_is_picked_early() {
        let mut host = Host::new(800);
        host.grow("db", Some(400), 300);

        assert_eq!(host.set("leak", Some(128), 250), Some("leak"));
    }

    #[test]
    fn below_a_low_limit_the_leak_goes_first_although_it_is_within_its_request() {
        for database in [180, 240] {
            let mut host = Host::new(300);
            host.set("db", Some(256), database);

            assert_eq!(host.grow("leak", Some(128), 290 - database), Some("leak"));
        }
    }

    #[test]
    fn neither_a_protected_container_nor_its_idle_neighbour_is_picked() {
        let mut host = Host::new(800);
        host.grow("web", Some(128), 100);

        assert_eq!(host.grow("protected", None, 690), None);
    }

    #[test]
    fn a_pick_outlasts_a_killed_worker_but_not_the_shortage() {
        let mut host = Host::new(800);
        host.grow("db", Some(128), 200);
        host.grow("pool", Some(128), 590);

        assert_eq!(host.set("pool", Some(128), 400), Some("pool"));
        assert_eq!([host.tick(), host.tick()], [Some("pool"), None]);
    }

    #[test]
    fn a_pick_ends_at_once_with_a_spike() {
        let mut host = Host::new(800);
        host.grow("db", Some(128), 200);

        assert_eq!(host.set("db", Some(128), 750), Some("db"));
        assert_eq!(host.set("db", Some(128), 200), None);
    }

    #[test]
    fn a_steady_host_with_room_is_neither_measured_nor_polled_often() {
        let sample =
            |seconds, used| Sample { at: Duration::from_secs(seconds), used: used * MB, limit: 6400 * MB };
        let mut order = OomOrder::<()>::new();

        let is_measured =
            [(0, 500), (9, 600), (18, 601)].map(|(at, used)| order.update(sample(at, used), BTreeMap::new));
        assert_eq!(is_measured, [true, false, true]);
        assert_eq!([0, 5400, 6400].map(|used| sample(0, used).pause().as_millis()), [2000, 500, 100]);
    }
}
