//! Configures and starts the components of a server: with mTLS, required authentication and the cluster's keys.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use cluster::{CLUSTER_PORT, DNS_PORT, GATEWAY_PORT, Handle, KeyFile, MASTER_PORT};
use command_line::invocation::{CommandError, failed};
use coordination::{HostPort, Leader, Standalone, ZooKeeper};
use dns::NameServer;
use gateway::{ClusterServer, Gateway};
use master::{Coordination, Master, RunningMaster};
use model::flags::FlagGroup as _;
use security::access::SERVER_PRINCIPAL;
use serving::{HttpFlags, Pages};
use tokio::sync::watch;
use web_console::{ConsoleSettings, Server};

use super::ensemble::Access;
use super::flags::ServerFlags;
use super::stores::{Component, Files, SESSION_TIMEOUT};
use crate::commands::composition::{CHRONOS_PORT, ControlPlane, DNS_HTTP_PORT, Edge, MARATHON_PORT};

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

/// Everything from which the components' settings are derived.
pub struct Components<'a> {
    flags: &'a ServerFlags,
    pub handle: Handle,
    sso: Pages,
}

impl<'a> Components<'a> {
    /// Checks the SSO settings at once, since a server that waits for ZooKeeper starts its master much later.
    pub fn new(flags: &'a ServerFlags, handle: Handle) -> Result<Components<'a>, CommandError> {
        let key = handle.layout().key(KeyFile::Jwt);
        let sso = sso::Settings::from_flags(&flags.sso, key.to_str())?.map(sso::routes).transpose()?;
        Ok(Components { flags, handle, sso: sso.unwrap_or_default() })
    }

    pub async fn start_control_plane(&self, records: Records<'_>) -> Result<ControlPlane, CommandError> {
        let layout = self.handle.layout();
        let master = Box::pin(self.start_master(records)).await?;
        if let Records::Files(_) = records {
            // Schedulers refuse requests until they have the master's grants. If it fails, `ended` has the cause.
            master.wait_until_leading().await;
        }
        let masters = records.url(Component::Master).unwrap_or_else(|| master.advertised().to_string());
        let client = self.handle.client();
        let principal = Some(SERVER_PRINCIPAL.to_owned());

        let mut own = marathon::Flags { http: self.scheduler_api(), ..marathon::Flags::default() };
        own.master.set(&masters);
        own.zk.set(records.url(Component::Marathon).unwrap_or_default());
        own.work_dir.set(layout.store(Component::Marathon.name()).display());
        own.gpu_scheduling_behavior.set(self.flags.gpu_scheduling_behavior.non_empty());
        let mut config = marathon::Config::from_flags(&own, client.clone(), principal.clone())?;
        config.service.open_store = records.file(Component::Marathon);
        let marathon = Box::pin(marathon::start(config)).await.map_err(failed)?;

        let mut own = chronos::Flags { http: self.scheduler_api(), ..chronos::Flags::default() };
        own.master.set(&masters);
        own.zk.set(records.url(Component::Chronos).unwrap_or_default());
        own.work_dir.set(layout.store(Component::Chronos.name()).display());
        let mut config = chronos::Config::from_flags(&own, client.clone(), principal)?;
        config.service.open_store = records.file(Component::Chronos);
        let chronos = Box::pin(chronos::start(config)).await.map_err(failed)?;
        Ok(ControlPlane { master, marathon, chronos })
    }

    async fn start_master(&self, records: Records<'_>) -> Result<RunningMaster, CommandError> {
        let layout = self.handle.layout();
        let mut own = master::Flags::default();
        own.filter_gpu_resources
            .set(self.flags.gpu_scheduling_behavior.non_empty().trim().eq_ignore_ascii_case("restricted"));
        own.ip.set(self.handle.address());
        own.hostname.set(self.handle.address());
        own.cluster.set_from(&self.flags.gateway.cluster);
        own.image_sharing.set_from(&self.flags.image_sharing);
        own.work_dir.set(layout.store(Component::Master.name()).display());
        own.zk.set(records.url(Component::Master).unwrap_or_default());
        own.tls.server.client.ssl_dir.set(layout.tls().display());
        own.jwt_secret_key.set(layout.key(KeyFile::Jwt).display());
        own.secrets_key_file.set(layout.key(KeyFile::Secrets).display());
        own.authenticate_http_readonly.set(true);
        own.authenticate_http_readwrite.set(true);
        own.authenticate_http_frameworks.set(true);
        let mut config = master::Config::from_flags(&own.values())?;
        config.starts_closed = true;
        config.open_registry = records.file(Component::Master);
        config.raise_loop_priority = Some(runtime::set_realtime_priority);
        config.console = Some(self.console(MASTER_PORT).merge(self.sso.clone()));
        let election: Arc<dyn Coordination> = match config.zk.clone() {
            None => Arc::new(Standalone::new()),
            Some(url) => Arc::new(ZooKeeper::start(url, SESSION_TIMEOUT)),
        };
        Master::start_with(config, election).await.map_err(failed)
    }

    fn scheduler_api(&self) -> HttpFlags {
        let layout = self.handle.layout();
        let mut flags = HttpFlags::default();
        flags.address.http_address.set(self.handle.address());
        flags.host.jwt_secret_key.set(layout.key(KeyFile::Jwt).display());
        flags.tls.client.ssl_dir.set(layout.tls().display());
        flags
    }

    pub fn start_edge(&self) -> Result<Edge, CommandError> {
        Ok(Edge { dns: self.start_dns()?, gateway: self.start_gateway()? })
    }

    fn start_dns(&self) -> Result<NameServer, CommandError> {
        let mut own = dns::Flags::default();
        own.listener.set(self.handle.address());
        own.port.set(DNS_PORT);
        own.state_file.set(self.handle.layout().gateway().join("dns.state").display());
        let mut config = dns::Config::from_flags(&own, self.handle.client().clone())?;
        config.is_internal = true;
        NameServer::start_with(config, self.handle.detector()).map_err(failed)
    }

    fn start_gateway(&self) -> Result<Gateway, CommandError> {
        let layout = self.handle.layout();
        let mut own = self.flags.for_gateway();
        own.ip.set(self.handle.address());
        own.dns.set(SocketAddr::from((Ipv4Addr::LOCALHOST, DNS_HTTP_PORT)));
        own.tls.client.ssl_dir.set(layout.tls().display());
        own.jwt_secret_key.set(layout.key(KeyFile::Jwt).display());
        own.token_key.set(layout.key(KeyFile::Gateway).display());
        own.state_file.set(layout.gateway().join("routes.state").display());
        own.audit_log.set(layout.gateway().join("audit.log").display());
        if self.flags.gateway.acme_dir.non_empty().is_none() {
            own.ingress.acme_dir.set(layout.gateway().join("acme").display());
        }
        let mut config = gateway::Config::from_flags(&own, self.handle.client().clone())?;
        config.certify_apps_with(layout.key(KeyFile::CaKey));
        let server = ClusterServer {
            masters: self.handle.detector(),
            service: SocketAddr::new(self.handle.address(), CLUSTER_PORT),
            marathon_port: MARATHON_PORT,
            chronos_port: CHRONOS_PORT,
        };
        Gateway::start(config.with_cluster_server(server).with_console(self.console(GATEWAY_PORT)))
            .map_err(failed)
    }

    /// The web console. Its requests carry the credentials of its user, never those of this server.
    fn console(&self, port: u16) -> Pages {
        let master = self.handle.detector().leader();
        let client = self.handle.client().without_login();
        let scheduler = |port| Some(Server::new(on_same_host(master.clone(), port), client.clone()));
        web_console::pages(ConsoleSettings {
            port,
            is_encrypted: true,
            begins_with_apps: false,
            cluster: self.flags.gateway.cluster.non_empty().unwrap_or_default().to_owned(),
            marathon: scheduler(MARATHON_PORT),
            chronos: scheduler(CHRONOS_PORT),
            master: Server::new(master, client),
        })
    }
}

/// Follows a port on the host of the leading master. That host is alive, and runs the schedulers in every phase.
fn on_same_host(mut master: watch::Receiver<Option<Leader>>, port: u16) -> watch::Receiver<Option<Leader>> {
    let (sender, receiver) = watch::channel(None);
    tokio::spawn(async move {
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
