//! Virtual addresses: connections to one address reach all healthy instances of an app. Hosts are test hosts.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use integration::client::post;
use integration::eventually::default_timeout;
use integration::test_env::TestEnv;
use integration::third_party::script;
use integration::{Cluster, Host, Marathon, Nodes, Options, OrFail, eventually, needs};
use serde_json::{Value, json};

use crate::dns::NameServer;

/// Range of the virtual addresses. The default range belongs to others; packets to it must not leave a test host.
const RANGE: &str = "10.214.0.0/16";
/// A virtual address that an app chooses.
const FIXED: &str = "10.214.9.9:8000";
/// Half of the connections whose distribution is checked.
const HALF: usize = 5_000;
/// Number of threads that open connections.
const THREADS: usize = 8;
/// So many connections in a row reach every instance, of at most three.
const ENOUGH: usize = 60;
/// Timeout of a connection that is retried. One that begins while the rules are written may never be answered.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to an instance.
struct Session {
    stream: BufReader<TcpStream>,
    /// The id of its task.
    instance: String,
}

impl Session {
    fn open(at: SocketAddr) -> io::Result<Session> {
        Session::open_within(at, default_timeout())
    }

    fn open_within(at: SocketAddr, timeout: Duration) -> io::Result<Session> {
        let stream = TcpStream::connect_timeout(&at, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        let mut session = Session { stream: BufReader::new(stream), instance: String::new() };
        session.instance = session.receive()?;
        Ok(session)
    }

    fn receive(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.stream.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }

    /// Sends a line and waits until it comes back.
    fn exchange(&mut self, line: &str) -> io::Result<()> {
        self.stream.get_mut().write_all(format!("{line}\n").as_bytes())?;
        let response = self.receive()?;
        if response == line { Ok(()) } else { Err(io::Error::other(response)) }
    }
}

/// Number of connections by instance. Failed ones have an empty name.
type Distribution = BTreeMap<String, usize>;

/// Opens this many connections on a host, and closes each when its instance has answered.
fn spread(host: &Host, at: SocketAddr, count: usize) -> Distribution {
    let open = || -> Vec<String> {
        let name =
            |session: io::Result<Session>| session.map_or_else(|_| String::new(), |session| session.instance);
        (0..count / THREADS).map(|_| name(Session::open(at))).collect()
    };
    let names = host.run(|| {
        // They inherit the host's network.
        thread::scope(|scope| {
            let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(open)).collect();
            threads.into_iter().flat_map(|client| client.join().or_fail("a client")).collect::<Vec<_>>()
        })
    });
    let mut distribution = Distribution::new();
    names.into_iter().for_each(|name| *distribution.entry(name).or_default() += 1);
    distribution
}

/// Fails unless each of these instances has its part of the connections, within 10 %.
#[track_caller]
fn assert_even(distribution: &Distribution, instances: &[String]) {
    let counts = instances.iter().map(|name| distribution.get(name).copied().unwrap_or_default());
    let counts: Vec<usize> = counts.collect();
    let mean = counts.iter().sum::<usize>() / counts.len();
    let is_even = counts.iter().all(|count| count.abs_diff(mean) * 10 <= mean);
    assert!(mean > 0 && is_even, "{distribution:?}");
}

/// Agents on hosts of their own, and a scheduler for apps.
struct Fixture {
    marathon: Marathon,
    nodes: Nodes,
}

impl Fixture {
    #[track_caller]
    fn start(agents: usize) -> Fixture {
        let options = Options::default().master(&format!("--virtual_addresses={RANGE}"));
        let nodes = Nodes::start(agents, 0, options);
        Fixture { marathon: Marathon::start(&nodes.master, &[]), nodes }
    }

    /// Starts the app `web` with virtual addresses, and returns its instances.
    #[track_caller]
    fn start_app(&self, instances: usize, virtual_addresses: &[&str]) -> Vec<String> {
        let labels = virtual_addresses.iter().enumerate();
        let labels: BTreeMap<String, &&str> =
            labels.map(|(index, address)| (format!("VIP_{index}"), address)).collect();
        let server = script("python/line_server.py");
        let app = json!({
            "id": "web", "cmd": format!("exec python3 {} 80", server.display()),
            "cpus": 0.1, "mem": 64, "instances": instances,
            "networks": [{"mode": "container/bridge"}],
            "container": {"type": "MESOS", "portMappings": [{"containerPort": 80, "labels": labels}]},
            "healthChecks": [{
                "protocol": "COMMAND", "command": {"value": "[ -e $MESOS_SANDBOX/healthy ]"},
                "delaySeconds": 0, "intervalSeconds": 1, "gracePeriodSeconds": 30, "maxConsecutiveFailures": 1000,
            }],
            "constraints": [["hostname", "MAX_PER", "2"]],
            // An ended instance isn't replaced during the test.
            "backoffSeconds": 600,
            "labels": {"TEPUI_DRAIN_DELAY": "0"},
        });
        post(self.marathon.address(), "/v2/apps", &app).expect(201);
        self.marathon.wait_healthy("web", instances)
    }

    /// The ports of virtual addresses, as the master shows them.
    fn shown(&self) -> Vec<Value> {
        let shown = self.nodes.master.state("/virtual_addresses")["addresses"].take();
        shown.as_array().cloned().unwrap_or_default()
    }

    /// Waits until a name has an address with so many instances that get connections.
    #[track_caller]
    fn address(&self, name: &str, instances: usize) -> SocketAddr {
        eventually(format!("{name} has {instances} instances"), || {
            let all = self.shown();
            let vip = all.iter().find(|address| address["name"] == name)?;
            let is_complete = vip["backends"].as_array()?.len() == instances;
            let at = format!("{}:{}", vip["address"].as_str()?, vip["port"]);
            is_complete.then(|| at.parse().or_fail(at))
        })
    }

    /// Waits until so many connections in a row succeed on a host, and only these instances get them.
    #[track_caller]
    fn wait_for_instances(&self, host: &Host, at: SocketAddr, instances: &[String]) {
        eventually(format!("all of {instances:?} get connections, and no others"), || {
            spread(host, at, ENOUGH).keys().eq(instances).then_some(())
        });
    }
}

/// Opens connections on a host until each of these instances has one.
#[track_caller]
fn open_sessions(host: &Host, at: SocketAddr, instances: &[String]) -> Vec<Session> {
    let mut found = BTreeMap::new();
    eventually(format!("a connection to each of {instances:?}"), || {
        let session = host.run(|| Session::open_within(at, ATTEMPT_TIMEOUT)).ok()?;
        found.insert(session.instance.clone(), session);
        found.keys().eq(instances).then_some(())
    });
    found.into_values().collect()
}

#[test]
#[ignore = "needs root"]
fn connections_are_spread_evenly_and_only_those_to_a_killed_instance_fail() {
    needs!("ip", "nft", "nsenter", "python3", "unshare");
    let fixture = Fixture::start(2);
    let instances = fixture.start_app(3, &["/web:80"]);
    let (at, host) = (fixture.address("web.marathon", 3), fixture.nodes.host(0));
    fixture.wait_for_instances(&host, at, &instances);
    let mut sessions = open_sessions(&host, at, &instances);
    let distribution = spread(&host, at, HALF);
    assert_even(&distribution, &instances);
    assert_eq!(distribution.len(), instances.len(), "one failed: {distribution:?}");

    let mut killed = sessions.remove(0);
    assert!(killed.exchange("die").is_err());
    let distribution = spread(&host, at, HALF);
    assert_even(&distribution, &instances[1..]);
    let failed = distribution.get("").copied().unwrap_or_default();
    assert!(failed * 2 < HALF, "more than the killed instance had: {distribution:?}");
    sessions.iter_mut().for_each(|session| session.exchange("still there").or_fail(&session.instance));
    fixture.wait_for_instances(&host, at, &instances[1..]);

    // Containers have the address, too: on the instances' own hosts, in the built-in network and in a named one.
    let master = &fixture.nodes.master;
    master.cli(&["network", "create", "blue", "--subnet=10.0.0.0/24"]).wait().expect(0);
    let client = json!({
        "id": "client", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16,
        "networks": [{"mode": "container", "name": "blue"}], "container": {"type": "MESOS"},
    });
    post(fixture.marathon.address(), "/v2/apps", &client).expect(201);
    let client = fixture.marathon.wait_running("client", 1);
    let client = client[0]["id"].as_str().or_fail("an id").to_owned();
    for task in instances[1..].iter().chain([&client]) {
        fixture.wait_for_instances(&Host::of_task(task, host.ip), at, &instances[1..]);
    }
}

#[test]
#[ignore = "needs root"]
fn an_unhealthy_instance_keeps_its_connections_but_gets_no_new_ones() {
    needs!("ip", "nft", "nsenter", "python3", "unshare");
    let fixture = Fixture::start(1);
    let instances = fixture.start_app(2, &["/web:80"]);
    let (at, host) = (fixture.address("web.marathon", 2), fixture.nodes.host(0));
    fixture.wait_for_instances(&host, at, &instances);
    let mut sessions = open_sessions(&host, at, &instances);
    sessions[0].exchange("fail").or_fail("the first instance");
    fixture.wait_for_instances(&host, at, &instances[1..]);
    let shown = fixture.shown();
    let count = |list: &str| shown[0][list].as_array().map(Vec::len);
    assert_eq!((count("backends"), count("draining")), (Some(1), Some(1)), "{shown:?}");
    sessions[0].exchange("recover").or_fail("the open connection");
    fixture.wait_for_instances(&host, at, &instances);
    sessions.iter_mut().for_each(|session| session.exchange("still there").or_fail(&session.instance));
}

#[test]
#[ignore = "needs root"]
fn vips_survive_agent_restarts_and_firewall_flushes() {
    needs!("dig", "ip", "nft", "nsenter", "python3", "unshare");
    let mut fixture = Fixture::start(2);
    let instances = fixture.start_app(1, &["/web:80", FIXED]);
    let named = fixture.address("web.marathon", 1);
    let fixed: SocketAddr = FIXED.parse().or_fail(FIXED);
    let master = fixture.nodes.master.master().to_string();
    let names = NameServer::start(TestEnv::new(), &master, &["--no-external_on"]);
    eventually("the name of the address", || {
        (names.dig("web.marathon.l4lb.thisdcos.directory") == named.ip().to_string()).then_some(())
    });

    let hosts = [fixture.nodes.host(0), fixture.nodes.host(1)];
    let instance = &instances[0];
    let is_open = |at: SocketAddr| {
        move |host: &Host| host.run(|| Session::open(at)).is_ok_and(|session| session.instance == *instance)
    };
    let wait = |what: &str| {
        for host in &hosts {
            for at in [named, fixed] {
                let session =
                    eventually(what, || host.run(|| Session::open_within(at, ATTEMPT_TIMEOUT)).ok());
                assert_eq!(session.instance, *instance);
            }
        }
    };
    wait("both addresses work on both hosts");
    let mut sessions: Vec<Session> =
        hosts.iter().map(|host| host.run(|| Session::open(fixed)).or_fail("a connection")).collect();
    let mut use_sessions =
        || sessions.iter_mut().for_each(|session| session.exchange("still there").or_fail("it"));

    fixture.nodes.agents.iter_mut().for_each(Cluster::kill_agent);
    use_sessions();
    assert!(hosts.iter().all(is_open(named)), "without an agent");
    for agent in &mut fixture.nodes.agents {
        agent.start_agent();
        use_sessions();
    }
    eventually("the agents are registered again", || {
        assert!(hosts.iter().all(is_open(named)), "while agents return");
        (fixture.nodes.active_agents() == 2).then_some(())
    });
    use_sessions();
    hosts.iter().for_each(|host| _ = host.shell("nft flush ruleset"));
    wait("the addresses work again");

    fixture.marathon.send("PUT", "/v2/apps/web", &json!({"instances": 0})).expect(200);
    eventually("connections are refused when no instance is left", || {
        let refused = |host: &Host| {
            let error = host.run(|| TcpStream::connect_timeout(&named, ATTEMPT_TIMEOUT)).err();
            error.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        };
        hosts.iter().all(refused).then_some(())
    });
}
