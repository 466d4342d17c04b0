//! Containers with networks of their own, and mapped host ports. All of it runs on test hosts.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::time::Duration;

use integration::client::get_index;
use integration::images::busybox;
use integration::process::check_output;
use integration::task::{program, scalar, shell, task};
use integration::{Cluster, Host, Network, Options, OrFail, eventually, needs};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// A host with a cluster, on which the test runs, and a second host outside.
struct Setup {
    cluster: Cluster,
    image: String,
    here: Host,
    outside: Host,
    network: Network,
}

impl Setup {
    #[track_caller]
    fn new(options: Options) -> Setup {
        let network = Network::with_hosts(3);
        let (here, outside) = (network.host(0), network.host(1));
        for (host, address) in [(&here, "fd01::1/64"), (&outside, "fd01::2/64")] {
            check_output(host.command("ip").args(["address", "add", address, "dev", "eth0", "nodad"]));
        }
        let cluster = Cluster::start_with(options);
        let layout = cluster.path("layout");
        busybox().write(&layout);
        Setup { cluster, image: format!("oci:{}", layout.display()), here, outside, network }
    }

    /// A web server that responds with its name on a mapped host port. It runs as an unprivileged user and listens on
    /// port 80 in its container.
    fn web(&self, id: &str, offer: &Value, port: u16) -> Value {
        let mut task = task(id, offer, shell(&format!("echo {id} >index.html; exec httpd -f -p 80")));
        task["command"]["user"] = json!("web");
        let ports = json!([{"host_port": port, "container_port": 80, "protocol": "tcp"}]);
        task["container"] = json!({
            "type": "DOCKER", "docker": {"image": self.image, "network": "BRIDGE", "port_mappings": ports},
        });
        with_port(task, port)
    }

    /// The standard output of a task.
    #[track_caller]
    fn output(&self, framework: &str, task: &str) -> String {
        let file = self.cluster.sandbox(framework, task).join("stdout");
        std::fs::read_to_string(&file).or_fail(file.display())
    }

    fn leftovers(&self) -> String {
        self.here.container_leftovers()
    }
}

/// A task that also uses a port of its host.
pub fn with_port(mut task: Value, port: u16) -> Value {
    let range = json!({"range": [{"begin": port, "end": port}]});
    let ports = json!({"name": "ports", "type": "RANGES", "ranges": range});
    task["resources"].as_array_mut().or_fail("a list").push(ports);
    task
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// mesos-compose: a service is in the USER network `default`, and always has a random host name, an empty `linux_info`
/// and `gpus:0`. It has the parameter `volume-driver` unless it has volumes.
#[test]
#[ignore = "needs root"]
fn mesos_compose_services_run() {
    needs!("ip", "nft", "nsenter", "unshare");
    let setup = Setup::new(Options::default());
    let script = "pwd; hostname; ip -o address show eth0 | grep -c 'inet 10.215.'; ls -d /data";
    let layout = setup.cluster.path("service");
    busybox().config("Entrypoint", json!(["sh", "-c"])).config("Cmd", json!([script])).write(&layout);
    let source = json!({"type": "DOCKER_VOLUME", "docker_volume": {"driver": "local", "name": "data"}});
    let volumes = json!([{"container_path": "/data", "mode": "RW", "source": source}]);
    let driver = json!([{"key": "volume-driver", "value": "local"}]);
    let mut scheduler = setup.cluster.scheduler();
    for (id, port, command, parameters, volumes, expected) in [
        ("shop_db.1", 31_000, json!({"shell": false}), json!([]), volumes, "/\n0b1c\n1\n/data\n"),
        ("shop_web.1", 31_001, json!({"shell": false, "value": "echo own"}), driver, json!([]), "own\n"),
    ] {
        scheduler.start(|offer| {
            let mut task = with_port(task(id, offer, command), port);
            task["resources"]
                .as_array_mut()
                .or_fail("a list")
                .extend([scalar("disk", 10.0), scalar("gpus", 0.0)]);
            task["discovery"] = json!({"visibility": "EXTERNAL", "name": "mc.shop", "ports": {}});
            task["container"] = json!({
                "type": "DOCKER", "hostname": "0b1c", "linux_info": {}, "volumes": volumes,
                "network_infos": [{"name": "default"}],
                "docker": {
                    "image": format!("oci:{}", layout.display()), "network": "USER", "parameters": parameters,
                    "port_mappings": [{"host_port": port, "container_port": 80, "protocol": "tcp"}],
                    "privileged": false, "force_pull_image": true,
                },
            });
            task
        });
        let end = scheduler.wait_for_end(id);
        assert_eq!(end["state"], "TASK_FINISHED", "{end}");
        assert_eq!(setup.output(scheduler.id(), id), expected);
    }

    // Older frameworks name the same volume with `volume_driver` and a relative host path.
    let older = json!({"container_path": "/data", "mode": "RW", "host_path": "data"});
    let newer = json!({"container_path": "/data", "mode": "RW", "source": source});
    for (id, driver, volume, command, expected) in [
        ("writer", "local", &older, "touch /data/kept", "TASK_FINISHED"),
        ("reader", "local", &newer, "test -f /data/kept", "TASK_FINISHED"),
        ("plugin", "rexray", &older, "true", "TASK_ERROR"),
    ] {
        scheduler.start(|offer| {
            let mut task = task(id, offer, shell(command));
            let docker = json!({"image": setup.image, "volume_driver": driver});
            task["container"] = json!({"type": "DOCKER", "docker": docker, "volumes": [volume]});
            task
        });
        let end = scheduler.wait_for_end(id);
        assert_eq!(end["state"], expected, "{end}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_mapped_port_is_reachable_while_its_task_runs() {
    needs!("ip", "nft", "nsenter", "unshare");
    let dns = r#"{"docker": [{"network_mode": "BRIDGE", "dns": {"nameservers": ["10.213.0.2"]}}]}"#;
    let mut setup = Setup::new(Options::default().agent(&format!("--default_container_dns={dns}")));
    // Docker and ufw set this policy.
    let drops = "add table ip filter; \
                 add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }";
    check_output(setup.here.command("nft").arg(drops));
    let mut scheduler = setup.cluster.scheduler();
    scheduler.start(|offer| setup.web("one", offer, 31_000));
    let running = scheduler.wait_for_running("one");
    let addresses = running["container_status"]["network_infos"][0]["ip_addresses"].clone();
    let address = addresses[0]["ip_address"].as_str().or_fail("an address").to_owned();
    assert!(address.starts_with("10.215."), "{running}");
    eventually("the server listens", || get_index(local(31_000)));

    let mut targets = vec![local(31_000), setup.here.socket(31_000)];
    let has_ipv6 = Path::new("/proc/sys/net/ipv6/conf/all/force_forwarding").exists();
    assert_eq!(addresses.as_array().map(Vec::len), Some(1 + usize::from(has_ipv6)));
    if has_ipv6 {
        targets.push((Ipv6Addr::new(0xfd01, 0, 0, 0, 0, 0, 0, 1), 31_000).into());
    }
    for target in &targets {
        assert_eq!(get_index(*target).as_deref(), Some("one"), "{target}");
    }
    for target in &targets[1..] {
        assert_eq!(setup.outside.run(|| get_index(*target)).as_deref(), Some("one"), "{target} from outside");
    }
    // Without a mapping other hosts can't reach the container, even with a route to it.
    check_output(setup.outside.command("ip").args([
        "route",
        "add",
        &address,
        "via",
        &setup.here.ip.to_string(),
    ]));
    let inside: SocketAddr = format!("{address}:80").parse().or_fail("an address");
    assert_eq!(get_index(inside).as_deref(), Some("one"), "the host itself does");
    assert_eq!(setup.outside.run(|| get_index(inside)), None);

    // Another container reaches the host's ports, but not servers on the host's loopback interface, and can resolve its
    // own name.
    let master = setup.cluster.master();
    let script = format!(
        "wget -qO- http://{}/; wget -qO- http://{inside}/; wget -T 1 -qO- http://{master}/health || echo no; \
         grep -c \"$(hostname)\" /etc/hosts; cat /etc/resolv.conf",
        setup.here.socket(31_000)
    );
    scheduler.start(|offer| {
        let mut sibling = task("two", offer, shell(&script));
        let docker = json!({"image": setup.image, "network": "BRIDGE"});
        sibling["container"] = json!({"type": "DOCKER", "docker": docker});
        sibling
    });
    assert_eq!(scheduler.wait_for_end("two")["state"], "TASK_FINISHED");
    let names = 1 + usize::from(has_ipv6);
    assert_eq!(
        setup.output(scheduler.id(), "two"),
        format!("one\none\nno\n{names}\nnameserver 10.213.0.2\n")
    );

    // The container keeps running without its agent. Firewall rules that were removed meanwhile are restored when the
    // agent is back.
    setup.cluster.kill_agent();
    assert_eq!(get_index(local(31_000)).as_deref(), Some("one"));
    check_output(setup.here.command("nft").args(["flush", "ruleset"]));
    assert_eq!(get_index(local(31_000)), None);
    setup.cluster.start_agent();
    eventually("the port is mapped again", || get_index(local(31_000)));
    check_output(setup.here.command("nft").args(["flush", "ruleset"]));
    eventually("and again while the agent runs", || get_index(local(31_000)));

    assert!(setup.leftovers().contains("tepui"));
    scheduler.kill("one");
    assert_eq!(scheduler.wait_for_end("one")["state"], "TASK_KILLED");
    assert!(TcpStream::connect(local(31_000)).is_err());
    eventually("nothing is left", || setup.leftovers().is_empty().then_some(()));
}

#[test]
#[ignore = "needs root"]
fn container_host_does_not_route_foreign_traffic() {
    needs!("ip", "nft", "nsenter", "unshare");
    let setup = Setup::new(Options::default());
    // A new network namespace takes this setting from the machine.
    let forwards = |is_on: u8| {
        check_output(setup.here.command("sysctl").arg("-w").arg(format!("net.ipv4.ip_forward={is_on}")));
    };
    forwards(0);
    // The outside host has a second address, which the third host reaches only through this one.
    let far = SocketAddr::from(([10, 214, 0, 2], 80));
    check_output(setup.outside.command("ip").args(["address", "add", "10.214.0.2/32", "dev", "lo"]));
    let router = setup.here.ip.to_string();
    let target = ["route", "add", "10.214.0.2/32", "via", &*setup.outside.ip.to_string()].map(str::to_owned);
    check_output(setup.here.command("ip").args(target));
    let client = setup.network.host(2);
    check_output(client.command("ip").args(["route", "add", "10.214.0.2/32", "via", &router]));
    // Otherwise the client would learn the direct route.
    let settings = ["net.ipv4.conf.all.accept_redirects=0", "net.ipv4.conf.eth0.accept_redirects=0"];
    check_output(client.command("sysctl").arg("-w").args(settings));
    let _server = setup.outside.run(|| TcpListener::bind(far).or_fail("listening"));
    let is_reached = || client.run(|| TcpStream::connect_timeout(&far, Duration::from_secs(1)).is_ok());
    assert!(!is_reached());
    let mut scheduler = setup.cluster.scheduler();
    scheduler.start(|offer| setup.web("web", offer, 31_000));
    eventually("the server listens", || get_index(local(31_000)));
    assert_eq!(client.run(|| get_index(setup.here.socket(31_000))).as_deref(), Some("web"));
    assert!(!is_reached());
    // Forwarding that the operator has enabled stays enabled.
    forwards(1);
    eventually("it forwards", || is_reached().then_some(()));
    forwards(0);
    eventually("only for containers again", || client.run(|| get_index(setup.here.socket(31_000))));
    assert!(!is_reached());
}

#[test]
#[ignore = "needs root"]
fn a_port_is_mapped_only_if_it_is_free() {
    needs!("ip", "nft", "nsenter", "unshare");
    let setup = Setup::new(Options::default());
    let mut scheduler = setup.cluster.scheduler();
    let server = TcpListener::bind(local(31_001)).or_fail("listening");
    let mut run_to_end = |id: &str, port: u16, has_port: bool| {
        scheduler.start(|offer| {
            let mut web = setup.web(id, offer, port);
            if !has_port {
                web["resources"].as_array_mut().or_fail("a list").pop();
            }
            web
        });
        let end = scheduler.wait_for_end(id);
        format!(
            "{} {}",
            end["state"].as_str().unwrap_or_default(),
            end["message"].as_str().unwrap_or_default()
        )
    };
    let taken = run_to_end("taken", 31_001, true);
    assert!(
        taken.starts_with("TASK_FAILED ") && taken.contains("listens on its port 31001 (tcp)"),
        "{taken}"
    );
    TcpStream::connect(local(31_001)).or_fail("the server of the host");
    server.accept().or_fail("a client");
    // Mesos: the port mapper takes only ports that the task was offered.
    let foreign = run_to_end("foreign", 31_002, false);
    assert!(foreign.starts_with("TASK_ERROR ") && foreign.contains("port 31002"), "{foreign}");
    drop(server);
    scheduler.start(|offer| setup.web("next", offer, 31_001));
    eventually("the port is free by now", || get_index(local(31_001)));
    assert!(TcpListener::bind(local(31_001)).is_err(), "a server would never be reached");

    // Another agent on the same host uses other container addresses, but the same host ports.
    let other = Cluster::start();
    let mut others = other.scheduler();
    others.start(|offer| setup.web("second", offer, 31_003));
    eventually("its port is mapped", || get_index(local(31_003)));
    others.start(|offer| setup.web("rival", offer, 31_001));
    let end = others.wait_for_end("rival");
    assert!(end["message"].as_str().is_some_and(|why| why.contains("31001")), "{end}");
    assert_eq!(get_index(local(31_001)).as_deref(), Some("next"));
}

/// Keeper and agent were both killed, so neither could clean up.
#[test]
#[ignore = "needs root"]
fn leftovers_of_killed_processes_are_removed() {
    needs!("ip", "nft", "nsenter", "unshare");
    let mut setup = Setup::new(Options::default());
    let mut scheduler = setup.cluster.scheduler();
    scheduler.start(|offer| setup.web("web", offer, 31_000));
    eventually("the server listens", || get_index(local(31_000)));
    setup.cluster.kill_agent();
    // The keeper is killed first, since it would clean up. It joins a cgroup of the cluster when the start is complete.
    let comm = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let keeper = eventually("the keeper is found", || {
        let processes = setup.cluster.scope().processes();
        let mut keepers = processes.iter().filter(|(pid, _)| comm(*pid).trim() == "tepui-keeper");
        let (pid, _) = keepers.next()?;
        assert!(keepers.next().is_none(), "{processes:?}");
        Pid::from_raw(i32::try_from(*pid).ok()?)
    });
    kill_process(keeper, Signal::KILL).or_fail("killing the keeper");
    setup.cluster.scope().clear();
    assert!(setup.leftovers().contains("tepui-10.215."), "the table stays: {}", setup.leftovers());
    // Packets to the removed container don't leave the host by another route.
    let at = setup.here.socket(31_000);
    let refused = setup.outside.run(|| TcpStream::connect(at).map(drop).map_err(|error| error.kind()));
    assert_eq!(refused, Err(ErrorKind::HostUnreachable));
    setup.cluster.start_agent();
    assert_eq!(scheduler.wait_for_end("web")["state"], "TASK_FAILED");
    eventually("nothing is left", || setup.leftovers().is_empty().then_some(()));
    scheduler.start(|offer| setup.web("next", offer, 31_000));
    eventually("the port is free", || get_index(local(31_000)));
}

/// A UDP server that returns each packet.
const ECHO: &str = "import socket
own = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
own.bind(('', 53))
while True:
    said, sender = own.recvfrom(100)
    own.sendto(said, sender)";

#[test]
#[ignore = "needs root"]
fn udp_packets_reach_a_container_without_an_image() {
    needs!("ip", "nft", "nsenter", "unshare", "python3");
    let setup = Setup::new(Options::default());
    let mut scheduler = setup.cluster.scheduler();
    scheduler.start(|offer| setup.web("first", offer, 31_000));
    scheduler.wait_for_running("first");
    let client = |host: &Host, to: SocketAddr| {
        let socket = host.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).or_fail("a socket"));
        socket.connect(to).or_fail("an address");
        socket.set_read_timeout(Some(Duration::from_millis(200))).or_fail("a limit");
        socket
    };
    // The clients send before the server exists, and keep using the same port.
    let clients = [
        client(&setup.here, local(31_053)),
        client(&setup.here, setup.here.socket(31_053)),
        client(&setup.outside, setup.here.socket(31_053)),
    ];
    let is_answered = |client: &UdpSocket| client.send(b"?").is_ok() && client.recv(&mut [0]).is_ok();
    assert!(!clients.iter().any(is_answered));
    scheduler.start(|offer| {
        let mut echo = task("echo", offer, program(&["python3", "-c", ECHO]));
        // The same as Marathon's network mode `container/bridge`.
        let ports = json!([{"host_port": 31_053, "container_port": 53, "protocol": "udp"}]);
        echo["container"] = json!({"type": "MESOS", "network_infos": [{"port_mappings": ports}]});
        with_port(echo, 31_053)
    });
    for client in &clients {
        eventually(format!("{client:?} is answered"), || is_answered(client).then_some(()));
    }
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn a_container_with_a_user_namespace_has_a_network() {
    needs!("ip", "nft", "nsenter", "unshare");
    let options = Options::default().agent("--isolation=cgroups,namespaces,namespaces/user");
    let setup = Setup::new(options);
    let mut scheduler = setup.cluster.scheduler();
    scheduler.start(|offer| {
        let mut web = setup.web("web", offer, 31_000);
        let script =
            "echo 10.213.0.2 store >>/etc/hosts && grep -o store /etc/hosts >index.html; exec httpd -f -p 80";
        web["command"] = shell(script);
        web
    });
    assert_eq!(eventually("the server listens", || get_index(local(31_000))), "store");
}

#[test]
#[ignore = "needs root"]
fn other_tasks_run_when_container_networking_is_unavailable() {
    needs!("ip", "nft", "nsenter", "unshare", "setpriv");
    let powerless = Options {
        agent_prefix: ["setpriv", "--bounding-set=-net_admin", "--"].map(str::to_owned).to_vec(),
        ..Options::default()
    };
    // The hosts' own network, so no address range is free.
    let crowded = Options::default().agent("--container_network_ranges=10.213.0.0/24");
    for (options, word) in [(powerless, "CAP_NET_ADMIN"), (crowded, "no part of 10.213.0.0/24 is free")] {
        let setup = Setup::new(options);
        let mut scheduler = setup.cluster.scheduler();
        scheduler.start(|offer| setup.web("web", offer, 31_000));
        let end = scheduler.wait_for_end("web");
        assert_eq!(end["state"], "TASK_FAILED");
        assert!(end["message"].as_str().is_some_and(|why| why.contains(word)), "{end}");
        scheduler.start(|offer| task("plain", offer, shell("true")));
        assert_eq!(scheduler.wait_for_end("plain")["state"], "TASK_FINISHED");
        assert_eq!(setup.leftovers(), "");
    }
}
