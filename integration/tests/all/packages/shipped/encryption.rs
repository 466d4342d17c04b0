//! Encryption between hosts with the kernel's WireGuard. The machine is an agent under systemd, with ufw and the manual's
//! rules. Its server uses `wireguard-go`, and a router between the two captures their packets.

use std::net::{Ipv4Addr, UdpSocket};

use integration::images::busybox;
use integration::machine::{ADDRESSES, Machine, ROUTER_ADDRESS, download};
use integration::{CommandOutput, FreshHost, Network, OrFail, TestCommand, eventually, needs};
use serde_json::json;

use super::stock_host::{add_firewall_rules, assert_state, enable_firewall, kernel_state};
use crate::server::resolver::start_resolver;
use crate::server::site::start_first_server;

/// Inside the subnet that the manual's rules allow.
const SERVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 6);
const SERVER_GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 5);
/// Overlay addresses of the app `guest` on the machine, and of the apps `web0` and `web1` on the server.
const GUEST: &str = "10.1.0.50";
const BACKENDS: [&str; 2] = ["10.1.0.60", "10.1.0.61"];
const VIP: &str = "11.0.9.1";
const FILE_BYTES: usize = 500_000;
/// A connection that the kernel has forgotten survives if the VIP picks the same backend again, so there are several.
const CONNECTIONS: usize = 8;
/// A capture filter for WireGuard and tepui's TLS ports.
const ENCRYPTED: &str = "udp port 51871 or tcp port (4400 or 5050 or 5051 or 5055 or 8000 or 8080)";
/// Makes `wg` return only after the server's next handshake, so that packets arrive before tepui's next step.
const DELAY_WG: &str = r#"cd /usr/bin && cp wg wg.real &&
    printf '%s\n' '#!/bin/sh -e' 'wg.real "$@"' '[ "$1" != syncconf ] || sleep 8' >wg.new &&
    chmod +x wg.new && mv wg.new wg"#;

struct Lab {
    machine: Machine,
    server: FreshHost,
    router: FreshHost,
    _network: Network,
}

#[test]
#[ignore = "needs root, Debian, x86-64"]
fn kernel_tunnels_keep_connections_and_survive_a_reboot() {
    needs!("qemu-system-x86_64", "mmdebstrap", "umoci", "curl", "nft", "wg", "tcpdump");
    let mut lab = Lab::boot();
    enable_firewall(&lab.machine);
    add_firewall_rules(&lab.machine, "docs/networking/encryption.md");
    let before = kernel_state(&lab.machine);
    lab.start_cluster();
    lab.create_apps();

    let capture = lab.start_capture();
    lab.send_traffic();
    let cleartext = lab.finish_capture(&capture);
    for kind in ["overlay-in", "overlay-out", "vip", "ingress"] {
        assert!(cleartext.contains(&format!("marker-{kind}")), "the capture misses {kind}");
    }
    lab.switch_with_open_connections();

    let capture = lab.start_capture();
    lab.send_traffic();
    lab.reboot_without_the_control_plane();
    lab.wait_for_apps();
    lab.send_traffic();
    lab.wait_for("tepui network encryption");
    assert_eq!(lab.finish_capture(&capture), "");

    lab.machine.run("tepui uninstall");
    assert_state(&lab.machine, &before);
    lab.machine.run("tepui uninstall --purge && ! ls -R /var/lib/tepui");
}

impl Lab {
    fn boot() -> Lab {
        download();
        let network = Network::with_hosts(2);
        start_resolver();
        let router = FreshHost::boot(network.host(0), "router");
        let server = FreshHost::boot(network.host(1), "server");
        let machine = Machine::boot(network.host(0), &[]);
        router.network.connect(&server.network, [SERVER_GATEWAY, SERVER_ADDRESS]);
        router.run("echo 1 >/proc/sys/net/ipv4/conf/tap0/proxy_arp");
        // Test hosts give up on a connection sooner than an emulated machine may answer.
        server.run("echo 15 >/proc/sys/net/ipv4/tcp_retries2");
        server.run(&format!("ip link delete eth0 && ip route add default via {SERVER_GATEWAY}"));
        Lab { machine, server, router, _network: network }
    }

    #[track_caller]
    fn try_on_server(&self, line: &str) -> CommandOutput {
        let output = self.machine.wait_for_client(self.server.spawn(line));
        println!("$ {line}\n{}{}", output.stdout, output.stderr);
        output
    }

    #[track_caller]
    fn on_server(&self, line: &str) -> String {
        self.try_on_server(line).expect(0).stdout.trim().to_owned()
    }

    /// Repeats a command on the server until it succeeds. The pause leaves the emulated machine its processor.
    #[track_caller]
    fn wait_for(&self, line: &str) {
        self.on_server(&format!("until {line}; do sleep 2; done"));
    }

    fn start_cluster(&mut self) {
        // The image lacks wireguard-tools, so that the other tests show that a cluster doesn't need it.
        self.router.start("exec busybox httpd -f -h /usr/bin");
        self.machine.run(&format!(
            "curl -fsS --retry 9 --retry-connrefused -o /usr/bin/wg {ROUTER_ADDRESS}/wg && chmod +x /usr/bin/wg"
        ));
        self.server.start_wireguard();
        let printed = start_first_server(
            &mut self.server,
            "tepui server --agent --attributes=host:server --local_image_dirs=$HOME",
        );
        self.on_server(&printed.login);
        self.machine
            .run(&format!("{} --install --attributes=host:vm --local_image_dirs=/image", printed.agent));
    }

    /// Each app serves a file, and echoes on port 7.
    fn create_apps(&self) {
        self.on_server("tepui network create lan --subnet=10.1.0.0/24");
        let app = |id: &str, host: &str, address: &str, image: &str| {
            json!({
                "id": id, "cpus": 0.1, "mem": 64, "resourceLimits": {"cpus": "unlimited"},
                "cmd": format!("truncate -s {FILE_BYTES} large; nc -ll -p 7 -e cat & exec httpd -f"),
                "constraints": [["host", "IS", host]],
                "networks": [{"mode": "container", "name": "lan", "labels": {"ipAddress": address}}],
                "container": {"docker": {"image": format!("oci:{image}")}},
            })
        };
        let mut guest = app("guest", "vm", GUEST, "/image:latest");
        guest["container"]["portMappings"] = json!([{"containerPort": 80}]);
        guest["labels"] = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "guest.example"});
        self.on_server(&format!("printf %s '{guest}' | tepui app create -"));
        let image = self.server.path("image");
        busybox().write(&image);
        let port = |port: u16| json!({"containerPort": port, "labels": {"VIP_0": format!("{VIP}:{port}")}});
        for (number, address) in BACKENDS.into_iter().enumerate() {
            let mut web = app(&format!("web{number}"), "server", address, &image.to_string_lossy());
            web["container"]["portMappings"] = json!([port(80), port(7)]);
            self.on_server(&format!("printf %s '{web}' | tepui app create -"));
        }
        self.wait_for_apps();
    }

    fn wait_for_apps(&self) {
        for download in downloads() {
            self.wait_for(&format!("[ \"$({download})\" = {FILE_BYTES} ]"));
        }
    }

    fn send_traffic(&self) {
        for download in downloads() {
            assert_eq!(self.on_server(&download), FILE_BYTES.to_string(), "{download}");
        }
    }

    /// The connections lead from the machine through the VIP, and carry full packets.
    fn switch_with_open_connections(&self) {
        let connections = self.server.spawn(&format!(
            "tepui exec guest -- sh -c 'for number in $(seq {CONNECTIONS}); do \
             {{ echo open; until [ -e /end ]; do seq 1000; sleep 3; done; seq 1000; echo intact; }} \
             | nc {VIP} 7 | awk \"/open|intact/ {{print; fflush()}}\" & done; wait'"
        ));
        self.machine.wait_until("all connections are open", || {
            connections.stdout().matches("open").count() == CONNECTIONS
        });
        assert_eq!(self.on_server("tepui network encryption on"), "encryption is on between 2 hosts");
        self.machine.run("/bin/ip link show type wireguard | grep wg-tepui");
        self.on_server("tepui exec guest -- sh -c 'touch /end'");
        let output = self.machine.wait_for_client(connections);
        assert_eq!(output.stdout.matches("intact").count(), CONNECTIONS, "{output:?}");
    }

    /// The agent gets no task while the router refuses TCP, so the tunnel must return before any, and from its own disk.
    fn reboot_without_the_control_plane(&mut self) {
        self.router.run(
            "nft 'table ip outage { chain forward { type filter hook forward priority 0; \
             meta l4proto tcp reject with tcp reset; }; }'",
        );
        self.machine.run(DELAY_WG);
        self.machine.power_cycle();
        self.wait_for(&format!("busybox ping -q -c 1 -W 2 {}", ADDRESSES[0]));
        self.machine.run("nft list chain ip tepui-encryption leaving && ! grep -s httpd /proc/*/comm");
        self.router.run("nft delete table ip outage");
    }

    /// Captures the cleartext between server and machine. A booting machine reports WireGuard's port as unreachable.
    fn start_capture(&self) -> TestCommand {
        let tcpdump = self.router.spawn(&format!(
            "exec tcpdump -Z root --immediate-mode -s 300 -B 16000 -tlnAi tap0 'udp dst port 9 or \
             (ip host {SERVER_ADDRESS} and not ({ENCRYPTED}) and not (icmp[0] = 3 and icmp[30:2] = 51871))'"
        ));
        eventually("tcpdump listens", || tcpdump.stderr().contains("listening on").then_some(()));
        tcpdump
    }

    /// Returns the captured packets. A last one from the router shows that tcpdump has printed them all.
    fn finish_capture(&self, tcpdump: &TestCommand) -> String {
        let socket = self.router.network.run(|| UdpSocket::bind((ROUTER_ADDRESS, 0))).or_fail("a socket");
        eventually("the capture has caught up", || {
            socket.send_to(&[0], (ADDRESSES[0], 9)).or_fail("the last packet");
            Some(tcpdump.stdout().split_once(&format!("IP {ROUTER_ADDRESS}."))?.0.to_owned())
        })
    }
}

/// Commands of the server that fetch the file across the wire and print its size. Each has a marker in its query.
fn downloads() -> [String; 4] {
    let seconds = testkit::timeout_secs(20).as_secs();
    let fetch = |app: &str, address: &str, kind: &str| {
        format!(
            "tepui exec {app} -- sh -c 'timeout {seconds} wget -qO- {address}/large?marker-{kind} | wc -c'"
        )
    };
    [
        format!(
            "curl -fsSm {seconds} -H 'Host: guest.example' {SERVER_ADDRESS}/large?marker-ingress | wc -c"
        ),
        fetch("web0", GUEST, "overlay-in"),
        fetch("guest", BACKENDS[0], "overlay-out"),
        fetch("guest", VIP, "vip"),
    ]
}
