//! The server that runs the leading master, as a [`LeaderDetector`] that outlives changes of the storage.

use std::net::IpAddr;

use coordination::{HostPort, Leader, LeaderDetector};
use tokio::sync::watch;

use crate::host_port;

/// Clones share the same value.
#[derive(Clone, Debug)]
pub(crate) struct MasterWatch(watch::Sender<Option<Leader>>);

impl MasterWatch {
    pub(crate) fn new(server: Option<IpAddr>, port: u16) -> MasterWatch {
        let master = MasterWatch(watch::Sender::new(None));
        master.set(server, port);
        master
    }

    pub(crate) fn get(&self) -> Option<IpAddr> {
        self.0.borrow().as_ref().and_then(|leader| leader.address.host.parse().ok())
    }

    pub(crate) fn set(&self, server: Option<IpAddr>, port: u16) {
        self.set_address(server.map(|server| host_port(server, port)));
    }

    pub(crate) fn set_address(&self, address: Option<HostPort>) {
        let leader = address.map(Leader::from);
        // Wakes the receivers only if the leader has changed.
        self.0.send_if_modified(|current| std::mem::replace(current, leader.clone()) != leader);
    }
}

impl LeaderDetector for MasterWatch {
    fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.0.subscribe()
    }
}
