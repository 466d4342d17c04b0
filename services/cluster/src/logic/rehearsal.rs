//! The membership of a rehearsal: one server, new agents, and none of production's hosts.

use core::net::IpAddr;
use std::collections::BTreeMap;

use authority::rotation::KeyState;

use super::State;
use crate::messages::Applicant;
use crate::{ClusterError, Reason, Refusal, Rehearsal, TokenKind};

/// The addresses of all servers and agents in the records of the cluster's store.
pub fn stored_addresses(records: &BTreeMap<String, Vec<u8>>) -> Result<Vec<IpAddr>, ClusterError> {
    Ok(State::load(records)?.ledger.hosts.rows().keys().filter_map(|name| name.parse().ok()).collect())
}

impl State {
    /// Makes `server` the only host of a rehearsal of this state. The caller gives it new keys.
    pub(crate) fn rehearse(&mut self, server: Applicant, rehearsal: Rehearsal, now: u64) {
        let hosts = self.ledger.hosts.rows().iter().map(|(name, host)| (name.clone(), host.key.hash()));
        for (name, key_hash) in Vec::from_iter(hosts) {
            self.ledger.revoke_host(&name, self.view.version, now);
            self.ledger.removed.update(&key_hash, |host| host.is_production = true);
        }
        // Both are encrypted with production's keys.
        self.new_keys.retain(|_| false);
        self.acme.files.retain(|_| false);
        let view = self.change_view();
        view.servers.clear();
        // Former servers would be probed and fenced.
        view.former_servers.clear();
        view.keys = KeyState::default();
        // Its peers are production's hosts.
        view.encryption = Default::default();
        view.rehearsal = Some(rehearsal);
        self.restore(server, now);
    }

    /// Refuses a host with the address of one of production's. The reason is not `NotMember`, upon which an agent would
    /// stop its tasks.
    pub(super) fn refuse_production_host(&self, address: IpAddr) -> Result<(), Refusal> {
        let mut production = self.ledger.removed.rows().values().filter(|host| host.is_production);
        if !address.is_loopback() && production.any(|host| host.address.parse() == Ok(address)) {
            let why = format!(
                "this cluster is a rehearsal, and {address} is a host of production; use a spare host"
            );
            return Err(Reason::Denied.because(why));
        }
        Ok(())
    }

    /// A rehearsal stays a cluster of one server.
    pub(super) fn refuse_server_in_rehearsal(&self, kind: TokenKind) -> Result<(), Refusal> {
        if kind == TokenKind::Server && self.view.is_rehearsal() {
            return Err(Reason::Conflict.because("a rehearsal has only one server; it can have more agents"));
        }
        Ok(())
    }
}
