//! Completes the operator's flags with the derived ones: mTLS, required authentication and the cluster's keys.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use cluster::{ClusterView, Defaults, Handle, KeyFile, Membership};
use command_line::invocation::CommandError;
use coordination::{HostPort, Leader, StoreExpectation};
use gateway::{ClusterServer, ClusterStore};
use model::flags::{BadFlag, FlagGroup, FlagValues};
use model::volumes::backups::ClusterTarget;
use sdk::http::HttpClient;
use security::access::SERVER_PRINCIPAL;
use serving::{HttpFlags, Pages};
use tokio::sync::watch;
use web_console::{ConsoleHost, ConsoleSettings, Server};

use super::ensemble::Access;
use super::flags::ServerFlags;
use super::stores::{Component, Files};
use crate::commands::join;
use crate::history::History;
use crate::process::{AgentPart, ChronosPart, Config, DnsPart, MarathonPart, MasterPart};
use crate::settings::catalog::{AGENT, CHRONOS, DNS, GATEWAY, MARATHON, MASTER, Part};

/// The storage on which the control plane runs.
#[derive(Clone, Copy)]
pub enum Records<'a> {
    Files(&'a Files),
    ZooKeeper(&'a Access),
}

impl Records<'_> {
    fn url(self, component: Component) -> Option<String> {
        match self {
            Records::Files(_) => None,
            Records::ZooKeeper(access) => access.url_text(component),
        }
    }

    fn file(self, component: Component) -> Option<Arc<coordination::FileStore>> {
        match self {
            Records::Files(files) => Some(Arc::new(files.share(component))),
            Records::ZooKeeper(_) => None,
        }
    }
}

/// Checks the operator's values before the host creates or joins a cluster. A server that waits for ZooKeeper starts
/// most components much later.
pub fn validate(flags: &ServerFlags, server_values: &FlagValues) -> Result<(), BadFlag> {
    // The components repeat their warnings when they start.
    let _quiet = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::default());
    // The server accepts a relative path, but the agent doesn't.
    let work_dir = std::path::absolute(flags.work_dir.non_empty())
        .map_err(|why| flags.work_dir.invalid(why.to_string()))?;
    let check = |part: &Part, parse: fn(&FlagValues) -> Option<BadFlag>| {
        let mut values = part.values(server_values, Defaults::Legacy);
        values.set(flags.work_dir.name(), work_dir.display().to_string());
        parse(&values).map_or(Ok(()), |error| Err(part.rename(server_values, error)))
    };
    flags.public_gateway.get()?;
    check(&MASTER, |values| master::Config::from_flags(values).err())?;
    check(&MARATHON, |values| marathon::Config::from_flags(&values.into(), HttpClient::new(), None).err())?;
    check(&CHRONOS, |values| chronos::Config::from_flags(&values.into(), HttpClient::new(), None).err())?;
    check(&DNS, |values| dns::Config::from_flags(&values.into(), HttpClient::new()).err())?;
    check(&GATEWAY, |values| gateway::Config::from_flags(&values.into(), HttpClient::new()).err())?;
    if flags.agent.get()? {
        check(&AGENT, |values| agent::Config::from_flags(values).err())?;
    }
    Ok(())
}

/// Everything from which the components' settings are derived.
pub struct Components<'a> {
    flags: ServerFlags,
    values: &'a FlagValues,
    defaults: Defaults,
    pub handle: Handle,
    /// Set while this server's master leads.
    pub backup_target: watch::Sender<Option<ClusterTarget>>,
    sso: Pages,
    history: Arc<History>,
}

impl<'a> Components<'a> {
    /// Checks the SSO settings at once, since a server that waits for ZooKeeper starts its master much later.
    pub fn new(
        values: &'a FlagValues,
        defaults: Defaults,
        handle: Handle,
        history: Arc<History>,
    ) -> Result<Components<'a>, CommandError> {
        let flags = ServerFlags::from(values);
        let key = handle.layout().key(KeyFile::Jwt);
        let sso = sso::Settings::from_flags(&flags.sso, key.to_str())?.map(sso::routes).transpose()?;
        Ok(Components {
            flags,
            values,
            defaults,
            handle,
            backup_target: watch::Sender::default(),
            sso: sso.unwrap_or_default(),
            history,
        })
    }

    /// The operator's flags for one component, on top of the cluster's defaults.
    fn flags_of<G: FlagGroup>(&self, part: &Part) -> G {
        G::from(&part.values(self.values, self.defaults))
    }

    fn settings(&self) -> cluster::Settings {
        self.handle.view().borrow().settings
    }

    fn is_rehearsal(&self) -> bool {
        self.handle.view().borrow().is_rehearsal()
    }

    /// The components that keep records and have a leader.
    pub fn control_plane(&self, records: Records<'_>) -> Result<Box<Config>, BadFlag> {
        Ok(Box::new(Config {
            master: Some(self.master(records)?),
            marathon: Some(self.marathon(records)?),
            chronos: Some(ChronosPart { config: self.chronos(records)?, has_console: false }),
            ..Config::default()
        }))
    }

    /// The components that run tasks and route traffic to them. They keep serving while there is no leader.
    pub fn data_plane(&self, membership: &Membership) -> Result<Box<Config>, CommandError> {
        Ok(Box::new(Config {
            dns: Some(self.dns()?),
            gateway: Some(self.gateway()?),
            agent: self.flags.agent.get()?.then(|| self.agent(membership)).transpose()?,
            ..Config::default()
        }))
    }

    fn master(&self, records: Records<'_>) -> Result<MasterPart, BadFlag> {
        let layout = self.handle.layout();
        let gpus = self.flags_of::<marathon::Flags>(&MARATHON).gpu_scheduling_behavior;
        let mut flags: master::Flags = self.flags_of(&MASTER);
        flags.filter_gpu_resources.set(gpus.text().trim().eq_ignore_ascii_case("restricted"));
        flags.ip.set(self.handle.address());
        flags.port.set(self.handle.ports().master);
        flags.hostname.set(self.handle.address());
        flags.work_dir.set(layout.store(Component::Master.name()).display());
        flags.zk.set(records.url(Component::Master).unwrap_or_default());
        flags.tls.server.client.ssl_dir.set(layout.tls().display());
        flags.jwt_secret_key.set(layout.key(KeyFile::Jwt).display());
        flags.secrets_key_file.set(layout.key(KeyFile::Secrets).display());
        flags.authenticate_http_readonly.set(true);
        flags.authenticate_http_readwrite.set(true);
        flags.authenticate_http_frameworks.set(true);

        let mut config = master_config(&flags)?;
        let ports = self.handle.ports();
        let zookeeper_ports = [ports.zookeeper, ports.zookeeper_quorum, ports.zookeeper_election];
        let api_ports = [ports.cluster, ports.master, ports.marathon, ports.chronos, ports.gateway];
        config
            .settings
            .server_ports
            .get_or_insert_default()
            .extend(api_ports.into_iter().chain(zookeeper_ports));
        config.settings.moved_ports = self.settings().moved_ports();

        config.settings.cluster_id = Some(self.handle.view().borrow().id.clone());
        config.settings.is_rehearsal = self.is_rehearsal();
        config.backup_target = self.backup_target.clone();
        config.servers = Some(join::server_addresses(self.handle.view()));
        config.secret_history = Some(self.history.clone());
        config.open_registry = records.file(Component::Master);
        config.store_expectation = StoreExpectation::Always;
        config.raise_loop_priority = Some(runtime::set_realtime_priority);
        config.console = Some(self.console(config.listen.port, flags.cluster.text()).merge(self.sso.clone()));
        Ok(MasterPart::new(config))
    }

    fn marathon(&self, records: Records<'_>) -> Result<MarathonPart, BadFlag> {
        let mut flags: marathon::Flags = self.flags_of(&MARATHON);
        self.secure(&mut flags.http);
        flags.http_port.set(self.handle.ports().marathon);
        flags.master.set(self.masters(records));
        flags.zk.set(records.url(Component::Marathon).unwrap_or_default());
        flags.work_dir.set(self.handle.layout().store(Component::Marathon.name()).display());
        let mut config = marathon::Config::from_flags(
            &flags,
            self.handle.client().clone(),
            Some(SERVER_PRINCIPAL.to_owned()),
        )?;
        config.service.open_store = records.file(Component::Marathon);
        config.service.store_expectation = StoreExpectation::Always;
        config.settings.is_rehearsal = self.is_rehearsal();
        config.image_registry = Some(self.history.clone());
        let ingress = self.flags_of::<gateway::Flags>(&GATEWAY).ingress;
        let ports = [ingress.ingress_http_port.get()?, ingress.ingress_https_port.get()?];
        config.ingress_ports = ports.into_iter().flatten().filter(|port| *port > 0).collect();
        Ok(MarathonPart { config, has_console: false })
    }

    fn chronos(&self, records: Records<'_>) -> Result<chronos::Config, BadFlag> {
        let mut flags: chronos::Flags = self.flags_of(&CHRONOS);
        self.secure(&mut flags.http);
        flags.http_port.set(self.handle.ports().chronos);
        flags.master.set(self.masters(records));
        flags.zk.set(records.url(Component::Chronos).unwrap_or_default());
        flags.work_dir.set(self.handle.layout().store(Component::Chronos.name()).display());
        let mut config = chronos::Config::from_flags(
            &flags,
            self.handle.client().clone(),
            Some(SERVER_PRINCIPAL.to_owned()),
        )?;
        config.service.open_store = records.file(Component::Chronos);
        config.service.store_expectation = StoreExpectation::Always;
        if self.is_rehearsal() {
            config.make_rehearsal();
        }
        Ok(config)
    }

    /// The schedulers' `--master`.
    fn masters(&self, records: Records<'_>) -> String {
        let local_master = SocketAddr::new(self.handle.address(), self.handle.ports().master);
        records.url(Component::Master).unwrap_or_else(|| local_master.to_string())
    }

    /// Binds a scheduler's API to this server's address, with the cluster's certificates and JWT key.
    fn secure(&self, api: &mut HttpFlags) {
        let layout = self.handle.layout();
        api.address.http_address.set(self.handle.address());
        api.host.jwt_secret_key.set(layout.key(KeyFile::Jwt).display());
        api.tls.client.ssl_dir.set(layout.tls().display());
    }

    fn dns(&self) -> Result<DnsPart, BadFlag> {
        let mut flags: dns::Flags = self.flags_of(&DNS);
        flags.listener.set(self.handle.address());
        flags.port.set(self.handle.ports().dns);
        flags.http_port.set(self.flags.ports.dns_http(self.settings())?);
        flags.state_file.set(self.handle.layout().gateway().join("dns.state").display());
        if self.handle.view().borrow().blocks_egress() {
            flags.external_on.set(false);
        }
        let mut config = dns::Config::from_flags(&flags, self.handle.client().clone())?;
        config.is_internal = true;
        config.peers = Some(join::server_addresses(self.handle.view()));
        Ok(DnsPart { config, master: Some(self.handle.detector()) })
    }

    fn gateway(&self) -> Result<gateway::Config, BadFlag> {
        let layout = self.handle.layout();
        let ports = self.handle.ports();
        let mut flags: gateway::Flags = self.flags_of(&GATEWAY);
        flags.ip.set(self.flags.gateway_address(self.handle.address(), ports.gateway)?.ip());
        flags.dns.set(SocketAddr::from((Ipv4Addr::LOCALHOST, self.flags.ports.dns_http(self.settings())?)));
        flags.tls.client.ssl_dir.set(layout.tls().display());
        flags.jwt_secret_key.set(layout.key(KeyFile::Jwt).display());
        if !flags.audit.audit_log.is_given() {
            flags.audit.audit_log.set(layout.gateway().join("audit.log").display());
        }
        if flags.ingress.acme_dir.given().is_none_or(str::is_empty) {
            flags.ingress.acme_dir.set(layout.gateway().join("acme").display());
        }

        let mut config = gateway::Config::from_flags(&flags, self.handle.client().clone())?;
        config.port = ports.gateway;
        config.token_key = Some(layout.key(KeyFile::Gateway));
        config.state_file = Some(layout.gateway().join("routes.state"));
        config.certify_apps_with(layout.key(KeyFile::CaKey));
        config.share_certificates(self.certificate_store());
        if self.is_rehearsal() {
            config.order_no_certificates();
        }
        config.server_names = self.server_names();
        // Not with the legacy defaults: scripts that trust only the cluster's CA for `--tls_names` would break.
        if self.defaults == Defaults::Production {
            config.certify_console_for(self.flags.tls_names.trimmed().unwrap_or_default());
        }

        let cluster_server = ClusterServer {
            masters: self.handle.detector(),
            stored_grants: self.handle.stored_grants(),
            service: SocketAddr::new(self.handle.address(), ports.cluster),
            marathon_port: ports.marathon,
            chronos_port: ports.chronos,
        };
        Ok(config
            .with_cluster_server(cluster_server)
            .with_console(self.console(ports.gateway, flags.cluster.text())))
    }

    /// Follows the host names of all servers, and adds `--tls_names`.
    fn server_names(&self) -> watch::Receiver<Vec<String>> {
        let tls_names = self.flags.tls_names.trimmed().unwrap_or_default().to_owned();
        let names_in = move |view: &ClusterView| -> Vec<String> {
            // A host that was never named doesn't own this name.
            let hosts =
                view.servers.iter().map(|server| server.name.as_str()).filter(|name| *name != "localhost");
            hosts.chain(tls_names.split(',')).map(str::to_owned).collect()
        };
        let mut view = self.handle.view();
        let (sender, receiver) = watch::channel(names_in(&view.borrow()));
        background::Loops::start_detached("server names", async move {
            while view.changed().await.is_ok() {
                sender.send_replace(names_in(&view.borrow()));
            }
        });
        receiver
    }

    fn certificate_store(&self) -> ClusterStore {
        let handle = self.handle.clone();
        // The time distinguishes this process from earlier ones at the same address.
        let process = format!("{} {}", handle.address(), authority::now());
        ClusterStore::new(process, self.handle.layout().key(KeyFile::CaKey), move |call| {
            let handle = handle.clone();
            Box::pin(async move { handle.acme(call).await })
        })
    }

    fn agent(&self, membership: &Membership) -> Result<AgentPart, CommandError> {
        let mut flags: agent::Flags = self.flags_of(&AGENT);

        // A symlink points to the directory of a separate agent, whose checkpoints contain the resolved path.
        let dir = membership.layout.agent();
        let target = if dir.is_symlink() { dir.canonicalize().ok() } else { None };
        flags.work_dir.set(target.unwrap_or(dir).display());
        flags.port.set(self.flags.ports.agent(self.settings())?);
        let master = self.handle.detector();
        let mut config = join::agent_config(&mut flags.values(), membership, self.handle.view(), &*master)?;
        config.is_in_server = true;
        Ok(AgentPart { config, master })
    }

    /// The web console. Its requests carry the credentials of its user, never those of this server.
    fn console(&self, port: u16, cluster: Option<&str>) -> Pages {
        let master = self.handle.detector().leader();
        let client = self.handle.client().without_login();
        let scheduler = |port| Some(Server::new(on_same_host(master.clone(), port), client.clone()));
        let cluster_address =
            HostPort { host: self.handle.address().to_string(), port: self.handle.ports().cluster };
        web_console::pages(ConsoleSettings {
            port,
            is_encrypted: true,
            host: ConsoleHost::Cluster,
            cluster: cluster.unwrap_or_default().to_owned(),
            marathon: scheduler(self.handle.ports().marathon),
            chronos: scheduler(self.handle.ports().chronos),
            cluster_service: Some(Server::new(
                watch::channel(Some(cluster_address.into())).1,
                client.clone(),
            )),
            view: Some(self.handle.view()),
            master: Server::new(master, client),
        })
    }
}

/// Parses the master's flags, and sets what differs from a separate master in every cluster.
fn master_config(flags: &master::Flags) -> Result<master::Config, BadFlag> {
    let mut config = master::Config::from_flags(&flags.values())?;
    config.starts_closed = true;
    config.settings.shortens_recovery = !flags.agent_reregister_timeout.is_given();
    Ok(config)
}

/// Follows a port on the host of the leading master. That host is alive, and runs the schedulers in every phase.
fn on_same_host(mut master: watch::Receiver<Option<Leader>>, port: u16) -> watch::Receiver<Option<Leader>> {
    let (sender, receiver) = watch::channel(None);
    background::Loops::start_detached("scheduler address", async move {
        loop {
            let host = master.borrow_and_update().as_ref().map(|leader| leader.address.host.clone());
            let is_needed = sender.send(host.map(|host| HostPort { host, port }.into())).is_ok();
            if !is_needed || master.changed().await.is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_reregistration_timeout_counts_even_if_it_equals_the_default() {
        let mut values = MASTER.values(&FlagValues::default(), Defaults::Production);
        values.set("work_dir", "/data");
        assert!(master_config(&master::Flags::from(&values)).unwrap().settings.shortens_recovery);
        assert!(!master::Config::from_flags(&values).unwrap().settings.shortens_recovery);

        values.set("agent_reregister_timeout", "10mins");
        assert!(!master_config(&master::Flags::from(&values)).unwrap().settings.shortens_recovery);
    }

    #[test]
    fn a_server_with_an_agent_accepts_a_relative_work_dir() {
        let mut values = FlagValues::default();
        values.set("agent", "true");
        values.set("work_dir", "data");
        validate(&ServerFlags::from(&values), &values).unwrap();
    }
}
