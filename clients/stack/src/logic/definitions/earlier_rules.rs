//! Keeps a service under the rules of the release that deployed it until it changes, so that an upgrade restarts nothing.
//!
//! Such a service is first translated as it was then. If the scheduler finds a difference, the service is replaced anyway,
//! and the stack is planned again with it under the current rules.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use api::labels::STACK_FORMAT_LABEL;
use compose::stack::Kind;
use compose::translate::{self, Earlier, EarlierServices, LackingBehaviours, ids, stack_name};
use compose::{Node, Project};
use model::services::ONE_HOST_LABEL;
use ring::digest::{SHA256, digest};
use serde_json::json;

use super::added_behaviours;
use super::restarts::keeps_files;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::{Key, Snapshot};

/// Keys whose edits the first format may not show.
const IGNORED_IN_FIRST_FORMAT: [&[&str]; 8] = [
    &["restart"],
    &["init"],
    &["ports"],
    &["platform"],
    &["healthcheck", "retries"],
    &["deploy", "restart_policy"],
    &["deploy", "update_config"],
    &["deploy", "endpoint_mode"],
];
/// Keys whose edits [`Earlier::SecondFormat`] may not show.
const IGNORED_IN_SECOND_FORMAT: [&[&str]; 3] = [&["networks"], &["secrets"], &["configs"]];

/// The services that are taken for unchanged, with what they keep.
#[derive(Debug, Default)]
pub struct Unchanged {
    pub earlier: EarlierServices,
    pub lacking: LackingBehaviours,
}

impl Unchanged {
    /// Leaves out the services that get new containers from a plan. Returns whether there were any. One that restarts with
    /// its files stays, since new rules would discard them.
    pub fn drop_replaced(&mut self, plan: &Plan, snapshot: &Snapshot) -> bool {
        let replaced = plan.steps().filter(|(object, action)| {
            action.replaces()
                && snapshot
                    .find(object)
                    .is_none_or(|old| !keeps_files(action, &old.definition, &object.definition))
        });
        let replaced: BTreeSet<&String> = replaced.map(|(object, _)| &object.id).collect();
        self.drop_if(|name| ids(&plan.stack.name, name).iter().any(|id| replaced.contains(id)))
    }

    /// Returns whether any service was left out.
    fn drop_if(&mut self, is_changed: impl Fn(&str) -> bool) -> bool {
        let old_count = self.earlier.len() + self.lacking.len();
        self.earlier.retain(|name, _| !is_changed(name));
        self.lacking.retain(|name, _| !is_changed(name));
        self.earlier.len() + self.lacking.len() < old_count
    }
}

/// Copies of the definitions of [`find_deployed`].
pub fn deployed(project: &Project, snapshot: &Snapshot) -> BTreeMap<String, Definition> {
    find_deployed(project, snapshot)
        .into_iter()
        .map(|(name, definition)| (name, definition.clone()))
        .collect()
}

/// The app or job of each service that the stack has in the cluster.
pub fn find_deployed<'a>(project: &Project, snapshot: &'a Snapshot) -> BTreeMap<String, &'a Definition> {
    let stack = stack_name(&project.name);
    let team = stack.split('/').next().unwrap_or_default();
    let find = |service: &String| {
        let [app, job] = ids(&stack, service);
        let keys = [
            Key::new(Kind::App, &app),
            Key::new(Kind::Job, &job),
            Key::new(Kind::Job, &format!("{team}.{job}")),
        ];
        let object = keys
            .iter()
            .filter_map(|key| snapshot.objects.get(key))
            .find(|object| object.owner() == Some(&stack))?;
        Some((service.clone(), &object.definition))
    };
    project.services.keys().filter_map(find).collect()
}

/// A short hash of the service's keys whose edits these rules may not show.
fn hash(service: &Node, rules: Earlier) -> String {
    let keys = match rules {
        Earlier::FirstFormat => &IGNORED_IN_FIRST_FORMAT[..],
        Earlier::SecondFormat => &IGNORED_IN_SECOND_FORMAT,
    };
    let values: Vec<_> = keys.iter().map(|path| service.find(path).map(Node::to_json)).collect();
    let hash = digest(&SHA256, json!(values).to_string().as_bytes());
    hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The earlier rules under which a definition was deployed, by its labels; `None` for the current rules.
fn rules_of(deployed: &Definition) -> Option<Earlier> {
    match [STACK_FORMAT_LABEL, ONE_HOST_LABEL].map(|key| deployed.label(key).is_some()) {
        [false, _] => Some(Earlier::FirstFormat),
        [true, false] => Some(Earlier::SecondFormat),
        [true, true] => None,
    }
}

/// The services that earlier releases have deployed.
pub fn as_deployed(project: &Project, snapshot: &Snapshot) -> EarlierServices {
    find_deployed(project, snapshot)
        .into_iter()
        .filter_map(|(name, definition)| Some((name, rules_of(definition)?)))
        .collect()
}

/// The services that lack a behaviour and may be unchanged. Notes in the settings what shows their later edits.
pub fn candidates(project: &Project, snapshot: &Snapshot, options: &mut Options) -> Unchanged {
    crate::logic::network::routes::record_stand_in(project, &mut options.settings);
    let record = &mut options.settings.legacy;
    let missing = added_behaviours::find_missing(project, snapshot, record);
    let mut unchanged =
        Unchanged { earlier: with_same_hash(project, snapshot, record), lacking: missing.lacking };
    unchanged.drop_if(|name| missing.edited.contains(name) || options.selection.recreates(name));
    unchanged
}

/// The services of [`as_deployed`] whose ignored keys are as recorded. Adds the hashes that the record lacks.
fn with_same_hash(
    project: &Project,
    snapshot: &Snapshot,
    hashes: &mut BTreeMap<String, String>,
) -> EarlierServices {
    let mut candidates = as_deployed(project, snapshot);
    let deployed_services = find_deployed(project, snapshot);
    // Forgets the hashes of services that now run under the current rules. `/2` marks a key of the second format.
    hashes.retain(|key, _| {
        let name = key.trim_end_matches("/2");
        candidates.contains_key(name) || !deployed_services.contains_key(name)
    });
    candidates.retain(|name, rules| {
        let current_hash = hash(&project.services[name], *rules);
        // The released key is the service's name, and stands for the first format.
        let key = if *rules == Earlier::FirstFormat { name.clone() } else { format!("{name}/2") };
        *hashes.entry(key).or_insert_with(|| current_hash.clone()) == current_hash
    });
    candidates
}

/// Gives services the newest rules that the cluster has in the middle of an upgrade, unless they run under newer ones.
pub fn limit(services: &mut EarlierServices, newest: Earlier, project: &Project, snapshot: &Snapshot) {
    let deployed = find_deployed(project, snapshot);
    for name in project.services.keys() {
        if let Some(rules) = deployed.get(name).copied().map_or(Some(newest), rules_of) {
            services.entry(name.clone()).or_insert(rules.max(newest));
        }
    }
}

/// Leaves out the services with settings that their rules refuse: they must have changed.
pub fn drop_refused(facts: &Facts, options: &mut translate::Options) -> Step<()> {
    let (first_format, others): (EarlierServices, EarlierServices) =
        options.earlier.clone().into_iter().partition(|(_, rules)| *rules == Earlier::FirstFormat);
    if first_format.is_empty() || facts.translation(options)?.is_ok() {
        return Ok(());
    }

    // Each service in the first format is tried as the only one in that format, to find the ones that are refused.
    let mut kept = others.clone();
    for (name, rules) in first_format {
        options.earlier.clone_from(&others);
        options.earlier.insert(name.clone(), rules);
        if facts.translation(options)?.is_ok() {
            kept.insert(name, rules);
        }
    }
    options.earlier = kept;
    Ok(())
}

#[cfg(test)]
mod tests {
    use compose::translate::{Behaviour, translate};
    use model::overview::FieldChange;

    use super::*;
    use crate::logic::definitions::restarts;
    use crate::logic::planner::plan::Action;
    use crate::logic::planner::snapshot::Deployed;

    const STDIN: &str = "stdin_open: true";
    /// Each spelling of each added behaviour.
    const REQUESTS: [(&str, Behaviour); 4] = [
        (STDIN, Behaviour::OpenStdin),
        ("tmpfs: '/run:uid=7'", Behaviour::TmpfsOwner),
        ("tmpfs: '/run:size=1m,ro'", Behaviour::ReadOnlyTmpfs),
        ("volumes: [{type: tmpfs, target: /run, read_only: true}]", Behaviour::ReadOnlyTmpfs),
    ];

    /// The project `shop`, whose service `web` has these keys.
    fn project(keys: &str) -> Project {
        let directory = tempfile::tempdir().unwrap();
        let yaml = format!("services:\n  db: {{image: db}}\n  web: {{image: app, {keys}}}\n");
        std::fs::write(directory.path().join("compose.yaml"), yaml).unwrap();
        let options = compose::Options {
            directory: directory.path().to_owned(),
            name: Some("shop".to_owned()),
            ..compose::Options::default()
        };
        compose::load(&options).unwrap()
    }

    /// A cluster in which the project runs.
    fn cluster(project: &Project, options: &translate::Options) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for object in translate(project, options).unwrap().objects {
            snapshot
                .objects
                .insert(Key::of(&object), Deployed { definition: object.definition, volumes: None });
        }
        snapshot
    }

    /// A cluster in which `web` has none of the added behaviours.
    fn plain_cluster() -> Snapshot {
        cluster(&project("init: false"), &translate::Options::default())
    }

    /// What `web` goes without, if it has these keys.
    fn lacking(keys: &str, snapshot: &Snapshot, options: &mut Options) -> Vec<Behaviour> {
        let mut unchanged = candidates(&project(keys), snapshot, options);
        assert!(!unchanged.lacking.contains_key("db"));
        Vec::from_iter(unchanged.lacking.remove("web").unwrap_or_default())
    }

    #[test]
    fn a_key_that_an_earlier_release_ignored_stays_without_effect() {
        for (keys, behaviour) in REQUESTS {
            let mut options = Options::default();
            // The second time, the record has the lists.
            for _ in 0..2 {
                assert_eq!(lacking(keys, &plain_cluster(), &mut options), [behaviour], "{keys}");
            }
        }
    }

    #[test]
    fn a_key_that_is_added_after_this_version_has_seen_the_service_applies() {
        for (keys, _) in REQUESTS {
            // This version either deploys the service or finds it deployed.
            for first_seen in [Snapshot::default(), plain_cluster()] {
                let mut options = Options::default();
                assert!(lacking("init: false", &first_seen, &mut options).is_empty());
                assert!(lacking(keys, &plain_cluster(), &mut options).is_empty(), "{keys}");
            }
        }
    }

    #[test]
    fn a_command_that_an_earlier_client_deploys_later_keeps_its_working_directory() {
        let mut options = Options::default();
        candidates(&project("init: false"), &Snapshot::default(), &mut options);
        assert_eq!(lacking("command: sh", &plain_cluster(), &mut options), [Behaviour::RootWorkdir]);
    }

    #[test]
    fn a_service_of_an_earlier_release_gets_no_kept_root_while_it_is_unchanged() {
        let earlier = translate::Options {
            lacking: [("web".to_owned(), [Behaviour::KeptRoot].into())].into(),
            ..translate::Options::default()
        };
        let snapshot = cluster(&project("init: false"), &earlier);
        assert_eq!(lacking("init: false", &snapshot, &mut Options::default()), [Behaviour::KeptRoot]);
    }

    #[test]
    fn a_service_of_an_earlier_release_keeps_its_cpus_while_it_is_unchanged() {
        let snapshot = cluster(&project("cpus: 0.1"), &translate::Options::default());
        assert_eq!(lacking("init: false", &snapshot, &mut Options::default()), [Behaviour::NominalCpus]);
    }

    #[test]
    fn a_deployed_definition_shows_its_behaviours_without_a_record() {
        for (keys, _) in REQUESTS {
            let snapshot = cluster(&project(keys), &translate::Options::default());
            assert!(lacking(keys, &snapshot, &mut Options::default()).is_empty(), "{keys}");
        }
    }

    #[test]
    fn a_service_that_one_command_does_not_see_keeps_its_behaviours() {
        let mut options = Options::default();
        candidates(&project("profiles: [debug]"), &plain_cluster(), &mut options);
        assert_eq!(lacking(STDIN, &plain_cluster(), &mut options), [Behaviour::OpenStdin]);
    }

    #[test]
    fn a_recreated_service_gets_all_behaviours_unless_that_is_rolled_back() {
        let mut options = Options::default();
        options.selection.recreate = true;
        assert!(lacking(STDIN, &plain_cluster(), &mut options).is_empty());
        options.selection.recreate = false;
        assert_eq!(lacking(STDIN, &plain_cluster(), &mut options), [Behaviour::OpenStdin]);
    }

    /// Whether `web` gets a behaviour that it lacks, if a plan changes these fields and then takes a step.
    fn gains(behaviour: Behaviour, fields: &[&str], step: fn(&mut Plan)) -> bool {
        let project = project(STDIN);
        let lacking = [("web".to_owned(), [behaviour].into())].into();
        let translation = translate::Options { lacking, ..translate::Options::default() };
        let snapshot = cluster(&project, &translation);

        let stack = translate(&project, &translation).unwrap();
        let actions = stack.objects.iter().map(|_| Action::Keep).collect();
        let mut plan = Plan { stack, actions, ..Plan::default() };
        let change = |field: &&str| FieldChange { field: (*field).to_owned(), old: json!(1), new: json!(2) };
        plan.actions[1] = Action::Update(fields.iter().map(change).collect());
        step(&mut plan);

        candidates(&project, &snapshot, &mut Options::default()).drop_replaced(&plan, &snapshot)
    }

    #[test]
    fn a_service_that_is_replaced_anyway_gets_all_behaviours() {
        assert!(!gains(Behaviour::KeptRoot, &[], |plan| restarts::recreate(plan, 0)));
        assert!(gains(Behaviour::KeptRoot, &[], |plan| restarts::restart(plan, 1, "after db")));
        assert!(gains(Behaviour::OpenStdin, &[], |plan| restarts::recreate(plan, 1)));
        assert!(gains(Behaviour::OpenStdin, &["env.A"], |_| {}));
    }

    #[test]
    fn a_service_that_keeps_its_files_gets_no_behaviour() {
        assert!(!gains(Behaviour::OpenStdin, &[], |plan| restarts::restart(plan, 1, "after db")));
        assert!(!gains(Behaviour::OpenStdin, &["instances", "labels.tepui.stack.stopped"], |_| {}));
    }

    #[test]
    fn an_edit_that_its_format_cannot_show_ends_the_format_of_a_service() {
        for (format, edit) in [(Earlier::FirstFormat, "init: true"), (Earlier::SecondFormat, STDIN)] {
            let earlier = EarlierServices::from([("web".to_owned(), format)]);
            let original = project("init: false");
            let translation =
                translate::Options { earlier: earlier.clone(), ..translate::Options::default() };
            let snapshot = cluster(&original, &translation);
            let mut options = Options::default();
            assert_eq!(candidates(&original, &snapshot, &mut options).earlier, earlier);
            assert!(candidates(&project(edit), &snapshot, &mut options).earlier.is_empty(), "{edit}");
        }
    }
}
