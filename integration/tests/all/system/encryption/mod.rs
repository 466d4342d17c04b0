//! Encryption between hosts, on `wireguard-go`. The virtual machine has the kernel's WireGuard.

mod lab;

use std::net::UdpSocket;

use integration::{FreshHost, OrFail, eventually};

use self::lab::{Capture, KINDS, Lab, agent_line};
use super::whole_system::kill_service;
use crate::app_commands::assert_contains;
use crate::server::site::{Size, start_first_server};

const NO_KINDS: [&str; 0] = [];
/// Prints what is left of the tunnels on a host.
const LEFTOVERS: &str = "ip rule | grep ^215; ip route show table all | grep 'table 21[56]'; nft list tables | grep encryption; \
                         wg show all peers; grep -v '^[012]$' /proc/sys/net/ipv4/conf/*/rp_filter; true";
const BLOCK_TUNNEL: &str =
    "nft 'table inet wall { chain input { type filter hook input priority 0; udp dport 51871 drop; }; }'";

#[track_caller]
fn wait_until_clean(host: &FreshHost) {
    eventually("the tunnels are gone", || host.run(LEFTOVERS).is_empty().then_some(()));
}

/// Whether the backend's VXLAN socket gets a packet that another machine sends from the frontend's address.
fn accepts_forged_vxlan(lab: &Lab) -> bool {
    // The chain follows all others, and the second packet shows that the first has been handled.
    lab.backend.run(
        "nft 'table ip seen { chain input { type filter hook input priority 500; \
         udp sport 999 udp dport 4789 counter; udp dport 999 counter; }; }'",
    );
    let target = lab.backend.network.ip;
    let forger = lab.site.network.host(0);
    // IP_TRANSPARENT, option 19, allows a foreign source address.
    lab.site.user.run(&format!(
        "python3 -c \"import socket; s = socket.socket(type=socket.SOCK_DGRAM); s.setsockopt(0, 19, 1); \
         s.bind(('{}', 999)); s.sendto(bytes([8] + [0] * 70), ('{target}', 4789))\"",
        lab.frontend.network.ip
    ));
    UdpSocket::bind(forger.socket(0))
        .and_then(|socket| socket.send_to(&[0], (target, 999)))
        .or_fail("a packet");
    let counters = eventually("the last packet has arrived", || {
        Some(lab.backend.run("nft list table ip seen"))
            .filter(|text| text.contains("dport 999 counter packets 1"))
    });
    lab.backend.run("nft delete table ip seen");
    counters.contains("4789 counter packets 1")
}

/// Drops the large VXLAN packets to the backend in a place that no host check reads, as a provider would.
fn expect_report_of_lost_large_packets(lab: &Lab) {
    lab.backend.run(
        "nft 'table ip provider { chain wire { type filter hook prerouting priority -500; \
         udp dport 4789 ip length > 1000 drop; }; }'",
    );
    let status = lab.site.wait_for("tepui status", |output| output.stdout.contains("overlay h2"));
    assert_contains(&status.stdout, &["to h3", "full-size", "MTU"]);
    let explained = lab.site.wait_for("tepui network explain lab/client", |output| output.code == 1);
    assert_contains(&explained.stdout, &["overlay", "full-size"]);

    lab.backend.run("nft delete table ip provider");
    lab.site.wait_until_healthy(Size { servers: 1, agents: 2 });
}

#[test]
#[ignore = "needs root"]
fn the_switch_hides_all_traffic_and_disturbs_none() {
    let lab = Lab::start();
    let user = &lab.site.user;
    assert_eq!(lab.readable_kinds(), KINDS);
    assert!(accepts_forged_vxlan(&lab));
    let tasks = lab.tasks();

    // Each connection echoes full packets until it is told to end. A VIP has several, since it may pick the same backend again.
    let published = format!("{}:8007", lab.frontend.network.ip);
    let connections = user.spawn(&Lab::in_client(&format!(
        "for to in {}:7 web:7 {published} 11.0.9.1:7 11.0.9.1:7 11.0.9.1:7 11.0.9.1:7; do \
         {{ echo open; until [ -e /tmp/end ]; do seq 1000; sleep 0.3; done; echo intact; }} \
         | nc ${{to%:*}} ${{to#*:}} | while read line; do case $line in [oi]*) echo $line $to;; esac; done & done; wait",
        lab.instance
    )));
    eventually("all connections are open", || {
        (connections.stdout().matches("open").count() == 7).then_some(())
    });
    let requests =
        user.spawn(&format!("until [ -e end ]; do {} || exit 1; echo done; done", lab.requests("")));

    assert_eq!(user.run("tepui network encryption on"), "encryption is on between 3 hosts");
    assert_eq!(lab.readable_kinds(), NO_KINDS);
    assert!(!accepts_forged_vxlan(&lab));
    for host in [&lab.server, &lab.backend, &lab.frontend] {
        host.run("ip neighbour flush dev eth0");
    }
    for target in ["web", "11.0.9.1"] {
        assert_eq!(
            user.run(&Lab::in_client(&format!("wget -qO- http://{target}/large | wc -c"))),
            "100000000"
        );
    }
    lab.backend.run("nft list table ip tepui-encryption >rules && nft --check -f rules");
    lab.site.wait_until_healthy(Size { servers: 1, agents: 2 });

    assert_eq!(user.run("tepui network encryption off 2>&1"), "encryption is off");
    [&lab.server, &lab.backend, &lab.frontend].into_iter().for_each(wait_until_clean);
    assert_eq!(lab.readable_kinds(), KINDS);
    user.run(&format!("touch end; {}", Lab::in_client("touch /tmp/end")));
    assert_contains(&requests.wait().expect(0).stdout, &["done"]);
    let echoed = connections.wait().stdout;
    assert_eq!(echoed.matches("intact").count(), 7, "{echoed}");
    assert_eq!(lab.tasks(), tasks);

    expect_report_of_lost_large_packets(&lab);
}

/// Joins an agent whose packets a router masquerades. It gets no task before its tunnels work.
fn join_behind_nat(lab: &Lab) -> [FreshHost; 2] {
    let router = lab.site.host(4);
    let mut agent = lab.site.host(5);
    router.network.connect(&agent.network, [[192, 168, 7, 1].into(), [192, 168, 7, 2].into()]);
    router.run(
        "echo 1 >/proc/sys/net/ipv4/ip_forward; nft 'table ip edge { chain source { type nat hook postrouting priority 100; \
         oifname eth0 masquerade; }; chain input { type filter hook input priority 0; policy drop; }; }'",
    );
    agent.run(&format!("ip link delete eth0; ip route add default via 192.168.7.1; {BLOCK_TUNNEL}"));
    agent.start_wireguard();
    agent.start(&agent_line(&lab.site, &lab.site.join_command("agent")));
    lab.site.user.run(
        "tepui app create --id=/home --cpus=0.1 --mem=32 --constraint=hostname:IS:h5 --expose=home.example --no-wait \
         --command='echo h5 >index.html; exec busybox httpd -f -p $PORT'",
    );
    [router, agent]
}

#[test]
#[ignore = "needs root"]
fn encryption_survives_faults_and_a_restore_and_locks_nobody_out() {
    let mut lab = Lab::start();
    lab.site.back_up();
    // A program of this name stands in for an SSH server on another port.
    lab.backend.start("ln -s /usr/bin/python3 sshd; exec ./sshd -m http.server 2222");
    eventually("it listens", || (lab.backend.try_run("curl -fs localhost:2222").code == 0).then_some(()));
    let user = &lab.site.user;

    lab.frontend.run("mount --bind /bin/false $(command -v wg)");
    assert_contains(
        &user.try_run("tepui network encryption on").expect(1).stderr,
        &["stays off", "h3", "`wg`"],
    );
    wait_until_clean(&lab.backend);
    lab.frontend.run("umount $(command -v wg)");
    lab.frontend.run("ip rule add priority 100 lookup main");
    assert_contains(
        &user.try_run("tepui network encryption on").expect(1).stderr,
        &["stays off", "h3", "routing rule with priority 100"],
    );
    lab.frontend.run("ip rule add priority 3000 lookup main; ip rule delete priority 100");
    // The wire drops larger frames without ICMP.
    lab.frontend.run("ip link set eth0 mtu 1400");
    user.run("tepui network encryption on");
    user.run(&format!(
        "timeout 50 {}",
        Lab::in_client("test $(wget -qO- http://web/large | head -c 500000 | wc -c) = 500000")
    ));

    let [_router, home] = join_behind_nat(&lab);
    lab.backend.run(BLOCK_TUNNEL);
    let capture = Capture::start(&lab.site, &lab.backend);
    let leak = format!("bash -c 'echo marker >/dev/udp/{}/9'", lab.backend.network.ip);
    // Either mechanism holds alone.
    lab.server.try_run(&format!(
        "ip rule delete pref 2152; ip rule delete pref 2153; ip rule delete pref 2153; {leak}"
    ));
    lab.frontend.try_run(&format!("nft delete table ip tepui-encryption; ip link set wg-tepui down; {leak}"));
    let status =
        lab.site.wait_for("tepui status", |output| output.code == 1 && output.stdout.contains("to h2"));
    assert_contains(&status.stdout, &["udp dport 51871 accept", "tunnels to the other hosts don't work yet"]);
    assert!(!capture.finish().contains("marker"));
    assert!(!status.stdout.contains("dport 53"), "{}", status.stdout);
    assert!(!lab.tasks().contains("home"));
    lab.server.run(&format!("curl -fsSm 20 {}:2222", lab.backend.network.ip));
    assert_eq!(user.run("tepui exec lab/other echo reachable"), "reachable");
    lab.backend.run("nft delete table inet wall");
    home.run("nft delete table inet wall");
    let home_page = format!("curl -fsm 5 -H 'Host: home.example' {}", lab.server.network.ip);
    lab.site.wait_for(&home_page, |output| output.stdout == "h5\n");

    assert_contains(&user.run("tepui network encryption --json | jq -c .behind_nat"), &["h5"]);
    assert_contains(&user.run("! tepui network encryption off </dev/null 2>&1"), &["behind NAT", "--yes"]);
    assert_contains(&user.run("tepui network encryption || true"), &["encryption is on"]);

    user.run("tepui agents remove h5 --force");
    wait_until_clean(&home);
    eventually("its key is gone", || {
        (lab.backend.run("wg show all peers").lines().count() == 2).then_some(())
    });

    // The backup is from before the switch, and its new host has no trace of it.
    kill_service(&lab.server);
    lab.server.run("tepui uninstall");
    wait_until_clean(&lab.server);
    lab.server = lab.site.restore();
    lab.server.start_wireguard();
    start_first_server(&mut lab.server, "tepui server");
    let capture = Capture::start(&lab.site, &lab.backend);
    lab.wait_for_traffic();
    assert!(!capture.finish().contains("marker"));
    lab.site
        .wait_for("tepui network encryption", |output| output.stdout == "encryption is on between 3 hosts\n");

    kill_service(&lab.frontend);
    assert_contains(
        &lab.site.user.run("tepui network encryption off 2>&1"),
        &["no answer from h3", "is off"],
    );
    lab.frontend.start(&agent_line(&lab.site, "tepui agent"));
    wait_until_clean(&lab.frontend);
    lab.wait_for_traffic();
}

#[test]
#[ignore = "needs root"]
fn encryption_survives_a_restore_while_a_host_is_down() {
    let mut lab = Lab::start();
    let mut spare = lab.site.host(4);
    spare.start_wireguard();
    spare.start(&agent_line(&lab.site, &lab.site.join_command("agent")));
    lab.site.wait_until_healthy(Size { servers: 1, agents: 3 });
    lab.site.user.run("tepui network encryption on");
    lab.site.back_up();

    spare.reboot();
    kill_service(&lab.server);
    lab.server.run("tepui uninstall");
    wait_until_clean(&lab.server);
    lab.server = lab.site.restore();
    lab.server.start_wireguard();
    start_first_server(&mut lab.server, "tepui server");
    lab.wait_for_traffic();
    assert_eq!(lab.readable_kinds(), NO_KINDS);

    // The new server has never had the spare's key.
    let capture = Capture::start(&lab.site, &spare);
    for host in [&lab.server, &lab.backend] {
        host.try_run(&format!("bash -c 'echo marker >/dev/udp/{}/9'", spare.network.ip));
    }
    assert!(!capture.finish().contains("marker"));
    lab.site.wait_for("tepui status", |output| output.code == 1 && output.stdout.contains("h4"));

    spare.start_wireguard();
    spare.start(&agent_line(&lab.site, "tepui agent"));
    lab.site.wait_until_healthy(Size { servers: 1, agents: 3 });
    lab.site.wait_for("tepui network encryption 2>&1", |output| {
        output.code == 0 && output.stdout == "encryption is on between 4 hosts\n"
    });
}
