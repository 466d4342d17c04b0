//! The two apps and their quota, and a port scan that finds their instances without asking the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use integration::client::Request;
use integration::third_party::script;
use integration::{OrFail, eventually};
use serde_json::{Value, json};

use super::cluster::{PORTS, System, WORKERS};

pub const INITIAL_INSTANCES: usize = 3;
pub const INITIAL_VERSION: &str = "0";
/// A version that listens, but answers with errors.
pub const BROKEN_VERSION: &str = "broken";
/// Number of web instances that fit into the quota, at one CPU each.
pub const QUOTA_INSTANCES: usize = 5;
/// Timeout of requests that are repeated if they fail.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum App {
    Web,
    Database,
}

impl App {
    pub const ALL: [App; 2] = [App::Web, App::Database];

    pub fn name(self) -> &'static str {
        match self {
            App::Web => "web",
            App::Database => "db",
        }
    }

    pub fn id(self) -> String {
        format!("/shop/{}", self.name())
    }

    pub fn vip(self) -> SocketAddr {
        SocketAddr::from(([10, 214, 9, 1 + self as u8], 80))
    }

    /// A request for the app, through its VIP or the gateway.
    pub fn request<'a>(self, method: &'a str, path: &'a str) -> Request<'a> {
        let request = Request::new(method, path).header("Host", format!("{}.example", self.name()));
        request.timeout(testkit::timeout(PROBE_TIMEOUT))
    }

    fn definition(self) -> Value {
        json!({
            "id": self.id(),
            "cmd": format!("exec python3 -S {} {}", script("python/ledger_server.py").display(), self.name()),
            "mem": 64,
            "portDefinitions": [{"port": 0, "labels": {"VIP_0": self.vip().to_string()}}],
            "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": format!("{}.example", self.name())},
            "healthChecks": [{
                "protocol": "MESOS_HTTP", "path": "/", "delaySeconds": 0, "intervalSeconds": 1,
                "gracePeriodSeconds": 600, "maxConsecutiveFailures": 600,
            }],
            "backoffFactor": 1,
        })
    }
}

/// What an instance says about itself in each response.
#[derive(Clone, Debug)]
pub struct Identity {
    pub app: App,
    pub task: String,
    pub version: String,
    /// The name of the database's volume.
    pub volume: String,
}

impl Identity {
    fn parse(body: &[u8]) -> Option<Identity> {
        let body: Value = serde_json::from_slice(body).ok()?;
        let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
        let app = App::ALL.into_iter().find(|app| body["app"] == app.name())?;
        Some(Identity { app, task: text("task"), version: text("version"), volume: text("volume") })
    }

    /// Sends a request, and returns the instance that served it successfully.
    pub fn fetch(request: &Request<'_>, to: SocketAddr) -> Result<Identity, String> {
        let reply = request.send(to).map_err(|error| format!("{to}: {error}"))?;
        let identity = Identity::parse(&reply.body).filter(|_| reply.status == 200);
        identity.ok_or_else(|| format!("{to}: {} {}", reply.status, reply.text()))
    }
}

/// A process that listens on a worker.
#[derive(Clone, Debug)]
pub struct Instance {
    pub agent: usize,
    pub address: SocketAddr,
    pub identity: Identity,
}

/// Finds all instances. Each host is scanned from itself, so this also works during a partition.
pub fn scan(system: &System) -> Vec<Instance> {
    let request = App::Web.request("GET", "/");
    let scan_host = |agent: usize| {
        let host = &system.hosts[agent];
        let probe = |address| {
            Some(Instance { agent, address, identity: Identity::parse(&request.send(address).ok()?.body)? })
        };
        host.run(|| PORTS.filter_map(|port| probe(host.socket(port))).collect::<Vec<_>>())
    };
    (0..WORKERS).flat_map(scan_host).collect()
}

/// Waits until an instance of the app listens.
#[track_caller]
pub fn find_instance(system: &System, app: App) -> Instance {
    eventually(format!("an instance of {}", app.id()), || {
        scan(system).into_iter().find(|instance| instance.identity.app == app)
    })
}

pub fn volume_container() -> Value {
    json!({"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}]})
}

/// Sets the quota and creates both apps.
pub fn deploy(system: &System) {
    // The half CPU is for the database, and for the reservations of volumes that it gives up.
    system
        .master
        .cli(&["quota", "set", "shop", &format!("--limit=cpus:{QUOTA_INSTANCES}.5")])
        .wait()
        .expect(0);
    system.marathon.send("POST", "/v2/groups", &json!({"id": "/shop", "enforceRole": true})).expect(201);
    let web = json!({
        "cpus": 1, "instances": INITIAL_INSTANCES, "env": {"VERSION": INITIAL_VERSION},
        "constraints": [["hostname", "MAX_PER", "2"]],
        // Instances outlast a partition, so they must return to the rotation.
        "unreachableStrategy": {"inactiveAfterSeconds": 3600, "expungeAfterSeconds": 7200},
    });
    let database = json!({"cpus": 0.02, "container": volume_container()});
    for (app, fields) in [(App::Web, web), (App::Database, database)] {
        let mut definition = app.definition();
        for (key, value) in fields.as_object().or_fail("an object") {
            definition[key] = value.clone();
        }
        system.marathon.send("POST", "/v2/apps?force=true", &definition).expect(201);
    }
}
