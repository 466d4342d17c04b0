//! The team's apps, and a port scan that finds their instances without asking the cluster.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use integration::client::Request;
use integration::images::{Layer, Packing, busybox};
use integration::{OrFail, TestCommand, eventually};
use serde_json::Value;

use super::cluster::{PORTS, System, WORKERS};
use super::releases::assert_urls_answer;

pub const INITIAL_INSTANCES: usize = 3;
pub const INITIAL_VERSION: &str = "0";
pub const DATABASE_VOLUME: &str = "/shop/data";
/// A version that listens, but answers with errors.
pub const BROKEN_VERSION: &str = "broken";
/// Number of web instances that fit into the quota, at one CPU each.
pub const QUOTA_INSTANCES: usize = 5;
/// Timeout of requests that are repeated if they fail.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum App {
    /// A stateless service of the Compose stack.
    Web,
    /// A service of the Compose stack with a named volume.
    Database,
    /// A native app with a persistent volume.
    Archive,
}

impl App {
    pub const ALL: [App; 3] = [App::Web, App::Database, App::Archive];
    pub const STATEFUL: [App; 2] = [App::Database, App::Archive];

    pub fn is_stateful(self) -> bool {
        App::STATEFUL.contains(&self)
    }

    pub fn name(self) -> &'static str {
        match self {
            App::Web => "web",
            App::Database => "db",
            App::Archive => "archive",
        }
    }

    pub fn id(self) -> String {
        format!("/shop/{}", self.name())
    }

    /// As in its definition.
    pub fn vip(self) -> SocketAddr {
        SocketAddr::from(([11, 0, 9, 1 + self as u8], 80))
    }

    /// A request for the app, through its VIP or the gateway.
    pub fn request<'a>(self, method: &'a str, path: &'a str) -> Request<'a> {
        let request = Request::new(method, path).header("Host", format!("{}.example", self.name()));
        request.timeout(testkit::timeout(PROBE_TIMEOUT))
    }
}

/// What an instance says about itself in each response.
#[derive(Clone, Debug)]
pub struct Identity {
    pub app: App,
    pub task: String,
    pub version: String,
    /// Its address in the team's overlay network.
    pub ip: String,
    /// The name of its volume, if it is stateful.
    pub volume: String,
}

impl Identity {
    fn parse(body: &[u8]) -> Option<Identity> {
        let body: Value = serde_json::from_slice(body).ok()?;
        let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
        let app = App::ALL.into_iter().find(|app| body["app"] == app.name())?;
        Some(Identity {
            app,
            task: text("task"),
            version: text("version"),
            ip: text("ip"),
            volume: text("volume"),
        })
    }

    /// Sends a request, and returns the instance that served it successfully.
    pub fn fetch(request: &Request<'_>, to: SocketAddr) -> Result<Identity, String> {
        let reply = request.send(to).map_err(|error| format!("{to}: {error}"))?;
        match Identity::parse(&reply.body) {
            Some(identity) if reply.status == 200 => Ok(identity),
            _ => Err(format!("{to}: {} {}", reply.status, reply.text())),
        }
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
        let host = &system.agents[agent].network;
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

/// Starts `tepui apply` of the Compose stack, with these settings of the web app.
pub fn apply(system: &System, version: &str, instances: usize) -> TestCommand {
    apply_with(system, version, instances, "--strict")
}

/// Like [`apply`], with these flags.
pub fn apply_with(system: &System, version: &str, instances: usize, flags: &str) -> TestCommand {
    let image = system.image_dir();
    let registry = system.registry.address();
    let variables =
        format!("IMAGE=oci:{} REGISTRY={registry} VERSION={version} REPLICAS={instances}", image.display());
    system.member.spawn(&format!("{variables} tepui apply {flags}"))
}

/// Creates all apps as the team's member, with both stateful ones on the same agent.
pub fn deploy(system: &mut System) {
    let program = env!("CARGO_BIN_EXE_ledger");
    let layer = Layer::new().packed(Packing::Plain).host_programs(program).link("bin/ledger", program);
    let image = busybox().layer(layer);
    image.write(&system.image_dir());
    system.registry.push("shop/db", &image.layer(Layer::new().file("private", "db")));
    system.renew_token();

    let archive =
        include_str!("archive.yaml").replace("IMAGE", &format!("oci:{}", system.image_dir().display()));
    for (name, content) in [("compose.yaml", include_str!("compose.yaml")), ("archive.yaml", &archive)] {
        fs::write(system.member.path(name), content).or_fail(name);
    }
    let applied = apply(system, INITIAL_VERSION, INITIAL_INSTANCES).wait().expect(0);
    // Also shows that the test recognizes URLs in the output.
    assert_eq!(assert_urls_answer(system, &applied), 2, "{}", applied.stdout);

    let home = find_instance(system, App::Database).agent;
    let on_other_workers = |verb: &str| {
        for agent in (0..WORKERS).filter(|agent| *agent != home) {
            system.admin().run(&format!("tepui agents {verb} {}", system.hostnames[agent]));
        }
    };
    on_other_workers("deactivate");
    system.member.run("tepui apply -f archive.yaml -p shop/native");
    on_other_workers("reactivate");
    system.expire_token();
}
