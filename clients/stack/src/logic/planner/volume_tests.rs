//! Tests of what a plan does to the content of volumes.

use model::volumes::VolumeRecord;
use serde_json::json;

use super::options::Options;
use super::services::ServiceSelection;
use super::tests::{Cluster, errors};
use crate::fixtures;

/// `a` depends on `b`, and that on `c`. Each has its image and its mount of one volume.
fn chain([a, b, c]: [(&str, &str); 3]) -> String {
    let keys = |(image, mount): (&str, &str)| format!("image: {image}, volumes: ['data:{mount}']");
    format!(
        "services:\n  a: {{{}, depends_on: [b]}}\n  b: {{{}, depends_on: [c]}}\n  c: {{{}}}\nvolumes: {{data: }}",
        keys(a),
        keys(b),
        keys(c)
    )
}

/// The workloads and mount points from which a plan fills its volumes.
fn fills(mut cluster: Cluster, yaml: &str, named: &[&str]) -> Vec<String> {
    let named = named.iter().map(|name| (*name).to_owned()).collect();
    let options =
        Options { selection: ServiceSelection { named, ..Default::default() }, ..Options::default() };
    let (plan, findings) = cluster.plan(yaml, &options).unwrap();
    assert_eq!(errors(&findings), "");
    let directories = plan.fills.iter().flat_map(|fill| &fill.directories);
    directories.map(|directory| format!("{}:{}", directory.image.path, directory.target)).collect()
}

/// A cluster that runs a project, whose agent has this volume.
fn running(yaml: &str, volume: &str) -> Cluster {
    let mut cluster = Cluster::running(yaml);
    cluster.facts.agents = vec![fixtures::agent("a1", 4096, &[volume])];
    let record =
        VolumeRecord { path: volume.to_owned(), agent_id: "a1".to_owned(), ..VolumeRecord::default() };
    cluster.facts.records.list.volumes = client::view(&json!([record]));
    cluster
}

#[test]
fn a_new_volume_is_filled_by_its_selected_users_in_the_order_of_their_dependencies() {
    let yaml = chain([("web", "/a"), ("app", "/b"), ("init", "/c")]);
    assert_eq!(fills(Cluster::new(), &yaml, &[]), ["/shop/c:/c", "/shop/b:/b", "/shop/a:/a"]);
    assert_eq!(fills(Cluster::new(), &yaml, &["b"]), ["/shop/c:/c", "/shop/b:/b"]);
}

#[test]
fn a_mount_with_nocopy_fills_nothing() {
    let yaml = chain([("web", "/a"), ("app", "/b:nocopy"), ("init", "/c:nocopy")]);
    assert_eq!(fills(Cluster::new(), &yaml, &[]), ["/shop/a:/a"]);
}

#[test]
fn a_deploy_fills_nothing_if_its_launches_do_the_same() {
    let yaml = chain([("web", "/a"), ("app", "/b"), ("init", "/c")]);
    assert!(fills(Cluster::new(), &yaml, &["c"]).is_empty());
    assert!(fills(Cluster::new(), &chain([("app", "/a"); 3]), &[]).is_empty());
    assert!(fills(running(&yaml, "/shop/data"), &yaml, &[]).is_empty());
}

#[test]
fn only_the_anonymous_volumes_of_the_named_services_are_renewed() {
    let yaml = "services: {db: {image: db, volumes: [/data]}, web: {image: web, depends_on: [db]}}";
    let renewed = |name: &str, renew_volumes| {
        let named = vec![name.to_owned()];
        let selection = ServiceSelection { named, recreate: true, renew_volumes, ..Default::default() };
        let mut cluster = running(yaml, "/shop/anon.db_data.1");
        let (plan, _) = cluster.plan(yaml, &Options { selection, ..Options::default() }).unwrap();
        (plan.renewal.volumes.len(), plan.renewal.users.len())
    };
    assert_eq!([renewed("db", true), renewed("web", true), renewed("db", false)], [(1, 1), (0, 0), (0, 0)]);
}
