//! Whole plans that would lose a port or a volume.

use client::view;
use model::stacks::{StackRecord, StackSettings};
use model::volumes::{ListedVolume, VolumeRecord};
use serde_json::{Value, json};

use super::dry_run::Replies;
use super::options::Options;
use super::tests::{Cluster, errors};
use crate::fixtures;

const SITE: &str = "services: {web: {image: 'web:1', ports: ['3000:80']}}";
const PLAYER: &str =
    "services: {app: {image: 'app:1', volumes: ['films:/films']}}\nvolumes: {films: {name: library}}";

fn accepting(flag: &str) -> Options {
    Options { accepted: flag.parse().unwrap(), ..Options::default() }
}

/// A cluster in which staging has port 3000, and the record of `shop` has these settings.
fn beside_staging(settings: StackSettings) -> Cluster {
    let mapping = json!({"containerPort": 80, "labels": {api::published::PUBLISH_LABEL: "3000"}});
    let staging = json!({
        "id": "/staging/web", "labels": {"tepui.stack": "staging"}, "container": {"portMappings": [mapping]},
    });

    let mut cluster = Cluster::new();
    cluster.facts.snapshot = fixtures::snapshot(json!([staging]));
    cluster.facts.record = StackRecord { settings, ..StackRecord::default() };
    cluster
}

fn settings_after(yaml: &str) -> StackSettings {
    Cluster::new().plan(yaml, &Options::default()).unwrap().0.settings
}

#[test]
fn stack_that_had_the_real_port_gets_no_substitute() {
    let mut cluster = beside_staging(settings_after(SITE));

    let (_, findings) = cluster.plan(SITE, &Options { force: true, ..Options::default() }).unwrap();
    let refusal = errors(&findings);
    assert!(refusal.contains("taken by /staging/web") && refusal.contains("--accept=port:3000"), "{refusal}");

    let (plan, findings) = cluster.plan(SITE, &accepting("port:3000")).unwrap();
    assert_eq!(errors(&findings), "");
    assert!(plan.settings.ports.is_empty());
}

#[test]
fn stack_that_never_had_the_port_gets_a_substitute() {
    let (_, findings) = beside_staging(StackSettings::default()).plan(SITE, &Options::default()).unwrap();

    assert_eq!(errors(&findings), "");
    assert!(findings.warnings.iter().any(|warning| warning.message.contains("its substitute is 13000")));
}

#[test]
fn port_may_be_changed_or_removed() {
    for (yaml, ports) in [(SITE.replace("3000", "4000"), vec![4000]), (SITE.replace("'3000:80'", ""), vec![])]
    {
        let (plan, findings) = beside_staging(settings_after(SITE)).plan(&yaml, &Options::default()).unwrap();

        assert_eq!(errors(&findings), "");
        assert_eq!(Vec::from_iter(plan.settings.ports), ports);
    }
}

#[test]
fn service_that_is_left_out_neither_blocks_nor_forgets_its_port() {
    let yaml = "services: {web: {image: 'web:1', ports: ['3000:80']}, db: {image: 'db:1'}}";
    let mut options = Options::default();
    options.selection.named.push("db".to_owned());

    let (plan, findings) = beside_staging(settings_after(yaml)).plan(yaml, &options).unwrap();
    assert_eq!(errors(&findings), "");
    assert!(plan.settings.ports.contains(&3000));
}

#[test]
fn renamed_service_takes_the_port_only_with_prune() {
    let renamed = SITE.replace("{web:", "{site:");

    let (_, findings) = Cluster::running(SITE).plan(&renamed, &Options::default()).unwrap();
    assert!(errors(&findings).contains("deploy with --prune"));

    let (_, findings) =
        Cluster::running(SITE).plan(&renamed, &Options { prune: true, ..Options::default() }).unwrap();
    assert_eq!(errors(&findings), "");
}

/// A cluster in which the running stack `loader` has the volume `library`, and these fields in its record.
fn beside_loader(mut record: Value) -> Cluster {
    let mut cluster = Cluster::new();
    add_volume(&mut cluster, "/loader/library");

    record["name"] = "loader".into();
    record["settings"]["volumes"] = json!(["/loader/library"]);
    cluster.facts.answers.stack_records = Some(vec![view(&record)]);
    cluster.facts.snapshot =
        fixtures::snapshot(json!([{"id": "/loader/app", "labels": {"tepui.stack": "loader"}}]));
    "/here".clone_into(&mut cluster.facts.origin.directory);
    cluster
}

fn add_volume(cluster: &mut Cluster, path: &str) {
    let record = VolumeRecord { path: path.to_owned(), host: "a1".to_owned(), ..VolumeRecord::default() };
    cluster.facts.records.list.volumes.push(ListedVolume { record, ..ListedVolume::default() });
}

fn is_refused(cluster: &mut Cluster, options: &Options) -> bool {
    errors(&cluster.plan(PLAYER, options).unwrap().1).contains("--accept=volume:library")
}

#[test]
fn volume_with_the_name_of_another_projects_is_refused_until_it_exists() {
    let mut cluster = beside_loader(json!({}));
    assert!(is_refused(&mut cluster, &Options::default()));
    assert!(!is_refused(&mut cluster, &accepting("volume:library")));

    add_volume(&mut cluster, "/shop/library");
    assert!(!is_refused(&mut cluster, &Options::default()));
}

#[test]
fn volume_that_docker_would_prefix_is_no_namesake() {
    let mut cluster = beside_loader(json!({"settings": {"unnamed_volumes": ["/loader/library"]}}));

    assert!(!is_refused(&mut cluster, &Options::default()));
    assert!(settings_after(&PLAYER.replace("name: library", "")).unnamed_volumes.contains("/shop/films"));
}

#[test]
fn preview_gets_its_own_volume_but_a_renamed_project_does_not() {
    let mut cluster = beside_loader(json!({"origin": {"directory": "/here"}}));
    assert!(!is_refused(&mut cluster, &Options::default()));
    assert!(is_refused(&mut cluster, &Options { is_name_implied: true, ..Options::default() }));

    cluster.facts.snapshot.objects.clear();
    assert!(is_refused(&mut cluster, &Options::default()));
}

#[test]
fn misspelt_mount_point_does_not_hide_the_data_of_an_image() {
    let image = json!({"image": {"digest": "sha256:1", "platform": "linux/amd64", "volumes": ["/films"]}});
    let refusal = |yaml: &str| {
        let mut cluster = Cluster::running(PLAYER);
        cluster.registry = view(&image);
        cluster.marathon = |_| {
            let diff = json!({"apps": [{"changes": [{"field": "container"}]}]});
            Ok(Replies { workloads: Ok(view(&diff)), jobs: Vec::new() })
        };
        errors(&cluster.plan(&yaml.replace("app:1", "app:2"), &Options::default()).unwrap().1)
    };

    assert_eq!(refusal(PLAYER), "");
    assert!(refusal(&PLAYER.replace(":/films", ":/flims")).contains("--accept=volume:/shop/library"));
}
