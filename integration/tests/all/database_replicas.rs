//! A database doesn't get a second replica on its volume, against a cluster of `tepui dev`.

use std::fs;

use integration::images::busybox;
use integration::{OrFail, Registry, needs};
use serde_json::json;

use crate::app_commands::{Dev, assert_contains};

#[test]
#[ignore = "needs root"]
fn a_database_is_not_scaled_on_its_volume_but_a_site_is() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let service = |name: &str, port: &str| {
        let image =
            busybox().config("Volumes", json!({"/data": {}})).config("ExposedPorts", json!({port: {}}));
        let image = registry.push(name, &image).name;
        json!({"image": image, "command": "sleep 999", "volumes": [format!("{name}:/data")]})
    };
    let project = json!({
        "name": "shop",
        "services": {"db": service("db", "5432/tcp"), "web": service("web", "80/tcp")},
        "volumes": {"db": {}, "web": {}},
    });

    let dev = Dev::start_with(&[]);
    fs::write(dev.env.dir().join("compose.yaml"), project.to_string()).or_fail("compose.yaml");
    let master = format!("--master={}", dev.master);
    let compose = |line: &str| {
        let words = Vec::from_iter(["compose"].into_iter().chain(line.split(' ')).chain([master.as_str()]));
        dev.start_stack_command(&words).wait()
    };
    compose("up -d").expect(0);

    for line in ["scale db=2", "up -d --scale=db=2"] {
        assert_contains(
            &compose(line).expect(1).stderr,
            &["corrupts a database", "--accept=overlap:/shop/db"],
        );
    }
    assert_eq!(compose("ps -q db").expect(0).stdout.lines().count(), 1);

    compose("scale web=2").expect(0);
    assert_eq!(compose("ps -q web").expect(0).stdout.lines().count(), 2);
}
