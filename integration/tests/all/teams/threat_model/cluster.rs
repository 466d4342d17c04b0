//! A cluster with authentication on four hosts: the servers on the test's own, two agents, and one outside the cluster.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use integration::client::{Reply, Request};
use integration::cluster::binary;
use integration::images::{Image, busybox};
use integration::process::{Daemon, TestCommand, pdeathsig_command};
use integration::test_env::TestEnv;
use integration::{
    Chronos, Cluster, CommandOutput, Gateway, Host, Marathon, Network, Options, OrFail, eventually, needs,
};
use serde_json::{Value, json};

use crate::authentication::KEY;
use crate::teams::{SECRET, get, send};

const USERS: [&str; 7] = ["ops", "anna", "ben", "marathon", "chronos", "gateway", "dns"];

/// `ops` is admin, `anna` is a member of the team `shop`, and `ben` of the team `bank`.
pub struct SharedCluster {
    pub gateway: Gateway,
    _dns: Daemon,
    pub chronos: Chronos,
    pub marathon: Marathon,
    pub agents: Vec<Cluster>,
    pub master: Cluster,
    pub network: Network,
}

impl SharedCluster {
    /// Starts the servers and creates the teams. The agents allow everything, so only the policy stands in the way.
    pub fn start() -> SharedCluster {
        needs!("ip", "nft", "nsenter", "unshare");
        let network = Network::with_hosts(4);
        let servers = network.host(0);
        let options = Options { leader_address: Some(servers.socket(5050)), ..Options::default() };
        let mut master = Cluster::empty(options.clone());
        for user in USERS.into_iter().chain(["worker"]) {
            fs::write(master.path(user), format!("{user} {SECRET}")).or_fail(user);
            fs::set_permissions(master.path(user), fs::Permissions::from_mode(0o600)).or_fail(user);
        }
        fs::write(master.path("users"), USERS.map(|user| format!("{user} {SECRET}\n")).concat())
            .or_fail("users");
        fs::write(master.path("key"), KEY).or_fail("the key");
        for directory in ["images", "host"] {
            fs::create_dir(master.path(directory)).or_fail(directory);
        }
        fs::write(master.path("host/file"), "of the host").or_fail("a file of the host");
        busybox().write(&master.path("images/busybox"));

        let directory = master.path("");
        let flags = |text: &str| -> Vec<String> {
            text.split_whitespace()
                .map(|flag| flag.replace("DIR/", &directory.display().to_string()))
                .collect()
        };
        let http = "--authenticate_http_readonly --authenticate_http_readwrite";
        master.options().master = flags(&format!(
            "{http} --authenticate_http_frameworks --authenticate_agents --credentials=DIR/users \
             --agent_credentials=DIR/worker --jwt_secret_key=DIR/key --virtual_addresses=10.214.0.0/16"
        ));
        master.start_master();
        let agent = flags(&format!(
            "{http} --credential=DIR/worker --http_credentials=DIR/users --local_image_dirs=DIR/images \
             --host_path_volume_dirs=DIR/host --allow_privileged --bounding_capabilities={CAPABILITIES} --dns={}",
            servers.socket(53)
        ));
        let start_agent = |number: usize| {
            let host = network.host(number);
            host.shell("ip route add default dev eth0");
            let mut cluster =
                Cluster::empty(Options { host: Some(host), agent: agent.clone(), ..options.clone() });
            cluster.launch_agent();
            cluster
        };
        let agents = vec![start_agent(1), start_agent(2)];
        let scheduler = |name: &str| flags(&format!("--credential=DIR/{name} --http_credentials=DIR/users"));
        let marathon =
            Marathon::start(&master, &[scheduler("marathon"), flags("--ready_delay=0secs")].concat());
        let chronos = Chronos::start(&master, &scheduler("chronos"));
        let mut dns = pdeathsig_command(binary());
        dns.args(flags(&format!(
            "dns --master={} --credential=DIR/dns --listener={} --port=53 --no-http_on --no-external_on",
            master.master(),
            servers.ip
        )));
        let dns = Daemon::start("tepui dns", &mut dns, &master.path("dns.log"));
        let addresses = [8079, 80, 443].map(|port| servers.socket(port));
        let gateway_flags = flags("--credential=DIR/gateway --credentials=DIR/users");
        let gateway = Gateway::start_at(addresses, TestEnv::new(), &master, &marathon, &gateway_flags);
        let cluster = SharedCluster { gateway, _dns: dns, chronos, marathon, agents, master, network };
        cluster.create_teams();
        cluster
    }

    fn create_teams(&self) {
        eventually("agents, schedulers, DNS and gateway are connected", || {
            let metrics = get("ops", self.master.master(), "/metrics/snapshot").json();
            let has_two = |name: &str| metrics[format!("master/{name}")].as_f64() >= Some(2.0);
            ["slaves_active", "frameworks_active", "operator_event_stream_subscribers"]
                .into_iter()
                .all(has_two)
                .then_some(())
        });
        self.cli("ops", "team create shop --members=anna --quota=cpus:4;mem:2048;disk:1024").expect(0);
        self.cli("ops", "team create bank --members=ben --quota=cpus:4;mem:2048;disk:1024").expect(0);
        for server in [self.marathon.address(), self.chronos.address()] {
            eventually("the schedulers know the teams", || {
                let probe = if server == self.marathon.address() { "/v2/apps" } else { "/v1/scheduler/jobs" };
                (get("ben", server, probe).status == 200 && get("ben", server, "/metrics").status == 403)
                    .then_some(())
            });
        }
    }

    /// The host outside the cluster.
    pub fn outside(&self) -> Host {
        self.network.host(3)
    }

    /// The directory from which agents mount host paths. It has a `file`.
    pub fn host_directory(&self) -> PathBuf {
        self.master.path("host")
    }

    pub fn busybox(&self) -> String {
        format!("oci:{}", self.master.path("images/busybox").display())
    }

    /// Makes an image available to the agents, and returns its name.
    pub fn add_image(&self, name: &str, image: &Image) -> String {
        let layout = self.master.path("images").join(name);
        image.write(&layout);
        format!("oci:{}", layout.display())
    }

    /// Runs `tepui` as a user, with arguments that are separated by spaces.
    pub fn cli(&self, user: &str, arguments: &str) -> CommandOutput {
        self.cli_with(user, arguments, &[])
    }

    /// The same, with further arguments that may contain spaces.
    pub fn cli_with(&self, user: &str, arguments: &str, more: &[&str]) -> CommandOutput {
        let mut command = pdeathsig_command(binary());
        command.args(arguments.split_whitespace()).args(more);
        command.env("TEPUI_CREDENTIAL", self.master.path(user));
        command.env("TEPUI_MASTER", self.master.master().to_string());
        command.env("TEPUI_MARATHON", self.marathon.address().to_string());
        command.env("TEPUI_CHRONOS", self.chronos.address().to_string());
        TestCommand::start(&mut command, &self.master.path("")).wait()
    }

    /// Runs a script with `tepui run` in the busybox image.
    pub fn run(&self, user: &str, flags: &str, script: &str) -> CommandOutput {
        self.cli_with(user, &format!("run --quiet --image={} {flags} -- sh -c", self.busybox()), &[script])
    }

    /// Runs a script in a task with `tepui exec`.
    pub fn exec(&self, user: &str, task: &str, script: &str) -> CommandOutput {
        self.cli_with(user, &format!("exec {task} -- sh -c"), &[script])
    }

    /// Submits the definition of an app, or of a pod if it has `containers`.
    pub fn submit(&self, user: &str, definition: &Value) -> Reply {
        let path = if definition["containers"].is_array() { "/v2/pods" } else { "/v2/apps" };
        send(user, self.marathon.address(), "POST", path, definition)
    }

    /// The definition of an app that runs a script in the busybox image.
    pub fn app(&self, id: &str, script: &str) -> Value {
        json!({"id": id, "cmd": script, "cpus": 0.1, "mem": 32, "container": {"docker": {"image": self.busybox()}}})
    }

    /// The definition of a pod's container that runs a script in the busybox image.
    pub fn pod_container(&self, name: &str, script: &str) -> Value {
        json!({
            "name": name, "resources": {"cpus": 0.1, "mem": 32},
            "image": {"kind": "DOCKER", "id": self.busybox()}, "exec": {"command": {"shell": script}},
        })
    }

    /// Waits until an app is deployed, and returns its tasks.
    #[track_caller]
    pub fn tasks_of(&self, app: &str) -> Vec<Value> {
        eventually(format!("{app} is deployed"), || {
            let app = get("ops", self.marathon.address(), &format!("/v2/apps{app}")).json()["app"].take();
            let is_deployed = app["deployments"] == json!([]) && app["tasksRunning"] == app["instances"];
            if is_deployed { app["tasks"].as_array().cloned() } else { None }
        })
    }

    /// The page that the ingress serves for a host name.
    pub fn page(&self, host: &str) -> Option<String> {
        let ingress: SocketAddr = self.gateway.ingress_addresses()[0];
        let reply = Request::new("GET", "/").header("Host", host).send(ingress).ok()?;
        (reply.status == 200).then(|| reply.text().trim().to_owned())
    }
}

/// Those of ordinary root images, and one more.
const CAPABILITIES: &str =
    "CHOWN,DAC_OVERRIDE,FOWNER,FSETID,KILL,SETGID,SETUID,SETPCAP,NET_BIND_SERVICE,NET_RAW,SYS_PTRACE";
