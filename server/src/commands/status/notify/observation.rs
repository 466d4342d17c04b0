//! One reading of the list of problems, with what it can't tell: a problem also leaves the list when the component
//! that reports it is down. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::problems::{Problem, ProblemKind, Severity, Subject};
use serde::{Deserialize, Serialize};

use crate::commands::status::components::Component;
use crate::commands::status::probe::{Facts, Listing};
use crate::commands::status::problems;

/// What is announced and resolved as one: a kind of problem of one subject. The states through which a failing app or
/// job cycles are one topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Topic {
    kind: String,
    subject: Subject,
    path: Option<String>,
    /// Tells the limits of one subject apart. Their causes have changing numbers.
    remedy: Option<String>,
}

impl Topic {
    pub(super) fn new(problem: &Problem) -> Topic {
        let kind = match &problem.kind {
            // These problems persist while the app is healthy. In the topic "app" they would hide its next failure.
            kind @ (ProblemKind::AppRolledBack | ProblemKind::AppHeld | ProblemKind::AppOomKilled) => {
                kind.as_str()
            }
            ProblemKind::TaskCutOff | ProblemKind::DeploymentStuck | ProblemKind::DiskWriterStopped => "app",
            // By name, to include the states that a newer version reports.
            kind if kind.as_str().starts_with("app_") => "app",
            ProblemKind::JobFailed | ProblemKind::JobMissed | ProblemKind::JobWaiting => "job",
            ProblemKind::TokenExpiring | ProblemKind::TokenExpired => "token",
            kind => kind.as_str(),
        };
        let mut subject = problem.subject.clone();
        if kind == "app" {
            // The master calls it a workload, and Marathon an app or a pod.
            subject.noun.clear();
        }
        let remedy = (problem.kind == ProblemKind::LimitNear).then(|| problem.remedy.clone());
        Topic { kind: kind.to_owned(), subject, path: problem.path.clone(), remedy }
    }
}

/// Orders the problems of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gravity {
    severity: Severity,
    is_outage: bool,
}

impl Gravity {
    pub(super) fn new(problem: &Problem) -> Gravity {
        Gravity {
            severity: problem.severity,
            is_outage: matches!(problem.kind, ProblemKind::AppDown | ProblemKind::TokenExpired),
        }
    }
}

/// Something that must answer before the absence of a problem counts as its end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Leader(Component),
    Server(IpAddr),
    Agent(String),
}

#[derive(Clone, Debug)]
pub(super) struct Finding {
    /// The gravest problem of the topic.
    pub(super) problem: Problem,
    pub(super) sources: BTreeSet<Source>,
}

#[derive(Debug)]
pub(super) struct Observation {
    pub(super) findings: BTreeMap<Topic, Finding>,
    /// The sources that have not answered.
    pub(super) silent: BTreeSet<Source>,
}

impl Observation {
    /// `now` is in Unix seconds.
    pub(super) fn new(facts: &Facts, now: u64) -> Observation {
        let reporters = reporters(facts);
        let mut findings = BTreeMap::<Topic, Finding>::new();
        for problem in problems::list(facts, now) {
            if problem.is_advice() || problem.kind == ProblemKind::NotifyFailed {
                continue;
            }
            let topic = Topic::new(&problem);
            if findings.get(&topic).is_some_and(|kept| Gravity::new(&kept.problem) >= Gravity::new(&problem))
            {
                continue;
            }
            let mut sources = reporters.get(&topic).cloned().unwrap_or_else(|| inputs(facts, &problem));
            if problem.kind != ProblemKind::AgentDown {
                sources.extend(problem.agent_id.clone().map(Source::Agent));
            }
            findings.insert(topic, Finding { problem, sources });
        }
        Observation { findings, silent: silent_sources(facts) }
    }
}

/// The components that have listed each topic.
fn reporters(facts: &Facts) -> BTreeMap<Topic, BTreeSet<Source>> {
    let mut reporters = BTreeMap::<Topic, BTreeSet<Source>>::new();
    for probe in &facts.probes {
        let source = match probe.component {
            Component::Cluster => Source::Server(probe.server),
            component => Source::Leader(component),
        };
        for problem in problems::listed_by(facts, probe) {
            reporters.entry(Topic::new(&problem)).or_default().insert(source.clone());
        }
    }
    reporters
}

/// The sources of a problem that no component lists, because it is derived from the probes.
fn inputs(facts: &Facts, problem: &Problem) -> BTreeSet<Source> {
    if matches!(problem.kind, ProblemKind::ServerDown | ProblemKind::NoLeader) {
        return BTreeSet::new();
    }
    let leaders = Component::ELECTED.into_iter().chain([Component::Cluster]).map(Source::Leader);
    let server = facts.view.servers.iter().find(|server| problems::subject_of(server) == problem.subject);
    leaders.chain(server.map(|server| Source::Server(server.address))).collect()
}

/// The sources that have not answered, so that their problems may be missing from the list.
fn silent_sources(facts: &Facts) -> BTreeSet<Source> {
    let mut silent = BTreeSet::new();
    for component in Component::ELECTED {
        if facts.leader_of(component).is_none_or(|probe| matches!(probe.listing, Listing::Failed(_))) {
            silent.insert(Source::Leader(component));
        }
    }
    if facts.hosts.is_none() {
        silent.insert(Source::Leader(Component::Cluster));
    }
    for probe in facts.probes.iter().filter(|probe| probe.component == Component::Cluster) {
        if probe.metrics.is_err() || matches!(probe.listing, Listing::Failed(_)) {
            silent.insert(Source::Server(probe.server));
        }
    }
    match &facts.agents {
        Some(agents) => {
            let inactive = agents.iter().filter(|agent| agent.state != "active");
            silent.extend(inactive.map(|agent| Source::Agent(agent.id.clone())));
        }
        None => _ = silent.insert(Source::Leader(Component::Master)),
    }
    silent
}
