//! Named networks beside other firewalls of the hosts: either they work, or the agent's log has the command that helps. And
//! a host with named networks is no router between its own ones.

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use integration::client::{get_index, post};
use integration::task::{shell, task};
use integration::{Cluster, Host, Marathon, Nodes, Options, OrFail, eventually, needs};
use serde_json::json;

use super::{SERVER, create_network, image, instances};
use crate::container_networks::with_port;

/// Rules as Docker, ufw and firewalld create them, as far as packets of containers and agents meet them.
const FIREWALLS: [(&str, &str); 3] = [
    (
        "Docker",
        "add table ip filter
        add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }
        add chain ip filter DOCKER-USER
        add rule ip filter FORWARD jump DOCKER-USER",
    ),
    (
        "ufw",
        "add table ip filter
        add chain ip filter INPUT { type filter hook input priority 0; policy drop; }
        add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }
        add chain ip filter ufw-user-input
        add rule ip filter INPUT iifname lo accept
        add rule ip filter INPUT ct state established,related accept
        add rule ip filter INPUT jump ufw-user-input",
    ),
    (
        "firewalld",
        "add table inet firewalld
        add chain inet firewalld filter_INPUT { type filter hook input priority 10; }
        add chain inet firewalld filter_FORWARD { type filter hook forward priority 10; }
        add rule inet firewalld filter_INPUT ct state established,related accept
        add rule inet firewalld filter_INPUT iifname lo accept
        add rule inet firewalld filter_INPUT reject with icmpx type admin-prohibited
        add rule inet firewalld filter_FORWARD ct state established,related accept
        add rule inet firewalld filter_FORWARD ct status dnat accept
        add rule inet firewalld filter_FORWARD reject with icmpx type admin-prohibited",
    ),
];

/// The programs of these firewalls, which change their rules. They know only what agents advise.
const PROGRAMS: [(&str, &str); 2] = [
    (
        "ufw",
        r#"[ "$1" = allow ] && exec nft add rule ip filter ufw-user-input "${2#*/}" dport "${2%/*}" accept"#,
    ),
    (
        "firewall-cmd",
        r#"for option; do
            value=${option#*=}
            case $option in
            --add-port=*) nft insert rule inet firewalld filter_INPUT "${value#*/}" dport "${value%/*}" accept ;;
            --add-interface=*+)
                nft insert rule inet firewalld filter_INPUT iifname "\"${value%+}*\"" accept
                nft insert rule inet firewalld filter_FORWARD iifname "\"${value%+}*\"" accept ;;
            esac
        done"#,
    ),
];

/// Runs the commands that the agent's log has for the operator of its host.
fn follow_advice(agent: &mut Cluster, host: &Host, programs: &Path) {
    let log = agent.agent_process().log();
    let advice = log.lines().filter(|line| line.contains("firewall"));
    for (_, commands) in advice.filter_map(|line| line.rsplit_once("run: ")) {
        let mut command = host.command("sh");
        let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", programs.display());
        // Commands for a firewall that was replaced fail.
        let _ = command.args(["-c", commands]).env("PATH", path).output().or_fail("starting a shell");
    }
}

#[test]
#[ignore = "needs root"]
fn networks_work_with_host_firewalls_or_the_agent_suggests_a_fix() {
    needs!("ip", "nft", "nsenter", "unshare");
    let mut nodes = Nodes::start(2, 0, Options::default());
    create_network(&nodes.master, "blue", &["--subnet=10.0.0.0/24"]);
    let programs = nodes.master.path("programs");
    fs::create_dir(&programs).or_fail(programs.display());
    for (name, script) in PROGRAMS {
        let file = programs.join(name);
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).or_fail(name);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).or_fail(name);
    }
    let (image, marathon) = (image(&nodes.master), Marathon::start(&nodes.master, &[]));
    let app = json!({
        "id": "web", "cmd": SERVER, "cpus": 0.1, "mem": 32, "instances": 2,
        "container": {
            "type": "MESOS", "docker": {"image": image}, "portMappings": [{"containerPort": 80, "hostPort": 0}],
        },
        "networks": [{"mode": "container", "name": "blue"}],
        "constraints": [["hostname", "UNIQUE"]],
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let web = instances(&marathon, "web", 2);
    web[0].wait_for(&web[1]);

    let (outside, outside_server) = (nodes.network.host(0), nodes.master.master());
    let hosts = [nodes.host(0), nodes.host(1)];
    let ways: [(&Host, SocketAddr); 6] = [
        (&web[0].container, web[1].server(0)),
        (&web[1].container, web[0].server(0)),
        (&web[0].container, outside_server),
        (&web[1].container, outside_server),
        (&outside, web[0].published()),
        (&outside, web[1].published()),
    ];
    let is_open = |(from, to): &(&Host, SocketAddr)| {
        from.run(|| TcpStream::connect_timeout(to, Duration::from_millis(300)).is_ok())
    };
    for (name, rules) in FIREWALLS {
        hosts.iter().for_each(|host| _ = host.shell(&format!("nft '\nflush ruleset\n{rules}'")));
        eventually(format!("all ways are open beside {name}"), || {
            if ways.iter().all(is_open) {
                return Some(());
            }
            let agents = nodes.agents.iter_mut().zip(&hosts);
            agents.for_each(|(agent, host)| follow_advice(agent, host, &programs));
            None
        });
    }
}

#[test]
#[ignore = "needs root"]
fn overlay_host_does_not_route_foreign_traffic() {
    needs!("ip", "nft", "nsenter", "unshare");
    let nodes = Nodes::start(1, 2, Options::default());
    create_network(&nodes.master, "blue", &["--subnet=10.0.0.0/24"]);
    // The outside host has a second address, which the client reaches only through the agent's host.
    let [host, outside, client] = [1, 2, 3].map(|number| nodes.network.host(number));
    let far = SocketAddr::from(([10, 214, 0, 2], 80));
    outside.shell("ip address add 10.214.0.2/32 dev lo");
    host.shell(&format!("ip route add 10.214.0.2 via {}; sysctl -qw net.ipv4.ip_forward=1", outside.ip));
    client.shell(&format!(
        "ip route add 10.214.0.2 via {}; sysctl -qw net.ipv4.conf.all.accept_redirects=0 \
         net.ipv4.conf.eth0.accept_redirects=0",
        host.ip
    ));
    let _server = outside.run(|| TcpListener::bind(far).or_fail("listening"));
    let is_reached = || client.run(|| TcpStream::connect_timeout(&far, Duration::from_secs(1)).is_ok());
    eventually("the host forwards while the operator wants it", || is_reached().then_some(()));
    host.shell("sysctl -qw net.ipv4.ip_forward=0");
    assert!(!is_reached());

    let mut scheduler = nodes.master.scheduler();
    scheduler.start(|offer| {
        let mut web = task("web", offer, shell("echo web >index.html; exec busybox httpd -f -p 80"));
        let ports = json!([{"host_port": 31_000, "container_port": 80, "protocol": "tcp"}]);
        web["container"] =
            json!({"type": "MESOS", "network_infos": [{"name": "blue", "port_mappings": ports}]});
        with_port(web, 31_000)
    });
    let response = eventually("the server answers", || client.run(|| get_index(host.socket(31_000))));
    assert_eq!(response, "web");
    assert!(!is_reached());
}
