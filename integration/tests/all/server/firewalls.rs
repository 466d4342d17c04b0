//! Hosts with a firewall and another DNS server: internal ports, names in containers, and the host check.

use integration::{FreshHost, OrFail, eventually};
use serde_json::{Value, json};

use super::resolver::start_resolver;
use super::settings::{stop, stoppable};
use super::site::{Site, Size, start_first_server};

/// A default-deny nftables.conf.
const FIREWALL: &str = "nft 'add table inet filter
    add chain inet filter input { type filter hook input priority 0; policy drop; }
    add chain inet filter forward { type filter hook forward priority 0; policy drop; }
    add rule inet filter input iif lo accept
    add rule inet filter input ct state established,related accept'";

/// Serves the addresses of a name in the cluster and of one outside, after the time of the lookups.
const APP: &str = "busybox httpd -p 80; while :; do date +%s >new; for name in leader.mesos outside.example; do \
                   busybox nslookup -type=a $name; done >>new; mv new index.html; sleep 0.2; done";

/// Waits for a problem, and runs the commands of its remedy that are for nftables.
#[track_caller]
fn follow_remedy(site: &Site, kind: &str, host: &FreshHost) {
    let status = site.wait_for("tepui status --json", |output| output.stdout.contains(kind));
    let status: Value = serde_json::from_str(&status.stdout).or_fail("the status");
    let problem = status["problems"].as_array().into_iter().flatten().find(|problem| problem["kind"] == kind);
    let remedy = problem.and_then(|problem| problem["remedy"].as_str()).or_fail("a remedy");
    host.run(remedy.split('`').find(|part| part.starts_with("nft ")).or_fail(remedy));
}

#[test]
#[ignore = "needs root"]
fn printed_commands_fix_a_firewall_and_internal_ports_stay_closed() {
    let site = Site::new();
    let mut server = site.host(1);
    server.run(&format!("{FIREWALL}; nft add rule inet filter input meta l4proto tcp accept"));
    let printed = start_first_server(&mut server, &stoppable("tepui server"));
    site.user.run(&printed.login);
    let mut agent = site.host(2);
    agent.run(FIREWALL);
    agent.run("echo nameserver 127.0.0.1 >resolv.conf");
    agent.network.run(start_resolver);
    agent.start(&format!("unshare -m sh -ec 'mount --bind resolv.conf /etc/resolv.conf; {}'", printed.agent));
    for kind in ["firewall_blocks_containers", "firewall_blocks_overlay", "firewall_blocks_tasks"] {
        follow_remedy(&site, kind, &agent);
    }
    follow_remedy(&site, "dns_server_blocked", &server);
    site.wait_for("tepui status", |output| output.code == 0 && !output.stdout.contains("firewall"));

    site.user.run("tepui network create blue --subnet=10.0.0.0/24");
    let mappings = json!([{"containerPort": 80}, {"containerPort": 80, "hostPort": 31_999}]);
    let app = json!({
        "id": "web", "cmd": APP, "cpus": 0.1, "mem": 32, "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "web.example"},
        "container": {"type": "MESOS", "portMappings": mappings}, "networks": [{"mode": "container", "name": "blue"}],
    });
    std::fs::write(site.user.path("app.json"), app.to_string()).or_fail("app.json");
    site.user.run("tepui app create app.json");
    let leader = server.network.ip.to_string();
    site.wait_for(&format!("curl -H Host:web.example {leader}"), |page| {
        page.stdout.contains(&leader) && page.stdout.contains("192.0.2.7")
    });
    let internal = site.user.run("tepui ps | grep -o '[0-9]*->' | tr -d '>-' | grep -v 31999");
    let get = |port: &str| format!("curl -sf -m 1 {}:{port}", agent.network.ip);
    site.wait_for(&get("31999"), |page| page.code == 0);

    // A host reaches the internal port only as a member, whatever the firewall allows.
    agent.run("nft insert rule inet filter input meta l4proto tcp accept");
    server.run("nft delete table inet filter");
    let mut other = site.host(3);
    assert_ne!(other.try_run(&get(&internal)).code, 0);
    other.start(&site.join_command("agent"));
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    eventually("the new agent reaches the port", || (other.try_run(&get(&internal)).code == 0).then_some(()));

    // A denied backend is reported before any request fails.
    agent.run(&format!("nft insert rule inet filter input tcp dport {internal} drop"));
    follow_remedy(&site, "firewall_blocks_tasks", &agent);
    // A denial of the container's port closes its public port, but not the one for ingress.
    agent.run("nft 'add chain inet filter deny { type filter hook forward priority 1; }'");
    agent.run("nft add rule inet filter deny tcp dport 80 drop");
    site.wait_for(&get("31999"), |page| page.code != 0);
    site.wait_for(&format!("curl -f -m 1 -H Host:web.example {leader}"), |page| page.code == 0);
    agent.run("nft flush chain inet filter deny");

    stop(&server);
    // The agent repeats the servers' last answers, and resolves outside names itself.
    let stopped: u64 = agent.run("date +%s").parse().or_fail("the time");
    site.wait_for(&get("31999"), |page| {
        let time = page.stdout.lines().next().and_then(|line| line.parse().ok());
        time > Some(stopped) && page.stdout.contains(&leader) && page.stdout.contains("192.0.2.7")
    });
    agent.run("nft insert rule inet filter input tcp dport 31999 drop");
    site.wait_for(&get("31999"), |page| page.code != 0);
}

#[test]
#[ignore = "needs root"]
fn ipv6_only_host_is_refused_with_the_reason() {
    let site = Site::new();
    let host = site.host(1);
    host.run("ip -4 address flush scope global; ip address add fd00::1/64 dev eth0 nodad");
    for line in ["tepui server --agent", "tepui server --agent --ip=fd00::1"] {
        let error = host.try_run(line).expect(1).stderr;
        assert!(error.contains("no IPv4 address"), "{error}");
    }
}

#[test]
#[ignore = "needs root"]
fn agent_that_cannot_start_a_container_takes_no_tasks() {
    let site = Site::new();
    let mut server = site.host(1);
    // That is a file in every hierarchy, so no cgroup can be created.
    let printed = start_first_server(&mut server, "tepui server --agent --cgroups_root=cgroup.procs");
    site.user.run(&printed.login);
    let status = site.wait_for("tepui status", |output| output.stdout.contains("a test container fails"));
    assert!(status.code == 1 && status.stdout.contains("gets no new tasks"), "{}", status.stdout);
}
