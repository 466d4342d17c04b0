//! Fetches, pulls and local images under a workload policy.

use integration::client::post;
use integration::images::busybox;
use integration::{Cluster, Options, Registry, needs};
use serde_json::json;

#[test]
#[ignore = "needs root"]
fn restricted_downloads_stay_away_from_the_agents_host() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let mut cluster = Cluster::start_with(Options::default());
    let allow = ["no-image", "host-users", "host-network", "cluster-access"];
    post(cluster.master(), "/access", &json!({"policy": {"path": "/shop", "policy": {"allow": allow}}}))
        .expect(200);
    let run = |cluster: &Cluster, role: &str, flag: &str| {
        cluster.run(&[&format!("--role={role}"), flag, "--", "true"])
    };
    let assert_refused = |cluster: &Cluster, flag: &str, why: &str| {
        let output = run(cluster, "shop", flag);
        assert!(output.code != 0 && output.stderr.contains(why), "{flag}: {}", output.stderr);
    };
    let std::net::IpAddr::V4(ip) = cluster.master().ip() else { panic!("tests use IPv4") };
    let uri = format!("--uri=http://{}:{}/version", ip.to_bits(), cluster.master().port());
    let from_registry = format!("--image={image}");
    // What another task has got is refused, too.
    for flag in [&uri, &from_registry] {
        run(&cluster, "other", flag).expect(0);
        assert_refused(&cluster, flag, "rule agent-loopback");
    }
    let in_sandboxes = format!("--image=oci:{}", cluster.work_dir().join("slaves").display());
    assert_refused(&cluster, &in_sandboxes, "rule host-paths");

    cluster.kill_agent();
    let listed = format!("--insecure_registries={}", image.split('/').next().unwrap());
    cluster.options().agent.extend([listed, "--local_image_dirs=/".to_owned()]);
    cluster.start_agent();
    run(&cluster, "shop", &from_registry).expect(0);
    assert_refused(&cluster, &in_sandboxes, "the agent's own directories");
}
