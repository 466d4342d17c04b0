//! Refuses a [second writer](PathWriter::clashes) on a host path, and remembers the paths that the user has chosen to
//! share. No I/O.
//!
//! Marathon applies the same rule to every request that starts an app. It learns of a shared path from a label.

use std::collections::BTreeSet;

use api::definition::Definition;
use api::host_paths::PathWriter;
use api::labels::SHARED_PATHS_LABEL;
use compose::stack::{LABEL, Stack};
use model::stacks::StackSettings;

use crate::logic::files::in_place;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::{Accepted, LossKind};
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;

pub fn writer(definition: &Definition) -> PathWriter<'_> {
    PathWriter {
        stack: definition.label(LABEL).unwrap_or_default(),
        id: definition.id(),
        image: definition.image(),
        host: definition.pinned_host(),
        paths: definition.written_host_paths().map(str::to_owned).collect(),
        shared: definition.label(SHARED_PATHS_LABEL),
    }
}

fn is_writing(definition: &Definition) -> bool {
    let is_scaled_to_zero = definition.app().is_some() && definition.count() == 0.into();
    in_place::is_running(definition) && !is_scaled_to_zero
}

/// Adds the paths that the flag names to the settings, and labels the services that write a shared path.
pub fn label(stack: &mut Stack, settings: &mut StackSettings, accepted: &Accepted) {
    for definition in stack.objects.iter_mut().map(|object| &mut object.definition) {
        let is_shared =
            |path: &&str| settings.shared_paths.contains(*path) || accepted.names(LossKind::Share, path);
        let paths: BTreeSet<String> =
            definition.written_host_paths().filter(is_shared).map(str::to_owned).collect();
        if !paths.is_empty() {
            definition.set_label(SHARED_PATHS_LABEL, &serde_json::json!(paths).to_string());
            settings.shared_paths.extend(paths);
        }
    }
}

/// Reports each service that would begin to write what another stack's service writes.
pub fn check(plan: &Plan, snapshot: &Snapshot, findings: &mut Findings) {
    let deployed = snapshot.objects.values().filter(|other| other.owner().is_some());
    let running = deployed.filter(|other| other.definition.writes_to_host() && is_writing(&other.definition));
    let others: Vec<PathWriter<'_>> = running.map(|other| writer(&other.definition)).collect();

    for object in plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id)) {
        // A one-shot job has ended before a deploy does, and may well be the tool for such a path.
        if !is_writing(&object.definition) {
            continue;
        }

        let mut planned = PathWriter { stack: &plan.stack.name, ..writer(&object.definition) };
        if let Some(current) = snapshot.find(object).filter(|current| is_writing(&current.definition)) {
            planned.paths.retain(|path| current.definition.written_host_paths().all(|old| old != path));
        }
        for other in &others {
            for path in planned.clashes(other) {
                findings.add_loss(
                    LossKind::Share,
                    path,
                    object.location.problem(other.describe_clash(&object.id, path)),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use api::labels::STOPPED_LABEL;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};

    fn app(id: &str, mode: &str) -> Value {
        let volume = json!({"containerPath": "/data", "hostPath": "/srv/data", "mode": mode});
        json!({"id": id, "labels": {LABEL: id.split('/').nth(1)}, "container": {"volumes": [volume]}})
    }

    fn stopped(id: &str) -> Value {
        let mut app = app(id, "RW");
        app["instances"] = 0.into();
        app["labels"][STOPPED_LABEL] = "1".into();
        app
    }

    /// The paths for which a deploy of `planned` is refused.
    fn refused(planned: Value, deployed: Value, settings: &mut StackSettings, flag: &str) -> Vec<String> {
        let mut plan = Plan { stack: stack(json!([planned])), ..Plan::default() };
        label(&mut plan.stack, settings, &flag.parse().unwrap());

        let mut findings = Findings::default();
        check(&plan, &snapshot(deployed), &mut findings);
        findings.losses.into_iter().map(|loss| loss.subject).collect()
    }

    #[test]
    fn only_the_start_of_a_second_writer_is_refused() {
        let first = app("/blog/db", "RW");
        let second = app("/shop/db", "RW");

        for (planned, deployed, is_refused) in [
            (second.clone(), json!([first]), true),
            (second.clone(), json!([first, stopped("/shop/db")]), true),
            (second.clone(), json!([first, second]), false),
            (second.clone(), json!([stopped("/blog/db")]), false),
            (second, json!([app("/blog/db", "RO")]), false),
            (app("/shop/db", "RO"), json!([first]), false),
            (app("/shop/backup", "RW"), json!([first]), false),
        ] {
            let paths = refused(planned.clone(), deployed.clone(), &mut StackSettings::default(), "");
            assert_eq!(!paths.is_empty(), is_refused, "{planned} beside {deployed}");
        }
    }

    #[test]
    fn an_accepted_path_stays_shared_in_later_deploys() {
        let mut settings = StackSettings::default();
        let mut deploy =
            |flag| refused(app("/shop/web", "RW"), json!([app("/blog/web", "RW")]), &mut settings, flag);

        assert_eq!(deploy("share:/srv/other"), ["/srv/data"]);
        assert!(deploy("share:/srv/data").is_empty());
        assert!(deploy("").is_empty());
    }
}
