//! Problems of agents, for operators: agents that can't run new tasks, don't respond or are lost.

use model::problems::{Problem, ProblemKind, Unreadiness};
use model::{AgentId, Timestamp};

use super::ids::LinkId;
use super::state::State;
use super::tables::AgentProblem;
use super::{endpoints, offers};

impl State {
    /// Whether a connected agent refuses some or all tasks for lack of space. Its replicas wait for it.
    pub(super) fn has_full_disk(&self, agent: &AgentId) -> bool {
        let connected = self.agents.get(agent).filter(|row| row.link.is_some());
        let problem = connected.and_then(|row| row.reported_problem.as_ref());
        problem.is_some_and(|problem| problem.is_disk_full) || self.is_low_on_disk(agent)
    }

    /// Whether an agent takes only tasks whose volumes it has, because its disk is below `--min_free_disk`.
    pub(super) fn is_low_on_disk(&self, agent: &AgentId) -> bool {
        let Some(row) = self.agents.get(agent).filter(|row| row.reported_problem.is_some()) else {
            return false;
        };
        let problems = row.link.and_then(|link| self.host_problems.get(&link));
        problems.into_iter().flatten().any(|problem| problem.kind == ProblemKind::DiskBelowMinimum)
    }
}

/// Stores the problems of a link's host.
pub(super) fn on_host_problems(state: &mut State, link: LinkId, problems: Vec<Problem>) {
    state.host_problems.insert(link, problems);
    state.changed_agents.extend(state.agents.on_link(link).cloned());
}

/// Stores the reported reason why an agent can't run new tasks. Meanwhile its resources are not offered, unless it is
/// [low on disk](State::is_low_on_disk).
pub(super) fn report(state: &mut State, agent: &AgentId, problem: Option<Unreadiness>) {
    let Some(row) = state.agents.get(agent) else { return };
    let previous = row.reported_problem.as_ref();
    let address = &row.facts.address;
    if previous.map(|previous| &previous.text) == problem.as_ref().map(|problem| &problem.text) {
        return;
    }
    match &problem {
        Some(problem) => {
            tracing::warn!(agent_id = %agent, %address, "agent gets no new tasks: {}", problem.text);
        }
        None => tracing::info!(agent_id = %agent, %address, "agent gets new tasks again"),
    }
    let since = previous.map_or(state.now.wall, |previous| previous.since);
    if problem.is_some() {
        offers::rescind_of_agent(state, agent);
    }
    state.agents.update(agent, |row| {
        row.reported_problem =
            problem.map(|Unreadiness { text, is_disk_full }| AgentProblem { since, text, is_disk_full });
    });
    state.changed_agents.insert(agent.clone());
    state.allocator.request_round();
}

/// Marks the agent of a link as silent since a time, or as responding again.
pub(super) fn on_link_silence(state: &mut State, link: LinkId, since: Option<Timestamp>) {
    if let Some(agent) = state.agents.on_link(link).cloned() {
        set_silent_since(state, &agent, since);
        // Mesos: a missed ping alone rescinds nothing.
        if since.is_some() {
            offers::rescind_of_agent(state, &agent);
        }
    }
}

/// Marks an agent that doesn't respond, which takes its tasks out of rotation and stops its offers. Only unanswered
/// pings make the agent unreachable, as in Mesos.
pub(super) fn set_silent_since(state: &mut State, agent: &AgentId, since: Option<Timestamp>) {
    endpoints::set_cut_off(state, agent, since.is_some());
    let Some(row) = state.agents.get(agent) else { return };
    if row.silent_since.is_some() == since.is_some() {
        return;
    }
    let address = &row.facts.address;
    match since {
        Some(since) => tracing::warn!(agent_id = %agent, %address, "{}", AgentProblem::silent(since).text),
        None => tracing::info!(agent_id = %agent, %address, "agent is responding again"),
    }
    state.agents.update(agent, |row| row.silent_since = since);
    state.changed_agents.insert(agent.clone());
    state.allocator.request_round();
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::Moment;
    use model::problems::Subject;
    use model::volumes::VolumeRecord;
    use wire::v1;

    use super::*;
    use crate::logic::{AgentRegistration, Effect, Event, SchedulerEvent, StreamId, Subscription, fixture};

    const SECOND: Duration = Duration::from_secs(1);
    const LOW_DISK: &str = "the disk is full: less than 1GB are free";

    /// A master with one agent on link 1 and a subscribed framework.
    struct Cluster {
        state: State,
        now: Moment,
    }

    impl Cluster {
        fn new(problem: Option<&str>) -> Cluster {
            Cluster::with_labels(problem, None)
        }

        fn with_labels(problem: Option<&str>, labels: Option<v1::Labels>) -> Cluster {
            let now = Moment::ZERO.after(SECOND);
            let mut cluster = Cluster { state: State::new(fixture::settings(), 1, now), now };
            cluster.give(Event::Elected(Box::default()));
            let info = v1::FrameworkInfo {
                user: "u".to_owned(),
                name: "f".to_owned(),
                labels,
                ..Default::default()
            };
            let subscribe = Event::Subscribe {
                stream: StreamId(1),
                stream_token: "t".into(),
                caller: Default::default(),
                subscription: Subscription {
                    constraints: None,
                    info: Box::new(info),
                    suppressed_roles: Vec::new(),
                },
            };
            cluster.give(subscribe);
            let total = model::resources::parse("cpus:1;mem:64", &model::Role::star()).unwrap();
            let registration = AgentRegistration {
                version: "1.0.0".to_owned(),
                info: v1::AgentInfo { hostname: "a1".to_owned(), ..Default::default() },
                total,
                address: "10.0.0.1:5051".to_owned(),
                is_located: false,
                capabilities: Vec::new(),
                level: wire::link::LEVEL,
                release: String::new(),
                incarnation: "i".to_owned(),
                proof: Default::default(),
                problem: problem
                    .map(|text| Unreadiness { text: text.to_owned(), is_disk_full: text == LOW_DISK }),
            };
            cluster.give(Event::AgentRegisters { link: LinkId(1), registration: Box::new(registration) });
            cluster
        }

        /// Returns how many offers were sent and rescinded.
        fn give(&mut self, event: Event) -> (usize, usize) {
            let (mut out, mut counts) = (Vec::new(), (0, 0));
            self.state.step(self.now, event, &mut out);
            for effect in out {
                match effect {
                    Effect::Persist { write_id, .. } => {
                        let (offered, rescinded) = self.give(Event::Persisted { write_id, done: true });
                        counts = (counts.0 + offered, counts.1 + rescinded);
                    }
                    Effect::ToFramework { event: SchedulerEvent::Offers(offers), .. } => {
                        counts.0 += offers.len();
                    }
                    Effect::ToFramework { event: SchedulerEvent::Rescind(_), .. } => counts.1 += 1,
                    _ => {}
                }
            }
            counts
        }

        fn pong(&mut self, problem: Option<&str>) -> (usize, usize) {
            self.give(Event::Pong { link: LinkId(1), problem: problem.map(Unreadiness::new) })
        }

        fn tick(&mut self) -> (usize, usize) {
            self.now = self.now.after(SECOND);
            self.give(Event::Tick)
        }

        fn kinds(&self) -> Vec<String> {
            self.state.problems().into_iter().map(|problem| problem.kind.to_string()).collect()
        }

        fn problem(&self) -> Option<String> {
            self.state.agents.values().next().unwrap().problem().map(|problem| problem.text)
        }
    }

    #[test]
    fn agent_with_a_problem_is_not_offered() {
        let mut cluster = Cluster::new(None);
        assert_eq!((cluster.state.offers.len(), cluster.problem()), (1, None));
        assert_eq!(cluster.pong(Some("disk full")), (0, 1));
        assert_eq!(cluster.problem().as_deref(), Some("disk full"));
        assert_eq!(cluster.pong(Some("disk full")), (0, 0));
        assert_eq!(cluster.tick(), (0, 0));
        assert!(cluster.state.offers.is_empty());
        assert_eq!(cluster.pong(None), (1, 0));
        assert_eq!(cluster.problem(), None);
    }

    #[test]
    fn agent_below_min_free_disk_is_offered_only_to_frameworks_that_place_by_volumes() {
        let watch = v1::Label { key: model::volumes::WATCH_LABEL.to_owned(), value: Some("*".to_owned()) };
        for (labels, offers) in [(None, 0), (Some(v1::Labels { labels: vec![watch] }), 1)] {
            let mut cluster = Cluster::with_labels(Some(LOW_DISK), labels);
            let low = Problem::warning(
                ProblemKind::DiskBelowMinimum,
                Subject::this_host(),
                "96% full",
                "free space",
            );
            assert_eq!(
                cluster.give(Event::HostProblems { link: LinkId(1), problems: vec![low] }),
                (offers, 0)
            );
            assert_eq!(cluster.state.volumes.map.context.low_on_disk.len(), 1);
            assert!(!cluster.state.agents.values().any(|agent| agent.is_out_of_disk));

            // The disk has no room at all.
            assert_eq!(
                cluster.give(Event::HostProblems { link: LinkId(1), problems: Vec::new() }),
                (0, offers)
            );
            assert_eq!(cluster.state.volumes.map.context.low_on_disk.len(), 1);
            assert!(cluster.state.agents.values().all(|agent| agent.is_out_of_disk));

            assert_eq!(cluster.pong(None), (1, 0));
            assert!(cluster.state.volumes.map.context.low_on_disk.is_empty());
        }
    }

    #[test]
    fn an_agent_may_register_with_a_problem() {
        let mut cluster = Cluster::new(Some("disk full"));
        assert!(cluster.state.offers.is_empty() && cluster.problem().is_some());
        assert_eq!(cluster.pong(None), (1, 0));
    }

    #[test]
    fn silent_agent_is_reported_and_not_offered() {
        let mut cluster = Cluster::new(None);
        let since = Some(cluster.now.wall);
        assert_eq!(cluster.give(Event::LinkSilence { link: LinkId(1), since }), (0, 1));
        assert_eq!(cluster.kinds(), ["agent_down"]);
        assert_eq!(cluster.problem().as_deref(), Some("no answer since 1970-01-01T00:00:01Z"));
        assert_eq!(cluster.give(Event::LinkSilence { link: LinkId(1), since: None }), (1, 0));
        assert_eq!(cluster.problem(), None);
        // A missed ping counts too.
        cluster.tick();
        assert_eq!(cluster.problem().as_deref(), Some("no answer since 1970-01-01T00:00:01Z"));
        cluster.pong(None);
        assert_eq!(cluster.problem(), None);
        cluster.give(Event::LinkLost { link: LinkId(1) });
        assert_eq!(cluster.problem().as_deref(), Some("no connection since 1970-01-01T00:00:02Z"));
    }

    #[test]
    fn host_problems_are_listed_while_the_agent_is_connected() {
        let mut cluster = Cluster::new(None);
        let problems = vec![Problem::critical(
            ProblemKind::Unknown("firewall".to_owned()),
            Subject::this_host(),
            "blocked",
            "allow it",
        )];
        assert_eq!(cluster.give(Event::HostProblems { link: LinkId(1), problems }), (0, 0));
        assert_eq!(cluster.state.problems()[0].to_string(), "host a1: blocked; allow it");
        cluster.give(Event::LinkLost { link: LinkId(1) });
        assert_eq!(cluster.kinds(), ["agent_down"]);
        assert!(cluster.state.host_problems.is_empty());
    }

    #[test]
    fn a_lost_agent_is_forgotten_only_if_it_has_no_named_volume() {
        for has_volume in [false, true] {
            let mut cluster = Cluster::new(None);
            let agent_id = cluster.state.agents.keys().next().unwrap().to_string();
            if has_volume {
                let record = VolumeRecord { path: "/data".to_owned(), agent_id, ..VolumeRecord::default() };
                cluster.state.change_volume("/data", |copies| copies.push(record));
            }
            cluster.give(Event::LinkLost { link: LinkId(1) });
            while cluster.state.agents.unreachable().is_empty() {
                cluster.tick();
            }
            cluster.now = cluster.now.after(cluster.state.settings.registry_max_agent_age * 2);
            cluster.tick();
            assert_eq!(cluster.kinds(), if has_volume { vec!["agent_down"] } else { vec![] });
        }
    }

    #[test]
    fn a_lost_agent_keeps_its_address() {
        let mut cluster = Cluster::new(None);
        cluster.give(Event::LinkLost { link: LinkId(1) });
        while cluster.state.agents.unreachable().is_empty() {
            cluster.tick();
        }
        let lost = cluster.state.agents.unreachable().values().next().unwrap();
        assert_eq!((&*lost.hostname, &*lost.address, lost.since), ("a1", "10.0.0.1:5051", cluster.now.wall));
    }
}
