//! Virtual addresses of the cluster: writes what the master sends into this host's nftables.
//!
//! The table there goes on while the agent is restarted. The next process finds it by its name, and replaces its content
//! as soon as the master has sent all addresses.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use model::error_chain;
use runtime::{
    Ipv4Range, Protocol, VirtualAddressChanges, VirtualAddressTable, VirtualInstances, VirtualService,
};
use tokio::sync::Notify;
use wire::link;

use crate::config::Config;
use crate::service::containerizer::{RuntimeContainerizer, Shared};
use crate::service::isolate::warn_once;

/// Pause between two changes, since many instances may start and end at once.
const BATCH_PAUSE: Duration = Duration::from_millis(20);

/// The cluster's virtual addresses on this host.
pub(crate) struct VirtualAddresses {
    /// Messages of the master that are not applied yet.
    messages: Mutex<Vec<link::VirtualAddresses>>,
    /// Notified when there are messages, or something may have to be restored.
    changes: Notify,
    /// Locked while the host's rules are changed.
    table: Mutex<VirtualAddressTable>,
}

/// Data is valid even if a thread panicked with the lock: the next repair writes what is missing.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl VirtualAddresses {
    pub(crate) fn new(config: &Config) -> VirtualAddresses {
        // The runtime directory is that of one agent, and exists as long as its containers.
        let directory = fs::metadata(&config.runtime_dir);
        let name = directory
            .map(|directory| format!("{:x}-{:x}", directory.dev(), directory.ino()))
            .unwrap_or_default();
        let own = match config.endpoint().ip() {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        };
        let table = Mutex::new(VirtualAddressTable::new(&name, own));
        VirtualAddresses { messages: Mutex::default(), changes: Notify::new(), table }
    }

    /// Applies a message of the master soon.
    pub(crate) fn receive(&self, message: link::VirtualAddresses) {
        lock(&self.messages).push(message);
        self.request_repair();
    }

    /// Restores soon what other programs have removed, and follows changes of mapped ports.
    pub(super) fn request_repair(&self) {
        self.changes.notify_one();
    }

    /// Removes the tables of an earlier boot that the host has loaded with a saved ruleset. Blocks.
    pub(in crate::service::containerizer) fn remove_stale_tables(&self) {
        if let Err(error) = runtime::remove_stale_tables(&lock(&self.table)) {
            tracing::warn!("ports and VIPs may lead to former containers: {}", error_chain(&error));
        }
    }

    /// Blocks.
    fn maintain(&self, shared: &Shared) {
        let mut table = lock(&self.table);
        let messages = std::mem::take(&mut *lock(&self.messages));
        messages.into_iter().for_each(|message| table.apply(read(message)));
        if let Err(error) = table.maintain(&shared.named.cni_ports()) {
            warn_once(&format!(
                "programs and containers of this host may not reach virtual addresses: {}",
                error_chain(&error)
            ));
        }
    }

    /// Removes everything from the host if no container runs, because the agent ends. Blocks.
    pub(in crate::service::containerizer) fn leave_unused(&self, shared: &Shared) {
        if shared.runtime.containers().iter().any(|id| shared.runtime.has_keeper(id)) {
            return;
        }
        let mut table = lock(&self.table);
        lock(&self.messages).clear();
        // A repair in progress must not restore them.
        table.apply(VirtualAddressChanges { is_complete: true, ..VirtualAddressChanges::default() });
        if let Err(error) = table.release() {
            tracing::warn!("can't remove virtual addresses from this host: {}", error_chain(&error));
        }
    }
}

impl RuntimeContainerizer {
    /// Writes changes of virtual addresses until the agent ends.
    pub(super) async fn maintain_virtual_addresses(&self) {
        loop {
            self.0.virtual_addresses.changes.notified().await;
            if self.blocking(|shared| shared.virtual_addresses.maintain(shared)).await.is_err() {
                return;
            }
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }
}

/// Reads a message of the master. Addresses that can't work are left out, with a warning.
fn read(message: link::VirtualAddresses) -> VirtualAddressChanges {
    let range = match message.range.trim() {
        "" | "none" => None,
        range => {
            let read = range.parse::<Ipv4Range>();
            read.map_err(|why| warn_once(&format!("agents can't use the range of virtual addresses: {why}")))
                .ok()
        }
    };
    let services = message.addresses.iter().filter_map(|address| {
        let read = read_service(address);
        read.map_err(|why| {
            let link::VirtualAddress { address, port, .. } = address;
            warn_once(&format!("connections to the virtual address {address}, port {port}, fail: {why}"));
        })
        .ok()
    });
    VirtualAddressChanges { range, is_complete: message.complete, services: services.collect() }
}

fn read_service(one: &link::VirtualAddress) -> Result<(VirtualService, Option<VirtualInstances>), String> {
    let address: Ipv4Addr = one.address.parse().map_err(|_| "agents support IPv4 only".to_owned())?;
    if address.is_link_local() || address.is_multicast() || address.is_broadcast() || address.is_unspecified()
    {
        return Err(
            "it is reserved for other purposes; choose another one in the labels of the app".to_owned()
        );
    }
    let protocol = match one.protocol.as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        other => return Err(format!("agents don't support the protocol '{other}'")),
    };
    let port = u16::try_from(one.port).map_err(|_| "ports are 1 to 65535".to_owned())?;
    let service = VirtualService { address, protocol, port };
    if one.removed {
        return Ok((service, None));
    }
    let instances =
        VirtualInstances { backends: instances(&one.backends), draining: instances(&one.draining) };
    Ok((service, Some(instances)))
}

fn instances(all: &[String]) -> BTreeSet<SocketAddrV4> {
    let read = |instance: &String| {
        let address = instance.parse::<SocketAddrV4>();
        address
            .map_err(|_| warn_once(&format!("virtual addresses don't lead to {instance}: it isn't IPv4")))
            .ok()
    };
    all.iter().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_and_impossible_addresses_left_out() {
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
        let service = |protocol| VirtualService { address: Ipv4Addr::new(11, 0, 0, 1), protocol, port: 80 };
        let parse = |instance: &str| -> BTreeSet<SocketAddrV4> { [instance.parse().unwrap()].into() };
        let instances = VirtualInstances { backends: parse(backend), draining: parse("192.0.2.8:31001") };
        let expected = VirtualAddressChanges {
            range: Some("11.0.0.0/8".parse().unwrap()),
            is_complete: true,
            services: [(service(Protocol::Tcp), Some(instances)), (service(Protocol::Udp), None)].into(),
        };
        assert_eq!(read(message), expected);
        for range in ["none", "", "fd00::/8"] {
            let message = link::VirtualAddresses { range: range.to_owned(), ..Default::default() };
            assert_eq!(read(message), VirtualAddressChanges::default(), "{range}");
        }
    }
}
