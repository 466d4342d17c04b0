//! Network isolation on several hosts: the master and a gateway, two agents, a host outside the cluster, and one that
//! joins it.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread::{self, JoinHandle};

use integration::client::{get_index, post};
use integration::eventually::default_timeout;
use integration::test_env::TestEnv;
use integration::{Cluster, Gateway, Marathon, Nodes, Options, OrFail, eventually, needs};
use serde_json::{Value, json};

use super::{Instance, SERVER, create_network, image, instances};

const SHOP_VIP: &str = "10.214.0.1:80";
const BANK_VIP: &str = "10.214.0.2:80";
const SHARED_VIP: &str = "10.214.0.3:80";
const SERVICE_PORT: u16 = 10_080;
/// Port of a server on each host.
const PORT: u16 = 2222;

/// Sets a team's policy, which relaxes the rules that other tests cover.
fn set_policy(master: &Cluster, team: &str, more: &[&str]) {
    let allow = [&["host-users", "host-paths", "other-networks"], more].concat();
    let policy = json!({"path": format!("/{team}"), "policy": {"allow": allow, "networks": [team]}});
    post(master.master(), "/access", &json!({"policy": policy})).expect(200);
}

fn app(id: &str, image: &str, network: &Value, labels: &Value) -> Value {
    let mapping = json!({"containerPort": 80, "hostPort": 0, "labels": labels});
    json!({
        "id": id, "cmd": SERVER, "cpus": 0.1, "mem": 32, "instances": 1, "networks": [network],
        "container": {"type": "MESOS", "docker": {"image": image}, "portMappings": [mapping]},
        "constraints": [["hostname", "UNIQUE"]],
        "labels": {"TEPUI_DRAIN_DELAY": "0"},
    })
}

/// Waits until a container can connect to exactly the `open` ones of some servers.
#[track_caller]
fn expect_reach(from: &Instance, open: &[SocketAddr], blocked: &[SocketAddr]) {
    let connect = |at: &SocketAddr| from.container.run(|| TcpStream::connect_timeout(at, default_timeout()));
    for at in open {
        eventually(format!("{} reaches {at}", from.id), || connect(at).ok());
    }
    for at in blocked {
        let error = eventually(format!("{} doesn't reach {at}", from.id), || connect(at).err());
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{at}");
    }
}

/// Starts a server that closes each connection. It must accept them, since polling makes more than a backlog holds.
fn listen(port: u16) -> Option<JoinHandle<()>> {
    let listener = TcpListener::bind(("0.0.0.0", port)).ok()?;
    Some(thread::spawn(move || listener.incoming().for_each(drop)))
}

/// Addresses at which servers listen, by whether the team `shop` may reach them.
struct Targets {
    open: Vec<SocketAddr>,
    blocked: Vec<SocketAddr>,
}

/// Starts the apps of two teams, and one without a team. Returns the instances of `shop`.
fn start_apps(marathon: &Marathon, image: &str, targets: &mut Targets) -> Vec<Instance> {
    let overlay = |name: &str| json!({"mode": "container", "name": name});
    let mut shop = app("/shop/web", image, &overlay("shop"), &json!({"VIP_0": SHOP_VIP}));
    let mut bank = app("/bank/db", image, &overlay("bank"), &json!({"VIP_0": BANK_VIP}));
    shop["instances"] = json!(2);
    bank["instances"] = json!(2);
    let mut api =
        app("/bank/api", image, &overlay("bank"), &json!({"VIP_0": SHARED_VIP, "VIP_SHARED": "true"}));
    api["container"]["portMappings"][0]["servicePort"] = json!(SERVICE_PORT);
    api["labels"]["HAPROXY_GROUP"] = json!("external");
    let tools = app("/tools", image, &json!({"mode": "container/bridge"}), &json!({}));
    for app in [shop, bank, api, tools] {
        post(marathon.address(), "/v2/apps", &app).expect(201);
    }
    let shop = instances(marathon, "shop/web", 2);
    targets.open.extend(shop.iter().flat_map(|instance| [instance.server(0), instance.published()]));
    targets.open.extend([SHOP_VIP, SHARED_VIP].map(|vip| vip.parse::<SocketAddr>().or_fail(vip)));
    targets.blocked.push(BANK_VIP.parse().or_fail(BANK_VIP));
    for (other, count) in [("bank/db", 2), ("bank/api", 1), ("tools", 1)] {
        targets.blocked.extend(instances(marathon, other, count).iter().map(Instance::published));
    }
    shop
}

#[test]
#[ignore = "needs root"]
fn isolation_tracks_policy_and_host_changes_and_survives_restarts() {
    needs!("ip", "nft", "nsenter", "unshare");
    let mut nodes = Nodes::start(2, 2, Options::default().master("--virtual_addresses=10.214.0.0/16"));
    let hosts = [0, 1, 2, 3, 4].map(|number| nodes.network.host(number));
    let _servers = hosts.each_ref().map(|host| host.run(|| listen(PORT).or_fail("a server")));
    // The second agent's host has another address, and so has a link-local server outside of the cluster.
    hosts[2].shell("ip address add 10.213.0.102/24 dev eth0");
    hosts[3].shell("ip address add 169.254.7.7/16 dev eth0");
    hosts[1..3].iter().for_each(|host| drop(host.shell("ip route add 169.254.7.7 dev eth0")));
    create_network(&nodes.master, "shop", &["--subnet=10.0.1.0/24"]);
    create_network(&nodes.master, "bank", &["--subnet=10.0.2.0/24"]);
    let image = image(&nodes.master);
    let marathon = Marathon::start(&nodes.master, &[]);
    let ports = [8079, 80, 443].map(|port| hosts[0].socket(port));
    let flags = [format!("--ingress_tcp_ports={SERVICE_PORT}")];
    let gateway = Gateway::start_at(ports, TestEnv::new(), &nodes.master, &marathon, &flags);
    let others =
        [[10, 213, 0, 102], [169, 254, 7, 7], [10, 215, 0, 1]].map(|ip| SocketAddr::from((ip, PORT)));
    let mut targets = Targets {
        open: vec![hosts[3].socket(PORT), ports[1], ports[2], hosts[0].socket(SERVICE_PORT)],
        blocked: hosts[..3].iter().map(|host| host.socket(PORT)).chain(others).chain([ports[0]]).collect(),
    };
    let shop = start_apps(&marathon, &image, &mut targets);
    let Targets { open, mut blocked } = targets;
    let everything = [&open[..], &blocked].concat();
    shop.iter().for_each(|instance| expect_reach(instance, &everything, &[]));
    assert!(!hosts[1].shell("nft list tables").contains("isolation"));

    set_policy(&nodes.master, "shop", &[]);
    for instance in &shop {
        expect_reach(instance, &[], &blocked);
        expect_reach(instance, &open, &blocked);
        assert_eq!(get_index(instance.published()).as_ref(), Some(&instance.id), "replies pass");
    }

    // The rules are there before a container's first packet, also in the bridge network.
    let mut probe = app("/shop/probe", &image, &json!({"mode": "container/bridge"}), &json!({}));
    let attempt = format!("wget -qO- http://{}/health && echo yes || echo no", nodes.master.master());
    probe["cmd"] = json!(format!("({attempt}) >index.html; exec httpd -f -p 80"));
    post(marathon.address(), "/v2/apps", &probe).expect(201);
    let probe = instances(&marathon, "shop/probe", 1).remove(0);
    assert_eq!(eventually("the probe answers", || get_index(probe.published())), "no");
    expect_reach(&probe, &[hosts[3].socket(PORT), shop[0].published()], &blocked);

    // An agent restarts while there is no master, and after a firewall has removed all rules of the host.
    nodes.master.kill_master();
    for (agent, host) in nodes.agents.iter_mut().zip(&hosts[1..]) {
        agent.kill_agent();
        host.shell("nft flush ruleset");
        agent.start_agent();
    }
    for instance in [&shop[0], &shop[1], &probe] {
        expect_reach(instance, &[hosts[3].socket(PORT), hosts[4].socket(PORT)], &blocked);
    }
    nodes.master.start_master();

    let mut late =
        Cluster::empty(Options { host: Some(hosts[4].clone()), ..nodes.agents[0].options().clone() });
    late.start_agent();
    blocked.push(hosts[4].socket(PORT));
    shop.iter().for_each(|instance| expect_reach(instance, &open, &blocked));
    let explained = nodes.master.cli(&["network", "explain", &shop[0].id]).wait().expect(0).stdout;
    assert!(explained.contains("workload policy of /shop"), "{explained}");

    // Another server takes the port of a gateway that has exited.
    drop(gateway);
    let _successor = eventually("the port is free", || listen(ports[1].port()));
    blocked.retain(|at| *at != ports[0]);
    blocked.push(ports[1]);
    expect_reach(&shop[0], &[], &blocked);

    set_policy(&nodes.master, "shop", &["cluster-access"]);
    [&shop[0], &shop[1], &probe].into_iter().for_each(|instance| expect_reach(instance, &blocked, &[]));
}
