//! Fetches, pulls and local images under a workload policy.

use integration::client::post;
use integration::images::busybox;
use integration::registry::{USER, basic};
use integration::{Cluster, Options, Registry, needs};
use serde_json::json;

use super::{SECRET, TeamCluster, gateway_addresses, send};

#[test]
#[ignore = "needs root"]
fn restricted_downloads_cannot_reach_the_agent_host() {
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
    let ahead = cluster.cli(&["image", "pull", "--agents=all", "--path=/shop", &image]).wait().expect(1);
    assert!(ahead.stdout.contains("rule agent-loopback"), "{}", ahead.stdout);
    let in_sandboxes = format!("--image=oci:{}", cluster.work_dir().join("slaves").display());
    assert_refused(&cluster, &in_sandboxes, "rule host-paths");

    cluster.kill_agent();
    let listed = format!("--insecure_registries={}", image.split('/').next().unwrap());
    cluster.options().agent.extend([listed, "--local_image_dirs=/".to_owned()]);
    cluster.start_agent();
    run(&cluster, "shop", &from_registry).expect(0);
    assert_refused(&cluster, &in_sandboxes, "the agent's own directories");
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn team_member_prepulls_images_with_the_teams_secret() {
        needs!("docker-registry", "skopeo");
        let (registry, password) = Registry::with_password();
        let image = registry.push("private", &busybox()).name;
        let TeamCluster { cluster, .. } = &TeamCluster::start(gateway_addresses(), &[]);
        let config = json!({"auths": {registry.address().to_string(): {"auth": basic(USER, &password)}}});
        for path in ["/secrets/shop/registry", "/secrets/bank/registry"] {
            send("ops", cluster.master(), "PUT", path, &config).expect(200);
        }
        let pull = |user: &str, flag: &str| {
            std::fs::write(cluster.path(user), format!("{user} {SECRET}")).unwrap();
            let credential = format!("--credential={}", cluster.path(user).display());
            cluster.cli(&["image", "pull", "--agents=all", &credential, flag, &image]).wait()
        };
        pull("ben", "--pull_secret=/shop/registry").expect(0);
        for (user, flag, why) in [
            ("ben", "--json", "refuses access to private"),
            ("ben", "--pull_secret=/shop/typo", "/shop/typo"),
            ("ben", "--pull_secret=/bank/registry", "needs the role edit at /bank"),
            ("anna", "--path=/shop", "needs the role edit at /shop"),
        ] {
            let output = pull(user, flag).expect(1);
            assert!(format!("{}{}", output.stdout, output.stderr).contains(why), "{flag}: {output:?}");
        }
    }
}
