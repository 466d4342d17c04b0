//! Apps in named networks on two hosts.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::Command;

use integration::client::{get_index, post};
use integration::eventually::default_timeout;
use integration::leftovers::Scope;
use integration::{Cluster, Host, Marathon, Nodes, Options, OrFail, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Instance, SERVER, create_network, image, instances};

/// Two networks with the same addresses, and a third one.
const NETWORKS: [(&str, &str, &str); 3] = [
    ("nw-vnet1", "--subnet=10.0.0.0/24", "--range=10.0.0.100-10.0.0.200"),
    ("nw-vnet2", "--subnet=10.0.0.0/24", "--range=10.0.0.100-10.0.0.200"),
    ("nw-vnet3", "--subnet=192.168.0.0/24", "--range=192.168.0.100-192.168.0.200"),
];

/// Interfaces in two networks, as apps of a patched Marathon describe them.
fn interfaces() -> Value {
    json!([
        {
            "networkName": "nw-vnet1", "interfaceName": "eth0", "bootproto": "dhcp",
            "ipAddress": "", "netmask": "", "gateway": "",
        },
        {
            "networkName": "nw-vnet3", "interfaceName": "eth1", "bootproto": "static",
            "ipAddress": "192.168.0.100", "netmask": "255.255.255.0", "gateway": "192.168.0.1",
        },
    ])
}

/// Names and addresses of a container's interfaces, except the loopback interface.
fn addresses_inside(container: &Host) -> Vec<(String, String)> {
    let shown = container.shell("ip -oneline -family inet address");
    let mut found: Vec<_> = shown
        .lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            let (name, address) = (words.nth(1)?, words.nth(1)?.split('/').next()?);
            (name != "lo").then(|| (name.to_owned(), address.to_owned()))
        })
        .collect();
    found.sort();
    found
}

#[test]
#[ignore = "needs root"]
fn apps_reach_each_other_on_other_hosts_but_not_in_other_networks() {
    needs!("ip", "nft", "nsenter", "unshare");
    let mut nodes = Nodes::start(2, 0, Options::default());
    for (name, subnet, range) in NETWORKS {
        create_network(&nodes.master, name, &[subnet, range]);
    }
    let (image, marathon) = (image(&nodes.master), Marathon::start(&nodes.master, &[]));
    let mut app = json!({
        "id": "web", "cmd": SERVER, "cpus": 0.1, "mem": 32, "instances": 1,
        "container": {"type": "DOCKER", "docker": {"image": image}, "networkInterfaces": interfaces()},
        "constraints": [["hostname", "UNIQUE"]],
        "labels": {"TEPUI_DRAIN_DELAY": "0"},
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    marathon.wait_running("web", 1);
    marathon.send("PUT", "/v2/apps/web", &json!({"instances": 2})).expect(200);
    let web = instances(&marathon, "web", 2);
    let chosen: BTreeSet<Ipv4Addr> = web.iter().map(|instance| instance.addresses[1]).collect();
    assert_eq!(chosen, BTreeSet::from([[192, 168, 0, 100], [192, 168, 0, 101]].map(Ipv4Addr::from)));
    for instance in &web {
        let [first, .., last] = instance.addresses[0].octets();
        assert!(first == 10 && (100..=200).contains(&last), "{:?}", instance.addresses);
        let expected = ["eth0", "eth1"].map(str::to_owned).into_iter();
        let expected = expected.zip(instance.addresses.iter().map(ToString::to_string));
        assert_eq!(addresses_inside(&instance.container), expected.collect::<Vec<_>>());
    }

    // Another app has the same address in a network with the same subnet.
    app["id"] = json!("twin");
    app["instances"] = json!(2);
    app["container"].as_object_mut().or_fail("an object").remove("networkInterfaces");
    let labels = json!({"ipAddress": web[0].addresses[0].to_string()});
    app["networks"] = json!([{"mode": "container", "name": "nw-vnet2", "labels": labels}]);
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let twins = instances(&marathon, "twin", 2);
    assert!(twins.iter().any(|twin| twin.addresses[0] == web[0].addresses[0]));
    for all in [&web, &twins] {
        all[0].wait_for(&all[1]);
        all[1].wait_for(&all[0]);
    }
    for at in [web[0].server(0), web[1].server(0), web[0].server(1)] {
        let response = twins[0].get(at);
        assert!(response.as_ref().is_none_or(|id| id.starts_with("twin")), "{at}: {response:?}");
    }

    let explained = nodes.master.cli(&["network", "explain", &web[0].id]).wait().expect(0).stdout;
    let addresses = web[0].addresses.iter().map(ToString::to_string);
    let words = ["eth0", "eth1", "nw-vnet1", "nw-vnet3", "192.168.0.1", "gateway", "host", "outside"];
    for word in words.map(str::to_owned).into_iter().chain(addresses) {
        assert!(explained.contains(&word), "{word}:\n{explained}");
    }

    for app in ["web", "twin"] {
        marathon.send("DELETE", &format!("/v2/apps/{app}"), &Value::Null).expect(200);
    }
    let hosts = [nodes.host(0), nodes.host(1)];
    nodes.agents.iter_mut().zip(&hosts).for_each(|(agent, host)| check_nothing_left(agent, host));
}

/// Waits for the end of an agent's containers, ends the agent, and checks that nothing of the networks is left. An agent
/// keeps networks without containers for some minutes, but not after its own end.
#[track_caller]
fn check_nothing_left(agent: &mut Cluster, host: &Host) {
    eventually("all containers have ended", || {
        agent.agent_state("/containers").as_array()?.is_empty().then_some(())
    });
    // The cleanup follows the exit. If the agent stops before it, the next one does it.
    eventually("the runtime directory has no file with a container's UUID", || {
        let mut find = Command::new("find");
        find.arg(agent.runtime_dir()).args(["-name", "*????????-????-????-????-????????????*"]);
        find.output().ok().filter(|found| found.status.success() && found.stdout.is_empty())
    });
    agent.end_agent(Signal::TERM);
    eventually(format!("no device, route or table is left on {}", host.ip), || {
        host.container_leftovers().is_empty().then_some(())
    });
    // Images stay in the agent's directory.
    Scope { directories: Vec::new(), ..agent.scope() }.assert_nothing_left(&Default::default());
}

/// An open connection between two containers.
struct Connection([TcpStream; 2]);

impl Connection {
    /// Connects a container with another one in one of their networks.
    #[track_caller]
    fn open(from: &Instance, to: &Instance, network: usize) -> Connection {
        let address = to.addresses[network];
        let listener = to.container.run(|| TcpListener::bind((address, 0)).or_fail("listening"));
        let at = listener.local_addr().or_fail("an address");
        let near =
            from.container.run(|| TcpStream::connect_timeout(&at, default_timeout()).or_fail("connecting"));
        let (far, _) = listener.accept().or_fail("a connection");
        for end in [&near, &far] {
            end.set_read_timeout(Some(default_timeout())).or_fail("setting a limit");
        }
        Connection([near, far])
    }

    /// Sends a byte in each direction.
    #[track_caller]
    fn exchange(&mut self) {
        for (from, to) in [(0, 1), (1, 0)] {
            self.0[from].write_all(b"?").or_fail("sending");
            self.0[to].read_exact(&mut [0]).or_fail("receiving");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn connections_survive_agent_restarts_and_networks_are_repaired() {
    needs!("ip", "nft", "nsenter", "unshare");
    let mut nodes = Nodes::start(2, 0, Options::default());
    create_network(&nodes.master, "blue", &["--subnet=10.0.0.0/24"]);
    create_network(&nodes.master, "green", &["--subnet=10.0.1.0/24"]);
    let (image, marathon) = (image(&nodes.master), Marathon::start(&nodes.master, &[]));
    let ports = json!([{"containerPort": 80, "hostPort": 0, "networkNames": ["green"]}]);
    let app = json!({
        "id": "web", "cmd": SERVER, "cpus": 0.1, "mem": 32, "instances": 2,
        "container": {"type": "MESOS", "docker": {"image": image}, "portMappings": ports},
        "networks": [{"mode": "container", "name": "blue"}, {"mode": "container", "name": "green"}],
        "constraints": [["hostname", "UNIQUE"]],
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let web = instances(&marathon, "web", 2);
    web[0].wait_for(&web[1]);
    let mut connections = [0, 1].map(|network| Connection::open(&web[0], &web[1], network));
    let mut use_connections = || connections.iter_mut().for_each(Connection::exchange);

    nodes.agents.iter_mut().for_each(Cluster::kill_agent);
    use_connections();
    for instance in &web {
        assert_eq!(get_index(instance.published()).as_ref(), Some(&instance.id), "without an agent");
    }
    for agent in &mut nodes.agents {
        agent.start_agent();
        use_connections();
    }
    eventually("the agents are registered again", || {
        use_connections();
        (nodes.active_agents() == 2).then_some(())
    });

    // A restarted firewall removes all rules, and an operator may remove a device by mistake.
    let host = nodes.host(0);
    host.shell("nft flush ruleset");
    let bridge = network_of(&nodes.master, &nodes.agents[0], "blue");
    let vxlan = bridge.shell("ip -oneline link show type vxlan");
    let vxlan = vxlan.split([':', '@']).nth(1).map(str::trim).or_fail("a VXLAN device");
    bridge.shell(&format!("ip link delete {vxlan}"));
    let here = web.iter().position(|instance| instance.host == host.ip).or_fail("an instance there");
    let (here, there) = (&web[here], &web[1 - here]);
    eventually("published ports work again", || get_index(here.published()));
    there.wait_for(here);
    here.wait_for(there);
    use_connections();
}

/// The namespace of a named network on an agent's host, as a test host.
#[track_caller]
fn network_of(master: &Cluster, agent: &Cluster, name: &str) -> Host {
    let networks = master.state("/networks")["networks"].clone();
    let found = networks.as_array().into_iter().flatten().find(|network| network["name"] == name);
    let container = format!("/network-{}", found.or_fail(name)["vni"]);
    let is_in_it = |pid: &u32| {
        std::fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|groups| groups.contains(&container))
    };
    let processes = agent.scope().processes();
    let process = processes.iter().map(|(pid, _)| *pid).find(is_in_it);
    Host::of_process(process.or_fail(format!("a process in {container}")), Ipv4Addr::UNSPECIFIED)
}
