//! Tests of `network_mode: service:NAME` and `volumes_from`.

use api::definition::Definition;
use api::labels::{STOP_FIRST, UPDATE_ORDER_LABEL};
use model::image_pull::ImageInfo;

use super::Options;
use super::tests::{Shop, stack};
use crate::stack::Stack;

fn definition<'a>(stack: &'a Stack, id: &str) -> &'a Definition {
    &stack.objects.iter().find(|object| object.id == id).unwrap().definition
}

fn parameters(stack: &Stack, id: &str) -> Vec<String> {
    let all = definition(stack, id).parameters().iter();
    all.map(|parameter| format!("{}={}", parameter.key.as_str(), parameter.value.as_str())).collect()
}

fn mounts(stack: &Stack, id: &str) -> Vec<String> {
    let volumes = definition(stack, id).volumes().iter().filter(|volume| !volume.secret.is_set());
    let mut mounts: Vec<String> = volumes
        .map(|volume| {
            let source = volume.external_name().unwrap_or(volume.host_path.as_str());
            format!("{} {source} {}", volume.container_path.as_str(), volume.mode.as_str())
        })
        .collect();
    mounts.sort();
    mounts
}

fn sets(stack: &Stack) -> Vec<Vec<&str>> {
    let ids = |members: &[usize]| members.iter().map(|index| stack.objects[*index].id.as_str()).collect();
    stack.placement_sets.iter().map(|set| ids(&set.members)).collect()
}

fn error(services: &str) -> String {
    let yaml = format!("services: {{{services}}}");
    Shop::with(&[]).translate(&yaml, &Options::default()).unwrap_err().0.remove(0).message
}

/// Translates a file in which the image of each of these services declares `VOLUME /state`.
fn with_state(yaml: &str, services: &[&str]) -> Stack {
    let image = ImageInfo { volumes: vec!["/state".to_owned()], ..ImageInfo::default() };
    let images = services.iter().map(|name| ((*name).to_owned(), image.clone())).collect();
    Shop::with(&[("key", "secret")]).translate(yaml, &Options { images, ..Options::default() }).unwrap()
}

#[test]
fn guests_have_only_the_network_at_the_end_of_their_chain() {
    let stack = stack(
        "services:
  app: {image: x, network_mode: 'container:tunnel', dns_search: a.b, depends_on: {vpn: {condition: service_healthy}}}
  far: {image: x, network_mode: 'service:app', depends_on: {init: {condition: service_completed_successfully}}}
  init: {image: x, network_mode: 'service:vpn'}
  other: {image: x}
  vpn: {image: x, container_name: tunnel, healthcheck: {test: ready}, deploy: {update_config: {order: start-first}}}",
    );

    for id in ["/shop/app", "/shop/far"] {
        assert_eq!(parameters(&stack, id), ["network=none", "network-of=/shop/vpn:healthy"]);
    }
    assert_eq!(parameters(&stack, "shop-init")[..2], ["network=none", "network-of=/shop/vpn"]);
    assert_eq!(sets(&stack), [["/shop/app", "/shop/far", "shop-init", "/shop/vpn"]]);
    for id in ["/shop/app", "/shop/vpn"] {
        assert_eq!(definition(&stack, id).label(UPDATE_ORDER_LABEL), Some(STOP_FIRST));
    }
}

#[test]
fn guest_of_a_global_owner_takes_its_constraints() {
    let stack = stack(
        "services:
  app: {image: x, network_mode: 'service:vpn'}
  vpn: {image: x, deploy: {mode: global, placement: {constraints: [node.labels.zone == a]}}}",
    );
    assert_eq!(definition(&stack, "/shop/app").constraints(), [["zone", "IS", "a"]]);
    assert!(stack.placement_sets.is_empty());
}

#[test]
fn what_cannot_be_shared_is_refused() {
    let guest = "vpn: {image: x}, app: {image: x, network_mode: 'service:vpn'";
    for (services, words) in [
        (format!("{guest}, ports: ['80:80']}}"), "network of vpn, so set ports there"),
        (format!("{guest}, dns: 1.1.1.1}}"), "so set dns there"),
        (format!("{guest}, labels: {{traefik.http.routers.a.rule: 'Host(`a`)'}}}}"), "routing labels"),
        (format!("{guest}, deploy: {{mode: global}}}}"), "give both mode: global"),
        (
            format!("{guest}, depends_on: {{vpn: {{condition: service_completed_successfully}}}}}}"),
            "to its end",
        ),
        (format!("{guest}, volumes_from: ['vpn:or']}}"), "use ro or rw"),
        (
            "a: {image: x, volumes: [/data], deploy: {mode: global}}, b: {image: x, volumes_from: [a]}"
                .to_owned(),
            "on every agent",
        ),
    ] {
        let error = error(&services);
        assert!(error.contains(words), "{services}: {error}");
    }
}

#[test]
fn heirs_get_the_mounts_that_docker_gives_them() {
    let stack = with_state(
        "services:
  app: {image: app, volumes_from: ['data:rw', other], volumes: ['second:/over']}
  backup: {image: x, volumes_from: ['container:main:ro'], scale: 2}
  data:
    image: data
    tmpfs: [/tmp]
    secrets: [key]
    volumes: [/anon, /lost, 'first:/ro:ro', 'first:/over', '/srv:/host']
  other: {image: x, volumes: ['second:/lost']}
  reader: {image: x, container_name: main, volumes_from: [app]}
volumes: {first: , second: }
secrets: {key: {file: key}}",
        &["app", "data"],
    );

    let expected = [
        "/anon shop/anon.data_anon.1 RW",
        "/host /srv RW",
        "/lost shop/second RW",
        "/over shop/second RW",
        "/ro shop/first RO",
        "/state shop/anon.data_state.1 RW",
    ];
    assert_eq!(mounts(&stack, "/shop/app"), expected);
    assert_eq!(mounts(&stack, "/shop/backup"), expected.map(|mount| mount.replace(" RW", " RO")));
    assert!(definition(&stack, "/shop/backup").secret_files().contains_key("/run/secrets/key"));
    assert_eq!(Vec::from_iter(stack.volumes.keys()), ["/shop/first", "/shop/second"]);
}

#[test]
fn lender_stays_as_it_is_and_shares_its_agent() {
    let alone = with_state("services: {db: {image: db}}", &["db"]);
    let shared = with_state("services: {db: {image: db}, backup: {image: x, volumes_from: [db]}}", &["db"]);

    assert_eq!(definition(&shared, "/shop/db"), definition(&alone, "/shop/db"));
    assert_eq!(sets(&shared), [["/shop/backup", "/shop/db"]]);
}

#[test]
fn one_shot_lender_keeps_its_volumes_for_its_heirs() {
    let stack = with_state(
        "services:
  app: {image: app, volumes_from: ['data:ro'], depends_on: {data: {condition: service_completed_successfully}}}
  data: {image: data, volumes: [/anon]}",
        &["data"],
    );

    let expected = ["/anon shop/anon.data_anon.1 RW", "/state shop/anon.data_state.1 RW"];
    assert_eq!(mounts(&stack, "shop-data"), expected);
    assert_eq!(mounts(&stack, "/shop/app"), expected.map(|mount| mount.replace(" RW", " RO")));
}

#[test]
fn config_shows_no_inherited_mounts() {
    let shop = Shop::with(&[(
        "compose.yaml",
        "{name: shop, services: {a: {image: x, volumes: ['/srv:/srv']}, b: {image: x, volumes_from: [a]}}}",
    )]);
    let options = crate::Options { directory: shop.0.path().to_owned(), ..crate::Options::default() };
    let file = crate::load(&options).unwrap().to_json();

    assert!(file["services"]["a"].get("volumes").is_some());
    assert_eq!(file["services"]["b"].get("volumes"), None);
}
