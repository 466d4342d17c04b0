//! The agents of scenarios: their commands, and what they report.

use std::collections::BTreeMap;

use bytes::Bytes;
use master::logic::{
    AgentRegistration, AgentReport, Event, Identity, LaunchId, LinkId, PeerAuthentication, ReportedExecutor,
    ReportedTask, SchedulerAction,
};
use model::resources::Conversion;
use model::{AgentId, ExecutorId, FrameworkId, Role, TaskState};
use wire::link::from_master::Body;
use wire::link::{NetworkNeed, NetworkNeeds};
use wire::v1;
use wire::v1::executor_info::Type as ExecutorType;

use crate::messages::resources;
use crate::scenario::Scenario;
use crate::script::{domain, option};
use crate::script_launch::{discovery, executor_info};

/// An agent of the script.
#[derive(Clone, Debug, Default)]
pub struct ScriptedAgent {
    /// The link, while connected.
    pub link: Option<LinkId>,
    /// The id, once registered.
    pub id: Option<AgentId>,
    /// Total resources, as text.
    total: String,
    /// The region of its domain.
    region: Option<String>,
    /// Whether it ignores pings.
    pub silent: bool,
    pub address: String,
    /// The launches of each task by framework and task id, oldest first.
    launches: BTreeMap<(String, String), Vec<LaunchId>>,
    /// Operations that it has received and not ended, oldest first.
    pending: Vec<v1::Operation>,
    /// Ended operations that are not acknowledged.
    ended: Vec<v1::Operation>,
    /// The changes that finished operations have made to `total`.
    steps: Vec<Conversion>,
}

impl ScriptedAgent {
    /// Remembers what a message from the master says.
    pub fn receive(&mut self, message: &Body) {
        let (framework, tasks, launches) = match message {
            Body::Registered(m) => {
                self.id = Some(AgentId::from(m.agent_id.as_str()));
                return;
            }
            Body::ApplyOperation(m) => return self.pending.extend(m.operation.clone()),
            Body::AcknowledgeOperation(m) => {
                return self.ended.retain(|operation| operation.uuid.value != m.operation_uuid);
            }
            Body::RunTask(m) => (&m.framework, m.task.as_slice(), std::slice::from_ref(&m.launch_id)),
            Body::RunTasks(m) => (&m.framework, &*m.tasks, &*m.launch_ids),
            _ => return,
        };
        let framework = framework.as_ref().and_then(|framework| framework.id.as_ref()).expect("an id");
        for (task, launch) in tasks.iter().zip(launches) {
            if let Some(launch) = LaunchId::parse(launch) {
                let key = (framework.value.clone(), task.task_id.value.clone());
                self.launches.entry(key).or_default().push(launch);
            }
        }
    }

    /// Names the launch that a message is about, if its task id was used more than once.
    pub fn launch_text(&self, message: &Body) -> String {
        let (framework, task, launch) = match message {
            Body::KillTask(m) => (&m.framework_id, &m.task_id, &m.launch_id),
            Body::Acknowledge(m) => (&m.framework_id, &m.task_id, &m.launch_id),
            _ => return String::new(),
        };
        let launches = self.launches.get(&(framework.clone(), task.clone()));
        let Some(launches) = launches.filter(|launches| launches.len() > 1) else { return String::new() };
        let launch = LaunchId::parse(launch);
        let number = launches.iter().position(|known| Some(*known) == launch);
        number.map_or_else(|| ", any launch".to_owned(), |index| format!(", launch {}", index + 1))
    }

    /// The launch of a task that the option `launch=1` names, or else the last one, with its number.
    fn launch(&self, (framework, task): (&FrameworkId, &str), options: &[&str]) -> (Option<LaunchId>, usize) {
        let launches = self.launches.get(&(framework.to_string(), task.to_owned()));
        let launches = launches.map_or(&[][..], Vec::as_slice);
        let number = option(options, "launch").map_or(launches.len(), |n| n.parse().expect("a number"));
        let launch = number.checked_sub(1).map(|index| launches[index]);
        (launch, number)
    }
}

impl Scenario {
    /// Runs a command of an agent.
    pub fn command_agent(&mut self, name: &str, words: &[&str]) {
        match words {
            ["registers", total, options @ ..] => self.register(name, total, options),
            ["re-registers", words @ ..] => self.reregister(name, words),
            ["unregisters"] => {
                let link = self.link_of(name);
                self.step(Event::AgentUnregisters { link });
            }
            ["loses", "its", "link"] => {
                let link = self.link_of(name);
                self.agents.get_mut(name).expect("known").link = None;
                self.step(Event::LinkLost { link });
            }
            ["stops", "answering", "pings"] => self.agents.get_mut(name).expect("known").silent = true,
            ["answers", "pings"] => self.agents.get_mut(name).expect("known").silent = false,
            ["sends", "history", reports @ ..] => {
                let (link, agent) = (self.link_of(name), self.agent_id(name));
                let completed = self.report(name, self.registration(name, &[]), &reports.join(" ")).completed;
                self.step(Event::AgentHistory { link, agent, completed });
            }
            ["sends", task, state, options @ ..] => self.send_status(name, task, state, options),
            ["finishes", "an", "operation"] => self.end_operation(name),
            ["has", id, "acknowledged", "by", framework] => self.acknowledge_operation(name, id, framework),
            ["needs", sequence, networks @ ..] => {
                let link = self.link_of(name);
                let needs = NetworkNeeds {
                    sequence: sequence.parse().expect("a number"),
                    networks: networks.iter().map(|text| network_need(text)).collect(),
                    endpoint: self.agents[name].address.replace(":5051", ":4789"),
                    ..NetworkNeeds::default()
                };
                self.step(Event::NetworkNeeds { link, needs: Box::new(needs) });
            }
            ["messages", executor] => {
                let (link, (framework, executor)) = (self.link_of(name), self.executor_key(executor));
                let data = Bytes::from_static(b"hello");
                self.step(Event::ExecutorMessage { link, framework, executor, data });
            }
            ["ends", "executor", executor, options @ ..] => {
                let (link, (framework, executor)) = (self.link_of(name), self.executor_key(executor));
                let status = option(options, "status").map(|status| status.parse().expect("a number"));
                self.step(Event::ExecutorEnded { link, framework, executor, status });
            }
            _ => panic!("no such command for an agent: {words:?}"),
        }
    }

    /// Finishes the oldest pending operation, and reports that if the agent has a link.
    fn end_operation(&mut self, name: &str) {
        let agent = self.agents.get_mut(name).expect("known");
        let mut operation = agent.pending.remove(0);
        agent.steps.extend(Conversion::of(&operation.info, None).expect("a valid operation"));
        operation.latest_status.set_state(v1::OperationState::OperationFinished);
        operation.latest_status.uuid = Some(operation.uuid.clone());
        agent.ended.push(operation.clone());
        if let Some(link) = agent.link {
            let uuid = (*operation.uuid.value).try_into().expect("a uuid");
            self.step(Event::OperationDone { link, uuid, status: Box::new(operation.latest_status) });
        }
    }

    fn acknowledge_operation(&mut self, name: &str, id: &str, framework: &str) {
        let id = v1::OperationId { value: id.to_owned() };
        let found = self.agents[name].ended.iter().find(|operation| operation.info.id.as_ref() == Some(&id));
        let uuid = found.map(|operation| operation.uuid.value.to_vec()).unwrap_or_default();
        self.call(framework, SchedulerAction::AcknowledgeOperation { agent: self.agent_id(name), id, uuid });
    }

    fn executor_key(&self, text: &str) -> (FrameworkId, ExecutorId) {
        let (framework, executor) = text.split_once('/').expect("framework/executor");
        (self.framework_id(framework), ExecutorId::from(executor))
    }

    fn new_link(&mut self, name: &str) -> LinkId {
        let link = LinkId(self.next());
        let agent = self.agents.get_mut(name).expect("known");
        if let Some(old) = agent.link.replace(link) {
            let older = ScriptedAgent { link: Some(old), silent: true, ..agent.clone() };
            self.agents.insert(format!("{name}-before"), older);
        }
        link
    }

    fn link_of(&self, name: &str) -> LinkId {
        self.agents[name].link.unwrap_or_else(|| panic!("{name} has no link"))
    }

    /// `registers cpus:4;mem:1024 [incarnation=2] [login=x] [address=10.0.0.1:5051] [version=1.0.0] [region=r] [level=0]`
    fn register(&mut self, name: &str, total: &str, options: &[&str]) {
        let count = self.agents.len() + 1;
        let agent = self.agents.entry(name.to_owned()).or_insert_with(|| ScriptedAgent {
            address: format!("10.0.0.{count}:5051"),
            ..ScriptedAgent::default()
        });
        agent.total = total.to_owned();
        agent.region = option(options, "region").map(str::to_owned);
        agent.id = None;
        let registration = Box::new(self.registration(name, options));
        let link = self.new_link(name);
        self.step(Event::AgentRegisters { link, registration });
    }

    /// `re-registers [same_link] [hostname=h] [zone=z] [total=cpus:8] [with f/t1 RUNNING cpus:1 …]`, and the
    /// options of `registers`.
    fn reregister(&mut self, name: &str, words: &[&str]) {
        let mut parts = words.splitn(2, |word| *word == "with");
        let options = parts.next().unwrap_or_default();
        let reports = parts.next().unwrap_or_default().join(" ");
        let agent = self.agents.get_mut(name).expect("known");
        if let Some(total) = option(options, "total") {
            agent.total = total.to_owned();
        }
        if let Some(region) = option(options, "region") {
            agent.region = Some(region.to_owned()).filter(|region| region != "none");
        }
        agent.pending.clear();
        let mut registration = self.registration(name, options);
        if let Some(hostname) = option(options, "hostname") {
            registration.info.hostname = hostname.to_owned();
        }
        if let Some(zone) = option(options, "zone") {
            registration.info.attributes =
                model::attributes::parse(&format!("zone:{zone}")).expect("an attribute");
        }
        let report = Box::new(self.report(name, registration, &reports));
        let agent = self.agent_id(name);
        let link = if options.contains(&"same_link") { self.link_of(name) } else { self.new_link(name) };
        self.step(Event::AgentReregisters { link, agent, report });
    }

    fn registration(&self, name: &str, options: &[&str]) -> AgentRegistration {
        let agent = &self.agents[name];
        let total = resources(&agent.total);
        let info = v1::AgentInfo {
            hostname: format!("{name}.example"),
            resources: total.to_wire(),
            domain: agent.region.as_deref().map(domain),
            ..Default::default()
        };
        AgentRegistration {
            version: option(options, "version").unwrap_or("1.12.0").to_owned(),
            info,
            total: total.converted(&agent.steps).expect("they fit"),
            address: option(options, "address").unwrap_or(&agent.address).to_owned(),
            is_located: false,
            capabilities: ["TASK_RESOURCE_LIMITS", "AGENT_OPERATION_FEEDBACK"].map(str::to_owned).into(),
            level: option(options, "level")
                .map_or(wire::link::LEVEL, |level| level.parse().expect("a number")),
            release: String::new(),
            incarnation: option(options, "incarnation").unwrap_or("1").to_owned(),
            proof: proof(options),
            problem: None,
        }
    }

    /// `f/t1 RUNNING cpus:1 [head=STARTING] [sent=STARTING+RUNNING] [launch=1] [executor=e] [vip=/web:80 port=31000]
    /// [acknowledged], …`, and executors as `executor f/e cpus:0.1;mem:32 [default]`.
    fn report(&self, name: &str, registration: AgentRegistration, reports: &str) -> AgentReport {
        let mut all = AgentReport::new(registration);
        all.operations = self.agents[name].ended.clone();
        for report in reports.split(',').filter(|report| !report.trim().is_empty()) {
            let words: Vec<&str> = report.split_whitespace().collect();
            let is_executor = words[0] == "executor";
            let (framework, id) = words[usize::from(is_executor)].split_once('/').expect("framework/id");
            if is_executor {
                all.executors.push(self.reported_executor((framework, id), &words));
            } else if words.contains(&"acknowledged") {
                all.completed.push(self.reported_task(name, (framework, id), &words));
                continue;
            } else {
                all.tasks.push(self.reported_task(name, (framework, id), &words));
            }
            let scheduler = &self.schedulers[framework];
            let info =
                v1::FrameworkInfo { id: scheduler.id.as_ref().map(Into::into), ..scheduler.info.clone() };
            all.frameworks.push(info.into());
        }
        all
    }

    fn reported_task(&self, name: &str, (framework, task): (&str, &str), words: &[&str]) -> ReportedTask {
        let (framework, agent) = (self.framework_id(framework), self.agent_id(name));
        let (launch, number) = self.agents[name].launch((&framework, task), words);
        let uses = resources(words[2]).allocated_to(Some(&Role::star()));
        let sent = option(words, "sent").unwrap_or_default().split_terminator('+');
        let mut message = v1::Task {
            name: task.to_owned(),
            task_id: v1::TaskId { value: task.to_owned() },
            framework_id: (&framework).into(),
            executor_id: option(words, "executor").map(|id| v1::ExecutorId { value: id.to_owned() }),
            agent_id: (&agent).into(),
            resources: uses.to_wire(),
            statuses: sent.map(|now| status(&agent, (task, number), now)).collect(),
            discovery: discovery(words).map(Box::new),
            ..Default::default()
        };
        if let Some(last) = message.statuses.last_mut() {
            last.healthy = words.contains(&"healthy").then_some(true);
        }
        message.set_state(state(words[1]).into());
        let head = option(words, "head");
        if let Some(head) = head {
            message.set_status_update_state(state(head).into());
            message.status_update_uuid = Some(uuid((task, number), head));
        }
        ReportedTask::new(message, launch, uses, head.map(state))
    }

    fn reported_executor(&self, (framework, id): (&str, &str), words: &[&str]) -> ReportedExecutor {
        let framework = self.framework_id(framework);
        let is_default = words.contains(&"default");
        let kind = if is_default { ExecutorType::Default } else { ExecutorType::Custom };
        let info = executor_info(&framework, id, kind, words);
        let resources = resources(words[2]).allocated_to(Some(&Role::star()));
        ReportedExecutor { framework, id: ExecutorId::from(id), info, resources }
    }

    /// `sends f/t1 RUNNING [latest=FINISHED] [healthy=true] [launch=1]`
    fn send_status(&mut self, name: &str, task: &str, now: &str, options: &[&str]) {
        let (framework, task) = task.split_once('/').expect("framework/task");
        let framework = self.framework_id(framework);
        let (launch, number) = self.agents[name].launch((&framework, task), options);
        let latest_state = state(option(options, "latest").unwrap_or(now));
        let mut status = status(&self.agent_id(name), (task, number), now);
        if let Some(healthy) = option(options, "healthy") {
            status.healthy = Some(healthy == "true");
            status.set_reason(v1::task_status::Reason::TaskHealthCheckStatusUpdated);
        }
        let (link, status) = (self.link_of(name), Box::new(status));
        self.step(Event::TaskUpdate { link, framework, launch, status, latest_state, end_reason: None });
    }
}

/// `vnet1:2+10.0.0.5+10.0.0.6`: two addresses out of blocks, and two chosen ones.
fn network_need(text: &str) -> NetworkNeed {
    let (network, addresses) = text.split_once(':').expect("network:count");
    let mut parts = addresses.split('+');
    NetworkNeed {
        network: network.to_owned(),
        addresses: parts.next().and_then(|count| count.parse().ok()).expect("a number"),
        chosen: parts.map(str::to_owned).collect(),
    }
}

/// `login=a`: an agent's login, for a master that authenticates agents.
fn proof(options: &[&str]) -> PeerAuthentication {
    let principal = option(options, "login").map(str::to_owned);
    let identity = Identity { principal, ..Default::default() };
    PeerAuthentication { by_credentials: identity.principal.is_some(), identity, ..Default::default() }
}

fn state(text: &str) -> TaskState {
    let found = TaskState::ALL.into_iter().find(|state| state.name() == format!("TASK_{text}"));
    found.unwrap_or_else(|| panic!("no such state: {text}"))
}

/// A status of a task's launch, which the number distinguishes from others.
fn status(agent: &AgentId, (task, launch): (&str, usize), now: &str) -> v1::TaskStatus {
    let mut status = v1::TaskStatus {
        task_id: v1::TaskId { value: task.to_owned() },
        agent_id: Some(agent.into()),
        uuid: Some(uuid((task, launch), now)),
        timestamp: u32::try_from(launch).ok().map(f64::from),
        ..Default::default()
    };
    status.set_state(state(now).into());
    status.set_source(v1::task_status::Source::Executor);
    status
}

/// Statuses of the same launch and state have the same UUID.
fn uuid((task, launch): (&str, usize), now: &str) -> Bytes {
    format!("{task}-{launch}-{now}").into_bytes().into()
}
