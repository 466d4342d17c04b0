//! Names the workloads behind a host's lack of memory or processes, from periodic readings of its containers.
//!
//! The host's own problems may name any workload, because only operators see them.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};
use model::{ContainerId, Moment, Role};
use security::access::Path;

use super::limits::to_bytes;
use super::view::View;

/// How long an OOM kill is reported.
const OOM_KILL_TIME: Duration = Duration::from_secs(3600);
const NEAR_LIMIT_PERCENT: u64 = 80;
/// Most workloads in one list of a cause.
const MAX_NAMES: usize = 3;

/// The exit of a container in which the kernel has killed processes because the host ran out of memory.
#[derive(Clone, Debug)]
pub struct HostOomExit {
    pub container: ContainerId,
    pub kills: u64,
    pub peak_bytes: Option<u64>,
}

/// Processes and threads under one limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessCount {
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl ProcessCount {
    pub(crate) fn percent(self) -> u64 {
        self.used.saturating_mul(100) / self.limit.max(1)
    }

    fn is_near_limit(self) -> bool {
        self.percent() >= NEAR_LIMIT_PERCENT
    }
}

/// The usage of a running executor, with all its containers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reading {
    /// In bytes, without the page cache, which the kernel drops before it kills.
    pub(crate) memory: u64,
    /// Processes that were killed for the host's memory. Their container may keep running.
    pub(crate) host_oom_kills: u64,
    /// Processes that were killed at a container's own limit.
    pub(crate) limit_oom_kills: u64,
    pub(crate) processes: u64,
    /// Of the container that is closest to its limit.
    pub(crate) tightest: Option<ProcessCount>,
}

/// One look at the host.
#[derive(Default)]
pub(crate) struct Survey {
    /// By the executors' containers; `None` where the measurement has failed.
    pub(crate) readings: BTreeMap<ContainerId, Option<Reading>>,
    /// Of all containers together.
    pub(crate) processes: Option<ProcessCount>,
    pub(crate) exit: Option<HostOomExit>,
}

/// The workload in a container.
#[derive(Clone)]
pub(crate) struct Occupant {
    name: String,
    path: Path,
    /// Its memory request, in bytes.
    request: u64,
}

type Occupants = BTreeMap<ContainerId, Occupant>;

impl View {
    /// The workloads in the containers of all executors and tasks, including completed ones.
    pub(crate) fn occupants(&self) -> Occupants {
        let mut occupants = Occupants::new();
        for framework in self.frameworks.values().chain(&self.completed_frameworks) {
            for executor in framework.executors.values().chain(&framework.completed) {
                for task in framework.tasks_of(executor) {
                    let path = task.object(&framework.info).path;
                    let role = task.resources.allocated_role().map_or("*", Role::as_str);
                    let has_own_path = path != Path::of_role(role, framework.info.principal.as_deref());
                    let name = if has_own_path { path.to_string() } else { task.info.name.clone() };
                    let occupant = Occupant { name, path, request: to_bytes(task.resources.mem()) };

                    if let Some(container) = &task.container {
                        occupants.insert(container.clone(), occupant.clone());
                    }
                    occupants.entry(executor.run.container.clone()).or_insert_with(|| Occupant {
                        request: to_bytes(self.resources_of(executor).mem()),
                        ..occupant
                    });
                }
            }
        }
        occupants
    }
}

struct Victim {
    name: String,
    description: String,
    at: Moment,
}

#[derive(Default)]
pub(crate) struct Shortages {
    /// `None` before the first survey, whose counters include kills from before the agent's start.
    readings: Option<BTreeMap<ContainerId, Reading>>,
    /// Newest first.
    victims: Vec<Victim>,
    /// The workloads that were above their requests at the last kill.
    above_request: Vec<String>,
    /// When a running container last lost a process at its own limit. Its scheduler reports one that exits.
    limit_kills: BTreeMap<ContainerId, Moment>,
}

impl Shortages {
    /// The problems after a survey. `occupants` is called only if a problem names a workload.
    pub(crate) fn update(
        &mut self,
        now: Moment,
        survey: &Survey,
        occupants: impl FnOnce() -> Occupants,
    ) -> Vec<Problem> {
        let occupants = LazyCell::new(occupants);
        let has_baseline = self.readings.is_some();
        let previous = self.readings.take().unwrap_or_default();
        let known = survey
            .readings
            .iter()
            .filter_map(|(id, reading)| Some((id.clone(), *reading.as_ref().or_else(|| previous.get(id))?)));
        let readings: BTreeMap<ContainerId, Reading> = known.collect();

        let earlier_kills = |id: &ContainerId| previous.get(id).map_or(0, |reading| reading.host_oom_kills);
        let survivors = readings
            .iter()
            .filter(|(id, reading)| has_baseline && reading.host_oom_kills > earlier_kills(id));
        let exits = survey.exit.iter().filter(|exit| exit.kills > earlier_kills(&exit.container));
        let exits = exits.map(|exit| (&exit.container, exit.peak_bytes));
        let kills: Vec<_> = survivors.map(|(id, _)| (id, None)).chain(exits).collect();

        if !kills.is_empty() {
            // The kill has freed memory, so the readings before it count as well.
            self.above_request = list_above_request(previous.iter().chain(&readings), &occupants);
        }
        for (id, peak) in kills {
            self.add_victim(now, occupants.get(id), peak);
        }
        self.victims.retain(|victim| now.since(victim.at) <= OOM_KILL_TIME);

        let near_limit = readings.iter().filter_map(|(id, reading)| {
            let count = reading.tightest.filter(|count| count.is_near_limit())?;
            let occupant = occupants.get(id)?;
            Some(((&occupant.path, &occupant.name), container_limit_problem(occupant, count)))
        });
        let by_workload: BTreeMap<_, _> = near_limit.collect();
        let mut problems: Vec<Problem> = by_workload.into_values().chain(self.oom_problem()).collect();

        if has_baseline {
            self.note_limit_kills(now, &previous, &readings);
        }
        let limit_kills = self.limit_kills.iter().filter_map(|(id, at)| {
            let occupant = occupants.get(id)?;
            Some(((&occupant.path, &occupant.name), limit_kill_problem(occupant, *at)))
        });
        problems.extend(limit_kills.collect::<BTreeMap<_, _>>().into_values());

        if let Some(count) = survey.processes.filter(|count| count.is_near_limit()) {
            problems.extend(common_limit_problem(count, &readings, &occupants));
        }

        self.readings = Some(readings);
        problems
    }

    fn note_limit_kills(
        &mut self,
        now: Moment,
        previous: &BTreeMap<ContainerId, Reading>,
        readings: &BTreeMap<ContainerId, Reading>,
    ) {
        for (id, reading) in readings {
            if reading.limit_oom_kills > previous.get(id).map_or(0, |earlier| earlier.limit_oom_kills) {
                self.limit_kills.insert(id.clone(), now);
            }
        }
        self.limit_kills.retain(|id, at| readings.contains_key(id) && now.since(*at) <= OOM_KILL_TIME);
    }

    fn add_victim(&mut self, at: Moment, occupant: Option<&Occupant>, peak: Option<u64>) {
        let name = occupant.map_or("a container without a task", |occupant| &occupant.name).to_owned();
        let request = occupant.map(|occupant| format!(", requested {} MiB", occupant.request >> 20));
        let peak = peak.map(|bytes| format!(", peak with page cache {} MiB", bytes >> 20));
        let description =
            format!("{name} ({}{}{})", at.wall, request.unwrap_or_default(), peak.unwrap_or_default());

        self.victims.retain(|victim| victim.name != name);
        self.victims.insert(0, Victim { name, description, at });
        self.victims.truncate(MAX_NAMES);
    }

    fn oom_problem(&self) -> Option<Problem> {
        if self.victims.is_empty() {
            return None;
        }

        let victims: Vec<&str> = self.victims.iter().map(|victim| victim.description.as_str()).collect();
        let above = if self.above_request.is_empty() {
            "no other workload was seen above its request".to_owned()
        } else {
            format!("above their requests: {}", self.above_request.join(", "))
        };
        let cause = format!("it ran out of memory, with OOM kills in {}; {above}", victims.join(", "));
        let remedy = "look for a leak with `tepui top`, set memory limits, or raise the requests";
        Some(Problem::warning(ProblemKind::HostOomKill, Subject::this_host(), cause, remedy))
    }
}

/// Describes the workloads that are furthest above their requests, each by its highest reading.
fn list_above_request<'a>(
    readings: impl Iterator<Item = (&'a ContainerId, &'a Reading)>,
    occupants: &Occupants,
) -> Vec<String> {
    let mut excesses = BTreeMap::<&str, (u64, u64)>::new();
    for (id, reading) in readings {
        if let Some(occupant) = occupants.get(id)
            && reading.memory > occupant.request
        {
            let highest = excesses.entry(&occupant.name).or_default();
            *highest = (reading.memory - occupant.request, occupant.request).max(*highest);
        }
    }

    let mut excesses: Vec<_> = excesses.into_iter().collect();
    excesses.sort_by_key(|(_, excess)| Reverse(*excess));
    let descriptions = excesses.into_iter().take(MAX_NAMES).map(|(name, (excess, request))| {
        format!("{name} (requested {} MiB, used {} MiB)", request >> 20, (request + excess) >> 20)
    });
    descriptions.collect()
}

fn limit_kill_problem(occupant: &Occupant, at: Moment) -> Problem {
    let cause = format!("a process was OOM-killed at about {}, and its container keeps running", at.wall);
    let remedy = "look for a leak with `tepui top`, or raise its memory limit";
    Problem::warning(ProblemKind::AppOomKilled, Subject::new("workload", &occupant.name), cause, remedy)
        .owned_by(&occupant.path)
}

fn container_limit_problem(occupant: &Occupant, count: ProcessCount) -> Problem {
    let cause = format!("a container has {} of at most {} processes and threads", count.used, count.limit);
    let remedy = "restart it and look for a leak, such as zombies; or raise its `pids_limit`, which in a team can't \
         exceed the agent's --container_pids_max";
    Problem::warning(ProblemKind::ProcessLimitNear, Subject::new("workload", &occupant.name), cause, remedy)
        .owned_by(&occupant.path)
}

/// Several replicas can use up the host's processes while each is far from its own limit.
fn common_limit_problem(
    count: ProcessCount,
    readings: &BTreeMap<ContainerId, Reading>,
    occupants: &Occupants,
) -> Option<Problem> {
    let mut totals = BTreeMap::<&str, u64>::new();
    for (id, reading) in readings {
        if let Some(occupant) = occupants.get(id) {
            *totals.entry(&occupant.name).or_default() += reading.processes;
        }
    }

    let (name, most) = totals.into_iter().max_by_key(|(_, total)| *total)?;
    let ProcessCount { used, limit } = count;
    let cause = format!(
        "its containers have {used} of at most {limit} processes and threads: {name} has most ({most})"
    );
    let remedy = "look for a leak with `tepui top`, or move workloads to other hosts";
    Some(Problem::warning(ProblemKind::ProcessLimitNear, Subject::this_host(), cause, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The containers `db`, `web1` and `web2`, which request 100 MiB each.
    fn occupants() -> Occupants {
        let occupant =
            |name: &str| Occupant { name: name.to_owned(), path: Path::of(name), request: 100 << 20 };
        [("db", "/db"), ("web1", "/web"), ("web2", "/web")]
            .map(|(id, name)| (ContainerId::new(id), occupant(name)))
            .into()
    }

    fn survey(readings: &[(&str, Reading)]) -> Survey {
        let readings = readings.iter().map(|(id, reading)| (ContainerId::new(*id), Some(*reading)));
        Survey { readings: readings.collect(), ..Survey::default() }
    }

    fn causes(shortages: &mut Shortages, seconds: u64, survey: &Survey) -> Vec<String> {
        let problems = shortages.update(Moment::ZERO.after(Duration::from_secs(seconds)), survey, occupants);
        problems
            .into_iter()
            .map(|problem| format!("{}: {}", problem.path.unwrap_or_default(), problem.cause))
            .collect()
    }

    fn exit(id: &str, kills: u64) -> HostOomExit {
        HostOomExit { container: ContainerId::new(id), kills, peak_bytes: Some(90 << 20) }
    }

    #[test]
    fn oom_kill_names_its_victim_and_those_above_their_requests_for_an_hour() {
        let using = |mebibytes: u64| Reading { memory: mebibytes << 20, ..Reading::default() };
        let mut shortages = Shortages::default();
        let before = survey(&[("db", using(80)), ("web1", using(700)), ("web2", using(200))]);
        assert!(causes(&mut shortages, 0, &before).is_empty());

        let after = Survey { exit: Some(exit("db", 1)), ..survey(&[("web1", using(10))]) };
        let expected = ": it ran out of memory, with OOM kills in /db (1970-01-01T00:00:01Z, requested 100 MiB, peak \
             with page cache 90 MiB); above their requests: /web (requested 100 MiB, used 700 MiB)";
        assert_eq!(causes(&mut shortages, 1, &after), [expected]);
        assert_eq!(causes(&mut shortages, 3601, &before), [expected]);
        assert!(causes(&mut shortages, 3602, &before).is_empty());
    }

    #[test]
    fn killed_worker_counts_once() {
        let with_kills = |host_oom_kills| survey(&[("db", Reading { host_oom_kills, ..Reading::default() })]);
        let mut shortages = Shortages::default();
        assert!(causes(&mut shortages, 0, &with_kills(1)).is_empty(), "it may be of any age");
        assert_eq!(causes(&mut shortages, 30, &with_kills(2)).len(), 1);

        let failed = Survey { readings: [(ContainerId::new("db"), None)].into(), ..Survey::default() };
        let exited = Survey { exit: Some(exit("db", 2)), ..Survey::default() };
        for later in [failed, with_kills(2), exited] {
            assert!(causes(&mut shortages, 9000, &later).is_empty());
        }
    }

    #[test]
    fn worker_killed_at_its_limit_is_reported_for_an_hour_while_its_container_runs() {
        let with_kills =
            |limit_oom_kills| survey(&[("db", Reading { limit_oom_kills, ..Reading::default() })]);
        let mut shortages = Shortages::default();
        assert!(causes(&mut shortages, 0, &with_kills(1)).is_empty(), "it may be of any age");

        let expected =
            "/db: a process was OOM-killed at about 1970-01-01T00:00:30Z, and its container keeps running";
        assert_eq!(causes(&mut shortages, 30, &with_kills(2)), [expected]);
        assert_eq!(causes(&mut shortages, 3600, &with_kills(2)), [expected]);
        assert!(causes(&mut shortages, 3700, &with_kills(2)).is_empty());

        assert_eq!(causes(&mut shortages, 3730, &with_kills(3)).len(), 1);
        assert!(causes(&mut shortages, 3760, &survey(&[])).is_empty());
    }

    #[test]
    fn workload_near_a_process_limit_is_named_once() {
        let with = |used| Reading {
            processes: used,
            tightest: Some(ProcessCount { used, limit: 100 }),
            ..Reading::default()
        };
        let mut shortages = Shortages::default();
        let single = survey(&[("db", with(79)), ("web1", with(80)), ("web2", with(80))]);
        assert_eq!(
            causes(&mut shortages, 0, &single),
            ["/web: a container has 80 of at most 100 processes and threads"]
        );

        let mut together = survey(&[("db", with(70)), ("web1", with(50)), ("web2", with(50))]);
        together.processes = Some(ProcessCount { used: 170, limit: 200 });
        let expected = ": its containers have 170 of at most 200 processes and threads: /web has most (100)";
        assert_eq!(causes(&mut shortages, 30, &together), [expected]);
    }
}
