//! Parses and runs the commands of scenarios: one command a line, after `> `. The results stand below it.
//!
//! ```text
//! > framework f subscribes partition_aware failover=60
//! > agent a registers cpus:4;mem:1024
//! > f accepts m1-O1: t1 cpus:1;mem:64
//! > agent a sends f/t1 RUNNING
//! > f acknowledges t1
//! > agent a loses its link
//! > 75s pass
//! ```

use std::time::Duration;

use master::logic::{
    Caller, Event, NetworkAction, NewNetwork, OperatorAction, SchedulerAction, StreamId, Subscription,
    Whitelist,
};
use model::overview::OverlayNetwork;
use model::time::parse_duration;
use model::{AgentId, ExecutorId, FrameworkId, OfferId, TaskId};
use wire::v1;
use wire::v1::allocator::inverse_offer_status::Status;
use wire::v1::framework_info::capability::Type as Capability;

use crate::messages::framework_info;
use crate::scenario::{Scenario, ScriptedScheduler};
use crate::script_launch::accept;

impl Scenario {
    /// Runs one command.
    pub fn command(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["framework", name, "subscribes", options @ ..] => self.subscribe(name, options),
            ["framework", name, "loses", "its", "stream"] => {
                let stream = self.schedulers.get_mut(*name).and_then(|scheduler| scheduler.stream.take());
                self.step(Event::StreamLost { stream: stream.expect("a stream") });
            }
            ["framework", name, "updates", options @ ..] => self.update(name, options),
            ["operator", name, "watches"] => {
                let stream = StreamId(self.next());
                self.operators.insert((*name).to_owned(), stream);
                self.step(Event::Watch { stream, caller: Caller::default() });
            }
            ["operator", name, "leaves"] => {
                let stream = self.operators.remove(*name).expect("a stream");
                self.step(Event::StreamLost { stream });
            }
            ["agent", name, words @ ..] => self.command_agent(name, words),
            ["the", "whitelist", "has", hosts @ ..] => {
                self.step(Event::WhitelistChanged(Whitelist::of(hosts.iter().copied())));
            }
            ["registry", "waits"] => self.registry_waits = true,
            ["registry", "writes"] => self.registry_writes(true),
            ["registry", "fails"] => self.registry_writes(false),
            ["show", "pings"] => self.verbose = true,
            ["show", "removals"] => self.show_removals(),
            ["show", "statuses"] => self.show_statuses(),
            ["operator", "tears", "down", name] => {
                let framework = self.framework_id(name);
                self.operator(OperatorAction::Teardown { framework });
            }
            ["operator", "marks", name, "gone"] => {
                let agent = self.agent_id(name);
                self.operator(OperatorAction::MarkAgentGone { agent });
            }
            ["operator", "creates", "network", name, subnet, options @ ..] => {
                let text = |name| option(options, name).unwrap_or_default().to_owned();
                let network = OverlayNetwork {
                    name: (*name).to_owned(),
                    subnet: (*subnet).to_owned(),
                    gateway: text("gateway"),
                    range: text("range"),
                    vni: option(options, "vni").map_or(0, |vni| vni.parse().expect("a number")),
                    ..OverlayNetwork::default()
                };
                let new = Box::new(NewNetwork::parse(&network).expect("a valid network"));
                self.operator(OperatorAction::Network(NetworkAction::Create(new)));
            }
            ["operator", "removes", "network", name] => {
                self.operator(OperatorAction::Network(NetworkAction::Remove((*name).to_owned())));
            }
            ["operator", words @ ..] => self.command_maintenance(words),
            ["master", "restarts", options @ ..] => self.restart(|settings| {
                for option in options {
                    match option.split_once('=') {
                        Some(("id", id)) => settings.master = model::MasterId::new(id),
                        Some(("offer_timeout", time)) => settings.offer_timeout = Some(duration(time)),
                        Some(("completed_frameworks", n)) => {
                            settings.max_completed_frameworks = n.parse().expect("a number");
                        }
                        Some(("root_submissions", no)) => settings.root_submissions = no == "true",
                        Some(("region", name)) => settings.domain = Some(domain(name)),
                        Some(("require_agent_domain", yes)) => settings.require_agent_domain = yes == "true",
                        Some(("removal_interval", time)) => {
                            settings.agent_removal_interval = Some(duration(time));
                        }
                        Some(("watchers", n)) => {
                            settings.max_operator_subscribers = n.parse().expect("a number");
                        }
                        Some(("recovery_limit", n)) => {
                            settings.recovery_agent_removal_limit = n.parse().expect("a number");
                        }
                        _ => panic!("no such setting: {option}"),
                    }
                }
            }),
            [time, "pass"] => self.pass(duration(time)),
            [name, words @ ..] => self.scheduler(name, words, line),
            [] => panic!("an empty command"),
        }
    }

    /// The id of a framework of the script.
    pub fn framework_id(&self, name: &str) -> FrameworkId {
        let known = self.schedulers.get(name).and_then(|scheduler| scheduler.id.clone());
        known.unwrap_or_else(|| FrameworkId::from(name))
    }

    fn subscribe(&mut self, name: &str, options: &[&str]) {
        let before = self.schedulers.get(name).cloned();
        let mut info =
            before.as_ref().map_or_else(|| framework_info(name, &[]), |scheduler| scheduler.info.clone());
        let mut id = before.as_ref().and_then(|scheduler| scheduler.id.clone());
        let mut suppressed_roles = Vec::new();
        for option in options {
            if describe(&mut info, &mut suppressed_roles, option) {
                continue;
            }
            match option.split_once('=').unwrap_or((option, "")) {
                ("id", "none") => id = None,
                ("id", given) => id = Some(FrameworkId::from(given)),
                _ => panic!("no such option: {option}"),
            }
        }
        let stream = StreamId(self.next());
        let token = format!("token-{}", stream.0);
        let old = before.as_ref().and_then(|scheduler| scheduler.stream);
        let scheduler = ScriptedScheduler {
            info: info.clone(),
            stream: Some(stream),
            token: token.clone(),
            id: id.clone(),
            unacknowledged: before.map(|scheduler| scheduler.unacknowledged).unwrap_or_default(),
        };
        if let Some(old) = old {
            let older = ScriptedScheduler { stream: Some(old), ..scheduler.clone() };
            self.schedulers.insert(format!("{name}-before"), older);
        }
        self.schedulers.insert(name.to_owned(), scheduler);
        info.id = id.as_ref().map(Into::into);
        let (stream_token, caller, info) = (token.into(), Caller::default(), Box::new(info));
        self.step(Event::Subscribe {
            stream,
            stream_token,
            caller,
            subscription: Subscription { constraints: None, info, suppressed_roles },
        });
    }

    /// UPDATE_FRAMEWORK with the last description, changed by these options.
    fn update(&mut self, name: &str, options: &[&str]) {
        let scheduler = self.schedulers.get(name).expect("a framework");
        let mut info = scheduler.info.clone();
        info.id = scheduler.id.as_ref().map(Into::into);
        let mut suppressed_roles = Vec::new();
        for option in options {
            assert!(describe(&mut info, &mut suppressed_roles, option), "no such option: {option}");
        }
        self.call(
            name,
            SchedulerAction::UpdateFramework(Subscription {
                constraints: None,
                info: Box::new(info),
                suppressed_roles,
            }),
        );
    }

    fn scheduler(&mut self, name: &str, words: &[&str], line: &str) {
        assert!(self.schedulers.contains_key(name), "no such command: {line}");
        let strings = |roles: &[&str]| roles.iter().map(|&role| role.to_owned()).collect::<Vec<_>>();
        let action = match words {
            ["accepts", ..] => accept(line, self),
            ["declines", offers, options @ ..] => SchedulerAction::Decline {
                offers: offers.split(',').map(OfferId::from).collect(),
                refuse_seconds: option(options, "refuse").map(|s| s.parse().expect("seconds")),
            },
            ["answers", offers, answer, options @ ..] => SchedulerAction::AnswerInverseOffers {
                offers: offers.split(',').map(OfferId::from).collect(),
                answer: Status::from_str_name(&answer.to_uppercase()).expect("accept or decline"),
                refuse_seconds: option(options, "refuse").map(|s| s.parse().expect("seconds")),
            },
            ["revives", roles @ ..] => SchedulerAction::Revive { roles: strings(roles) },
            ["suppresses", roles @ ..] => SchedulerAction::Suppress { roles: strings(roles) },
            ["kills", task, options @ ..] => SchedulerAction::Kill {
                task: TaskId::from(*task),
                agent: option(options, "on").map(|agent| self.agent_id(agent)),
                grace: option(options, "grace").map(duration),
            },
            ["acknowledges", task] => {
                let (agent, uuid) = self.schedulers[name].unacknowledged[*task].clone();
                SchedulerAction::Acknowledge { agent, task: TaskId::from(*task), uuid }
            }
            ["reconciles", "operations", operations @ ..] => SchedulerAction::ReconcileOperations {
                operations: operations.iter().map(|text| self.operation(text)).collect(),
            },
            ["messages", executor, options @ ..] => SchedulerAction::Message {
                agent: self.agent_id(option(options, "on").unwrap_or("a")),
                executor: ExecutorId::from(*executor),
                data: b"hello".to_vec(),
            },
            ["shuts", "down", executor, options @ ..] => SchedulerAction::Shutdown {
                agent: self.agent_id(option(options, "on").unwrap_or("a")),
                executor: ExecutorId::from(*executor),
            },
            ["reconciles", tasks @ ..] => {
                SchedulerAction::Reconcile { tasks: tasks.iter().map(|text| self.task_query(text)).collect() }
            }
            ["tears", "down"] => SchedulerAction::Teardown,
            ["requests"] => SchedulerAction::Request,
            ["has", "ended", "tasks"] => return self.list_ended(name),
            ["calls", "with", token] => {
                return self.call_with(name, Some((*token).to_owned()), SchedulerAction::Request);
            }
            ["calls", "without", "a", "token"] => {
                return self.call_with(name, None, SchedulerAction::Request);
            }
            _ => panic!("no such command: {line}"),
        };
        self.call(name, action);
    }

    fn operation(&self, text: &str) -> v1::scheduler::call::reconcile_operations::Operation {
        let (id, agent) = text.split_once('@').unwrap_or((text, ""));
        let agent = Some(agent).filter(|agent| !agent.is_empty()).map(|agent| self.agent_id(agent));
        v1::scheduler::call::reconcile_operations::Operation {
            operation_id: v1::OperationId { value: id.to_owned() },
            agent_id: agent.as_ref().map(Into::into),
            resource_provider_id: None,
        }
    }

    fn task_query(&self, text: &str) -> (TaskId, Option<AgentId>) {
        match text.split_once('@') {
            Some((task, agent)) => (TaskId::from(task), Some(self.agent_id(agent))),
            None => (TaskId::from(text), None),
        }
    }
}

/// Applies an option to a framework's description. Returns false for an unknown option.
fn describe(info: &mut v1::FrameworkInfo, suppressed: &mut Vec<String>, option: &str) -> bool {
    match option.split_once('=').unwrap_or((option, "")) {
        ("partition_aware", _) => capability(info, Capability::PartitionAware),
        ("multi_role", "false") => info.capabilities.retain(|c| c.r#type() != Capability::MultiRole),
        ("multi_role", _) => capability(info, Capability::MultiRole),
        ("role", "none") => info.role = None,
        ("moves_tasks", _) => crate::maintenance::add_label(info),
        ("gpus", _) => capability(info, Capability::GpuResources),
        ("region_aware", _) => capability(info, Capability::RegionAware),
        ("failover", seconds) => info.failover_timeout = Some(seconds.parse().expect("seconds")),
        ("checkpoint", yes) => info.checkpoint = Some(yes == "true"),
        ("role", role) => info.role = Some(role.to_owned()),
        ("roles", "") => info.roles.clear(),
        ("roles", roles) => info.roles = roles.split(',').map(str::to_owned).collect(),
        ("suppress", roles) => *suppressed = roles.split(',').map(str::to_owned).collect(),
        ("user", user) => info.user = user.to_owned(),
        ("name", name) => info.name = name.to_owned(),
        ("principal", principal) => info.principal = Some(principal.to_owned()),
        _ => return false,
    }
    true
}

fn capability(info: &mut v1::FrameworkInfo, capability: Capability) {
    if !info.capabilities.iter().any(|c| c.r#type() == capability) {
        info.capabilities.push(v1::framework_info::Capability { r#type: Some(capability.into()) });
    }
}

/// A domain in this region.
pub fn domain(region: &str) -> v1::DomainInfo {
    let text = format!(r#"{{"fault_domain":{{"region":{{"name":"{region}"}},"zone":{{"name":"a"}}}}}}"#);
    model::domain::parse(&text).expect("a domain")
}

/// The value of an option `name=value`.
pub fn option<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn duration(text: &str) -> Duration {
    parse_duration(text).expect("a duration")
}
