//! The wanted instances run, and the cluster reports them truthfully.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use integration::eventually;
use serde_json::json;

use super::super::cluster::System;
use super::super::plan::Fault;
use super::super::scarcity::WAITING_APP;
use super::{App, Check, Observed, POLL_INTERVAL, Run, compare, ensure};

/// How long the list of problems and the clients may disagree. The master takes 9 s to notice a silent agent.
const DETECTION_TIME: Duration = Duration::from_secs(15);

pub(super) fn check_instances(run: &Run, Observed { app, serving, reachable, .. }: &Observed) -> Check {
    // A stateless instance that is cut off is replaced. A stateful one must remain the only one.
    let counted = if app.is_stateful() { serving } else { reachable };
    let versions = counted.iter().map(|instance| instance.identity.version.as_str()).collect();
    compare("versions of the instances", &versions, &run.expected.versions(*app))?;
    let drained = run.expected.agent_with(&[Fault::Drained]);
    let has_left = serving.iter().all(|instance| Some(instance.agent) != drained);
    ensure(has_left || app.is_stateful(), || "an instance runs on the drained agent".to_owned())
}

pub(super) fn check_marathon(Run { system, expected, .. }: &Run, observed: &Observed) -> Check {
    if expected.is_deployment_stuck {
        return Ok(());
    }
    let shown = system.get_json(&format!("/marathon/v2/apps{}", observed.app.id()))?["app"].take();
    compare("deployments", &shown["deployments"], &json!([]))?;
    if expected.is_master_isolated {
        return Ok(());
    }
    // Marathon also lists the last task of each unused persistent volume.
    let running =
        shown["tasks"].as_array().into_iter().flatten().filter(|task| task["state"] == "TASK_RUNNING");
    let listed: BTreeSet<_> = running.map(|task| task["id"].as_str()).collect();
    let found = observed.reachable.iter().map(|instance| Some(instance.identity.task.as_str()));
    compare("listed instances", &listed, &found.collect())?;
    if expected.is_restored || expected.isolated().is_some() {
        return Ok(());
    }
    compare("healthy instances", &shown["tasksHealthy"], &json!(observed.serving.len()))
}

pub(super) fn check_agents(Run { system, expected, .. }: &Run, _: &Observed) -> Check {
    if expected.is_master_isolated {
        return Ok(());
    }

    let mut found = system.registered_agents()?;
    if let Some(agent) = expected.agent_with(&[Fault::Deactivated, Fault::Drained]) {
        // It only has to be registered.
        found.entry(system.hostnames[agent].clone()).and_modify(|is_active| *is_active = true);
    }
    let active = expected.connected_agents().map(|agent| (system.hostnames[agent].clone(), true)).collect();
    compare("active agents", &found, &active)
}

pub(super) fn check_outage_is_shown(run: &Run, observed: &Observed) -> Check {
    if !observed.reachable.is_empty() {
        return Ok(());
    }
    let problems = run.system.problems()?;
    let is_listed = problems.iter().any(|problem| problem.subject.name == observed.app.id());
    let has_cause = run.expected.waiting != Some(observed.app)
        || problems.iter().any(|problem| problem.kind.as_str() == "volume_missing");
    ensure(is_listed && has_cause, || format!("it is down, but status lists only {problems:#?}"))?;
    ensure(!is_green(run, observed.app), || "it is down, but `app explain` is green".to_owned())?;
    ensure(!is_console_green(&run.system)?, || "it is down, but the console is green".to_owned())?;

    // The waiting app alone keeps the console from being green.
    let is_named = run.system.get("/ui/cluster")?.contains(&observed.app.id());
    ensure(is_named, || "it is down, but the console doesn't name it".to_owned())
}

/// Status lists no problem only while requests succeed.
pub(super) fn check_no_silent_outage(run: &Run, observed: &Observed) -> Check {
    let limit = testkit::timeout(DETECTION_TIME);
    let Some(since) = run.clients.failing_since(observed.app).filter(|since| since.elapsed() > limit) else {
        return Ok(());
    };
    // The outage may just be ending.
    let start = Instant::now();
    while run.clients.failing_since(observed.app) == Some(since)
        && run.system.problems().is_ok_and(|all| all.iter().all(|problem| is_expected(run, problem)))
    {
        ensure(start.elapsed() < limit, || "its requests fail, but status lists no problem".to_owned())?;
        thread::park_timeout(POLL_INTERVAL);
    }
    Ok(())
}

/// Status rightly lists a volume that came back after its app had given it up, and the waiting app. They explain no outage.
fn is_expected(run: &Run, problem: &model::problems::Problem) -> bool {
    if problem.subject.name == WAITING_APP {
        return run.expected.has_waiting_app;
    }

    ["volume_orphaned", "volume_diverged"].contains(&problem.kind.as_str())
        && run.expected.returned_volumes.contains(&problem.subject.name)
}

/// A problem that stayed would hide each later outage from the check above.
pub(super) fn check_problems_are_over(run: &Run, observed: &Observed) -> Check {
    if observed.app != App::Web || !run.expected.is_calm() {
        return Ok(());
    }
    let mut problems = run.system.problems()?;
    // Apps whose instances were killed on purpose count as crashing for some minutes.
    problems.retain(|problem| problem.kind.as_str() != "app_failing" && !is_expected(run, problem));
    compare("problems", &problems, &Vec::new())
}

/// Shows that the test recognizes green, so that its absence during an outage means something.
pub fn wait_until_green(run: &Run) {
    eventually("`app explain` is green", || App::ALL.into_iter().all(|app| is_green(run, app)).then_some(()));
    eventually("the console is green", || is_console_green(&run.system).ok()?.then_some(()));
}

fn is_green(run: &Run, app: App) -> bool {
    let wanted = if app == App::Web { run.expected.instances } else { 1 };
    let explanation = run.system.member.run(&format!("tepui app explain {}", app.id()));
    explanation.contains(&format!("nothing waits, {wanted} of {wanted} instances run"))
}

fn is_console_green(system: &System) -> Result<bool, String> {
    Ok(system.get("/ui/cluster")?.contains("Everything runs as it should"))
}
