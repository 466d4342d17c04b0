//! Tells a deploy that runs from an interrupted one. Marathon reports each app as critical that a deploy has stopped, but
//! only the master knows whether that command still holds the stack's lease.

use cluster::Handle;
use model::problems::{Problem, ProblemKind, Severity};
use model::stacks::{StackList, StackRecord};

use super::probe::{Listing, Probe, fetch_json, leading_master};

/// Makes a warning of each such stop whose deploy runs. Without the master's answer they stay critical.
pub(super) async fn excuse_running(handle: &Handle, probes: &mut [Probe]) {
    let mut stops = Vec::new();
    for probe in probes {
        if let Listing::Listed(problems) = &mut probe.listing {
            stops.extend(
                problems
                    .iter_mut()
                    .filter(|problem| problem.kind == ProblemKind::AppDown && problem.is_critical()),
            );
        }
    }
    if stops.is_empty() {
        return;
    }

    if let Some(master) = leading_master(handle)
        && let Ok(body) = fetch_json(handle.client(), &master, "/stacks").await
        && let Ok(StackList { stacks }) = serde_json::from_value(body)
    {
        excuse(stops, &stacks);
    }
}

fn excuse(stops: Vec<&mut Problem>, stacks: &[StackRecord]) {
    for stop in stops {
        let group = stop.subject.name.rsplit_once('/').map(|(group, _)| group.trim_start_matches('/'));
        if stacks.iter().any(|stack| stack.lease.is_some() && Some(stack.name.as_str()) == group) {
            stop.severity = Severity::Warning;
            "it starts when that has ended".clone_into(&mut stop.remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use model::problems::Subject;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_stop_of_an_interrupted_deploy_stays_critical() {
        let stacks: Vec<StackRecord> =
            client::view(&json!([{"name": "shop", "lease": {}}, {"name": "shop/blog"}]));
        let mut stops = ["/shop/web", "/shop/blog/web"]
            .map(|id| Problem::critical(ProblemKind::AppDown, Subject::new("app", id), "down", "repeat it"));
        excuse(stops.iter_mut().collect(), &stacks);

        assert_eq!(stops.map(|stop| stop.is_critical()), [false, true]);
    }
}
