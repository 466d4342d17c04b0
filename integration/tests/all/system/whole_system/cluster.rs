//! The cluster: master, Marathon, DNS and gateway on the test's own host, three workers, and an agent for clients.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;

use integration::client::get;
use integration::test_env::TestEnv;
use integration::{Cluster, CommandOutput, Gateway, Host, Marathon, Network, Options, eventually};
use serde_json::Value;

use crate::dns::NameServer;

/// Number of agents that run tasks. One more has no room for tasks, and provides the VIPs for the steady clients.
pub const WORKERS: usize = 3;
/// The host ports of each worker. They are few, so that a scan finds all instances quickly.
pub const PORTS: RangeInclusive<u16> = 31000..=31015;
pub const MASTER_PORT: u16 = 5050;
pub const CONSOLE: SocketAddr = local(8079);
pub const INGRESS: SocketAddr = local(80);
/// Sending to a VIP needs a route that covers it.
pub const ADD_DEFAULT_ROUTE: &str = "ip route replace default dev eth0";

const fn local(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

pub struct System {
    gateway: Option<Gateway>,
    pub dns: NameServer,
    pub marathon: Marathon,
    pub agents: Vec<Cluster>,
    pub master: Cluster,
    /// The agents' hosts, with their current addresses.
    pub hosts: Vec<Host>,
    pub network: Network,
}

impl System {
    pub fn start() -> System {
        let network = Network::with_hosts(WORKERS as u8 + 2);
        let leader_address = Some(network.host(0).socket(MASTER_PORT));
        let options = Options { leader_address, ..Options::default() }
            .short_ping_timeout()
            .master("--insecure")
            .master("--virtual_addresses=10.214.0.0/16")
            .agent("--insecure");
        let mut master = Cluster::empty(options.clone());
        master.start_master();
        let hosts: Vec<Host> = (0..=WORKERS).map(|agent| network.host(1 + agent)).collect();
        let start_agent = |(number, host): (usize, &Host)| {
            host.shell(ADD_DEFAULT_ROUTE);
            let memory = if number < WORKERS { 4096 } else { 1 };
            let resources =
                format!("cpus:8;mem:{memory};disk:1024;ports:[{}-{}]", PORTS.start(), PORTS.end());
            let options = options.clone().agent(&format!("--hostname={}", hostname(number)));
            let mut agent =
                Cluster::empty(Options { host: Some(host.clone()), resources: Some(resources), ..options });
            agent.start_agent();
            agent
        };
        let agents = hosts.iter().enumerate().map(start_agent).collect();
        let marathon =
            Marathon::start(&master, &["--drain_delay=1secs".into(), "--ready_delay=0secs".into()]);
        let dns = start_dns(&master);
        let mut system = System { gateway: None, dns, marathon, agents, master, hosts, network };
        system.restart_gateway();
        system.wait_for_active_agents(WORKERS + 1);
        system
    }

    /// Kills the gateway with SIGKILL, and starts another one at its addresses.
    pub fn restart_gateway(&mut self) {
        self.gateway = None;
        let addresses = [CONSOLE, INGRESS, local(443)];
        self.gateway = Some(Gateway::start_at(addresses, TestEnv::new(), &self.master, &self.marathon, &[]));
    }

    /// Replaces the DNS server, and kills the old one with SIGKILL.
    pub fn restart_dns(&mut self) {
        self.dns = start_dns(&self.master);
    }

    /// Starts Marathon again after it was killed.
    pub fn resume_marathon(&mut self) {
        self.marathon.resume();
        wait_for_page(self.marathon.address(), "/v2/apps");
    }

    /// Runs `tepui app ARGUMENTS`.
    pub fn app_command(&self, arguments: &[&str]) -> CommandOutput {
        let marathon = format!("--marathon=http://{}", self.marathon.address());
        self.master.tepui(&[&["app"], arguments, &[marathon.as_str()]].concat()).wait()
    }

    /// The hostnames of the agents that the master lists as registered, and whether each is active.
    pub fn registered_agents(&self) -> Vec<(String, bool)> {
        let state = wait_for_page(self.master.master(), "/slaves");
        let agents = state["slaves"].as_array().into_iter().flatten();
        agents
            .map(|agent| (agent["hostname"].as_str().unwrap_or_default().to_owned(), agent["active"] == true))
            .collect()
    }

    #[track_caller]
    pub fn wait_for_active_agents(&self, count: usize) {
        eventually(format!("{count} agents are active"), || {
            let agents = self.registered_agents();
            (agents.iter().filter(|(_, is_active)| *is_active).count() == count).then_some(())
        });
    }
}

/// An agent's hostname, which stays when its address changes.
pub fn hostname(agent: usize) -> String {
    format!("agent{agent}")
}

/// Fetches a JSON page. A server that has just started refuses it until it has recovered.
fn wait_for_page(server: SocketAddr, path: &str) -> Value {
    eventually(format!("http://{server}{path} answers"), || {
        Some(get(server, path)).filter(|reply| reply.status == 200).map(|reply| reply.json())
    })
}

fn start_dns(master: &Cluster) -> NameServer {
    NameServer::start(TestEnv::new(), &master.master().to_string(), &["--no-external_on"])
}
