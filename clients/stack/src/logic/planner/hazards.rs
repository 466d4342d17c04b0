//! Reports the settings of a Compose project that harm a user who doesn't read their warning as [losses](super::losses).
//!
//! Each is refused only while it is new: the stack's record has the warnings of the last deploy. So `--accept` is needed
//! once, and a stack that already runs with such a setting stays deployable.

use std::path::Path;

use api::definition::Definition;
use api::labels::{START_FIRST, UPDATE_ORDER_LABEL};
use compose::stack::{Hazard, HazardKind};
use compose::translate::ids;
use model::replicas::replica_of;

use super::findings::Findings;
use super::losses::LossKind;
use super::options::Options;
use super::plan::Plan;
use super::repeats::is_known;
use super::snapshot::Snapshot;

/// The ports of MySQL, PostgreSQL, Redis and MongoDB. They tell a database from a site whose replicas share a VOLUME.
const DATABASE_PORTS: [u16; 4] = [3306, 5432, 6379, 27017];

pub fn check(plan: &Plan, options: &Options, findings: &mut Findings) {
    for (problem, Hazard { kind, subject, advice }) in &plan.stack.hazards {
        let kind = match kind {
            HazardKind::Ignored => LossKind::Ignored,
            HazardKind::Data => LossKind::Data,
        };
        if is_known(problem, &options.settings) || options.accepted.contains(kind, subject) {
            continue;
        }

        findings.warnings.retain(|warning| warning != problem);
        findings.notes.retain(|note| note != problem);
        let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
        findings.add_loss(kind, subject, problem.at.problem(format!("{}{advice}", problem.message)));
    }
    check_overlaps(plan, options, findings);
}

/// Reports the services that would run a database twice on the same files.
fn check_overlaps(plan: &Plan, options: &Options, findings: &mut Findings) {
    for (object, action) in plan.steps() {
        let Some(overlap) = describe_overlap(&object.definition) else { continue };
        let id = &object.id;
        let problem = object.location.problem(format!("{id}: {overlap}"));
        let starts_overlap = action.replaces() || (action.is_change() && has_replicas(&object.definition));

        if is_known(&problem, &options.settings) || options.accepted.contains(LossKind::Overlap, id) {
            findings.add_lasting_note(problem);
        } else if starts_overlap {
            findings.add_loss(LossKind::Overlap, id, problem);
        } else {
            findings.notes.push(problem);
        }
    }
}

fn has_replicas(definition: &Definition) -> bool {
    definition.count().number().is_some_and(|count| count > 1)
}

/// Says how two instances come to share a VOLUME of their image, and what to do instead.
fn describe_overlap(definition: &Definition) -> Option<String> {
    let directory = find_data_directory(definition)?;
    if definition.count().number()? > 1 {
        let ports = definition.app()?.resolved_image(definition.image())?.ports;
        if !ports.iter().any(|port| DATABASE_PORTS.contains(port)) {
            return None;
        }
        return Some(format!(
            "its replicas write to its image's data directory {directory} at once, which corrupts a database; \
             run one replica"
        ));
    }

    // Docker Compose ignores the order, so a file that is safe there may give it to a database.
    if definition.label(UPDATE_ORDER_LABEL) != Some(START_FIRST) {
        return None;
    }
    Some(format!(
        "with order: start-first, two instances write to its image's data directory {directory} at once, \
         which corrupts a database; use stop-first"
    ))
}

/// Reports a `compose run` without a command beside the running service: a second database on the same files.
pub fn check_one_off(plan: &Plan, snapshot: &Snapshot, options: &Options, findings: &mut Findings) {
    if !options.repeats_service {
        return;
    }

    let service_ids =
        Vec::from_iter(options.selection.named.iter().flat_map(|name| ids(&plan.stack.name, name)));
    for object in plan.stack.objects.iter().filter(|object| service_ids.contains(&object.id)) {
        let is_running =
            snapshot.find(object).is_some_and(|deployed| deployed.definition.count() != 0.into());
        if is_running && let Some(directory) = find_data_directory(&object.definition) {
            let id = &object.id;
            let problem = object.location.problem(format!(
                "{id} is running, and a second instance on its image's data directory {directory} corrupts a database; \
                 give a command, or stop the service first"
            ));
            findings.add_loss(LossKind::Overlap, id, problem);
        }
    }
}

/// A VOLUME of the image that lies in a writable mount other than an anonymous volume.
fn find_data_directory(definition: &Definition) -> Option<String> {
    let is_shared = |directory: &String| {
        let mut writable = definition.volumes().iter().filter(|volume| {
            volume.mode.as_str() == "RW" && volume.external_name().and_then(replica_of).is_none()
        });
        writable.any(|volume| Path::new(directory).starts_with(volume.container_path.as_str()))
    };
    definition.app()?.resolved_image(definition.image())?.volumes.into_iter().find(is_shared)
}

#[cfg(test)]
mod tests {
    use model::overview::FieldChange;
    use model::stacks::StackSettings;
    use serde_json::json;

    use super::super::repeats;
    use super::super::tests::{Cluster, errors};
    use super::*;
    use crate::fixtures::stack;
    use crate::logic::planner::plan::Action;

    fn accepting(items: &str) -> Options {
        Options { accepted: items.parse().unwrap(), ..Options::default() }
    }

    #[test]
    fn a_hazard_is_refused_until_a_deploy_has_had_it() {
        let plain = "services: {web: {image: 'web:1', logging: {driver: syslog}}}";
        let confined = plain.replace("logging", "security_opt: [apparmor=web], logging");
        let plan = |settings: &StackSettings, options: &Options| {
            let mut cluster = Cluster::running(plain);
            cluster.facts.record.settings = settings.clone();
            cluster.plan(&confined, options).unwrap()
        };

        // The key changes no definition.
        let (_, refused) = plan(&StackSettings::default(), &Options { force: true, ..Options::default() });
        assert!(errors(&refused).ends_with("remove the entry; --accept=ignored:apparmor accepts this\n"));
        assert_eq!((refused.errors.len(), refused.warnings.len()), (1, 1), "{refused:?}");

        let (accepted, findings) = plan(&StackSettings::default(), &accepting("ignored:apparmor"));
        assert_eq!(errors(&findings), "");
        assert_eq!(errors(&plan(&accepted.settings, &Options::default()).1), "");

        let mut rollback = Plan { settings: accepted.settings, is_compose: true, ..Plan::default() };
        repeats::leave_out(&mut rollback, None, &Options::default(), &mut Findings::default());
        assert_eq!(errors(&plan(&rollback.settings, &Options::default()).1), "");
    }

    #[test]
    fn a_run_without_a_command_starts_no_second_database() {
        let app = |instances: u32| {
            let container =
                json!({"docker": {"image": "db"}, "volumes": [{"containerPath": "/db", "mode": "RW"}]});
            json!([{"id": "/shop/db", "instances": instances, "container": container}])
        };
        let mut plan = Plan { stack: stack(app(1)), ..Plan::default() };
        let image = client::view(&json!({"volumes": ["/db"]}));
        plan.stack.objects[0].definition.app_mut().unwrap().set_resolved_image("db", &image);

        for (instances, repeats_service, losses) in [(1, true, 1), (1, false, 0), (0, true, 0)] {
            let mut options = Options { repeats_service, ..Options::default() };
            options.selection.named.push("db".to_owned());
            let mut findings = Findings::default();

            check_one_off(&plan, &crate::fixtures::snapshot(app(instances)), &options, &mut findings);
            assert_eq!(findings.losses.len(), losses);
        }
    }

    #[test]
    fn replicas_of_a_database_do_not_share_its_data_directory() {
        let losses = |port: u16, count: u32, options: &Options| {
            let container =
                json!({"docker": {"image": "db"}, "volumes": [{"containerPath": "/db", "mode": "RW"}]});
            let mut stack = stack(json!([{"id": "/shop/db", "instances": count, "container": container}]));
            let image = client::view(&json!({"volumes": ["/db"], "ports": [port]}));
            stack.objects[0].definition.app_mut().unwrap().set_resolved_image("db", &image);

            let scaling = FieldChange { field: "instances".to_owned(), old: json!(1), new: json!(count) };
            let plan = Plan { stack, actions: vec![Action::Update(vec![scaling])], ..Plan::default() };
            let mut findings = Findings::default();
            check(&plan, options, &mut findings);
            findings.losses.len()
        };

        assert_eq!(losses(5432, 2, &Options::default()), 1);
        assert_eq!(losses(5432, 2, &accepting("overlap:/shop/db")), 0);
        assert_eq!(losses(5432, 1, &Options::default()), 0);
        assert_eq!(losses(80, 2, &Options::default()), 0);
    }

    #[test]
    fn a_single_instance_does_not_share_its_data_directory_with_its_replacement() {
        let losses = |order: &str, count: u32, mount: &str, action: Action, options: &Options| {
            let mut stack = stack(json!([{
                "id": "/shop/db", "instances": count, "labels": {UPDATE_ORDER_LABEL: order},
                "container": {"docker": {"image": "db"}, "volumes": [{"containerPath": mount, "mode": "RW"}]},
            }]));
            let image = client::view(&json!({"volumes": ["/var/lib/db"]}));
            stack.objects[0].definition.app_mut().unwrap().set_resolved_image("db", &image);

            let mut findings = Findings::default();
            check(&Plan { stack, actions: vec![action], ..Plan::default() }, options, &mut findings);
            findings.losses.len()
        };
        let plain = &Options::default();

        assert_eq!(losses(START_FIRST, 1, "/var/lib/db", Action::Create, plain), 1);
        assert_eq!(losses(START_FIRST, 1, "/var/lib", Action::Create, plain), 1);
        assert_eq!(losses(START_FIRST, 1, "/var/lib/db", Action::Create, &accepting("overlap:/shop/db")), 0);
        assert_eq!(losses(START_FIRST, 1, "/var/lib/db", Action::Keep, plain), 0);
        assert_eq!(losses(START_FIRST, 1, "/uploads", Action::Create, plain), 0);
        assert_eq!(losses(START_FIRST, 2, "/var/lib/db", Action::Create, plain), 0);
        assert_eq!(losses("stop-first", 1, "/var/lib/db", Action::Create, plain), 0);
    }
}
