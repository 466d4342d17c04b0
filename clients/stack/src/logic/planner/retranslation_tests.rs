//! Which updates leave a service its files, when the translation has changed since its deploy.

use api::definition::Definition;
use client::{Diff, StackDiff, view};
use compose::stack::Kind;
use model::stacks::{SourceHashes, StackSettings};
use serde_json::json;

use super::dry_run::{DiskFull, DryRun, Replies};
use super::findings::Findings;
use super::options::Options;
use super::plan::Plan;
use super::snapshot::Key;
use super::tests::{Cluster, errors};
use crate::logic::definitions::restarts::keeps_files;
use crate::logic::definitions::retranslation;
use crate::logic::health::target::Wait;
use crate::logic::images::kept_images::after_apply;
use crate::logic::order::Work;
use crate::logic::order::graph::Graph;

const WEB: &str = "services: {web: {image: 'web:1', environment: {PASSWORD: first}}}";
const EDITED: &str = "services: {web: {image: 'web:1', environment: {PASSWORD: second}}}";

fn reply(fields: &[&str], restart_keeps_roots: Option<bool>) -> Replies {
    let change = |field: &&str| {
        view(&match *field {
            "cpus" => json!({"field": field, "old": 0.1, "new": 0.01}),
            "edited cpus" => json!({"field": "cpus", "old": 0.1, "new": 0.5}),
            "security-opt" => json!({"field": field, "old": null, "new": "apparmor=unconfined"}),
            _ => json!({"field": field, "old": 1, "new": 2}),
        })
    };
    let changes = fields.iter().map(change).collect();
    let apps = vec![Diff { changes: Some(changes), restart_keeps_roots, ..Diff::default() }];
    Replies { workloads: Ok(StackDiff { apps, ..StackDiff::default() }), jobs: Vec::new() }
}

/// A Marathon that reports these changed fields, and this answer about the roots.
macro_rules! marathon {
    ($fields:expr, $keeps_roots:expr) => {
        |_: &DryRun| Ok::<_, DiskFull>(reply(&$fields, $keeps_roots))
    };
}

fn deployed(cluster: &mut Cluster) -> &mut Definition {
    &mut cluster.facts.snapshot.objects.get_mut(&Key::new(Kind::App, "/shop/web")).unwrap().definition
}

fn settings(cluster: &mut Cluster) -> &mut StackSettings {
    &mut cluster.facts.record.settings
}

fn plan(cluster: &mut Cluster, yaml: &str, options: &Options) -> (Plan, Findings) {
    cluster.forget_answers();
    cluster.plan(yaml, options).unwrap()
}

/// A cluster whose service has the request of CPUs of another translation, and no hash.
fn without_hash() -> Cluster {
    let mut cluster = Cluster::running(WEB);
    deployed(&mut cluster).app_mut().unwrap().cpus = 0.1.into();
    settings(&mut cluster).sources = SourceHashes::default();
    cluster.marathon = marathon!(["cpus"], Some(true));
    cluster
}

/// The same after an `up` that had that translation, and so changed nothing.
fn with_hash() -> Cluster {
    let mut cluster = without_hash();
    let marathon = std::mem::replace(&mut cluster.marathon, marathon!([], Some(true)));
    let (unchanged, _) = plan(&mut cluster, WEB, &Options::default());
    *settings(&mut cluster) = after_apply(&unchanged);
    cluster.marathon = marathon;
    cluster
}

fn is_kept(cluster: &mut Cluster, plan: &Plan) -> bool {
    keeps_files(&plan.actions[0], deployed(cluster), &plan.stack.objects[0].definition)
}

fn up_keeps_files(mut cluster: Cluster, yaml: &str) -> bool {
    let (plan, findings) = plan(&mut cluster, yaml, &Options::default());
    assert_eq!(errors(&findings), "");
    assert!(plan.actions[0].replaces());
    is_kept(&mut cluster, &plan)
}

/// Carries out an `up`, and returns the definition from before.
fn deploy(cluster: &mut Cluster, yaml: &str) -> Definition {
    let (mut plan, _) = plan(cluster, yaml, &Options::default());
    *settings(cluster) = after_apply(&plan);
    std::mem::replace(deployed(cluster), plan.stack.objects.remove(0).definition)
}

#[test]
fn unedited_service_restarts_with_its_files() {
    let mut cluster = with_hash();
    let (plan, _) = plan(&mut cluster, WEB, &Options::default());
    assert!(is_kept(&mut cluster, &plan));
    assert!(plan.describe().contains("no edit, but a new version of tepui"), "{}", plan.describe());
}

#[test]
fn edit_new_image_other_definition_or_other_rights_replace_a_service() {
    assert!(!up_keeps_files(with_hash(), EDITED));

    let mut pulled = with_hash();
    pulled.marathon = marathon!(["cpus", "digest of web:1"], Some(true));
    assert!(!up_keeps_files(pulled, WEB));

    let mut changed_by_hand = with_hash();
    deployed(&mut changed_by_hand).app_mut().unwrap().mem = 999.into();
    assert!(!up_keeps_files(changed_by_hand, WEB));

    let mut confined = with_hash();
    confined.marathon = marathon!(["cpus", "cap-add"], Some(false));
    assert!(!up_keeps_files(confined, WEB));
}

#[test]
fn edit_of_the_restart_policy_discards_the_files_and_a_flag_that_switches_it_does_not() {
    let cluster = || {
        let mut cluster = Cluster::running(WEB);
        cluster.marathon = |_: &DryRun| {
            let change = json!({"field": "labels.TEPUI_RESTART", "old": "on-failure", "new": "no"});
            let diff = Diff {
                changes: Some(vec![view(&change)]),
                restart_keeps_roots: Some(true),
                ..Diff::default()
            };
            let workloads = Ok(StackDiff { apps: vec![diff], ..StackDiff::default() });
            Ok::<_, DiskFull>(Replies { workloads, jobs: Vec::new() })
        };
        cluster
    };

    assert!(!up_keeps_files(cluster(), &WEB.replace("image:", "restart: 'no', image:")));
    assert!(up_keeps_files(cluster(), WEB));
}

#[test]
fn service_without_a_hash_keeps_its_files_if_its_digest_is_the_same() {
    assert!(up_keeps_files(without_hash(), EDITED));

    let mut pulled = without_hash();
    pulled.marathon = marathon!(["digest of web:1"], Some(true));
    assert!(!up_keeps_files(pulled, WEB));
}

#[test]
fn change_by_hand_is_replaced_each_time() {
    let mut cluster = with_hash();
    for _ in 0..3 {
        deployed(&mut cluster).app_mut().unwrap().mem = 999.into();
        let (plan, _) = plan(&mut cluster, WEB, &Options::default());
        assert!(!is_kept(&mut cluster, &plan));
        deploy(&mut cluster, WEB);
    }
}

#[test]
fn plan_promises_no_files_to_instances_that_are_newer_than_a_restored_backup() {
    let mut cluster = without_hash();
    cluster.marathon = |_| {
        let mut replies = reply(&["env.PASSWORD"], Some(true));
        replies.workloads.as_mut().unwrap().apps[0].unrecognized_instances = 1;
        Ok(replies)
    };
    let text = plan(&mut cluster, EDITED, &Options::default()).0.describe();
    assert!(text.contains("files outside volumes may be lost") && !text.contains("with its files"), "{text}");
}

#[test]
fn hashes_count_only_with_their_key() {
    for key in [Some("rotated"), None] {
        let mut cluster = with_hash();
        cluster.key = key;
        assert!(up_keeps_files(cluster, WEB), "{key:?}");
    }
}

#[test]
fn forced_recreation_discards_the_files() {
    let mut options = Options::default();
    options.selection.recreate = true;
    for mut cluster in [with_hash(), without_hash()] {
        let (plan, _) = plan(&mut cluster, WEB, &options);
        assert!(!is_kept(&mut cluster, &plan));
    }
}

#[test]
fn stopped_scaled_and_restarted_service_is_still_recognized() {
    let mut cluster = with_hash();
    let app = deployed(&mut cluster);
    app.app_mut().unwrap().instances = 0.into();
    app.set_label(api::labels::STOPPED_LABEL, "3");
    app.set_label(model::replicas::RESTARTS_LABEL, "4");
    app.pin("a1");
    cluster.marathon = marathon!(["cpus", "instances", "labels.tepui.stack.stopped"], Some(true));
    assert!(up_keeps_files(cluster, WEB));
}

#[test]
fn no_recreate_starts_a_stopped_service_without_its_edit_unless_a_migration_has_stopped_it() {
    let mut options = Options::default();
    options.selection.no_recreate = true;
    let mut cluster = with_hash();
    crate::logic::release::mark_stopped(deployed(&mut cluster));
    cluster.marathon = marathon!(["labels.tepui.stack.networks", "instances"], Some(true));
    let (started, _) = plan(&mut cluster, EDITED, &options);
    assert_eq!(started.describe(), "~ app /shop/web: starts without its changes\n");
    assert_eq!(Graph::new(&started, &[], Wait::Running, true).services["/shop/web"].work, Work::Launch);

    deployed(&mut cluster).set_label(api::labels::STOPPED_FOR_VOLUME_LABEL, &api::job_stop::mark(&["a"]));
    assert!(plan(&mut cluster, EDITED, &options).0.actions[0].replaces());
}

#[test]
fn interrupted_or_postponed_edit_can_be_resumed_or_withdrawn() {
    for no_recreate in [false, true] {
        for (yaml, expected) in [(WEB, true), (EDITED, false)] {
            let mut cluster = with_hash();
            let mut options = Options::default();
            options.selection.no_recreate = no_recreate;
            let (unsent, _) = plan(&mut cluster, EDITED, &options);
            *settings(&mut cluster) = unsent.settings;
            assert_eq!(up_keeps_files(cluster, yaml), expected, "{yaml}, no_recreate: {no_recreate}");
        }
    }
}

#[test]
fn undoing_an_edit_is_an_edit() {
    for edited in [EDITED.to_owned(), WEB.replace("environment", "stop_grace_period: 1m, environment")] {
        let mut cluster = with_hash();
        deploy(&mut cluster, WEB);
        deploy(&mut cluster, &edited);
        assert!(!up_keeps_files(cluster, WEB), "{edited}");
    }
}

#[test]
fn rollback_keeps_the_files_only_if_it_undoes_a_translation_or_what_a_restart_brings() {
    for (yaml, field, expected) in
        [(WEB, "cpus", true), (EDITED, "cpus", false), (EDITED, "dependencies", true)]
    {
        let mut cluster = with_hash();
        let mut released = deploy(&mut cluster, yaml);
        let (mut rollback, mut findings) = plan(&mut cluster, yaml, &Options::default());
        if let Some(count) = deployed(&mut cluster).label(model::replicas::RESTARTS_LABEL) {
            released.set_label(model::replicas::RESTARTS_LABEL, count);
        }
        rollback.stack.objects[0].definition = released;
        rollback.actions[0] = super::plan::Action::Update(vec![view(&json!({"field": field}))]);
        rollback.settings = settings(&mut cluster).clone();

        let answers = [("/shop/web".to_owned(), true)].into();
        let options = Options::default();
        let decide = |facts: &_| {
            retranslation::keep_files(facts, &mut rollback, None, &answers, &options, &mut findings)
        };
        cluster.decide(None, decide).unwrap();
        assert_eq!(is_kept(&mut cluster, &rollback), expected, "{yaml}");
        assert_eq!(rollback.describe().contains("new version of tepui"), yaml == WEB, "{yaml}");
    }
}

#[test]
fn marathon_of_the_last_release_gets_no_translation_that_costs_files() {
    for new_cluster in [with_hash, without_hash] {
        let mut cluster = new_cluster();
        cluster.marathon = marathon!(["cpus", "security-opt"], None);
        let (postponed, findings) = plan(&mut cluster, WEB, &Options::default());
        assert_eq!(errors(&findings) + &postponed.describe(), "");
        assert!(findings.notes.iter().any(|note| note.message.contains("until the servers are upgraded")));

        let diff = Options { is_diff: true, ..Options::default() };
        assert!(plan(&mut cluster, WEB, &diff).0.has_changes());

        cluster.marathon = marathon!(["cpus", "instances"], None);
        assert!(errors(&plan(&mut cluster, WEB, &Options::default()).1).contains("would lose its files"));

        cluster.marathon = marathon!(["labels.tepui.x"], None);
        assert!(up_keeps_files(cluster, WEB));
    }
}

#[test]
fn marathon_of_the_last_release_gets_every_edit() {
    let edits: [fn(&DryRun) -> _; 4] = [
        marathon!(["edited cpus"], None),
        marathon!(["cpus", "env.PASSWORD"], None),
        marathon!(["cpus", "labels.tier"], None),
        marathon!(["security-opt"], None),
    ];
    for marathon in edits {
        let mut cluster = without_hash();
        settings(&mut cluster).legacy.insert("/apparmor-unconfined".to_owned(), "/shop/other".to_owned());
        cluster.marathon = marathon;
        assert!(!up_keeps_files(cluster, EDITED));
    }
}
