//! The entries about agents in the cluster's list of problems.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};
use model::{AgentId, Role};
use security::access::Path;
use wire::link;

use super::ids::LinkId;
use super::state::State;
use super::tables::{Agent, AgentProblem, DrainPhase, Task};

/// Most entries of each source. It bounds the work of the event loop when a large cluster loses many agents.
const MAX_PROBLEMS: usize = 1000;
/// A drain is reported after this time.
const DRAIN_TIME: Duration = Duration::from_secs(60);
/// Most workloads or volumes that a cause names.
const MAX_NAMES: usize = 3;

/// The last report on each link. It may arrive before the agent's registration is stored.
pub(super) type HostProblems = BTreeMap<LinkId, Vec<Problem>>;

/// Agents that are down, or can't run new tasks.
pub(super) fn of_agents(state: &State) -> Vec<Problem> {
    // A whitelist is meant to exclude some agents, but hardly all.
    let excludes_all = state.agents.values().all(|agent| agent.unlisted_since.is_some());
    let registered = state.agents.values().filter_map(|agent| {
        let problem = if excludes_all {
            agent.problem().or_else(|| agent.whitelist_problem())
        } else {
            agent.problem()
        }?;
        let id = &agent.facts.id;
        let host = &agent.facts.info.hostname;
        if agent.link.is_none() || agent.silent_since.is_some() {
            return Some(agent_down(state, id, host, &problem));
        }

        let remedy = if state.is_low_on_disk(id) {
            "it gets no new tasks until that is fixed, except those whose volumes it has"
        } else {
            "it gets no new tasks until that is fixed"
        };
        Some(
            Problem::critical(ProblemKind::AgentNotReady, Subject::new("agent", host), problem.text, remedy)
                .on_agent(id),
        )
    });

    let not_back = AgentProblem::disconnected(state.elected.wall);
    let recovered =
        state.agents.recovered().iter().map(|(id, info)| agent_down(state, id, &info.hostname, &not_back));
    let lost = state.agents.unreachable().iter();
    let lost = lost.map(|(id, lost)| agent_down(state, id, &lost.hostname, &AgentProblem::lost(lost.since)));
    registered.chain(recovered).chain(lost).take(MAX_PROBLEMS).collect()
}

/// Agents whose protocol level doesn't mix with the master's.
pub(super) fn of_levels(state: &State) -> Vec<Problem> {
    let incompatible = state.agents.values().filter_map(|agent| {
        let cause = format!(
            "{}, so it gets no new tasks, and logs and shells don't reach it",
            agent.level_problem()?.text
        );
        let remedy = if agent.facts.level < link::LEVEL {
            "upgrade tepui on that host; its tasks keep running"
        } else {
            "upgrade the servers, one release at a time"
        };
        let subject = Subject::new("agent", &agent.facts.info.hostname);
        Some(
            Problem::critical(ProblemKind::AgentIncompatible, subject, cause, remedy)
                .on_agent(&agent.facts.id),
        )
    });
    incompatible.take(MAX_PROBLEMS).collect()
}

/// The problem of an agent that is down. Its cause also mentions a successor at the same address, and named volumes.
fn agent_down(state: &State, id: &AgentId, host: &str, problem: &AgentProblem) -> Problem {
    let subject = Subject::new("agent", if host.is_empty() { id.as_str() } else { host });
    let remedy = format!(
        "start it (with a new join token if its own or the server's address has changed), check that no firewall keeps it from the servers, or if it is lost, run `tepui agents remove {id}`"
    );
    let mut cause = problem.text.clone();
    let port = state.agents.recovered().get(id).map(|info| info.port());
    if port.is_some_and(|port| state.agents.at_address(&format!("{host}:{port}")).is_some()) {
        cause += ", and a new agent has its address, as after a reinstallation";
    }
    if let Some(paths) = state.volume_work.paths_on(id) {
        let listed_paths: Vec<&str> = paths.iter().take(MAX_NAMES).map(String::as_str).collect();
        let more = if paths.len() > MAX_NAMES { " and more" } else { "" };
        cause += &format!(" (it has the named volumes {}{more})", listed_paths.join(", "));
    }
    Problem::critical(ProblemKind::AgentDown, subject, cause, remedy).on_agent(id)
}

/// The problems that connected agents report about their hosts.
pub(super) fn of_hosts(state: &State) -> Vec<Problem> {
    let reports = state.host_problems.iter().filter_map(|(link, problems)| {
        let facts = &state.agents.get(state.agents.on_link(*link)?)?.facts;
        Some(
            problems
                .iter()
                .map(move |problem| problem.clone().seen_on(&facts.info.hostname).on_agent(&facts.id)),
        )
    });
    reports.flatten().take(MAX_PROBLEMS).collect()
}

pub(super) fn of_drains(state: &State) -> Vec<Problem> {
    let agents = state.maintenance.deactivated.keys().filter_map(|id| state.agents.get(id));
    agents.filter_map(|agent| stuck_drain(state, agent)).take(MAX_PROBLEMS).collect()
}

/// The warning about a drain that is unfinished after [`DRAIN_TIME`]; none for any other agent.
fn stuck_drain(state: &State, agent: &Agent) -> Option<Problem> {
    let drain = agent.drain().filter(|drain| state.age_of(drain.since) > DRAIN_TIME)?;
    let id = &agent.facts.id;
    let host = &agent.facts.info.hostname;
    let remedy = match drain.phase {
        DrainPhase::Drained => return None,
        DrainPhase::Moving => {
            let first = match find_used_volume(state, agent) {
                Some(volume) => {
                    format!("the volume {volume} is on this agent, so run `tepui volume move {volume} AGENT`")
                }
                None => "make room on other agents".to_owned(),
            };
            format!(
                "{first}, kill the tasks with `tepui agents drain {host} --force`, or cancel with \
                 `tepui agents reactivate {host}`"
            )
        }
        DrainPhase::Draining => {
            "wait for their grace periods, and check with `tepui frameworks` that their schedulers run"
                .to_owned()
        }
    };
    let mut names: BTreeSet<String> = state.tasks.on(id).map(|task| workload_of(state, task).1).collect();
    if drain.phase == DrainPhase::Moving {
        names.extend(super::replicas::staying_on(state, id).map(|replica| replica.key.app.clone()));
    }
    let mut listed: Vec<&str> = names.iter().take(MAX_NAMES).map(String::as_str).collect();
    if names.is_empty() || names.len() > MAX_NAMES {
        listed.push("other tasks");
    }
    let cause = format!("its drain has been waiting since {} for {}", drain.since, listed.join(", "));
    Some(Problem::warning(ProblemKind::DrainStuck, Subject::new("agent", host), cause, remedy).on_agent(id))
}

/// A named or persistent volume that ties a task or a held replica to an agent.
fn find_used_volume(state: &State, agent: &Agent) -> Option<String> {
    let id = &agent.facts.id;
    let running = state.tasks.on(id).map(|task| workload_of(state, task).0.to_string());
    let workloads: BTreeSet<String> =
        running.chain(agent.holds.keys().map(|held| held.key.app.clone())).collect();

    let paths = state.volume_work.paths_on(id).into_iter().flatten();
    let mut copies = paths.flat_map(|path| state.volumes.map.copies(path));
    let named = copies.find(|copy| {
        copy.agent_id == id.as_str() && copy.tied_workloads().any(|workload| workloads.contains(workload))
    });
    let mut persistent = state.tasks.on(id).flat_map(|task| task.resources.volumes());

    named.map(|copy| copy.path.as_str()).or_else(|| persistent.next()?.volume_id()).map(str::to_owned)
}

/// Workloads with a task on an agent that doesn't answer. Their schedulers learn of it only when the agent is marked
/// unreachable, and their owners may not see the agent's own problem.
pub(super) fn of_stranded_workloads(state: &State) -> Vec<Problem> {
    let agents = state.agents.values().filter(|agent| agent.is_cut_off);
    let problems = agents.flat_map(|agent| {
        state.tasks.on(&agent.facts.id).map(move |task| {
            let (path, name) = workload_of(state, task);
            Problem::task_cut_off(name, &agent.facts.info.hostname).owned_by(path)
        })
    });
    problems.take(MAX_PROBLEMS).collect()
}

/// The path of a task, and its name for users.
fn workload_of(state: &State, task: &Task) -> (Path, String) {
    let principal = state.frameworks.get(&task.framework).and_then(|row| row.info.principal.as_deref());
    let role = task.role().map_or("*", Role::as_str);
    let path = Path::of_task(task.info.labels.as_ref(), role, principal);
    let has_own_path = path != Path::of_role(role, principal);
    let name = if has_own_path { path.to_string() } else { task.info.name.clone() };
    (path, name)
}
