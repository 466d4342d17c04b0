//! The cluster: one server, three workers, an agent for clients, and the machines of an admin and of a team's member.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use integration::registry::Registry;
use integration::{FreshHost, OrFail, eventually};
use model::problems::Problem;
use serde_json::Value;

use super::workloads::QUOTA_INSTANCES;
use crate::server::site::{Site, Size, start_first_server};
use crate::server::traffic::Https;

/// Number of agents that run tasks. One more has no room for tasks, and provides the VIPs for the steady clients.
pub const WORKERS: usize = 3;
/// The host ports of each worker. They are few, so that a scan finds all instances quickly.
pub const PORTS: RangeInclusive<u16> = 31000..=31015;
pub const MASTER_PORT: u16 = 5050;
/// Sending to a VIP needs a route that covers it.
pub const ADD_DEFAULT_ROUTE: &str = "ip route replace default dev eth0";
/// Extends partitions to mapped ports, whose packets are forwarded to containers.
const CUT_FORWARDED: &str = "nft 'add chain ip faults forward { type filter hook forward priority 0; }; \
     add rule ip faults forward ip saddr @cut drop'";
/// Precedes the command of a server or an agent, so that it can be killed without its containers.
pub const RECORD_PID: &str = "echo $$ >service.pid; exec";

pub struct System {
    /// The machine of a member of the team `shop`, who is not root there.
    pub member: FreshHost,
    pub agents: Vec<FreshHost>,
    pub hostnames: Vec<String>,
    pub server: FreshHost,
    /// Has the database's image.
    pub registry: Registry,
    /// Number of tokens that the team has had for it.
    pub tokens: usize,
    pub site: Site,
    pub is_encrypted: bool,
    admin_token: String,
}

impl System {
    pub fn start(is_encrypted: bool) -> System {
        let site = Site::new();
        let mut server = site.host(1);
        let printed = start_first_server(&mut server, &server_command());
        site.user.run(&printed.login);
        let mut system = System {
            member: site.host(0).with_account("anna"),
            agents: (0..=WORKERS).map(|agent| site.host(2 + agent)).collect(),
            hostnames: (0..=WORKERS).map(|agent| format!("agent{agent}")).collect(),
            admin_token: site.user.run("tepui context token"),
            registry: Registry::with_password_at(site.user.network.socket(5000)),
            tokens: 0,
            server,
            site,
            is_encrypted,
        };
        for agent in 0..=WORKERS {
            system.agents[agent].network.shell(&format!("{ADD_DEFAULT_ROUTE}; {CUT_FORWARDED}"));
            system.start_agent(agent, &printed.agent);
        }
        system.site.wait_until_healthy(Size { servers: 1, agents: WORKERS + 1 });

        if is_encrypted {
            system.server.start_wireguard();
            system.agents.iter_mut().for_each(FreshHost::start_wireguard);
            system.admin().run("tepui network encryption on");
        }
        // The half CPU is for the stateful apps, and for the reservations of volumes that are given up.
        system
            .admin()
            .run(&format!("tepui team create shop --members=anna --quota=cpus:{QUOTA_INSTANCES}.5"));
        let token = system.admin().run("tepui token create user --name=anna");
        system.member.run(&format!("tepui login --join={token}"));
        system
    }

    pub fn admin(&self) -> &FreshHost {
        &self.site.user
    }

    pub fn ingress(&self) -> SocketAddr {
        self.server.network.socket(80)
    }

    /// The OCI layout of the apps' image, which all agents can read.
    pub fn image_dir(&self) -> PathBuf {
        self.admin().path("image")
    }

    /// Starts the server on its existing state.
    pub fn start_server(&mut self) {
        self.server.start(&server_command());
    }

    /// Starts an agent by `tepui agent`, with or without a token.
    pub fn start_agent(&mut self, agent: usize, command: &str) {
        let memory = if agent < WORKERS { 4096 } else { 1 };
        let resources = format!("cpus:8;mem:{memory};disk:1024;ports:[{}-{}]", PORTS.start(), PORTS.end());
        let line = format!(
            "{RECORD_PID} {command} --hostname={} --resources='{resources}' --local_image_dirs={} \
             --insecure_registries={}",
            self.hostnames[agent],
            self.admin().path("").display(),
            self.registry.address()
        );
        self.agents[agent].start(&line);
    }

    /// Fetches a page from the gateway as the admin.
    pub fn get(&self, path: &str) -> Result<String, String> {
        let url = format!("https://{}:8000{path}", self.server.network.ip);
        let response = Https::get(self.admin(), &url).with("--oauth2-bearer", &self.admin_token).send();
        if response.status == 200 { Ok(response.text) } else { Err(format!("{path}: {response:?}")) }
    }

    pub fn get_json(&self, path: &str) -> Result<Value, String> {
        serde_json::from_str(&self.get(path)?).map_err(|error| format!("{path}: {error}"))
    }

    /// The hostnames of the agents that the master lists as registered, and whether each is active.
    pub fn registered_agents(&self) -> Result<BTreeMap<String, bool>, String> {
        let state = self.get_json("/mesos/slaves")?;
        let entry = |agent: &Value| {
            (agent["hostname"].as_str().unwrap_or_default().to_owned(), agent["active"] == true)
        };
        Ok(state["slaves"].as_array().into_iter().flatten().map(entry).collect())
    }

    /// The problems that `tepui status` lists for the admin.
    pub fn problems(&self) -> Result<Vec<Problem>, String> {
        let output = self.admin().try_run("tepui status --json");
        let mut status: Value = serde_json::from_str(&output.stdout).map_err(|_| output.stderr.clone())?;
        serde_json::from_value(status["problems"].take()).map_err(|error| format!("status: {error}"))
    }

    pub fn volumes_of(&self, agent: usize) -> PathBuf {
        self.agents[agent].state_dir().join("agent/volumes")
    }

    /// Moves a path below an agent's volumes to where only the invariants find it, and returns that place.
    pub fn take_disk(&self, agent: usize, part: &Path) -> PathBuf {
        let disks = self.admin().path("disks");
        let number = fs::read_dir(&disks).map_or(0, Iterator::count);
        let place = disks.join(number.to_string()).join(part);
        fs::create_dir_all(&place).or_fail(place.display());
        fs::rename(self.volumes_of(agent).join(part), &place).or_fail(place.display());
        place
    }

    /// The directories of all persistent and named volumes that are not in the trash, also on disks that were taken.
    pub fn volume_directories(&self) -> Vec<PathBuf> {
        let list = |directory: &Path| {
            fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
        };
        let mut directories = Vec::new();
        let attached = (0..WORKERS).map(|agent| self.volumes_of(agent));
        for volumes in attached.chain(list(&self.admin().path("disks"))) {
            directories.extend(list(&volumes.join("roles")).flat_map(|role| list(&role)));
            directories.extend(list(&volumes.join("named")).map(|volume| volume.join("data")));
        }
        directories
    }
}

fn server_command() -> String {
    let interval = testkit::timeout_secs(2).as_secs();
    format!("{RECORD_PID} tepui server --agent_ping_timeout={interval}secs --max_agent_ping_timeouts=4")
}

/// Kills the server or the agent of a host with SIGKILL.
#[track_caller]
pub fn kill_service(host: &FreshHost) {
    host.run("kill -KILL $(cat service.pid)");
    wait_for_exit(host);
}

#[track_caller]
pub fn wait_for_exit(host: &FreshHost) {
    eventually("the service has exited", || {
        (host.try_run("kill -0 $(cat service.pid)").code != 0).then_some(())
    });
}
