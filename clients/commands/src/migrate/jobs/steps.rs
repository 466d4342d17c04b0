//! Decides the next step of a handover of jobs from what both Chronos report. No I/O.
//!
//! A job that is disabled for a move gets a mark in the same request, which tells it from one that its owner has
//! disabled. A marked job on both sides is in transit: either direction enables its target. A disabled job keeps the time
//! of its next run, and the target continues with that.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, Zoned};

/// A job isn't disabled this close to a run. The request has the schedule as it was read, and would set it back.
const MARGIN: SignedDuration = SignedDuration::from_secs(3);
/// Chronos 2 advances a schedule up to a minute before the run, and drops that run if the job is disabled. Chronos 3 may
/// notice a due run a minute late.
const HORIZON: SignedDuration = SignedDuration::from_secs(65);

/// A job on one cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct State {
    pub is_enabled: bool,
    pub is_marked: bool,
    /// Whether it runs, is queued, or is about to be.
    pub is_busy: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pair {
    pub source: State,
    pub target: Option<State>,
}

/// Each number is the index of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Create the target or keep it, disabled.
    Prepare {
        index: usize,
        is_marked: bool,
    },
    AwaitIdle(usize),
    /// Disable and mark the source.
    Disable(usize),
    /// Enable the target, without its mark and with the later of both schedules.
    Enable(usize),
    Done,
}

/// The next step for a family of jobs, given parents first: prepare all targets, disable the sources, and enable the
/// targets. The last two phases wait until no source is busy.
pub(super) fn next(jobs: &[Pair]) -> Step {
    for (index, Pair { source, target }) in jobs.iter().enumerate() {
        let lacks_mark = |target: State| source.is_enabled && !target.is_enabled && !target.is_marked;
        if target.is_none_or(lacks_mark) {
            return Step::Prepare { index, is_marked: source.is_enabled || source.is_marked };
        }
    }
    // Parents stop first and start last, so that no run finishes while a child is disabled.
    let disable_step = jobs.iter().position(|job| job.source.is_enabled).map(Step::Disable);
    let is_in_transit = |job: &Pair| {
        job.source.is_marked && job.target.is_some_and(|target| target.is_marked && !target.is_enabled)
    };
    let Some(step) = disable_step.or(jobs.iter().rposition(is_in_transit).map(Step::Enable)) else {
        return Step::Done;
    };
    jobs.iter().position(|job| job.source.is_busy).map_or(step, Step::AwaitIdle)
}

/// The next run and the period of a schedule in ISO 8601.
pub(super) struct Interval {
    pub next: Zoned,
    period: Span,
}

impl Interval {
    /// Parses `R/START/PERIOD`. Chronos: `zone` replaces the offset of the start, and keeps its time of day.
    pub fn parse(schedule: &str, zone: &str) -> Option<Interval> {
        let [_, start, period] = schedule.trim().split('/').collect::<Vec<_>>()[..] else { return None };
        let exact = start.parse::<Timestamp>().ok();
        let next = match model::time_zone::find(zone.trim()) {
            Some(zone) => zone.to_zoned(start.trim_end_matches('Z').parse().ok()?).ok()?,
            None => exact?.to_zoned(TimeZone::UTC),
        };
        Some(Interval { next, period: period.parse().ok()? })
    }

    /// Whether a run is due around now. `schedules_ahead` is for Chronos 2, which advances a schedule before the run.
    pub fn is_about_to_run(&self, now: Timestamp, schedules_ahead: bool) -> bool {
        let Ok(previous) = self.next.checked_sub(self.period) else { return false };
        let period = self.next.timestamp().duration_since(previous.timestamp());
        let margin = MARGIN.min(period / 4);
        // If the schedule was advanced already, the imminent run is the one before `next`.
        let is_handed_out = schedules_ahead
            && period > HORIZON * 2
            && (-margin..HORIZON).contains(&previous.timestamp().duration_since(now));
        is_handed_out || (-HORIZON..margin).contains(&self.next.timestamp().duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use model::random::SeededRng;

    use super::*;

    const PERIOD: u64 = 40;

    /// A Chronos with a scheduled job and its child. Each run takes a few ticks.
    #[derive(Clone, Copy, Default)]
    struct Chronos {
        jobs: [Option<State>; 2],
        next: u64,
        ends: [Option<u64>; 2],
    }

    impl Chronos {
        fn tick(&mut self, now: u64, runs: &mut [Vec<u64>; 2]) {
            let is_enabled = self.jobs.map(|job| job.is_some_and(|job| job.is_enabled));
            if self.ends[0].take_if(|end| *end <= now).is_some() && is_enabled[1] {
                runs[1].push(runs[0][runs[0].len() - 1]);
                self.ends[1] = Some(now + 3);
            }
            self.ends[1].take_if(|end| *end <= now);
            if is_enabled[0] && self.next <= now {
                runs[0].push(self.next);
                self.next += PERIOD;
                self.ends[0] = Some(now + 3);
            }
        }

        fn state(&self, index: usize, now: u64) -> Option<State> {
            let job = self.jobs[index]?;
            let is_due = index == 0 && job.is_enabled && self.next <= now + 2;
            Some(State { is_busy: is_due || self.ends[index].is_some(), ..job })
        }
    }

    fn simulate(seed: u64) {
        let mut random = SeededRng::new(seed);
        let enabled = State { is_enabled: true, ..State::default() };
        let marked = State { is_marked: true, ..State::default() };
        let mut sides = [Chronos { jobs: [Some(enabled); 2], ..Chronos::default() }, Chronos::default()];
        let mut runs = [Vec::new(), Vec::new()];
        let mut now = 0;
        for round in 0..=10 {
            let to = usize::from(round == 10 || sides[1].jobs.contains(&None) || random.below(2) == 0);
            for _ in 0..if round == 10 { 500 } else { random.below(9) } {
                let pair = |index| Pair {
                    source: sides[1 - to].state(index, now).unwrap(),
                    target: sides[to].state(index, now),
                };
                let step = next(&[pair(0), pair(1)]);
                let read = sides.map(|side| side.next);
                // A request arrives later than the state was read.
                now += 1;
                sides.iter_mut().for_each(|side| side.tick(now, &mut runs));
                match step {
                    Step::Prepare { index, is_marked } => {
                        sides[to].jobs[index] = Some(State { is_marked, ..marked });
                    }
                    Step::Disable(index) => sides[1 - to].jobs[index] = Some(marked),
                    Step::Enable(index) => sides[to].jobs[index] = Some(enabled),
                    Step::AwaitIdle(_) | Step::Done => {}
                }
                match step {
                    Step::Disable(0) => sides[1 - to].next = read[1 - to],
                    Step::Enable(0) => sides[to].next = read[0].max(read[1]),
                    _ => {}
                }
            }
        }
        assert_eq!(sides.map(|side| side.jobs), [[Some(marked); 2], [Some(enabled); 2]], "seed {seed}");
        for all in &runs {
            let due: Vec<u64> = (0..all.len() as u64).map(|number| number * PERIOD).collect();
            assert!(*all == due && all.len() as u64 + 1 >= now / PERIOD, "seed {seed}: {runs:?}");
        }
    }

    #[test]
    fn each_due_run_and_its_child_start_once_across_interrupted_moves() {
        (0..2000).for_each(simulate);
    }

    #[test]
    fn a_job_that_its_owner_has_disabled_stays_disabled() {
        let off = State::default();
        assert_eq!(next(&[Pair { source: off, target: None }]), Step::Prepare { index: 0, is_marked: false });
        let marked = State { is_marked: true, ..off };
        for (source, target) in [(off, off), (off, marked), (marked, off)] {
            assert_eq!(next(&[Pair { source, target: Some(target) }]), Step::Done);
        }
    }

    #[test]
    fn jobs_are_left_alone_around_a_run() {
        let is_near = |schedule: &str, zone: &str, now: &str, ahead: bool| {
            Interval::parse(schedule, zone).unwrap().is_about_to_run(now.parse().unwrap(), ahead)
        };
        let daily = "R/2030-01-02T02:00:00.000Z/PT24H";
        assert!(
            is_near(daily, "", "2030-01-02T01:59:58Z", false)
                && is_near(daily, "", "2030-01-02T02:00:30Z", false)
        );
        assert!(
            !is_near(daily, "", "2030-01-02T01:59:50Z", false)
                && !is_near(daily, "", "2030-01-02T03:00:00Z", false)
        );
        assert!(
            is_near(daily, "", "2030-01-01T01:59:20Z", true)
                && !is_near(daily, "", "2030-01-01T01:59:20Z", false)
        );
        assert!(is_near("R3/2030-01-02T02:00:00+01:00/P1D", "", "2030-01-02T00:59:59Z", false));
        assert!(!is_near("R/2030-01-02T02:00:02Z/PT2S", "", "2030-01-02T02:00:01Z", false));
        assert!(Interval::parse("30 2 * * *", "").is_none());
    }
}
