//! Tests of which settings without effect are hazards.

use super::Options;
use super::tests::{Shop, web};

/// The subjects of a file's hazards, each of which must be one of its warnings or notes.
fn hazards(yaml: &str) -> String {
    let stack = Shop::with(&[]).translate(yaml, &Options::default()).unwrap();
    for problem in stack.hazards.keys() {
        assert!(stack.warnings.contains(problem) || stack.notes.contains(problem), "{problem}");
    }
    Vec::from_iter(stack.hazards.into_values().map(|hazard| hazard.subject)).join(" ")
}

#[test]
fn only_harmful_settings_of_a_service_are_hazards() {
    let shared = "volumes: ['/mnt:/mnt:rshared']";
    let slot = "environment: {ID: '{{.Task.Slot}}'}";
    for (keys, expected) in [
        ("logging: {driver: syslog}, cpu_shares: 2, memswap_limit: 1g, userns_mode: host", ""),
        ("security_opt: ['seccomp=strict.json']", "seccomp"),
        ("security_opt: ['apparmor:web']", "apparmor"),
        ("security_opt: ['seccomp=builtin', 'apparmor=docker-default', 'systempaths=unconfined']", ""),
        (slot, ""),
        (&format!("{slot}, deploy: {{update_config: {{parallelism: 1}}}}"), "templates"),
        ("deploy: {placement: {constraints: [node.label.region == eu]}}", "constraints"),
        ("deploy: {placement: {constraints: [node.role == manager, node.platform.os == linux]}}", ""),
        (shared, ""),
        (&format!("{shared}, cap_add: [sys_admin]"), "propagation"),
        ("volumes: ['/:/host:ro,rshared'], privileged: true", ""),
        ("volumes: [{type: bind, source: /mnt, target: /mnt, bind: {recursive: disabled}}]", "recursive"),
        ("x-tepui-shedule: '@daily'", "x-tepui-shedule"),
    ] {
        assert_eq!(hazards(&web(keys)), expected, "{keys}");
    }
}

#[test]
fn only_harmful_settings_of_a_network_are_hazards() {
    for (keys, expected) in [
        ("driver: macvlan", "driver"),
        ("driver: host, enable_ipv6: true", ""),
        ("driver_opts: {encrypted: ''}", "driver_opts"),
        ("driver_opts: {com.docker.network.bridge.enable_icc: false}", "driver_opts"),
        ("driver_opts: {com.docker.network.bridge.enable_ip_masquerade: 'false'}", "driver_opts"),
        (
            "driver_opts: {com.docker.network.bridge.enable_icc: 'true', com.docker.network.driver.mtu: 1400}",
            "",
        ),
    ] {
        assert_eq!(
            hazards(&format!("{}networks: {{default: {{{keys}}}}}", web("init: true"))),
            expected,
            "{keys}"
        );
    }
}

#[test]
fn a_volume_without_its_backups_or_its_protection_is_a_hazard() {
    for (mount, keys, expected) in [
        ("data:/x", "x-tepui-backup: {every: 24h}", ""),
        ("data:/x", "x-tepui-backups: {every: 24h}", "x-tepui-backups"),
        ("data:/x", "x-tepui-backup: {every: 24h}, driver_opts: {o: bind, device: /srv/x}", "x-tepui-backup"),
        ("data:/x", "driver_opts: {o: 'bind,ro', device: /srv/x}", "ro"),
        ("data:/x:ro", "driver_opts: {o: 'bind,ro', device: /srv/x}", ""),
    ] {
        let yaml = format!(
            "x-tepui-common: {{}}\nservices: {{web: {{image: app, volumes: ['{mount}']}}}}\nvolumes: {{data: {{{keys}}}}}"
        );
        assert_eq!(hazards(&yaml), expected, "{mount} {keys}");
    }
}

#[test]
fn a_template_in_place_of_a_file_is_a_hazard() {
    let config = "configs: {app: {content: a, template_driver: golang}}";
    assert_eq!(hazards(&(web("configs: [app]") + config)), "template_driver");
    assert_eq!(hazards(&(web("init: true") + config)), "");
}
