//! Reads all logs after a chaos test: no epoch is used twice, and no action happens under a lower epoch once the leader
//! of a higher one has begun to act.

use std::collections::{BTreeMap, BTreeSet};

use integration::OrFail;

use super::cluster::{ChaosCluster, MASTERS};
use super::logs::{Line, count, field, read};
use super::registry::History;

/// A run must have at least this many writes of the registry, besides takeovers, to be meaningful.
const MIN_WRITES: usize = 60;
/// Real agents must have been marked unreachable and have come back at least this often.
const MIN_RETURNS: usize = 3;

/// The leadership of one master.
#[derive(Clone, Copy, Debug)]
pub struct Term {
    epoch: u64,
    master: u16,
    /// When the master raised the epoch in the registry.
    taken_over: u64,
    /// When the master had read the registry, if it got that far.
    led: Option<u64>,
}

/// Checks all logs, and returns the leaderships in order.
#[track_caller]
pub fn check(cluster: &ChaosCluster) -> Vec<Term> {
    let masters: Vec<Vec<Line>> = (0..MASTERS).map(|master| read(&cluster.masters.log(master))).collect();
    let agents: Vec<Vec<Line>> = cluster.agents.iter().map(|agent| read(&agent.path("agent.log"))).collect();
    let agent_logs = cluster.agents.iter().map(|agent| agent.path("agent.log"));
    for log in (0..MASTERS).map(|master| cluster.masters.log(master)).chain(agent_logs) {
        assert_eq!(count(&log, "panicked at"), 0, "{}", log.display());
    }
    let terms = terms(&masters);
    let history = History::from_transactions(&cluster.masters.ensemble.history());
    history.check_fencing();
    history.check_logs(&masters);
    let launched = check_launches(&masters, &terms);
    check_agent_epochs(&agents, &launched);
    check_enough_happened(cluster, &masters, &history);
    terms
}

/// Whether the run has had enough events so far to be meaningful.
pub fn has_enough_happened(cluster: &ChaosCluster) -> bool {
    let masters: Vec<Vec<Line>> = (0..MASTERS).map(|master| read(&cluster.masters.log(master))).collect();
    let history = History::from_transactions(&cluster.masters.ensemble.history());
    history.changes() >= MIN_WRITES && returns(cluster, &masters) >= MIN_RETURNS
}

/// Checks that the run contained enough events to be meaningful.
#[track_caller]
fn check_enough_happened(cluster: &ChaosCluster, masters: &[Vec<Line>], history: &History) {
    let returns = returns(cluster, masters);
    let changes = history.changes();
    println!("{changes} writes of the registry, {returns} returns of agents that were given up");
    assert!(changes >= MIN_WRITES, "too few writes of the registry: {changes}");
    assert!(returns >= MIN_RETURNS, "too few returns of agents that were given up: {returns}");
}

/// How often one of the cluster's agents was marked unreachable and came back, under any leader.
fn returns(cluster: &ChaosCluster, masters: &[Vec<Line>]) -> usize {
    let mut lines: Vec<&Line> = masters.iter().flatten().collect();
    lines.sort_by_key(|line| line.at);
    let mut away = BTreeSet::new();
    let mut returns = 0;
    for line in lines {
        let Some(agent) = field(&line.text, "agent_id").filter(|id| cluster.ids.contains(*id)) else {
            continue;
        };
        if line.contains(" marking it unreachable ") {
            away.insert(agent);
        } else if line.contains(" agent reregistered ") && away.remove(agent) {
            returns += 1;
        }
    }
    returns
}

#[track_caller]
fn terms(masters: &[Vec<Line>]) -> Vec<Term> {
    let mut terms: BTreeMap<u64, Term> = BTreeMap::new();
    for (master, log) in (0..).zip(masters) {
        for line in log {
            if line.contains(" registry taken over ") {
                let (epoch, taken_over) = (line.number("epoch"), line.at);
                let term = Term { epoch, master, taken_over, led: None };
                let former = terms.insert(term.epoch, term);
                assert!(former.is_none(), "an epoch was used twice: {former:?} {term:?}");
            }
            if line.contains(" leading epoch=") {
                let term = terms.get_mut(&line.number("epoch")).filter(|term| term.master == master);
                term.or_fail(format!("its own takeover: {}", line.text)).led = Some(line.at);
            }
        }
    }
    let terms: Vec<Term> = terms.into_values().collect();
    assert!(
        terms.windows(2).all(|two| two[0].taken_over < two[1].taken_over),
        "epochs that don't rise with time: {terms:?}"
    );
    terms
}

/// Every launch happened while its leader was in office. Returns the tasks with their epochs.
#[track_caller]
fn check_launches(masters: &[Vec<Line>], terms: &[Term]) -> BTreeSet<(String, u64)> {
    let mut launched = BTreeSet::new();
    for (master, log) in (0..).zip(masters) {
        for line in log.iter().filter(|line| line.contains(" task launched ")) {
            let epoch = line.number("epoch");
            let term = terms.iter().position(|term| term.epoch == epoch).or_fail("its leadership");
            let next = terms.get(term + 1).map_or(u64::MAX, |next| next.taken_over);
            assert_eq!(
                terms[term].master, master,
                "launched under the epoch of another master: {}",
                line.text
            );
            let within = terms[term].led.is_some_and(|led| led <= line.at) && line.at < next;
            assert!(within, "master {master} launched while another leads: {}\n{terms:?}", line.text);
            assert!(launched.insert((task(line, "framework_id", "task_id"), epoch)), "twice: {}", line.text);
        }
    }
    launched
}

#[track_caller]
fn task(line: &Line, framework: &str, task: &str) -> String {
    let part = |name| field(&line.text, name).or_fail(format!("{name} in: {}", line.text));
    format!("{}/{}", part(framework), part(task))
}

/// No agent follows a lower epoch after a higher one, launches a task that no leader has ordered, or launches one
/// twice.
#[track_caller]
fn check_agent_epochs(agents: &[Vec<Line>], ordered: &BTreeSet<(String, u64)>) {
    let mut starts = BTreeSet::new();
    for log in agents {
        let (mut last_epoch, mut latest) = (0, 0);
        for line in log {
            if line.contains(" following a new leading master ") {
                let epoch = line.number("epoch");
                assert!(
                    epoch > last_epoch,
                    "an agent follows a lower epoch than {last_epoch}: {}",
                    line.text
                );
                last_epoch = epoch;
            }
            if line.contains(" launching ") {
                let (epoch, task) = (line.number("epoch"), task(line, "framework", "task"));
                assert!(latest <= epoch && epoch <= last_epoch, "{latest} {last_epoch} {}", line.text);
                latest = epoch;
                assert!(ordered.contains(&(task.clone(), epoch)), "no leader has launched it: {}", line.text);
                assert!(starts.insert(task), "launched twice: {}", line.text);
            }
        }
    }
}

/// Makes a log from lines with seconds and text.
fn log(lines: &[(u64, &str)]) -> Vec<Line> {
    lines.iter().map(|(at, text)| Line { at: *at, text: format!("INFO crate: {text}") }).collect()
}

#[test]
fn checker_detects_invariant_violations() {
    let first = [(1, "registry taken over epoch=5 zxid=1"), (2, "leading epoch=5 agents=1")];
    let second = [(5, "registry taken over epoch=6 zxid=4"), (6, "leading epoch=6 agents=1")];
    let check = |first_lines: &[(u64, &str)], second_lines: &[(u64, &str)], agent: &[(u64, &str)]| {
        let masters = [log(&[&first, first_lines].concat()), log(&[&second, second_lines].concat())];
        std::panic::catch_unwind(|| {
            let terms = terms(&masters);
            let launched = check_launches(&masters, &terms);
            check_agent_epochs(&[log(agent)], &launched);
        })
        .is_ok()
    };
    let (follows, runs) =
        ((2, "following a new leading master epoch=5"), (4, "launching task=t framework=F epoch=5"));
    let launch = |at| (at, "task launched framework_id=F task_id=t epoch=5");
    let write = |text| [(3, text)];
    assert!(check(&[launch(3)], &[], &[follows, runs]));
    assert!(!check(&[launch(5)], &[], &[]), "a launch after the takeover");
    assert!(!check(&[], &[launch(3)], &[]), "a launch under the epoch of another master");
    assert!(!check(&write("registry taken over epoch=6 zxid=2"), &[], &[]), "an epoch of two masters");
    assert!(!check(&[], &[], &[follows, runs]), "a launch without a leader's order");
    assert!(!check(&[launch(3)], &[], &[follows, runs, runs]), "a task that runs twice");
    assert!(
        !check(&[launch(3)], &[], &[(2, "following a new leading master epoch=6"), follows]),
        "a lower epoch"
    );
}
