//! Requests that wait at the ingress have no result yet, which must not make a broken release look quiet.

use std::fs;

use integration::OrFail;
use integration::images::busybox;

use super::site::{Site, Size, start_first_server};
use super::traffic::{Https, Traffic};
use crate::app_commands::assert_contains;

/// Without the health check, a deploy would wait five minutes for the port.
const SHOP: &str = r"services:
  web:
    image: 'IMAGE'
    mem_limit: 32m
    stop_signal: SIGKILL
    command: sh -c 'echo hello >/index.html; exec busybox httpd -f -h / -p ${LISTEN:-80}'
    expose: [80]
    healthcheck: {test: 'true', interval: 1s}
    deploy: {update_config: {monitor: 1s}}
    labels:
      traefik.http.routers.web.rule: Host(`NAME.example`)
      traefik.http.services.web.loadbalancer.server.scheme: ${SCHEME:-http}
";

#[test]
#[ignore = "needs root"]
fn a_release_that_the_ingress_cannot_reach_is_rolled_back_while_its_requests_wait() {
    let site = Site::new();
    let mut server = site.host(1);
    let image = server.path("busybox");
    busybox().write(&image);
    let start = format!("tepui server --agent --ingress_wait=10mins --local_image_dirs={}", image.display());
    let user = &site.user;
    user.run(&start_first_server(&mut server, &start).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });

    let visit = |name: &str| {
        let text = SHOP.replace("IMAGE", &format!("oci:{}", image.display())).replace("NAME", name);
        fs::write(user.path(&format!("{name}.yaml")), text).or_fail(name);
        user.run(&format!("tepui apply -f {name}.yaml -p {name}"));
        Traffic::start(Https::ingress(user, &format!("{name}.example"), server.network.ip), "hello")
    };
    let visitors = [visit("deaf"), visit("plain")];
    for name in ["deaf", "plain"] {
        let query = format!("tepui app explain --json /{name}/web | jq -e '.traffic.hour.requests >= 10'");
        site.wait_for(&query, |output| output.code == 0);
    }

    // The second port is open, so only the requests show that the ingress can't use it.
    let dead_port = user.spawn("LISTEN=81 tepui apply -f deaf.yaml -p deaf --rollback");
    let wrong_scheme = user.spawn("SCHEME=https tepui apply -f plain.yaml -p plain --rollback");

    assert_contains(&wrong_scheme.wait().expect(1).stderr, &["still wait", "rolled back to release 1"]);
    assert_contains(&dead_port.wait().expect(1).stderr, &["/deaf/web", "rolled back to release 1"]);
    drop(visitors);
    site.wait_for("tepui app explain /deaf/web", |output| output.stdout.contains("waited for an instance"));
    assert_contains(&site.api(&server, "/ui/app/deaf/web").send().text, &["waited for an instance"]);
    assert_contains(
        &site.api(&server, "/metrics").send().text,
        &[r#"mesos_gateway_ingress_waited_requests_total{app="/deaf/web"}"#],
    );
}
