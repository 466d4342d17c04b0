//! Starts and stops the servers of `tepui dev`.

use std::io::{ErrorKind, IsTerminal as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agent::AgentError;
use command_line::invocation::{CommandError, failed};
use command_line::print;
use command_line::process::ShutdownSignal;
use coordination::{HostPort, Leader, Standalone};
use ensemble::Ensemble;
use image_registry::Registry;
use model::Resources;
use model::flags::{FlagGroup as _, FlagValues};
use network::HostAddresses;
use sdk::http::HttpClient;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use web_console::Server;

use super::agents::{AgentPlan, PUBLIC_ATTRIBUTE, PUBLIC_ROLE, RANDOM_PORTS};
use super::edge::{Servers, start_dns, start_ensemble, start_gateway};
use super::ports::{Port, start_on_free};
use super::registry::{Sources, Surroundings};
use super::{DevFlags, dcos_network};
use crate::console;
use crate::history::History;
use crate::process::{AgentPart, ChronosPart, Config, MarathonPart, MasterPart, Running, StartError};

/// How long the start waits for an agent to register.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for tasks and agents to exit after Ctrl-C.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long agents wait for disconnected schedulers at shutdown. Connected ones acknowledge at once.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_millis(500);

/// Default ports, at which commands find the cluster without flags.
const MASTER_PORT: u16 = 5050;
const AGENT_PORT: u16 = 5051;
const MARATHON_PORT: u16 = 8080;
const CHRONOS_PORT: u16 = 4400;

/// A running cluster. Dropping it leaves its tasks running.
pub struct Cluster {
    running: Running,
    /// Apart from the others, since the cluster keeps running if it fails.
    zookeeper: Running,
    addresses: Addresses,
    /// Addresses of tasks that work on the host and in containers.
    _host_addresses: Option<HostAddresses>,
}

/// Addresses of all servers.
#[derive(Clone, Debug)]
pub struct Addresses {
    master: HostPort,
    agents: Vec<AgentAddress>,
    marathon: SocketAddr,
    chronos: SocketAddr,
    dns: SocketAddr,
    gateway: SocketAddr,
    /// Ingress address of the gateway. The JSON output keeps its released key, `visitors`.
    ingress: SocketAddr,
    ensemble: Option<SocketAddr>,
}

#[derive(Clone, Debug)]
struct AgentAddress {
    address: SocketAddr,
    is_public: bool,
}

/// Settings that all agents of the cluster share.
struct AgentSetup<'a> {
    flags: &'a DevFlags,
    work: &'a Path,
    master: &'a HostPort,
    dns: SocketAddr,
    /// Resources of this machine, which the agents divide among themselves.
    host: Resources,
}

impl Addresses {
    pub fn text(&self, work: &Path) -> String {
        let Addresses { master, agents, marathon, chronos, dns, gateway, ingress, ensemble } = self;
        let agent = |agent: &AgentAddress| {
            format!("  {}agent http://{}", if agent.is_public { "public " } else { "" }, agent.address)
        };
        let agents: String = agents.iter().map(agent).collect();
        let ensemble = ensemble.map(|ensemble| format!("  zookeeper {ensemble}")).unwrap_or_default();
        let flag = if master.port == MASTER_PORT { String::new() } else { format!("--master={master} ") };
        let text = format!(
            "master http://{master}{agents}  marathon http://{marathon}  chronos http://{chronos}  dns {dns}  \
             gateway http://{gateway}  ingress http://{ingress}{ensemble}  state in {}\n\
             console at http://{master}/; try `tepui run {flag}alpine echo hello`; Ctrl-C stops everything",
            work.display()
        );
        if (master.port, marathon.port(), chronos.port()) == (MASTER_PORT, MARATHON_PORT, CHRONOS_PORT) {
            return text;
        }
        format!(
            "{text}\nfor other commands: export TEPUI_MASTER={master} TEPUI_MARATHON={marathon} TEPUI_CHRONOS={chronos}"
        )
    }

    pub fn json(&self, work: &Path) -> Value {
        let agent =
            |agent: &AgentAddress| json!({"address": agent.address.to_string(), "public": agent.is_public});
        json!({
            "master": self.master.to_string(),
            "console": format!("http://{}/", self.master),
            "agents": self.agents.iter().map(agent).collect::<Vec<_>>(),
            "marathon": self.marathon.to_string(),
            "chronos": self.chronos.to_string(),
            "dns": self.dns.to_string(),
            "gateway": self.gateway.to_string(),
            "visitors": self.ingress.to_string(),
            "ensemble": self.ensemble.map(|ensemble| ensemble.to_string()),
            "work_dir": work.display().to_string(),
        })
    }
}

impl Cluster {
    /// Starts all servers. `started` gets the configuration of each agent, even if a later one fails to start.
    pub async fn start(
        flags: &DevFlags,
        work: &Path,
        plans: &[AgentPlan],
        started: &mut Vec<agent::Config>,
    ) -> Result<Cluster, CommandError> {
        let [marathon_address, chronos_address] = [(); 2].map(|()| watch::Sender::new(None));
        let mut running = Running::default();
        let (sources, history) =
            start_master(&mut running, flags, work, [&marathon_address, &chronos_address]).await?;
        let leader = sources.master;
        let dns = start_dns(&mut running, flags, work, &leader).await?;

        // Schedulers start before the agents, so that they have requested or suppressed offers before there are any.
        let has_public_agents = plans.iter().any(|plan| plan.is_public);
        // Marathon gets the ingress address through this cell, once the gateway has started.
        let ingress = Arc::new(OnceLock::new());
        let host_addresses = add_addresses(plans);
        start_on_free(&mut running, work, [Port::new(&flags.marathon_port, MARATHON_PORT)], |[port]| {
            let mut scheduler_flags = marathon_flags(work, &leader, port, has_public_agents);
            if host_addresses.is_some() {
                scheduler_flags.default_network_name.set(dcos_network::NAME);
            }
            let mut config = marathon::Config::from_flags(&scheduler_flags, HttpClient::new(), None)?;
            config.settings.random_ports = Some(RANDOM_PORTS);
            config.service.open_store = Some(sources.marathon.clone());
            config.gateway = ingress.clone();
            config.image_registry = Some(history.clone());
            Ok(Config { marathon: Some(MarathonPart { config, has_console: true }), ..Config::default() })
        })
        .await?;
        let marathon = running.marathon.as_ref().expect("it has just started").address();
        marathon_address.send_replace(console::own_address(marathon));

        start_on_free(&mut running, work, [Port::new(&flags.chronos_port, CHRONOS_PORT)], |[port]| {
            let mut chronos_flags = chronos::Flags::default();
            chronos_flags.master.set(&leader);
            chronos_flags.http_port.set(port);
            chronos_flags.work_dir.set(work.join("chronos").display());
            let mut config = chronos::Config::from_flags(&chronos_flags, HttpClient::new(), None)?;
            config.service.open_store = Some(sources.chronos.clone());
            Ok(Config { chronos: Some(ChronosPart { config, has_console: true }), ..Config::default() })
        })
        .await?;
        let chronos = running.chronos.as_ref().expect("it has just started").address();
        chronos_address.send_replace(console::own_address(chronos));

        let setup = AgentSetup {
            flags,
            work,
            master: &leader,
            dns: dns.queries,
            host: agent::detect_resources(work),
        };
        for plan in plans {
            let ip = host_addresses.as_ref().map(|_| HostAddresses::address(plan.ip_number()).into());
            start_agent(&mut running, &setup, plan, ip, started).await?;
        }
        // Without the right to change the host's network, containers can't have networks either.
        if host_addresses.is_some() {
            dcos_network::create(&leader).await;
        }

        let zookeeper = start_ensemble(flags, work).await?;
        let servers = Servers {
            master: &leader,
            marathon,
            chronos,
            dns: dns.http,
            ensemble: zookeeper.ensemble.as_ref().and_then(Ensemble::http_address),
            host: host_addresses
                .as_ref()
                .and(plans.first())
                .map(|plan| HostAddresses::address(plan.ip_number())),
        };
        start_gateway(&mut running, flags, work, &servers).await?;
        let gateway = running.gateway.as_ref().expect("it has just started");
        let ingress_address =
            *ingress.get_or_init(|| gateway.ingress_addresses()[0].unwrap_or(gateway.address()));

        // Scripts go on once the addresses are printed. An agent that can't register logs the reason itself.
        for agent in &running.agents {
            let mut registered = agent.registered();
            let _ = timeout(REGISTRATION_TIMEOUT, registered.wait_for(|is_registered| *is_registered)).await;
        }

        let agent_addresses = std::iter::zip(plans, &running.agents)
            .map(|(plan, agent)| AgentAddress { address: agent.address(), is_public: plan.is_public });
        let addresses = Addresses {
            gateway: gateway.address(),
            ingress: ingress_address,
            ensemble: zookeeper.ensemble.as_ref().map(Ensemble::address),
            master: leader,
            agents: agent_addresses.collect(),
            marathon,
            chronos,
            dns: dns.queries,
        };
        Ok(Cluster { running, zookeeper, addresses, _host_addresses: host_addresses })
    }

    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Waits until a server exits by itself, which is always a failure.
    pub async fn ended(&mut self) -> Result<(), CommandError> {
        tokio::select! {
            ended = self.running.ended() => return ended,
            Err(CommandError::Failed(why)) = self.zookeeper.ended() => tracing::warn!("the ZooKeeper server has exited: {why:#}"),
        }
        self.zookeeper = Running::default();
        self.running.ended().await
    }

    /// Stops all tasks, and then all servers. A second signal kills the tasks at once, a third one leaves them running.
    pub async fn stop(mut self, signal: &mut ShutdownSignal) -> Result<(), CommandError> {
        tracing::info!("stopping all tasks, then agents, gateway, DNS, schedulers and master");
        if std::io::stderr().is_terminal() {
            print::note("tepui: stopping all tasks; press Ctrl-C again to kill them at once");
        }

        // Schedulers still receive the final status updates, for which the agents wait, but launch no replacements.
        for scheduler in self.running.marathon.iter().chain(&self.running.chronos) {
            scheduler.cluster_ends().await;
        }
        self.running.agents.iter().for_each(agent::Running::shut_down);

        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut first_error = None;
        let mut is_urgent = false;
        loop {
            tokio::select! {
                () = all_ended(&mut self.running.agents, &mut first_error) => break,
                () = sleep_until(deadline) => {
                    tracing::warn!("tasks did not stop within {} s", STOP_TIMEOUT.as_secs());
                    break;
                }
                () = signal.received() => {
                    // The first signal here kills the tasks; the next one gives up waiting.
                    if std::mem::replace(&mut is_urgent, true) {
                        return Ok(());
                    }
                    self.running.agents.iter().for_each(agent::Running::shut_down);
                }
            }
        }

        // Agents that have missed the deadline must not delay the exit.
        self.running.agents.clear();
        self.zookeeper.stop().await?;
        self.running.stop().await?;
        first_error.map_or(Ok(()), |error: AgentError| Err(failed(error)))
    }
}

/// Waits until all agents have ended, and removes each that has. Safe to cancel and call again.
async fn all_ended(agents: &mut Vec<agent::Running>, first_error: &mut Option<AgentError>) {
    while let Some(agent) = agents.last_mut() {
        let ended = agent.ended().await;
        agents.pop();
        if let Err(error) = ended {
            first_error.get_or_insert(error);
        }
    }
}

/// Starts the master with the web console and the image registry. The addresses of Marathon and Chronos arrive later
/// through `schedulers`.
async fn start_master(
    running: &mut Running,
    flags: &DevFlags,
    work: &Path,
    schedulers: [&watch::Sender<Option<Leader>>; 2],
) -> Result<(Sources, Arc<History>), CommandError> {
    let surroundings = Arc::new(Surroundings::default());
    let registry = Registry::open(&work.join("pushed-images"), surroundings.clone()).map_err(failed)?;
    let history = Arc::new(History { sources: surroundings.clone(), registry: registry.clone() });

    start_on_free(running, work, [Port::new(&flags.port, MASTER_PORT)], |[port]| {
        let mut part = MasterPart::new(master::Config::from_flags(&master_values(flags, work, port))?);
        let client = HttpClient::new();
        let schedulers = schedulers.map(|address| Some(Server::new(address.subscribe(), client.clone())));
        part.config.image_registry = Some(registry.routes());
        part.config.secret_history = Some(history.clone());
        part.config.console =
            Some(console::of_master(&part.config, part.election.leader(), client, schedulers));
        Ok(Config { master: Some(part), ..Config::default() })
    })
    .await?;

    let master = running.master.as_ref().expect("it has just started").advertised().clone();
    let sources = Sources::open(work, master).map_err(failed)?;
    background::Loops::start_detached("image upkeep", async { match registry.keep().await {} });
    Ok((surroundings.sources.get_or_init(|| sources).clone(), history))
}

/// Adds addresses to this host at which both the host and its containers reach the tasks of these agents. Without the
/// right to do so, containers share the host's network, and tasks are at 127.0.0.1.
fn add_addresses(plans: &[AgentPlan]) -> Option<HostAddresses> {
    let held = HostAddresses::hold(plans.iter().map(AgentPlan::ip_number));
    held.inspect_err(
        |error| tracing::warn!(%error, "using localhost for tasks: can't add an address to this host"),
    )
    .ok()
}

/// Starts an agent on the first free port, and adds its configuration to `configs`.
async fn start_agent(
    running: &mut Running,
    setup: &AgentSetup<'_>,
    plan: &AgentPlan,
    host_ip: Option<IpAddr>,
    configs: &mut Vec<agent::Config>,
) -> Result<(), CommandError> {
    let &AgentSetup { flags, work, master: leader, dns, ref host } = setup;
    let name = plan.name();
    // An agent that was killed keeps its id, and can't reregister with another port.
    let is_fixed = work.join(&name).join("meta/slaves/latest").is_symlink();
    let file = format!("{name}_port");
    let port = Port { flag: &flags.agent_port, file: &file, default: AGENT_PORT, is_fixed };
    let candidates = port.candidates(work)?;
    let has_default_runtime_dir = !flags.runtime_dir.is_given();

    for candidate in &candidates {
        let mut config = {
            let mut plan_flags = agent_flags(flags, work, *candidate, plan, host);
            plan_flags.dns.set(dns);
            plan_flags.vxlan_port.set(plan.vxlan_port(leader.port));
            agent::Config::from_flags(&plan_flags.values())?
        };
        if config.devices.offers_gpus && plan.shares_host() {
            return Err(flags
                .tasks
                .isolation
                .invalid("several agents would offer the same GPUs; start only one")
                .into());
        }

        config.master = Some(coordination::MasterLocator::At(leader.clone()));
        config.last_acknowledgements = ACKNOWLEDGEMENT_TIMEOUT;
        config.host_ip = host_ip;
        config.local_registry = Some((Ipv4Addr::LOCALHOST, leader.port).into());

        let agent =
            Some(AgentPart { config: config.clone(), master: Arc::new(Standalone::at(leader.clone())) });
        // The empty arms go on to the next port.
        match Box::pin(running.start(Box::new(Config { agent, ..Config::default() }))).await {
            Err(StartError::Agent(AgentError::Listen { source, .. }))
                if source.kind() == ErrorKind::AddrInUse => {}
            // The default runtime directory has the port in its name. An agent with this port uses it, or did until it
            // was killed.
            Err(StartError::Agent(AgentError::InUse { flag: "runtime_dir", .. }))
                if has_default_runtime_dir => {}
            Err(StartError::Agent(AgentError::ForeignContainers { .. }))
                if has_default_runtime_dir && candidates.len() > 1 => {}
            Err(
                error @ StartError::Agent(AgentError::InUse { .. } | AgentError::ForeignContainers { .. }),
            ) => {
                return Err(failed(error));
            }
            started => {
                configs.push(config);
                started.map_err(failed)?;
                port.save(work, *candidate);
                return Ok(());
            }
        }
    }
    Err(port.in_use(IpAddr::V4(plan.ip()), candidates[candidates.len() - 1]))
}

fn master_values(flags: &DevFlags, work: &Path, port: u16) -> FlagValues {
    let mut master_flags = master::Flags::default();
    master_flags.cluster.set_from(&flags.cluster);
    // The only agent may have GPUs, and must still run everything.
    master_flags.filter_gpu_resources.set(false);
    // Marathon takes offers in its first seconds to learn the agents. What it declines waits for the next batch.
    master_flags.allocation_interval.set("50ms");
    // Clusters on one host must not have the same VIPs.
    let number = port.wrapping_sub(MASTER_PORT) / 2 % 256;
    master_flags.virtual_addresses.set(format!("11.{number}.0.0/16"));
    master_flags.port.set(port);
    master_flags.work_dir.set(work.join("master").to_string_lossy());
    master_flags.values()
}

fn marathon_flags(work: &Path, leader: &HostPort, port: u16, has_public_agents: bool) -> marathon::Flags {
    let mut flags = marathon::Flags::default();
    flags.master.set(leader);
    flags.http_port.set(port);
    flags.work_dir.set(work.join("marathon").display());
    // Changes are made one after another here, mostly without a load balancer.
    flags.drain_delay.set("1secs");
    flags.gpu_scheduling_behavior.set("unrestricted");
    if has_public_agents {
        // DC/OS: apps run on normal agents unless they request the public role.
        flags.mesos_role.set(PUBLIC_ROLE);
        flags.default_accepted_resource_roles.set("*");
    }
    flags
}

fn agent_flags(flags: &DevFlags, work: &Path, port: u16, plan: &AgentPlan, host: &Resources) -> agent::Flags {
    let mut agent_flags = agent::Flags::from(&flags.tasks.values());
    agent_flags.resources.set(plan.resources(flags.tasks.resources.text().unwrap_or_default(), host));
    if plan.is_public {
        agent_flags.default_role.set(PUBLIC_ROLE);
        agent_flags
            .attributes
            .set(format!("{PUBLIC_ATTRIBUTE}\n{}", flags.tasks.attributes.text().unwrap_or_default()));
    }

    let suffix = plan.suffix();
    let root = flags.cgroups_root.text().map_or_else(|| format!("tepui-dev-{port}"), str::to_owned);
    // The directory contains sockets, whose paths are limited to 107 bytes; below --work_dir they could get too long.
    let runtime_dir =
        flags.runtime_dir.text().map_or_else(|| format!("/run/tepui/dev-{port}"), str::to_owned);
    agent_flags.cgroups_root.set(format!("{}{suffix}", root.trim_end_matches('/')));
    agent_flags.runtime_dir.set(format!("{}{suffix}", runtime_dir.trim_end_matches('/')));

    agent_flags.ip.set(plan.ip());
    agent_flags.port.set(port);
    let work_dir = work.join(plan.name());
    agent_flags.work_dir.set(work_dir.to_string_lossy());
    // All agents share one image store, so that each image is pulled only once.
    agent_flags.docker_store_dir.set(work.join("agent/images").to_string_lossy());

    agent_flags.registration_backoff_factor.set("10ms");
    // Users who run tasks here already have access to the whole machine.
    agent_flags.host_path_volume_dirs.set("/");
    agent_flags.fetcher_local_dirs.set("/");
    agent_flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_lists_all_addresses() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let mut addresses = Addresses {
            master: "127.0.0.1:5050".parse().unwrap(),
            agents: vec![
                AgentAddress { address: at("127.0.0.1:5051"), is_public: false },
                AgentAddress { address: at("127.0.0.101:5051"), is_public: true },
            ],
            marathon: at("127.0.0.1:8080"),
            chronos: at("127.0.0.1:4400"),
            dns: at("127.0.0.1:8053"),
            gateway: at("127.0.0.1:8000"),
            ingress: at("127.0.0.1:8081"),
            ensemble: Some(at("127.0.0.1:2181")),
        };
        let work = Path::new("/w");
        assert_eq!(
            addresses.text(work),
            "master http://127.0.0.1:5050  agent http://127.0.0.1:5051  public agent http://127.0.0.101:5051  \
             marathon http://127.0.0.1:8080  chronos http://127.0.0.1:4400  dns 127.0.0.1:8053  \
             gateway http://127.0.0.1:8000  ingress http://127.0.0.1:8081  zookeeper 127.0.0.1:2181  state in /w\n\
             console at http://127.0.0.1:5050/; try `tepui run alpine echo hello`; Ctrl-C stops everything"
        );
        (addresses.master.port, addresses.ensemble) = (5052, None);
        let text = addresses.text(work);
        assert!(text.contains("`tepui run --master=127.0.0.1:5052 alpine echo hello`"), "{text}");
        assert!(text.contains("export TEPUI_MASTER=127.0.0.1:5052 TEPUI_MARATHON=127.0.0.1:8080 "), "{text}");
        assert!(text.contains("ingress http://127.0.0.1:8081  state in"), "{text}");
        let json = addresses.json(work);
        assert_eq!((&json["master"], &json["agents"][1]["public"]), (&json!("127.0.0.1:5052"), &json!(true)));
    }

    #[test]
    fn each_agent_gets_flags_of_its_own() {
        let mut flags = DevFlags::default();
        flags.tasks.attributes.set("rack:r1");
        flags.cgroups_root.set("mine");
        let host = Resources::none();
        let configs: Vec<agent::Config> = AgentPlan::all(2, 1)
            .iter()
            .map(|plan| agent_flags(&flags, Path::new("/w"), 5051, plan, &host).values())
            .map(|values| agent::Config::from_flags(&values).unwrap())
            .collect();
        let places: Vec<String> = configs
            .iter()
            .map(|config| {
                let names: Vec<&str> =
                    config.attributes.iter().map(|attribute| attribute.name.as_str()).collect();
                let (work_dir, run) = (config.work_dir.display(), config.runtime_dir.display());
                format!("{} {work_dir} {run} {} {}", config.listen.ip, config.cgroups_root, names.join(","))
            })
            .collect();
        assert_eq!(
            places,
            [
                "127.0.0.1 /w/agent /run/tepui/dev-5051 mine rack",
                "127.0.0.2 /w/agent-2 /run/tepui/dev-5051-2 mine-2 rack",
                "127.0.0.101 /w/public-agent /run/tepui/dev-5051-public mine-public public_ip,rack",
            ]
        );
    }
}
