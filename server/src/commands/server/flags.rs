//! Flags of `tepui server`. All other settings of its components are derived from the cluster's membership.

use std::net::IpAddr;
use std::path::PathBuf;

use cluster::HostOptions;
use model::flags::{BadFlag, FlagGroup as _};
use model::shared_flags as shared;

use super::ensemble::EnsembleFlags;
use crate::commands::backup::ScheduleFlags;
use crate::commands::composition::TaskFlags;
use crate::commands::install::InstallFlag;
use crate::commands::join::JoinFlag;

model::flags! {
    /// Flags that are passed on to the gateway. Those listed here replace the defaults of the ingress flags.
    pub struct GatewayFlags {
        cluster: shared::Cluster,
        /// HTTP ingress port, which routes clients to apps by host name.
        ingress_http_port: u16 = "80",
        /// HTTPS ingress port. Host names without another certificate get one from the cluster's CA.
        ingress_https_port: u16 = "443",
        /// Directory for the ACME account and certificates. Default: gateway/acme in --work_dir.
        acme_dir: Option<PathBuf>,
        /// Networks of the load balancers in front of the servers, see `tepui gateway --help`.
        trusted_proxies: Option<String>,
        /// Paths of the apps whose pages run without a sandbox, see `tepui gateway --help`.
        trusted_services: Option<String>,
        ingress: gateway::IngressFlags,
    }

    /// Flags for the agent of `--agent`.
    pub struct AgentFlags {
        /// Directory for the sockets and exit records of containers. Default: /run/tepui.
        runtime_dir: Option<PathBuf>,
        /// Cgroup that contains the cgroups of all containers, see `tepui agent --help`.
        cgroups_root: Option<String>,
        /// Directories that tasks may bind-mount, see `tepui agent --help`.
        host_path_volume_dirs: Option<String>,
        /// Size limit of the image layers that are kept for other agents, see `tepui agent --help`.
        image_blob_cache: Option<String>,
        tasks: TaskFlags,
    }

    pub struct ServerFlags {
        join: JoinFlag,
        install: InstallFlag,
        /// Also run tasks on this host.
        agent: bool,
        /// Directory for the keys and the state of the cluster.
        work_dir: PathBuf = "/var/lib/tepui/server",
        /// IP address at which other hosts reach this one. It can't be changed later. Default: the address of the
        /// route to the other servers, or of the default route.
        ip: Option<IpAddr>,
        /// Additional host names and addresses for this server's certificate, separated by commas, such as the name
        /// of a load balancer.
        tls_names: Option<String>,
        /// With restricted, agents that have GPUs are kept free of apps without gpus, and of jobs; with unrestricted
        /// they run everything. Set it on all servers.
        gpu_scheduling_behavior: String = "restricted",
        /// Peer-to-peer image distribution: all, digests or none, see `tepui master --help`. Set it on all servers.
        image_sharing: String = "all",
        ensemble: EnsembleFlags,
        backup: ScheduleFlags,
        gateway: GatewayFlags,
        sso: sso::Flags,
        tasks: AgentFlags,
    }
}

impl ServerFlags {
    pub fn host(&self) -> Result<HostOptions, BadFlag> {
        Ok(HostOptions {
            ip: self.ip.get()?,
            names: self.tls_names.trimmed().map(str::to_owned).into_iter().collect(),
        })
    }

    /// The flags of the agent; none without `--agent`.
    pub fn for_agent(&self) -> Result<Option<agent::Flags>, BadFlag> {
        let values = self.tasks.values();
        if self.agent.get()? {
            return Ok(Some(agent::Flags::from(&values)));
        }
        // They may come from variables that are meant for other commands.
        for (name, _) in values.iter() {
            tracing::info!("--{name} has no effect without --agent");
        }
        Ok(None)
    }

    pub fn for_gateway(&self) -> gateway::Flags {
        let mut flags = gateway::Flags::from(&self.gateway.values());
        flags.ingress.ingress_http_port.set(self.gateway.ingress_http_port.non_empty());
        flags.ingress.ingress_https_port.set(self.gateway.ingress_https_port.non_empty());
        flags
    }
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    fn with(name: &str, value: &str) -> ServerFlags {
        let mut values = FlagValues::default();
        values.set(name, value);
        ServerFlags::from(&values)
    }

    #[test]
    fn agent_flags_need_the_agent() {
        let mut flags = with("attributes", "rack:r1");
        assert!(flags.for_agent().unwrap().is_none());
        flags.agent.set(true);
        assert_eq!(flags.for_agent().unwrap().unwrap().attributes.given(), Some("rack:r1"));
    }

    #[test]
    fn ingress_is_open_by_default() {
        let ingress = with("ingress_http_port", "8081").for_gateway().ingress;
        assert_eq!(ingress.ingress_http_port.get(), Ok(Some(8081)));
        assert_eq!(ingress.ingress_https_port.get(), Ok(Some(443)));
        assert_eq!(ServerFlags::default().work_dir.text(), cluster::SERVER_DIR);
    }
}
