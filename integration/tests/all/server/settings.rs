//! Fitting `tepui server` to a host: moved ports, the components' flags, and `--defaults`.

use integration::{FreshHost, OrFail, eventually};
use serde_json::Value;

use super::site::{Site, Size, start_first_server};
use super::traffic::Https;

/// Each port that stops the start if it is taken, and its flag.
const PORTS: [(u16, &str); 10] = [
    (5055, "cluster_port"),
    (5050, "master_port"),
    (8080, "marathon_port"),
    (4400, "chronos_port"),
    (8000, "gateway_port"),
    (53, "dns_port"),
    (8123, "dns_http_port"),
    (5051, "agent_port"),
    (80, "ingress_http_port"),
    (443, "ingress_https_port"),
];
const PORT_OFFSET: u16 = 20_000;

/// A line whose process [`stop`] can find.
pub fn stoppable(line: &str) -> String {
    format!("echo $$ >pid; exec env {line}")
}

pub fn stop(host: &FreshHost) {
    host.run("kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done");
}

/// Gets JSON through a gateway at `host:port`.
#[track_caller]
fn get(site: &Site, gateway: &str, path: &str) -> Value {
    let token = site.user.run("tepui context token");
    let request = Https::get(&site.user, &format!("https://{gateway}{path}")).with("--oauth2-bearer", &token);
    eventually(path, || {
        let response = request.send();
        if response.status != 200 {
            return None;
        }
        serde_json::from_str(&response.text).ok()
    })
}

/// The flags of the agent on a host.
#[track_caller]
pub fn agent_flags(site: &Site, server: &FreshHost, host: &FreshHost) -> Value {
    let gateway = format!("{}:8000", server.network.ip);
    let agents = get(site, &gateway, "/mesos/slaves");
    let address = format!("@{}:", host.network.ip);
    let mut agents = agents["slaves"].as_array().into_iter().flatten();
    let agent = agents.find(|agent| agent["pid"].to_string().contains(&address)).or_fail("the agent");
    let id = agent["id"].as_str().or_fail("its id");
    get(site, &gateway, &format!("/agent/{id}/flags"))["flags"].take()
}

/// Runs a container that reaches the app by its name.
#[track_caller]
fn assert_name_resolves(site: &Site) {
    let run = "tepui run --network=bridge --command='busybox nslookup -type=a web.marathon.mesos'";
    site.wait_for(run, |output| output.code == 0);
}

#[test]
#[ignore = "needs root"]
fn taken_ports_can_be_moved_and_joined_hosts_learn_them() {
    let site = Site::new();
    let mut server = site.host(1);
    let ip = server.network.ip;
    let mut line = "tepui server --agent --resources=cpus:0".to_owned();
    for (port, flag) in PORTS {
        server.run(&format!("busybox httpd -p {port}"));
        let error = server.try_run(&line).expect(1).stderr;
        assert!(error.contains(&format!("give another --{flag}")), "{error}");
        line = format!("{line} --{flag}={}", port + PORT_OFFSET);
    }
    let printed = start_first_server(&mut server, &stoppable(&line));
    let _agent = site.host_with(2, &format!("{} --port=6051 --vxlan_port=4790", printed.agent));
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    server.run("tepui status");
    site.user.run("tepui job list");
    site.user.run(
        "tepui app create --id=web --cpus=0.1 --mem=32 --expose=web.example \
         --command='echo hello >index.html; exec busybox httpd -f -p $PORT'",
    );
    site.wait_for(&format!("curl -H Host:web.example {ip}:20080"), |output| output.stdout == "hello\n");
    assert_name_resolves(&site);

    assert!(server.run("tepui ps").contains("web"), "root on a server needs no login");
    server.run("tepui logs web");

    // The cluster has stored its ports, and a running agent follows a change. An offset moves the ports that no flag has
    // set, here those of the host, and the server's agent keeps its id.
    stop(&server);
    let ingress_ports = &line[line.find("--ingress_http_port").or_fail("the ports of the ingress")..];
    server.start(&format!(
        "tepui server --agent --resources=cpus:0 --port_offset=10000 --master_port=6050 --dns_port=6053 {ingress_ports}"
    ));
    site.wait_for("tepui agents list", |output| output.stdout.contains(":15051"));
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    assert_name_resolves(&site);

    let _server = site.lose_and_restore(vec![server]);
    assert_eq!(get(&site, &format!("{ip}:28000"), "/mesos/flags")["flags"]["port"], "6050");
    assert_eq!(get(&site, &format!("{ip}:28000"), "/cluster/view")["settings"]["port_offset"], 10_000);
    assert_name_resolves(&site);
}

#[test]
#[ignore = "needs root"]
fn components_get_their_flags_and_the_clusters_defaults() {
    let site = Site::new();
    let mut server = site.host(1);
    let gateway = format!("{}:8000", server.network.ip);
    server.run("mkdir flags; echo web >flags/marathon.mesos_role");
    let line = "MESOS_ROLES=stray TEPUI_MASTER_OFFER_TIMEOUT=7mins tepui server --agent --config_dir=flags \
                --container_network_mtu=1300 --agent.container_logger=sandbox";
    let printed = start_first_server(&mut server, &stoppable(line));
    let mut agent = site.host_with(2, &stoppable(&printed.agent));
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    let master = || get(&site, &gateway, "/mesos/flags")["flags"].take();
    assert_eq!(master()["offer_timeout"], "7mins");
    assert_eq!(master()["roles"], Value::Null);
    assert_eq!(master()["refused_rate_limit"], "100/10mins");
    assert_eq!(get(&site, &gateway, "/marathon/v2/info")["marathon_config"]["mesos_role"], "web");
    let server_agent = agent_flags(&site, &server, &server);
    assert_eq!(server_agent["container_network_mtu"], "1300");
    assert_eq!(server_agent["container_logger"], "sandbox");
    assert_eq!(server_agent["pulls_keep_min_free_disk"], "true");
    assert_eq!(server_agent["enforce_min_free_disk"], "true");
    let joined_agent = agent_flags(&site, &server, &agent);
    assert_eq!(joined_agent["container_logger"], "rotate");
    assert_eq!(joined_agent["enforce_min_free_disk"], "true");

    for flag in ["--defaults=legacy", ""] {
        stop(&server);
        server.start(&stoppable(&format!("{line} {flag}")));
        assert_ne!(master()["refused_rate_limit"], "100/10mins");
    }
    stop(&agent);
    agent.start("tepui agent");
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    assert_eq!(agent_flags(&site, &server, &agent)["container_logger"], "sandbox");
}

#[test]
#[ignore = "needs root"]
fn invalid_flags_are_refused_before_a_cluster_is_created() {
    let site = Site::new();
    let server = site.host(1);
    for (flags, expected) in [
        ("--marathon.insecure", "always requires authentication"),
        ("--zookeeper_settings=ssl.clientAuth=none", "the server sets ZooKeeper's TLS"),
        ("--chronos.failover_timeout=soon", "--chronos.failover_timeout=soon"),
        ("--agent --container_network_ranges=x", "--container_network_ranges"),
        ("--defaults=best", "expected production or legacy"),
        ("--dns_port=0", "expected a port"),
        ("--port_offset=23000", "tasks get the ports [31000-32000]"),
    ] {
        let error = server.try_run(&format!("tepui server {flags}")).expect(2).stderr;
        assert!(error.contains(expected), "{flags}: {error}");
    }
    server.run("test ! -e /var/lib/tepui/server");
    let error = server.try_run("tepui server --gateway_port=8080 --gc_delay=1days").expect(2).stderr;
    assert!(error.contains("--marathon_port and --gateway_port are both 8080"), "{error}");
    assert!(error.contains("--gc_delay has no effect without --agent"), "{error}");
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn joined_servers_learn_the_ports_and_change_the_defaults() {
        let site = Site::new();
        let mut first = site.host(1);
        let printed = start_first_server(
            &mut first,
            "tepui server --defaults=legacy --port_offset=20000 --master_port=6050 \
             --zookeeper_port=6181 --zookeeper_quorum_port=6288 --zookeeper_election_port=6388",
        );
        site.user.run(&printed.login);
        let mut second = site.host(2);
        let error = second.try_run(&format!("{} --master_port=7050", printed.server)).expect(2).stderr;
        assert!(error.contains("the cluster uses 6050"), "{error}");
        second.run(
            "for port in 53 4400 5055 5050 8000 8080 8123 2181 2888 3888; do busybox httpd -p $port; done",
        );
        second.start(&printed.server);
        let _third = site.host_with(3, &format!("{} --defaults=production", printed.server));
        site.wait_until_healthy(Size { servers: 3, agents: 0 });
        eventually("the cluster has stored the defaults", || {
            let view = get(&site, &format!("{}:28000", second.network.ip), "/cluster/view");
            (view["settings"]["defaults"] == "production").then_some(())
        });
    }
}
