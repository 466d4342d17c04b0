//! Services with the network or the volumes of another one, on two agents.

use integration::needs;

use super::{Comparison, images};
use crate::app_commands::assert_contains;

const TUNNEL: &str = "services:
  vpn: {image: IMAGE, command: sleep 1000, restart: always, environment: ['VERSION=${VERSION:-1}']}
  app:
    image: IMAGE
    network_mode: service:vpn
    stop_grace_period: 2s
    volumes: [/anon]
    command: sh -c 'httpd -h /etc; end() { echo stopped with $$(ip route | wc -l) routes; exit; }; trap end TERM; sleep 1000 & wait'
  peer: {image: IMAGE, command: sleep 1000}
";
const DATA: &str = "services:
  data: {image: IMAGE-data, entrypoint: 'true', volumes: [/anon]}
  app: {image: IMAGE, command: sleep 1000, volumes_from: [data], scale: 2}
  init: {image: IMAGE-data, entrypoint: touch /state/made}
  reader:
    image: IMAGE
    command: sleep 1000
    volumes_from: [init]
    depends_on: {init: {condition: service_completed_successfully}}
  backup: {image: IMAGE, volumes_from: ['app:ro'], profiles: [tools]}
";
const NAMESPACE: &str = "readlink /proc/self/ns/net";

#[test]
#[ignore = "needs root"]
fn guest_never_runs_outside_the_network_of_its_owner() {
    needs!();
    let cluster = Comparison::with_project(TUNNEL);
    let run = |line: &str| cluster.in_project(line);
    let wait_for = |line: &str, words: &str| {
        cluster.site.wait_for(&format!("cd shop && {line}"), |output| output.stdout.contains(words));
    };
    let await_guest = || wait_for("tepui compose exec -T peer wget -qO- vpn/hostname </dev/null", "vpn");

    run("tepui team create acme --quota=cpus:4,mem:4GiB && echo COMPOSE_PROJECT_NAME=acme/shop >.env");
    // Without its owner it fails at once, and its volume is never created.
    let alone = run("! tepui compose up -d --no-deps app");
    assert_contains(&alone, &["it uses the network of /acme/shop/vpn, which doesn't run"]);
    run("tepui compose down");

    run("tepui compose up -d");
    await_guest();
    let namespace = cluster.exec("vpn", NAMESPACE);
    assert_eq!(cluster.exec("app", NAMESPACE), namespace);
    let one_off = run(&format!("tepui compose run -T app sh -c 'echo $HOSTNAME $(hostname) $({NAMESPACE})'"));
    assert_contains(&one_off, &[&format!("vpn vpn {namespace}")]);

    // After a crash of its owner, it stops without a route.
    run("tepui compose kill -s USR1 vpn");
    wait_for("tepui compose logs app", "stopped with 0 routes");
    await_guest();

    // In an update, it stops while its owner still runs.
    run("VERSION=2 tepui compose up -d");
    wait_for("tepui compose logs app", "stopped with 2 routes");
    await_guest();
    assert_eq!(cluster.exec("app", NAMESPACE), cluster.exec("vpn", NAMESPACE));
}

#[test]
#[ignore = "needs root"]
fn data_container_lends_its_volumes_after_it_has_exited() {
    needs!();
    let cluster = Comparison::with_project(DATA);
    let run = |line: &str| cluster.in_project(line);
    images::declaring("1").write(&cluster.site.user.path("images/data"));
    let image = format!("{}/busybox-data", cluster.registry);
    run(&format!("skopeo copy -q --dest-tls-verify=false oci:../images/data docker://{image}"));

    run("tepui compose up -d");
    run("tepui compose exec -T --index 2 app sh -c 'echo written >/anon/f'");
    assert_eq!(cluster.exec("app", "cat /state/seed /anon/f"), "seed\nwritten");
    assert_eq!(cluster.exec("reader", "ls /state"), "made\nseed");
    run("tepui compose run -T --entrypoint sh init -c 'test -e /state/seed && ! test -e /state/made'");

    let backup = run("tepui compose run -T backup sh -c 'cat /anon/f; ! touch /state/new'");
    assert_contains(&backup, &["written", "Read-only file system"]);
}

#[test]
#[ignore = "needs root"]
fn a_one_shot_guest_fails_without_its_owner() {
    needs!();
    let cluster = Comparison::with_project(
        "services:
  vpn: {image: IMAGE, command: sleep 1000}
  fetch: {image: IMAGE, command: 'true', network_mode: 'service:vpn'}
  app: {image: IMAGE, command: sleep 1000, depends_on: {fetch: {condition: service_completed_successfully}}}
",
    );

    let output = cluster.in_project("! tepui compose up -d --no-deps fetch");
    assert!(output.contains("it uses the network of /shop/vpn, which doesn't run"), "{output}");
}
