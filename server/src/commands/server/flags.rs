//! The server's own flags. Those of its components are in [`settings`](crate::settings).

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use cluster::{ClusterView, Defaults, HostOptions, Settings};
use model::flags::BadFlag;

use super::ensemble::EnsembleFlags;
use super::ports::PortFlags;
use crate::commands::backup::ScheduleFlags;
use crate::commands::install::InstallFlag;
use crate::commands::join::JoinFlag;
use crate::commands::status::NotifyFlags;

model::flags! {
    pub struct ServerFlags {
        join: JoinFlag,
        install: InstallFlag,
        /// Create a cluster if --work_dir has none. --install turns this off for the service, where an empty directory
        /// means a missing disk.
        create_cluster: bool = "true",
        /// Also run tasks on this host.
        agent: bool,
        /// Directory for the keys and the state of the cluster.
        work_dir: PathBuf = "/var/lib/tepui/server",
        /// IP address at which other hosts reach this one. Default: the one with which it joined, else that of the
        /// route to the other servers, or of the default route.
        ip: Option<IpAddr>,
        /// Open --gateway_port, for users and the console, on all addresses of this host instead of only on --ip.
        public_gateway: bool,
        /// Additional host names and addresses for this server's certificate, separated by commas, such as the name
        /// of a load balancer.
        tls_names: Option<String>,
        /// production (log rotation, image garbage collection, the disk guard, waiting requests, stand-ins, rate limits,
        /// host access for admins) or legacy (none of them). The cluster stores it; other hosts apply it at their next start.
        /// New clusters: production.
        defaults: Option<String>,
        ports: PortFlags,
        ensemble: EnsembleFlags,
        backup: ScheduleFlags,
        notify: NotifyFlags,
        sso: sso::Flags,
    }
}

impl ServerFlags {
    pub fn host(&self) -> Result<HostOptions, BadFlag> {
        Ok(HostOptions {
            ip: self.ip.get()?,
            names: self.tls_names.trimmed().map(str::to_owned).into_iter().collect(),
        })
    }

    /// Where the gateway of the server with this address listens for users.
    pub fn gateway_address(&self, server: IpAddr, port: u16) -> Result<SocketAddr, BadFlag> {
        let ip = if self.public_gateway.get()? { Ipv6Addr::UNSPECIFIED.into() } else { server };
        Ok(gateway::sockets::resolve(ip, port))
    }

    pub fn given_defaults(&self) -> Result<Option<Defaults>, BadFlag> {
        match self.defaults.trimmed().map(str::to_lowercase).as_deref() {
            None => Ok(None),
            Some("production") => Ok(Some(Defaults::Production)),
            Some("legacy") => Ok(Some(Defaults::Legacy)),
            Some(_) => Err(self.defaults.invalid("expected production or legacy")),
        }
    }

    /// The cluster's stored settings, with the changes in these flags.
    pub fn settings(&self, view: &ClusterView) -> Result<Settings, BadFlag> {
        Ok(Settings {
            defaults: self.given_defaults()?.unwrap_or(view.settings.defaults),
            ..self.ports.apply(view.settings, view.is_standalone())?
        })
    }
}
