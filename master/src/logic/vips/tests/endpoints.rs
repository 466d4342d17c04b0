//! Tests that the instances behind a VIP follow the reachability of agents and the reports of schedulers.

use model::endpoints::{Endpoint, EndpointStatus, READINESS_GATE, ReadinessReport};

use super::*;
use crate::logic::{OperatorEvent, agent_removal, endpoints};

const BOTH: &str = "11.0.0.1:80 = 10.9.0.1:31001 10.9.0.2:31002";
const FIRST: &str = "11.0.0.1:80 = 10.9.0.1:31001 (10.9.0.2:31002)";

fn checked(id: &str, port: u32) -> v1::Task {
    v1::Task { health_check: Some(Box::default()), ..web(id, port) }
}

/// Two agents with a healthy instance each.
fn two_instances() -> Cluster {
    let mut cluster = Cluster::new(2);
    for (link, id, port) in [(101, "t1", 31_001), (102, "t2", 31_002)] {
        cluster.report(link, &[checked(id, port)]);
        cluster.status(link, id, TaskRunning, Some(true));
    }
    assert_eq!(cluster.table(1), BOTH);
    cluster
}

fn lose(cluster: &mut Cluster, number: u64) {
    agent_removal::mark_unreachable(&mut cluster.state, &agent_id(number));
    cluster.step(Event::Tick);
}

#[test]
fn unresponsive_agents_get_traffic_only_as_a_last_resort() {
    let mut cluster = two_instances();
    let since = Some(cluster.now.wall);
    cluster.step(Event::LinkSilence { link: LinkId(102), since });
    assert_eq!(cluster.table(1), FIRST);
    cluster.step(Event::LinkSilence { link: LinkId(101), since });
    assert_eq!(cluster.table(1), BOTH);
    cluster.step(Event::LinkLost { link: LinkId(102) });
    cluster.step(Event::LinkSilence { link: LinkId(101), since: None });
    assert_eq!(cluster.table(1), FIRST);
}

#[test]
fn a_disconnected_agent_has_time_to_restart() {
    let mut cluster = two_instances();
    cluster.step(Event::LinkLost { link: LinkId(102) });
    assert_eq!(cluster.table(1), BOTH);
    cluster.pass(endpoints::DISCONNECT_GRACE);
    assert_eq!(cluster.table(1), FIRST);
    cluster.report(202, &[checked("t2", 31_002)]);
    assert_eq!(cluster.table(1), BOTH);
}

#[test]
fn unreachable_instances_are_a_fallback_and_return_with_their_agent() {
    let mut cluster = two_instances();
    lose(&mut cluster, 2);
    assert_eq!(cluster.table(1), "11.0.0.1:80 = 10.9.0.1:31001");
    cluster.status(101, "t1", TaskRunning, Some(false));
    assert_eq!(cluster.table(1), "11.0.0.1:80 = 10.9.0.2:31002 (10.9.0.1:31001)");
    cluster.status(101, "t1", TaskRunning, Some(true));
    let status = v1::TaskStatus { state: TaskRunning.into(), healthy: Some(true), ..Default::default() };
    cluster.report(202, &[v1::Task { statuses: vec![status], ..checked("t2", 31_002) }]);
    assert_eq!(cluster.table(1), BOTH);
}

#[test]
fn readiness_gated_tasks_follow_scheduler_reports() {
    let mut cluster = Cluster::new(2);
    let gate = v1::Label { key: READINESS_GATE.to_owned(), value: None };
    cluster.report(101, &[web("t1", 31_001)]);
    cluster.report(102, &[v1::Task { labels: Some(v1::Labels { labels: vec![gate] }), ..web("t2", 31_002) }]);
    for (task, ready, expected) in [("t1", false, BOTH), ("t2", false, FIRST), ("t2", true, BOTH)] {
        let report = ReadinessReport { task_id: task.into(), ready };
        endpoints::on_readiness_report(&mut cluster.state, &"marathon".into(), &report.to_message());
        cluster.step(Event::Tick);
        assert_eq!(cluster.table(1), expected, "{report:?}");
    }
}

/// Mesos' TASK_UPDATED comes with the state, and none follows for the status that has the container's address.
#[test]
fn endpoint_is_published_together_with_task_running() {
    let mut cluster = Cluster::new(1);
    cluster.report(101, &[v1::Task { state: v1::TaskState::TaskStaging.into(), ..web("t1", 31_001) }]);
    cluster.step(Event::Watch { stream: StreamId(1), caller: Caller::default() });
    for (state, expected) in
        [(v1::TaskState::TaskStarting, EndpointStatus::Down), (TaskRunning, EndpointStatus::Ready)]
    {
        let task_id = v1::TaskId { value: "t1".to_owned() };
        let status = v1::TaskStatus { task_id, state: state.into(), ..Default::default() };
        let update = Event::TaskUpdate {
            link: LinkId(101),
            framework: "marathon".into(),
            launch: None,
            status: Box::new(status),
            latest_state: TaskRunning.into(),
            end_reason: None,
        };
        let mut out = Vec::new();
        cluster.state.step(cluster.now, update, &mut out);
        let published = out.iter().find_map(|effect| match effect {
            Effect::ToOperators(OperatorEvent::EndpointChanged(_, Endpoint { status, .. }, _)) => {
                Some(*status)
            }
            _ => None,
        });
        assert_eq!(published, Some(expected));
    }
}

#[test]
fn readiness_of_a_reported_task_is_assumed_until_its_scheduler_reports() {
    let mut cluster = Cluster::new(1);
    let gate = v1::Label { key: READINESS_GATE.to_owned(), value: None };
    let gated = v1::Task { labels: Some(v1::Labels { labels: vec![gate] }), ..web("t2", 31_002) };
    cluster.report(101, &[web("t1", 31_001), gated]);
    let assumed = |cluster: &Cluster| {
        let state = &cluster.state;
        let tasks = state.tasks.values();
        tasks.filter(|task| task.endpoint(&state.agents, state.agents.unreachable()).is_assumed).count()
    };
    assert_eq!(assumed(&cluster), 1);
    let report = ReadinessReport { task_id: "t2".into(), ready: true };
    endpoints::on_readiness_report(&mut cluster.state, &"marathon".into(), &report.to_message());
    assert_eq!(assumed(&cluster), 0);
}
