//! The wanted instances run, and the cluster reports them truthfully.

use integration::eventually;
use serde_json::json;

use super::super::cluster::{System, hostname};
use super::{App, Check, Observed, Run, compare, ensure};

pub(super) fn check_instances(run: &Run, Observed { app, serving, reachable, .. }: &Observed) -> Check {
    // A stateless instance that is cut off is replaced. A stateful one must remain the only one.
    let counted = if app.is_stateful() { serving } else { reachable };
    let versions = counted.iter().map(|instance| instance.identity.version.as_str()).collect();
    compare("versions of the instances", &versions, &run.expected.versions(*app))?;
    let has_left = serving.iter().all(|instance| Some(instance.agent) != run.expected.drained);
    ensure(has_left || app.is_stateful(), || "an instance runs on the drained agent".to_owned())
}

pub(super) fn check_marathon(Run { system, expected, .. }: &Run, observed: &Observed) -> Check {
    if expected.is_deployment_stuck {
        return Ok(());
    }
    let shown = system.get_json(&format!("/marathon/v2/apps{}", observed.app.id()))?["app"].take();
    compare("deployments", &shown["deployments"], &json!([]))?;
    if expected.isolated.is_some() || expected.is_master_isolated {
        return Ok(());
    }
    compare("healthy instances", &shown["tasksHealthy"], &json!(observed.serving.len()))
}

pub(super) fn check_agents(Run { system, expected, .. }: &Run, _: &Observed) -> Check {
    if expected.is_master_isolated || expected.drained.is_some() {
        return Ok(());
    }
    let active = expected.connected_agents().map(|agent| (hostname(agent), true)).collect();
    compare("active agents", &system.registered_agents()?, &active)
}

pub(super) fn check_outage_is_shown(run: &Run, observed: &Observed) -> Check {
    if !observed.reachable.is_empty() {
        return Ok(());
    }
    ensure(!is_green(run, observed.app), || "it is down, but `app explain` is green".to_owned())?;
    ensure(!is_console_green(&run.system)?, || "it is down, but the console is green".to_owned())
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
