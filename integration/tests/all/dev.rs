//! `tepui dev` with several agents: where apps run, how others reach them, and what is left when it ends.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};

use integration::client::{Request, post};
use integration::cluster::binary;
use integration::leftovers::Scope;
use integration::process::{Daemon, pdeathsig_command};
use integration::test_env::TestEnv;
use integration::{OrFail, TestCommand, eventually, needs};
use rustix::process::Signal;
use serde_json::{Deserializer, Value, json};

struct Dev {
    daemon: Daemon,
    env: TestEnv,
    addresses: Value,
}

impl Dev {
    /// Starts a cluster with two agents and a public one.
    #[track_caller]
    fn start(env: TestEnv, task_ports: &testkit::PortBlock) -> Dev {
        let mut command = pdeathsig_command(binary());
        command.args(["dev", "--port=0", "--agent_port=0", "--marathon_port=0", "--chronos_port=0"]);
        command.args(["--dns_port=0", "--dns_http_port=0", "--gateway_port=0", "--ingress_port=0", "--json"]);
        command.args(["--agents=2", "--public_agents=1"]).arg(format!("--cgroups_root={}", env.name()));
        command.arg(format!("--resources={}", task_ports.resource()));
        for name in ["work_dir", "runtime_dir"] {
            command.arg(format!("--{name}={}", env.dir().join(name).display()));
        }
        let log = env.dir().join(format!("log-{}", env.dir().read_dir().or_fail("a directory").count()));
        let mut daemon = Daemon::start("tepui dev", &mut command, &log);
        let addresses = eventually("the addresses are printed", || {
            assert!(daemon.runs(), "{}", daemon.log());
            let log = daemon.log();
            // More log lines may follow.
            Deserializer::from_str(&log[log.find("{\n")?..]).into_iter::<Value>().next()?.ok()
        });
        Dev { daemon, env, addresses }
    }

    fn at(&self, server: &str) -> SocketAddr {
        let address = self.addresses[server].as_str().or_fail(server);
        address.parse().or_fail(address)
    }

    /// Runs a command in the cluster's directory, and returns its output.
    #[track_caller]
    fn run(&self, arguments: &[&str]) -> String {
        let mut command = pdeathsig_command(binary());
        command.args(arguments).current_dir(self.env.dir());
        TestCommand::start(&mut command, self.env.dir()).wait().expect(0).stdout
    }

    /// Waits until an app has this many instances, and returns their hosts.
    #[track_caller]
    fn hosts(&self, app: &str, count: usize) -> Vec<String> {
        let mut hosts = eventually(format!("{count} instances of {app} run"), || {
            let app = get_json(self.at("marathon"), &format!("/v2/apps/{app}"))?["app"].take();
            let tasks = app["tasks"].as_array()?.iter().filter(|task| task["state"] == "TASK_RUNNING");
            let hosts = tasks.filter_map(|task| Some(task["host"].as_str()?.to_owned()));
            Some(hosts.collect::<Vec<String>>()).filter(|hosts| hosts.len() == count)
        });
        hosts.sort();
        hosts
    }

    /// Ends the cluster as Ctrl-C does, and returns its directory for the next start.
    #[track_caller]
    fn end(mut self) -> TestEnv {
        self.daemon.signal(Signal::INT);
        let status = self.daemon.wait();
        assert!(status.success(), "{status}: {}", self.daemon.log());
        assert!(!self.daemon.log().contains("tasks did not stop within"), "{}", self.daemon.log());
        for suffix in ["", "-2", "-public"] {
            let scope = Scope {
                cgroups_root: format!("{}{suffix}", self.env.name()),
                dir: self.env.dir().to_owned(),
                directories: Vec::new(),
                expected_files: Vec::new(),
                known: Vec::new(),
                mount_ns_pid: None,
            };
            scope.assert_nothing_left(&Default::default());
        }
        self.env
    }
}

fn get_json(at: SocketAddr, path: &str) -> Option<Value> {
    let reply = Request::new("GET", path).send(at).ok()?;
    (reply.status == 200).then(|| reply.json())
}

#[test]
#[ignore = "needs root"]
fn several_agents_share_a_machine_and_leave_nothing_behind() {
    needs!("java", "/usr/share/java/zookeeper.jar");
    let task_ports = testkit::PortBlock::reserve();
    let dev = Dev::start(TestEnv::new(), &task_ports);
    let listing = get_json(dev.at("master"), "/slaves").or_fail("the agents");
    let agents = listing["slaves"].as_array().or_fail("a list");
    assert_eq!(agents.len(), 3, "agents register before the addresses are printed");
    // DC/OS has such a network in every cluster.
    eventually("the network dcos", || {
        let networks = get_json(dev.at("master"), "/networks")?["networks"].take();
        networks.as_array()?.iter().find(|network| network["name"] == "dcos").map(drop)
    });
    let ports = agents.iter().filter_map(|agent| agent["resources"]["ports"].as_str());
    assert_eq!(ports.collect::<BTreeSet<_>>().len(), 3, "{agents:#?}");
    let app = |id: &str, more: Value| {
        let mut app = json!({"id": id, "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16, "instances": 2});
        app.as_object_mut().or_fail("an object").extend(more.as_object().or_fail("an object").clone());
        post(dev.at("marathon"), "/v2/apps", &app).expect(201);
    };
    app("/spread", json!({"constraints": [["hostname", "UNIQUE"]]}));
    app("/front", json!({"instances": 1, "acceptedResourceRoles": ["slave_public"]}));
    assert_eq!(dev.hosts("front", 1), ["10.215.255.101"]);
    let hosts = dev.hosts("spread", 2);
    assert!(!hosts.contains(&"10.215.255.101".to_owned()) && hosts[0] != hosts[1], "{hosts:?}");

    // Visitors need nothing but a host name, and operators find all servers behind one address.
    let (marathon, master) =
        (format!("--marathon={}", dev.at("marathon")), format!("--master={}", dev.at("master")));
    let server = "--command=echo ok >index.html; exec busybox httpd -f -p $HOST:$PORT0";
    dev.run(&["app", "create", &marathon, "--id=/shop", "--mem=32", "--expose=shop.example", server]);
    let request = Request::new("GET", "/").header("Host", "shop.example");
    eventually("the app is at its host name", || {
        request.send(dev.at("visitors")).ok().filter(|reply| reply.text() == "ok\n")
    });
    let status = "/exhibitor/exhibitor/v1/cluster/status";
    eventually("the ensemble serves", || {
        get_json(dev.at("gateway"), status).filter(|all| all[0]["description"] == "serving")
    });
    TcpStream::connect(dev.at("ensemble")).or_fail("a connection to the ensemble");

    // A detached task: no client waits for its end.
    dev.run(&["run", "-d", &master, "--", "sleep", "1000"]);
    let chronos = format!("--chronos={}", dev.at("chronos"));
    dev.run(&["job", "create", &chronos, "--name=backup", "--schedule=@yearly", "--command=echo saved"]);
    dev.run(&["job", "run", &chronos, "backup"]);
    let env = dev.end();

    // The apps are there again.
    let dev = Dev::start(env, &task_ports);
    assert_eq!((dev.hosts("front", 1).len(), dev.hosts("spread", 2)), (1, hosts));
    // The agents have new ids, and serve the sandboxes of their former ones.
    assert_eq!(dev.run(&["job", "logs", &format!("--chronos={}", dev.at("chronos")), "backup"]), "saved\n");
    dev.end();
}
