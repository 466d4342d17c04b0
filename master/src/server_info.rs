//! Information that this master reports about itself: id, address, flags and start time.

use std::net::{IpAddr, SocketAddr};

use coordination::{CandidateInfo, HostPort};
use model::{MasterId, Moment};
use serving::address::{advertised_ip, name_of, source_for};
use serving::files::AttachedPaths;
use serving::version::VERSION;
use wire::v1;
use wire::v1::master_info::capability::Type as Capability;

use crate::config::Config;

#[derive(Clone, Debug)]
pub struct ServerInfo {
    /// Random id, new with each start.
    pub id: MasterId,
    /// Published address.
    pub ip: IpAddr,
    /// Published port.
    pub port: u16,
    /// Hostname, or the address if there is none.
    pub hostname: String,
    /// Address that is published in the leader election.
    pub address: HostPort,
    pub started: Moment,
    pub config: Config,
}

/// Replaces a loopback address, which would lead other hosts to themselves, if the ZooKeeper ensemble is on other
/// hosts. The result is the address from which this master reaches the ensemble.
async fn toward_others(config: &Config, ip: IpAddr) -> IpAddr {
    let Some(ensemble) = config.zk.as_ref().filter(|zk| ip.is_loopback() && !zk.is_local()) else {
        return ip;
    };
    for server in ensemble.servers().split(',') {
        let Ok(resolved) = tokio::net::lookup_host(server).await else { continue };
        let local_address =
            resolved.filter_map(|server| source_for(server.ip())).find(|source| !source.is_loopback());
        if let Some(local_address) = local_address {
            tracing::warn!(
                "this master listens on {ip} only, so no other host reaches it at {local_address}; give it an --ip"
            );
            return local_address;
        }
    }
    ip
}

/// Whether the certificate has the address but not the name. Clients couldn't follow a redirect to that name.
fn is_uncertified(config: &Config, name: &str, ip: IpAddr) -> bool {
    config
        .tls
        .as_ref()
        .is_some_and(|tls| tls.is_certified_for(&ip.to_string()) && !tls.is_certified_for(name))
}

impl ServerInfo {
    /// Collects the information. This may query DNS.
    pub async fn new(config: Config, id: MasterId, bound: SocketAddr, started: Moment) -> ServerInfo {
        let ip = match config.listen.advertise_ip {
            Some(ip) => ip,
            None => toward_others(&config, advertised_ip(bound.ip())).await,
        };
        let port = config.listen.advertise_port.unwrap_or(bound.port());
        let hostname = match &config.listen.hostname {
            Some(name) => name.clone(),
            None if config.listen.hostname_lookup => {
                let name = name_of(ip).await.filter(|name| !is_uncertified(&config, name, ip));
                name.unwrap_or_else(|| ip.to_string())
            }
            None => ip.to_string(),
        };
        ServerInfo {
            id,
            ip,
            port,
            address: HostPort {
                host: config.listen.hostname.clone().unwrap_or_else(|| ip.to_string()),
                port,
            },
            hostname,
            started,
            config,
        }
    }

    /// Whether the address of a leader is that of this master.
    pub fn is(&self, leader: &HostPort) -> bool {
        *leader == self.address || (leader.port == self.port && leader.host == self.ip.to_string())
    }

    /// Data that is published in the leader election. Mesos: the MasterInfo in JSON.
    pub fn candidate_info(&self) -> CandidateInfo {
        let info = wire::json::to_string(&self.master_info());
        CandidateInfo { leader: self.address.clone().into(), info }
    }

    /// `master@ip:port`, the format of libprocess.
    pub fn pid(&self) -> String {
        format!("master@{}", SocketAddr::new(self.ip, self.port))
    }

    /// Files that clients may read. Mesos: the log is `/master/log`.
    pub fn files(&self) -> AttachedPaths {
        let log = self.config.external_log_file.iter();
        log.map(|file| {
            ("/master/log".to_owned(), file.canonicalize().unwrap_or_else(|_| file.clone()).into())
        })
        .collect()
    }

    pub fn master_info(&self) -> v1::MasterInfo {
        v1::MasterInfo {
            id: self.id.to_string(),
            ip: match self.ip {
                // Mesos: the bytes in network order, read as a little-endian number.
                IpAddr::V4(ip) => u32::from_le_bytes(ip.octets()),
                IpAddr::V6(_) => 0,
            },
            port: self.port.into(),
            pid: Some(self.pid()),
            hostname: Some(self.hostname.clone()),
            version: Some(VERSION.to_owned()),
            address: Some(v1::Address {
                hostname: Some(self.hostname.clone()),
                ip: Some(self.ip.to_string()),
                port: self.port.into(),
            }),
            domain: self.config.settings.domain.clone(),
            capabilities: [Capability::AgentUpdate, Capability::AgentDraining, Capability::QuotaV2]
                .map(|kind| v1::master_info::Capability { r#type: Some(kind.into()) })
                .into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::flags::{FlagGroup as _, FlagValues};

    use super::*;

    /// Masters of other releases would refuse to lead beside this one.
    #[tokio::test]
    async fn own_node_is_not_taken_for_that_of_a_mesos_master() {
        let mut values = FlagValues::defaults(crate::Flags::table());
        values.set("registry", "in_memory");
        let config = Config::from_flags(&values).unwrap();
        let bound = SocketAddr::from(([127, 0, 0, 1], 5050));
        let info = ServerInfo::new(config, MasterId::new("m"), bound, Moment::ZERO).await;
        let node = info.candidate_info().info;
        assert!(!coordination::is_mesos_master("json.info_0000000001", node.as_bytes()), "{node}");
    }
}
