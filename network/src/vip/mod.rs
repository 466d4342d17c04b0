//! Layer-4 load balancing with virtual IPs (VIPs): writes what the master sends into this host's nftables.
//!
//! The table there goes on while the agent is restarted. The next process finds it by its name, and replaces its content
//! as soon as the master has sent all addresses.

pub(crate) mod host_ports;
pub(crate) mod rules;
pub(crate) mod table;

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Mutex;

use locking::lock;
use model::error_chain;
use serving::logging::warn_once;
use tokio::sync::Notify;
use wire::link;

use crate::config::Config;
use crate::ports::{Protocol, PublishedPorts, TransportAddress};
use crate::range::parse_range;
use table::{Instances, VipChanges, VipTable};

/// The cluster's VIPs on this host.
pub(crate) struct Vips {
    /// Messages of the master that are not applied yet.
    messages: Mutex<Vec<link::VirtualAddresses>>,
    /// Notified when there are messages, or something may have to be restored.
    changes: Notify,
    /// Locked while the host's rules are changed.
    table: Mutex<VipTable>,
}

impl Vips {
    pub(crate) fn new(config: &Config) -> Vips {
        // The runtime directory is that of one agent, and exists as long as its containers.
        let directory = fs::metadata(&config.runtime_dir);
        let name = directory
            .map(|directory| format!("{:x}-{:x}", directory.dev(), directory.ino()))
            .unwrap_or_default();
        let table = Mutex::new(VipTable::new(&name, config.address));
        Vips { messages: Mutex::default(), changes: Notify::new(), table }
    }

    /// Applies a message of the master soon.
    pub(crate) fn receive(&self, message: link::VirtualAddresses) {
        lock(&self.messages).push(message);
        self.request_repair();
    }

    /// Restores soon what other programs have removed, and follows changes of mapped ports.
    pub(crate) fn request_repair(&self) {
        self.changes.notify_one();
    }

    /// Waits until a repair is requested.
    pub(crate) async fn wait_for_changes(&self) {
        self.changes.notified().await;
    }

    pub(crate) fn table_name(&self) -> String {
        lock(&self.table).name.clone()
    }

    /// Writes the master's messages, and restores the table. `cni_ports` are mapped by plugins. Blocks.
    pub(crate) fn maintain(&self, cni_ports: &[PublishedPorts]) {
        let mut table = lock(&self.table);
        let messages = std::mem::take(&mut *lock(&self.messages));
        messages.into_iter().for_each(|message| table.apply(read(message)));
        if let Err(error) = table.maintain(cni_ports) {
            warn_once(&format!(
                "programs and containers of this host may not reach VIPs: {}",
                error_chain(&error)
            ));
        }
    }

    /// Removes everything from the host. Blocks.
    pub(crate) fn shut_down(&self) {
        let mut table = lock(&self.table);
        lock(&self.messages).clear();
        // Forget all VIPs, so that a repair in progress doesn't restore them.
        table.apply(VipChanges { is_complete: true, ..VipChanges::default() });
        if let Err(error) = table.release() {
            tracing::warn!("can't remove VIPs from this host: {}", error_chain(&error));
        }
    }
}

/// Reads a message of the master. Addresses that can't work are left out, with a warning.
fn read(message: link::VirtualAddresses) -> VipChanges {
    let range = match message.range.trim() {
        "" | "none" => None,
        range => {
            let read = parse_range(range);
            read.map_err(|why| warn_once(&format!("agents can't use the range of VIPs: {why}"))).ok()
        }
    };
    let services = message.addresses.iter().filter_map(|address| {
        let read = read_service(address);
        read.map_err(|why| {
            let link::VirtualAddress { address, port, .. } = address;
            warn_once(&format!("connections to the VIP {address}, port {port}, fail: {why}"));
        })
        .ok()
    });
    VipChanges { range, is_complete: message.complete, services: services.collect() }
}

/// Validates one port of a VIP. Its instances are `None` if the master has removed it.
fn read_service(vip: &link::VirtualAddress) -> Result<(TransportAddress, Option<Instances>), String> {
    let address: Ipv4Addr = vip.address.parse().map_err(|_| "agents support IPv4 only".to_owned())?;
    if address.is_link_local() || address.is_multicast() || address.is_broadcast() || address.is_unspecified()
    {
        return Err(
            "it is reserved for other purposes; choose another one in the labels of the app".to_owned()
        );
    }
    let protocol = match vip.protocol.as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        other => return Err(format!("agents don't support the protocol '{other}'")),
    };
    let port = u16::try_from(vip.port).map_err(|_| "ports are 1 to 65535".to_owned())?;
    let service = TransportAddress { address, protocol, port };
    if vip.removed {
        return Ok((service, None));
    }
    let instances = Instances { backends: instances(&vip.backends), draining: instances(&vip.draining) };
    Ok((service, Some(instances)))
}

/// Parses `address:port` texts, and skips those that aren't IPv4 with a warning.
fn instances(texts: &[String]) -> BTreeSet<SocketAddrV4> {
    let read = |instance: &String| {
        let address = instance.parse::<SocketAddrV4>();
        address.map_err(|_| warn_once(&format!("VIPs can't route to {instance}: it isn't IPv4"))).ok()
    };
    texts.iter().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vip_messages_are_parsed_and_invalid_addresses_skipped() {
        let address = |address: &str, protocol: &str, backend: &str| link::VirtualAddress {
            address: address.to_owned(),
            port: 80,
            protocol: protocol.to_owned(),
            backends: vec![backend.to_owned(), "[fd01::1]:31000".to_owned()],
            draining: vec!["192.0.2.8:31001".to_owned()],
            removed: false,
        };
        let backend = "192.0.2.7:31000";
        let message = link::VirtualAddresses {
            complete: true,
            range: "11.0.0.0/8".to_owned(),
            addresses: vec![
                address("11.0.0.1", "tcp", backend),
                link::VirtualAddress { removed: true, ..address("11.0.0.1", "udp", backend) },
                address("fd01::1", "tcp", backend),
                address("169.254.169.254", "tcp", backend),
                address("11.0.0.2", "sctp", backend),
                link::VirtualAddress { port: 65_536, ..address("11.0.0.3", "tcp", backend) },
            ],
        };
        let service = |protocol| TransportAddress { address: Ipv4Addr::new(11, 0, 0, 1), protocol, port: 80 };
        let parse = |instance: &str| -> BTreeSet<SocketAddrV4> { [instance.parse().unwrap()].into() };
        let instances = Instances { backends: parse(backend), draining: parse("192.0.2.8:31001") };
        let expected = VipChanges {
            range: Some("11.0.0.0/8".parse().unwrap()),
            is_complete: true,
            services: [(service(Protocol::Tcp), Some(instances)), (service(Protocol::Udp), None)].into(),
        };
        assert_eq!(read(message), expected);
        for range in ["none", "", "fd00::/8"] {
            let message = link::VirtualAddresses { range: range.to_owned(), ..Default::default() };
            assert_eq!(read(message), VipChanges::default(), "{range}");
        }
    }
}
