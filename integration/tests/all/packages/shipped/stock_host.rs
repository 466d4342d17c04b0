//! The machine's firewall, and the state that an uninstallation must restore.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::thread;

use integration::docs::{Page, repository};
use integration::machine::{ADDRESSES, Machine, ROUTER_ADDRESS, SHELL_PORT};
use integration::{Host, OrFail};

const PUBLIC_PORTS: [u16; 3] = [80, 443, 8000];
/// The first port of tasks.
const TASK_PORTS: u16 = 31000;

/// Runs the manual's commands, with the test's shell in place of SSH.
pub(super) fn enable_firewall(machine: &Machine) {
    machine.run(&format!("ufw allow from {ROUTER_ADDRESS} to any port {SHELL_PORT} proto tcp"));
    add_firewall_rules(machine, "docs/start/install.md");
    machine.run("ufw --force enable");
}

/// Runs the ufw commands on a page of the manual.
pub(super) fn add_firewall_rules(machine: &Machine, page: &str) {
    let manual = Page::read(&repository().join(page));
    for line in manual.text.lines().filter(|line| line.starts_with("ufw ")) {
        machine.run(line);
    }
}

/// Connects to each port on which a program listens, or that a firewall rule may map to a container.
pub(super) fn assert_only_public_ports_answer(machine: &Machine, outsider: &Host) {
    let text =
        machine.run("ss -Hltn | awk '{print $4}'; nft -s list ruleset | grep -ow '3[12][0-9][0-9][0-9]'");
    let ports: BTreeSet<u16> =
        text.lines().filter_map(|line| line.rsplit(':').next()?.parse().ok()).collect();
    assert!(ports.contains(&5050) && ports.range(TASK_PORTS..).count() >= 5, "{text}");
    let connect = |address: SocketAddr| {
        outsider.enter();
        TcpStream::connect_timeout(&address, testkit::timeout_secs(3)).ok().map(|_| address.port())
    };
    let ips = ADDRESSES.map(|ip| ip.parse::<IpAddr>().or_fail(ip));
    let open: BTreeSet<u16> = thread::scope(|scope| {
        let addresses = ports.iter().flat_map(|port| ips.map(|ip| SocketAddr::new(ip, *port)));
        let attempts: Vec<_> = addresses.map(|address| scope.spawn(move || connect(address))).collect();
        attempts.into_iter().filter_map(|attempt| attempt.join().or_fail("a connection attempt")).collect()
    });
    assert_eq!(open, BTreeSet::from(PUBLIC_PORTS));
}

/// Firewall rules, routes, devices, forwarding, mounts, cgroups and units. The lines are sorted, since a reboot changes
/// their order.
pub(super) fn kernel_state(machine: &Machine) -> String {
    machine.run(
        "(nft -s list ruleset; /bin/ip route show table all; /bin/ip rule; ls /sys/class/net; \
          grep . /proc/sys/net/ipv?/conf/*/forwarding; cut -d ' ' -f 1-3 /proc/mounts; \
          find /sys/fs/cgroup -type d; find /etc/systemd/system) 2>&1 | sort",
    )
}

pub(super) fn assert_state(machine: &Machine, before: &str) {
    let after = kernel_state(machine);
    let old: BTreeSet<&str> = before.lines().collect();
    let new: BTreeSet<&str> = after.lines().collect();
    assert!(after == before, "added: {:#?}\nremoved: {:#?}", &new - &old, &old - &new);
}
