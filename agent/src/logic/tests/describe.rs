//! Messages and writes as lines of a log.

use std::fmt::Write as _;

use wire::link::from_agent;
use wire::v1;

use crate::logic::Write;

pub(super) fn describe_message(body: &from_agent::Body) -> String {
    match body {
        from_agent::Body::Register(_) => "send register".to_owned(),
        from_agent::Body::Reregister(message) => {
            let tasks: Vec<String> = message
                .tasks
                .iter()
                .map(|t| {
                    let head = t.status_update_state.map_or("-", |_| t.status_update_state().as_str_name());
                    format!("{} {} head {head}", t.task_id.value, t.state().as_str_name())
                })
                .collect();
            let frameworks: Vec<&str> = message.frameworks.iter().map(|f| f.name.as_str()).collect();
            let past: Vec<&str> = message.completed.iter().map(|t| t.task_id.value.as_str()).collect();
            let past = if past.is_empty() { String::new() } else { format!(" after {past:?}") };
            format!("send reregister {tasks:?} of {frameworks:?} epoch {}{past}", message.epoch)
        }
        from_agent::Body::Status(message) => {
            let status = message.status.as_ref().expect("a status");
            let mut line = format!(
                "send {} {} {}",
                status.task_id.value,
                status.state().as_str_name(),
                status.source().as_str_name()
            );
            if status.reason.is_some() {
                write!(line, " {}", status.reason().as_str_name()).expect("a string takes all");
            }
            if let Some(text) = &status.message {
                write!(line, " '{text}'").expect("a string takes all");
            }
            if message.latest_state() != status.state() {
                write!(line, " latest {}", message.latest_state().as_str_name()).expect("a string takes all");
            }
            if let Some(healthy) = status.healthy {
                write!(line, " healthy={healthy}").expect("a string takes all");
            }
            if let Some(command) = status.check_status.and_then(|check| check.command) {
                let code = command.exit_code.map_or_else(|| "-".to_owned(), |code| code.to_string());
                write!(line, " check={code}").expect("a string takes all");
            }
            line
        }
        from_agent::Body::History(history) => {
            let past: Vec<&str> = history.completed.iter().map(|t| t.task_id.value.as_str()).collect();
            format!("send history of {} [{}]", history.agent_id, past.join(" "))
        }
        from_agent::Body::Pong(pong) => {
            let problem = pong.problem.as_ref().map(|problem| format!(" ({problem})")).unwrap_or_default();
            format!("send pong {}{problem}", pong.sequence)
        }
        from_agent::Body::NetworkNeeds(needs) => {
            let names: Vec<&str> = needs.networks.iter().map(|need| need.network.as_str()).collect();
            format!("send needs {} in {names:?}", needs.sequence)
        }
        from_agent::Body::OperationDone(done) => {
            format!("send {}", done.status.clone().unwrap_or_default().state().as_str_name())
        }
        from_agent::Body::Heartbeat(_) => "send heartbeat".to_owned(),
        from_agent::Body::Grants(_) => "send grants".to_owned(),
        from_agent::Body::TeamDiskUsage(_) => "send disk usage".to_owned(),
        from_agent::Body::HeldVolumes(_) => "send volumes".to_owned(),
        from_agent::Body::ImageStatus(_) | from_agent::Body::HeldImages(_) => "send images".to_owned(),
        from_agent::Body::ToTracker(_) => "send to tracker".to_owned(),
        from_agent::Body::Unregister(_) => "send unregister".to_owned(),
        from_agent::Body::ExecutorEnded(message) => {
            let status = message.status.map_or_else(|| "-".to_owned(), |status| status.to_string());
            format!("send end of {} status {status}", message.executor_id)
        }
        from_agent::Body::ExecutorMessage(message) => {
            format!("send message of {} {:?}", message.executor_id, message.data)
        }
    }
}

/// The name of an event for an executor, and what it is about.
pub(super) fn describe_event(event: &v1::executor::Event) -> String {
    let mut line = event.r#type().as_str_name().to_owned();
    let group = event.launch_group.iter().flat_map(|group| &group.task_group.tasks);
    let tasks = event.launch.iter().map(|launch| &launch.task).chain(group).map(|task| &task.task_id);
    let kill = event.kill.as_ref().map(|kill| &kill.task_id);
    let acknowledged = event.acknowledged.as_ref().map(|acknowledged| &acknowledged.task_id);
    for id in tasks.chain(kill).chain(acknowledged) {
        write!(line, " {}", id.value).expect("a string takes all");
    }
    let policy = event.kill.as_ref().and_then(|kill| kill.kill_policy);
    if let Some(grace) = policy.and_then(|policy| policy.grace_period) {
        write!(line, " within {} ms", grace.nanoseconds / 1_000_000).expect("a string takes all");
    }
    line
}

pub(super) fn describe_write(write: &Write) -> String {
    match write {
        Write::Agent(info) => format!("agent {}", info.id.as_ref().map_or("-", |id| id.value.as_str())),
        Write::Resources { saved, .. } => {
            format!("resources [{}] with {} operations", saved.checkpointed, saved.operations.len())
        }
        Write::Framework { info, .. } => format!("framework {}", info.name),
        Write::Task { run, .. } => format!("task {}", run.task),
        Write::LateUpdate { run, status } => {
            format!("late update {} {}", run.task, status.state().as_str_name())
        }
        Write::Forget { run } => format!("forget {}", run.task),
        Write::Update { run, status } => format!("update {} {}", run.task, status.state().as_str_name()),
        Write::Acknowledged { run, .. } => format!("acknowledged {}", run.task),
        Write::Done { run } => format!("done {}", run.task),
    }
}
