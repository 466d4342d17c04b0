//! Tests of the rules by which a project behaves as on one host.

use super::Options;
use super::tests::{Shop, stack, web};

#[test]
fn only_single_instances_that_leave_the_choice_to_us_get_the_home_agent() {
    for (keys, expected) in [
        ("network_mode: host", true),
        ("volumes: ['/srv:/srv:ro']", true),
        ("ports: ['127.0.0.1:80:80']", true),
        ("extra_hosts: ['host.docker.internal:host-gateway']", true),
        ("ports: ['80:80'], volumes: ['/etc/localtime:/etc/localtime:ro']", false),
        ("network_mode: host, scale: 2", false),
        ("network_mode: host, deploy: {mode: global}", false),
        ("network_mode: host, deploy: {placement: {constraints: [node.labels.a == b]}}", false),
    ] {
        let stack = stack(&web(keys));
        assert_eq!(
            [stack.host_users.len(), stack.placement_sets.len()],
            [usize::from(expected); 2],
            "{keys}"
        );
    }
}

#[test]
fn writable_file_ties_only_the_services_that_share_a_database() {
    let shop = Shop::with(&[("app.conf", "1"), ("app.db", "1")]);
    let translate = |file: &str| {
        let service = format!("{{image: x, volumes: ['./{file}:/file'], scale: 2}}");
        shop.translate(&format!("services: {{a: {service}, b: {service}}}"), &Options::default()).unwrap()
    };
    let config = translate("app.conf");
    assert_eq!((config.placement_sets.len(), config.warnings.len()), (0, 0));
    let definition = &config.objects[0].definition;
    assert_eq!(definition.provisional_volumes(), ["/shop/bind.app.conf"]);
    assert_eq!(definition.label(api::labels::UPDATE_ORDER_LABEL), None, "its updates still start first");
    assert_eq!(translate("app.db").placement_sets[0].members, [0, 1]);
}

#[test]
fn subnet_is_a_network_whose_range_avoids_the_static_addresses() {
    let yaml = |address: &str, driver: &str| {
        let ipam = "{config: [{subnet: 'fd00::/64'}, {subnet: 172.28.0.1/24}]}";
        web(&format!("networks: {{My_Net: {{ipv4_address: {address}}}}}"))
            + &format!("networks: {{My_Net: {{driver: {driver}, ipam: {ipam}}}}}")
    };
    let fixed = stack(&yaml("172.28.0.250", "bridge"));
    let networks = fixed.objects[0].definition.app().unwrap().networks.clone();
    assert_eq!(networks.names(), ["shop_my-net", "shop"]);
    assert_eq!(networks.items()[0].labels.get().unwrap()["ipAddress"], "172.28.0.250");
    assert_eq!(fixed.objects[2].definition.network().unwrap().range.as_str(), "172.28.0.1-172.28.0.249");
    assert_eq!(fixed.warnings, []);

    let outside = Shop::with(&[]).translate(&yaml("172.29.0.2", "bridge"), &Options::default());
    assert!(outside.unwrap_err().to_string().contains("outside the subnet"));
    let ignored = stack(&yaml("172.28.0.250", "macvlan"));
    assert_eq!((ignored.objects.len(), ignored.warnings.len()), (2, 2));
}

#[test]
fn missing_source_never_replaces_a_deployed_file() {
    let full = Shop::with(&[("key", "1"), ("certs/a", "2"), ("data/a", "3")]);
    for (mount, is_refused) in
        [("./key:/x", true), ("./key:/x:ro", true), ("./certs:/x:ro", true), ("./data:/x", false)]
    {
        let yaml = web(&format!("volumes: ['{mount}']"));
        let mut first = full.translate(&yaml, &Options::default()).unwrap();
        first.name_secret(0, "aa");
        let deployed = [("web".to_owned(), first.objects.remove(0).definition)].into();
        let clone = Shop::with(&[]);
        assert_eq!(
            clone.translate(&yaml, &Options { deployed, ..Options::default() }).is_err(),
            is_refused,
            "{mount}"
        );
        assert!(clone.translate(&yaml, &Options::default()).is_ok(), "{mount}");
    }
}
