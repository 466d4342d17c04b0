//! Decides when a one-shot service runs although it is unchanged: for a change of the service whose `pre_start` it is a
//! step of, and for a volume that has other data. No I/O.
//!
//! Both are [restarts](restarts::restart). The job forgets its successes with that change, so an interrupted deploy loses none.

use std::collections::{BTreeMap, BTreeSet};

use compose::Project;
use compose::stack::{Kind, Object, STEP_LABEL};
use compose::translate::ids;
use model::overview::FieldChange;
use model::time::parse_millis;

use super::facts::{Facts, Step};
use super::options::Options;
use super::plan::{Action, Plan};
use super::snapshot::{Key, Snapshot};
use crate::logic::definitions::restarts::{self, RESTART_FIELD, is_scaling};

/// The starts of the fields of a step's job that `pre_start` has no part in.
const FIELDS_OF_SERVICE: [&str; 5] = ["mount ", "secrets", "labels.", "constraints", RESTART_FIELD];

/// Runs the steps of each service that the plan creates or changes, and removes those that have left the files.
pub fn plan_steps(plan: &mut Plan, project: &Project, snapshot: &Snapshot, options: &Options) {
    let mut steps: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, step) in plan.stack.objects.iter().enumerate() {
        if let Some(service) = step.definition.label(STEP_LABEL) {
            steps.entry(service.to_owned()).or_default().push(index);
        }
    }

    for (name, steps) in steps {
        let Some(index) = find_selected(plan, &name) else { continue };
        let service = &plan.stack.objects[index];
        let is_running = snapshot.find(service).is_some_and(|deployed| !deployed.is_stopped());
        let starts_nothing = (options.is_one_off && options.selection.named.contains(&name))
            || (options.selection.no_recreate && is_running)
            || (service.kind == Kind::App && service.definition.count() == 0.into());
        if starts_nothing {
            for step in steps {
                plan.skipped.insert(plan.stack.objects[step].id.clone());
                plan.actions[step] = Action::Keep;
            }
            continue;
        }

        let is_changed =
            options.selection.recreates(&name) || is_changed(service, &plan.actions[index], snapshot);
        if (is_changed || steps.iter().any(|step| is_edited(&plan.actions[*step])))
            && !plan.only_started.contains(&service.id)
        {
            restarts::restart(plan, index, "after its pre_start");
            for step in steps {
                restarts::restart(plan, step, &format!("before {name}"));
            }
        }
    }

    let removed = snapshot.owned_by(&plan.stack.name).filter(|key| {
        let service = snapshot.objects[*key].definition.label(STEP_LABEL);
        service.is_some_and(|name| project.services.contains_key(name) && find_selected(plan, name).is_some())
            && plan.stack.objects.iter().all(|object| Key::of(object) != **key)
    });
    let removed: Vec<Key> = removed.cloned().collect();
    plan.former_kinds.extend(removed);
}

/// The index of a service's object, unless the command isn't about it.
fn find_selected(plan: &Plan, service: &str) -> Option<usize> {
    let ids = ids(&plan.stack.name, service);
    plan.stack
        .objects
        .iter()
        .position(|object| ids.contains(&object.id) && !plan.skipped.contains(&object.id))
}

/// Whether a service gets new containers, as opposed to being started, restarted or scaled.
fn is_changed(service: &Object, action: &Action, snapshot: &Snapshot) -> bool {
    let (Action::Update(changes), Some(deployed)) = (action, snapshot.find(service)) else {
        return action.is_change();
    };
    changes.iter().any(|change| !is_scaling(change) && change.field != RESTART_FIELD)
        && !restarts::keeps_files(action, &deployed.definition, &service.definition)
}

/// Whether the user has added or edited a step since it last succeeded.
fn is_edited(step: &Action) -> bool {
    let is_of_service =
        |change: &FieldChange| FIELDS_OF_SERVICE.iter().any(|start| change.field.starts_with(start));
    match step {
        Action::Keep => false,
        Action::Update(changes) => !changes.iter().all(is_of_service),
        Action::Create | Action::Rerun => true,
    }
}

/// Runs the one-shot services again that last succeeded before a volume of the stack got other data.
pub fn repeat_for_other_data(plan: &mut Plan, facts: &Facts) -> Step<()> {
    let mounted: BTreeSet<String> =
        plan.stack.objects.iter().flat_map(|object| object.definition.named_volumes()).collect();
    let mut times: BTreeMap<String, f64> = facts.record.replaced_data.clone();
    times.retain(|path, _| mounted.contains(path));

    // The plan itself gives these up.
    let given_up = plan.volumes.iter().flat_map(|volume| &volume.replaces).chain(&plan.given_up);
    times.extend(given_up.map(|lost| (lost.path.clone(), f64::INFINITY)));
    let Some((path, time)) = times.into_iter().max_by(|left, right| left.1.total_cmp(&right.1)) else {
        return Ok(());
    };

    for index in 0..plan.actions.len() {
        let object = &plan.stack.objects[index];
        if matches!(plan.actions[index], Action::Keep)
            && !plan.skipped.contains(&object.id)
            && last_success(object, facts)?.is_some_and(|millis| millis as f64 / 1000.0 < time)
        {
            restarts::restart(plan, index, &format!("since the volume {path} has other data"));
        }
    }
    Ok(())
}

/// When a one-shot service last succeeded, in milliseconds. If no other waits for it, it is an app that has finished, of
/// which only the last change is known.
fn last_success(object: &Object, facts: &Facts) -> Step<Option<i64>> {
    if object.one_shot {
        let job = facts.snapshot.find(object).and_then(|deployed| deployed.definition.job());
        return Ok(job.and_then(|job| parse_millis(job.last_success.as_str())));
    }

    let app = facts.live_apps()?.iter().find(|app| app.id == object.id);
    let finished = app.filter(|app| app.progress.finished > 0 && app.tasks.is_empty());
    Ok(finished.and_then(|app| parse_millis(&app.version)))
}

#[cfg(test)]
mod tests {
    use api::definition::Definition;
    use client::{Diff, StackDiff, view};
    use serde_json::json;

    use super::super::dry_run::{DiskFull, DryRun, Replies};
    use super::super::services::ServiceSelection;
    use super::super::tests::{Cluster, errors};
    use super::*;

    const SHOP: &str = "services:
  db: {image: 'db:1', volumes: ['data:/data']}
  seed: {image: 'db:1', deploy: {mode: replicated-job}}
  web:
    image: 'web:1'
    depends_on: {db: {condition: service_started, restart: true}}
    pre_start: [{command: first}, {command: second}]
volumes: {data: {}}";
    const STEPS: &str = "shop-web-pre-start-1 shop-web-pre-start-2";
    /// When the jobs have succeeded, in seconds.
    const LAST_SUCCESS: f64 = 100.0;

    /// Schedulers that report a change in each definition with the word `edited`, and a start for `started`.
    fn compare(run: &DryRun) -> Result<Replies, DiskFull> {
        let diff = |definition: &Definition| {
            let text = definition.to_json().to_string();
            let words = [("edited", "args"), ("started", "instances")].into_iter();
            let fields = words.filter(|(word, _)| text.contains(&format!("[\"{word}\"]")));
            let changes = fields.map(|(_, field)| view(&json!({"field": field, "old": 0, "new": 1})));
            Diff { changes: Some(changes.collect()), ..Diff::default() }
        };
        let workloads = StackDiff { apps: run.apps.iter().map(diff).collect(), ..StackDiff::default() };
        Ok(Replies { workloads: Ok(workloads), jobs: run.jobs.iter().map(|job| Ok(diff(job))).collect() })
    }

    fn running() -> Cluster {
        let mut cluster = Cluster::running(SHOP);
        cluster.marathon = compare;
        for deployed in cluster.facts.snapshot.objects.values_mut() {
            if let Definition::Job(job) = &mut deployed.definition {
                job.success_count = 1.into();
                job.errors_since_last_success = 0.into();
                job.last_success = model::time::format_millis(LAST_SUCCESS as i64 * 1000).into();
            }
        }
        cluster
    }

    fn plan(mut cluster: Cluster, yaml: &str, options: &Options) -> Plan {
        let (plan, findings) = cluster.plan(yaml, options).unwrap();
        assert_eq!(errors(&findings), "");
        plan
    }

    /// The ids of the workloads that a plan acts on.
    fn touched(plan: &Plan) -> String {
        let steps = plan
            .steps()
            .filter(|(object, action)| object.kind != Kind::Network && !matches!(action, Action::Keep));
        Vec::from_iter(steps.map(|(object, _)| object.id.as_str())).join(" ")
    }

    fn with_command(service: &str, word: &str) -> String {
        match service {
            "db" => SHOP.replace("db: {image", &format!("db: {{command: {word}, image")),
            _ => SHOP.replace("  web:\n", &format!("  web:\n    command: {word}\n")),
        }
    }

    fn only_web() -> ServiceSelection {
        ServiceSelection { named: vec!["web".to_owned()], no_deps: true, ..ServiceSelection::default() }
    }

    #[test]
    fn steps_run_with_a_change_of_their_service_or_of_one_of_them() {
        let recreation = ServiceSelection { recreate: true, ..only_web() };
        for (yaml, selection) in [
            (with_command("web", "edited"), ServiceSelection::default()),
            (with_command("web", "edited"), only_web()),
            (SHOP.replace("second", "edited"), ServiceSelection::default()),
            (SHOP.to_owned(), recreation),
        ] {
            let plan = plan(running(), &yaml, &Options { selection, ..Options::default() });
            assert_eq!(touched(&plan), format!("/shop/web {STEPS}"), "{yaml}");
        }
    }

    #[test]
    fn steps_do_not_run_for_a_start_or_a_restart() {
        for (yaml, expected) in [
            (SHOP.to_owned(), ""),
            (with_command("web", "started"), "/shop/web"),
            (with_command("db", "edited"), "/shop/db /shop/web"),
        ] {
            assert_eq!(touched(&plan(running(), &yaml, &Options::default())), expected);
        }
    }

    #[test]
    fn steps_do_not_run_for_a_one_off_container_or_a_service_that_stays() {
        let selection = ServiceSelection { no_recreate: true, ..only_web() };
        let one_off = Options { selection: selection.clone(), is_one_off: true, ..Options::default() };
        assert_eq!(touched(&plan(Cluster::new(), SHOP, &one_off)), "/shop/web");

        let with_third = SHOP.replace("second}", "second}, {command: third}");
        assert_eq!(touched(&plan(running(), &with_third, &Options { selection, ..Options::default() })), "");
    }

    #[test]
    fn a_one_shot_service_is_left_out_with_a_scale_of_zero_and_has_no_replicas() {
        let scaled = |count: u32| {
            let scale = [("seed".to_owned(), count)].into();
            let selection = ServiceSelection { scale, ..ServiceSelection::default() };
            let (plan, findings) =
                running().plan(SHOP, &Options { selection, ..Options::default() }).unwrap();
            let is_noted = findings.notes.iter().any(|note| note.message.starts_with("seed isn't scaled"));
            (plan.skipped.contains("shop-seed"), is_noted)
        };
        assert_eq!([0, 1, 2].map(scaled), [(true, false), (false, false), (false, true)]);
    }

    #[test]
    fn a_removed_step_needs_no_pruning() {
        let plan = plan(running(), &SHOP.replace(", {command: second}", ""), &Options::default());
        assert_eq!(plan.former_kinds, [Key::new(Kind::Job, "shop-web-pre-start-2")]);
    }

    #[test]
    fn one_shot_services_run_again_once_a_volume_of_the_stack_has_other_data() {
        for (path, time, expected) in [
            ("/shop/data", LAST_SUCCESS + 1.0, format!("shop-seed {STEPS}")),
            ("/shop/data", LAST_SUCCESS - 1.0, String::new()),
            ("/shop/unused", LAST_SUCCESS + 1.0, String::new()),
        ] {
            let mut cluster = running();
            cluster.facts.record.replaced_data.insert(path.to_owned(), time);
            assert_eq!(touched(&plan(cluster, SHOP, &Options::default())), expected, "{path} {time}");
        }
    }

    #[test]
    fn other_data_also_repeats_a_finished_service_without_dependents() {
        let version = model::time::format_millis(0);
        let mut cluster = running();
        cluster.facts.record.replaced_data.insert("/shop/data".to_owned(), 1.0);
        cluster.facts.probes.apps = Some(view(&json!([{"id": "/shop/db", "version": version}])));
        cluster.facts.probes.apps.as_mut().unwrap()[0].progress.finished = 1;

        assert_eq!(touched(&plan(cluster, SHOP, &Options::default())), "/shop/db");
    }
}
