//! Decides what agents that are down or deactivated mean for a workload: whether it can start, and whether an instance
//! that may still run has data. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use api::definition::{AppDefinition, Definition};
use api::labels::INSTANCES_LABEL;
use client::stack_apps::service_name;
use client::text::visible;
use client::{AgentList, App, History};
use model::overview::OverlayNetwork;
use model::replicas::mounted_volume;
use model::services::STACK_LABEL;
use model::volumes::{VolumeList, VolumeRecord};

/// Why an agent starts no tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Absence {
    /// It is deactivated or drained. Only a replica whose room it holds may still start there.
    Closed,
    /// It doesn't answer, and the master still waits for it.
    Silent,
    /// The master has marked it unreachable.
    Lost,
}

#[derive(Debug)]
struct AbsentAgent {
    host: String,
    /// Such as `lost since …`.
    problem: String,
    absence: Absence,
}

impl AbsentAgent {
    /// `relation` says why the agent matters, and `alternative` how to do without it.
    fn blocker(&self, relation: &str, alternative: &str) -> Blocker {
        let AbsentAgent { host, problem, absence } = self;
        let (state, remedy) = if *absence == Absence::Closed {
            ("is deactivated or drained".to_owned(), format!("run `tepui agents reactivate {host}`"))
        } else {
            (format!("doesn't answer ({problem})"), "bring that agent back".to_owned())
        };

        Blocker {
            absence: *absence,
            host: visible(host),
            cause: visible(&format!("its agent {host} {state}{relation}")),
            remedy: visible(&format!("{remedy}, or {alternative}")),
        }
    }

    /// For what the agent has at the moment: an instance or addresses.
    fn holder(&self) -> Blocker {
        let host = &self.host;
        self.blocker("", &format!("if the host is gone for good, run `tepui agents remove {host}`"))
    }
}

/// An absent agent that something depends on. Displays as a clause about that, with the remedy.
#[derive(Clone, Debug)]
pub struct Blocker {
    pub absence: Absence,
    pub host: String,
    pub cause: String,
    pub remedy: String,
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause, self.remedy)
    }
}

/// The agents that start no tasks, and the named volumes.
#[derive(Debug, Default)]
pub struct Outages {
    /// By id.
    absent: BTreeMap<String, AbsentAgent>,
    /// The host names of the other agents.
    open_hosts: BTreeSet<String>,
    /// The copies that exist.
    volumes: Vec<VolumeRecord>,
}

impl Outages {
    pub fn new(agents: AgentList, list: VolumeList) -> Outages {
        let mut outages = Outages::default();
        let lost: BTreeSet<String> = agents.lost_slaves.iter().map(|agent| agent.id.clone()).collect();
        for agent in [agents.slaves, agents.recovered_slaves, agents.lost_slaves].concat() {
            let absence = if lost.contains(&agent.id) {
                Absence::Lost
            } else if list.down.contains(&agent.id) {
                Absence::Silent
            } else if agent.deactivated {
                Absence::Closed
            } else {
                outages.open_hosts.insert(agent.hostname);
                continue;
            };
            outages
                .absent
                .insert(agent.id, AbsentAgent { host: agent.hostname, problem: agent.problem, absence });
        }

        let records = list.volumes.into_iter().map(|listed| listed.record);
        outages.volumes = records.filter(|record| !record.is_lost()).collect();
        outages
    }

    /// The ids of the agents that are silent or lost.
    pub fn down_agents(&self) -> impl Iterator<Item = &String> {
        self.absent.iter().filter(|(_, agent)| agent.absence != Absence::Closed).map(|(id, _)| id)
    }

    /// `None` if the agent with this id answers.
    pub fn find_down(&self, agent: &str) -> Option<Blocker> {
        self.absent.get(agent).filter(|agent| agent.absence != Absence::Closed).map(AbsentAgent::holder)
    }

    /// An agent that doesn't answer, and so keeps its addresses in a network. A lost one comes first.
    pub fn find_address_holder(&self, network: &OverlayNetwork) -> Option<Blocker> {
        let holders = network.agents.iter().filter_map(|agent| self.find_down(&agent.id));
        holders.max_by_key(|holder| holder.absence == Absence::Lost)
    }

    /// A silent agent with an instance of an app. Marathon trusts its last state until the agent is lost.
    pub fn find_silent_instance(&self, app: &App) -> Option<Blocker> {
        let launched = app.tasks.iter().filter(|task| !task.staged_at.is_empty());
        let mut holders = launched.filter_map(|task| self.find_down(&task.slave_id));
        holders.find(|holder| holder.absence == Absence::Silent)
    }

    /// The absent agent without which an instance of an app can't start: it has the volumes, or the app is pinned to it.
    /// A stopped app is judged by its first replica.
    pub fn find_required(&self, app: &App) -> Option<Blocker> {
        // An app on all agents needs none in particular.
        if app.labels.contains_key(INSTANCES_LABEL) {
            return None;
        }

        let is_in_use =
            |agent: &String| app.tasks.iter().any(|task| task.slave_id == *agent && task.is_running());
        self.find_home(&definition_of(app), u32::try_from(app.instances.max(1)).unwrap_or(1), &is_in_use)
    }

    /// The agent that is down and holds back a job: it has the active run, or the queued one can't start without it.
    pub fn find_for_job(&self, job: &Definition, history: &History) -> Option<Blocker> {
        let running = history.runs.iter().find(|run| run.outcome == "running");
        let Some(task) = running.and_then(|run| run.task.as_ref()) else {
            let home = history.waiting.as_ref().and_then(|_| self.find_home(job, 1, &|_| false));
            return home.filter(|home| home.absence != Absence::Closed);
        };

        let stack = job.label(STACK_LABEL).unwrap_or_default();
        let alternative = format!(
            "if you are sure that the run has ended, give it up with `tepui compose -p {stack} stop {}`",
            service_name(stack, job.id())
        );
        let agent = self.absent.get(&task.agent).filter(|agent| agent.absence != Absence::Closed)?;
        Some(agent.blocker(", and may still run it", &alternative))
    }

    /// The absent agent that has the volumes of one of these replicas, or to which the workload is pinned.
    fn find_home(
        &self,
        definition: &Definition,
        replica_count: u32,
        is_in_use: &dyn Fn(&String) -> bool,
    ) -> Option<Blocker> {
        let replicas = 1..=replica_count;
        let mut paths = BTreeSet::new();
        for path in definition.named_volumes() {
            paths.extend(replicas.clone().map(|replica| mounted_volume(&path, definition.id(), replica)));
        }

        // A closed agent is not in the way of a replica that runs there.
        let unusable = |id: &String| {
            self.absent.get(id).filter(|agent| agent.absence != Absence::Closed || !is_in_use(id))
        };

        for path in paths {
            let copies = self.volumes.iter().filter(|copy| copy.path == path);
            let holders: Option<Vec<&AbsentAgent>> = copies.map(|copy| unusable(&copy.agent_id)).collect();
            let Some(&holder) = holders.iter().flatten().next() else { continue };
            let alternative = if holder.absence == Absence::Closed {
                format!("move the data with `tepui volume move {path} AGENT`")
            } else {
                format!("restore a backup on another one with `tepui volume restore {path} --to=AGENT`")
            };
            return Some(holder.blocker(&format!(", and has its volume {path}"), &alternative));
        }

        // A host that has registered again is also listed under its former id.
        let host = definition.pinned_host().filter(|host| !self.open_hosts.contains(*host))?;
        let on_host = self.absent.iter().filter(|(_, agent)| agent.host == host);
        let (id, _) = on_host.min_by_key(|(_, agent)| agent.absence == Absence::Lost)?;
        Some(unusable(id)?.blocker(", and it can run only there", "give it a constraint for another host"))
    }

    /// Whether an instance on this agent can write to a host path or a volume. A copy that a restore has replaced doesn't
    /// count: its record is on another agent.
    pub fn has_data(&self, workload: &Definition, agent: &str) -> bool {
        if workload.writes_to_host() || is_resident(workload) {
            return true;
        }

        let path = workload.path();
        let read_only = read_only_volumes(workload);
        self.volumes.iter().any(|copy| {
            copy.agent_id == agent
                && copy.workloads.contains(path.as_str())
                && !read_only.contains(&copy.path)
        })
    }
}

/// The fields that tie an app to agents.
fn definition_of(app: &App) -> Definition {
    Definition::App(Box::new(AppDefinition {
        id: app.id.clone().into(),
        constraints: app.constraints.clone().into(),
        container: (*app.container).clone().into(),
        pod: app.pod.clone().into(),
        ..AppDefinition::default()
    }))
}

/// Whether an app or a pod has persistent volumes.
fn is_resident(workload: &Definition) -> bool {
    let pod = workload.app().and_then(|app| app.pod.get());
    let mut pod_volumes = pod.into_iter().flat_map(|pod| pod.volumes.items());

    workload.volumes().iter().any(|volume| volume.persistent.is_set())
        || pod_volumes.any(|volume| volume.to_json()["persistent"].is_object())
}

/// The named volumes that a workload mounts only for reading.
fn read_only_volumes(workload: &Definition) -> Vec<String> {
    let mut writer = workload.clone();
    if let Some(container) = writer.container_mut() {
        container.volumes.edit().retain(|volume| volume.mode.as_str() != "RO");
    }

    let written = writer.named_volumes();
    workload.named_volumes().into_iter().filter(|path| !written.contains(path)).collect()
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::{Value, json};

    use super::*;

    /// One agent in each state, with its state as id and host name. `/shop/db` has used the copies of `/shop/data`.
    fn outages(holders: &[&str]) -> Outages {
        let agent = |name: &str| json!({"id": name, "hostname": name, "deactivated": name == "closed"});
        let former = json!({"id": "former", "hostname": "open"});
        let agents = json!({
            "slaves": [agent("open"), agent("closed"), agent("silent")], "lost_slaves": [agent("lost"), former],
        });

        let copy = |agent: &&str| json!({"path": "/shop/data", "agent_id": agent, "workloads": ["/shop/db"]});
        let copies: Vec<Value> = holders.iter().map(copy).collect();
        let volumes = json!({"down": ["silent", "lost", "former"], "volumes": copies});
        Outages::new(view(&agents), view(&volumes))
    }

    fn mounting(volume: &Value) -> Value {
        json!({"id": "/shop/db", "instances": 1, "container": {"volumes": [volume]}})
    }

    fn database(mode: &str) -> Value {
        mounting(&json!({"mode": mode, "external": {"name": "/shop/data"}}))
    }

    #[test]
    fn an_app_needs_an_absent_agent_if_no_other_has_its_volume() {
        let find = |holders: &[&str]| outages(holders).find_required(&view(&database("RW")));

        let lost = find(&["lost"]).unwrap();
        assert!(
            lost.cause.starts_with("its agent lost doesn't answer") && lost.cause.ends_with("/shop/data")
        );
        assert!(lost.remedy.contains("tepui volume restore /shop/data"));
        assert!(find(&["closed"]).unwrap().remedy.contains("tepui agents reactivate closed"));
        assert_eq!(find(&["silent"]).unwrap().absence, Absence::Silent);

        for holders in [&[][..], &["open"], &["lost", "open"]] {
            assert!(find(holders).is_none(), "{holders:?}");
        }
    }

    #[test]
    fn a_closed_agent_does_not_block_an_app_that_runs_there() {
        let mut app = database("RW");
        app["tasks"] = json!([{"slaveId": "closed", "state": "TASK_RUNNING"}]);

        assert!(outages(&["closed"]).find_required(&view(&app)).is_none());
    }

    #[test]
    fn a_pinned_app_needs_the_current_agent_of_its_host() {
        let find = |host: &str| {
            let app = view(&json!({"constraints": [["hostname", "IS", host]]}));
            outages(&[]).find_required(&app).map(|blocker| blocker.absence)
        };

        assert_eq!(["lost", "closed", "open"].map(find), [Some(Absence::Lost), Some(Absence::Closed), None]);
    }

    #[test]
    fn an_instance_on_a_lost_agent_blocks_nothing() {
        let is_blocked = |agent: &str| {
            let app = view(&json!({"tasks": [{"slaveId": agent, "stagedAt": "1"}]}));
            outages(&[]).find_silent_instance(&app).is_some()
        };

        assert_eq!(["silent", "lost", "closed"].map(is_blocked), [true, false, false]);
    }

    #[test]
    fn a_job_is_held_back_by_the_agent_of_its_run_or_of_its_volume() {
        let job = Definition::of_job(&json!({
            "name": "shop-migrate", "group": "/shop", "labels": {STACK_LABEL: "shop"},
            "container": {"volumes": [{"external": {"name": "/shop/data"}}]},
        }));
        let find = |holder: &str, history: Value| outages(&[holder]).find_for_job(&job, &view(&history));
        let run =
            |outcome: &str, agent: &str| json!({"runs": [{"outcome": outcome, "task": {"agent": agent}}]});
        let queued = || json!({"waiting": {"since": "1"}});

        let lost = find("open", run("running", "lost")).unwrap();
        assert!(lost.absence == Absence::Lost && lost.cause.starts_with("its agent lost doesn't answer"));
        assert!(lost.remedy.ends_with("`tepui compose -p shop stop migrate`"), "{lost}");
        assert_eq!(find("open", run("running", "silent")).unwrap().absence, Absence::Silent);
        assert!(find("lost", queued()).unwrap().cause.ends_with("/shop/data"));

        for history in [run("running", "open"), run("running", "closed"), run("lost", "lost")] {
            assert!(find("lost", history.clone()).is_none(), "{history}");
        }
        assert!(find("open", queued()).is_none() && find("closed", queued()).is_none());
    }

    #[test]
    fn only_writable_mounts_on_the_agent_are_data() {
        for (app, holder, expected) in [
            (database("RW"), "lost", true),
            (database("RO"), "lost", false),
            // The volume has been restored elsewhere.
            (database("RW"), "open", false),
            (mounting(&json!({"mode": "RW", "hostPath": "/srv"})), "open", true),
            (mounting(&json!({"mode": "RO", "hostPath": "/srv"})), "open", false),
            (mounting(&json!({"mode": "RW", "persistent": {"size": 8}})), "open", true),
            (json!({"id": "/shop/pod", "pod": {"volumes": [{"persistent": {"size": 8}}]}}), "open", true),
            (json!({"id": "/shop/web"}), "lost", false),
        ] {
            assert_eq!(outages(&[holder]).has_data(&Definition::of_app(&app), "lost"), expected, "{app}");
        }
    }

    #[test]
    fn only_agents_that_are_down_keep_addresses() {
        let find = |members: &[&str]| {
            let agents: Vec<Value> = members.iter().map(|id| json!({"id": id})).collect();
            outages(&[]).find_address_holder(&view(&json!({"agents": agents}))).map(|holder| holder.host)
        };

        assert_eq!(find(&["open", "closed"]), None);
        assert_eq!(find(&["open", "lost", "silent"]).unwrap(), "lost");
    }
}
