//! Hosts whose address differs from the records: they have moved, or the records are from a backup.

use core::net::IpAddr;

use authority::PublicKey;

use super::State;
use super::ledger::Host;
use crate::messages::Applicant;
use crate::{HostKind, Reason, Refusal, Storage};

/// Number of former servers that a cluster watches for.
const MAX_FORMER_SERVERS: usize = 32;

impl State {
    pub(super) fn host_with_key(&self, key: &PublicKey) -> Option<&Host> {
        self.ledger.hosts.rows().values().find(|host| host.key == *key)
    }

    pub(super) fn is_revoked(&self, key: &PublicKey) -> bool {
        self.ledger.removed.rows().get(&key.hash()).is_some_and(|host| !host.may_return)
    }

    /// Removes the record of a host that gets a new address, and returns its first one.
    pub(super) fn take_previous_record(&mut self, key: &PublicKey, now: u64) -> Option<IpAddr> {
        if let Some(returning) = self.ledger.removed.remove(&key.hash()) {
            self.change_view();
            return returning.address.parse().ok();
        }
        let name = self.host_with_key(key)?.info.address.clone();
        let host = self.ledger.hosts.remove(&name)?;
        let address: IpAddr = name.parse().ok()?;
        self.change_view().servers.retain(|server| server.address != address);
        self.reset_peer(address, Some(now));
        host.first_address.or(Some(address))
    }

    /// Takes an address from its host, whose key is refused until it has another one.
    fn free_address(&mut self, address: IpAddr, now: u64) {
        if let Some(key_hash) = self.host(address).map(|host| host.key.hash()) {
            self.revoke_host(address, now);
            self.ledger.removed.update(&key_hash, |host| host.may_return = true);
        }
    }

    /// An agent that asks for another agent's address releases its current one. Otherwise two agents that have swapped their
    /// addresses would wait for each other.
    pub(super) fn free_address_for_swap(&mut self, new: &Applicant, now: u64) {
        let is_agent = |host: &&Host| host.info.kind == HostKind::Agent;
        if self.host(new.address).as_ref().is_some_and(is_agent)
            && let Some(applicant) = self.host_with_key(&new.key).filter(is_agent)
            && let Ok(address) = applicant.info.address.parse()
        {
            self.free_address(address, now);
        }
    }

    /// Trusts an agent's certificate where it is newer than the records of a backup: the agent has joined, moved or
    /// replaced another one since. Records that were written after the restore always win.
    pub(super) fn adopt(&mut self, address: IpAddr, key: PublicKey, issued_at: u64, now: u64) {
        let holder = self.host(address);
        if holder.is_some_and(|host| host.key == key) || self.is_revoked(&key) {
            return;
        }
        let key_owner = self.host_with_key(&key);
        // After a restore, the generation is the time of that restore.
        let is_outdated = |host: &Host| {
            host.info.kind == HostKind::Agent
                && host.info.joined < self.view.generation
                && host.info.joined <= issued_at
        };
        if holder.is_none_or(is_outdated) && key_owner.is_none_or(is_outdated) {
            let name = key_owner.map_or_else(|| address.to_string(), |host| host.info.name.clone());
            self.free_address(address, now);
            let agent = Applicant { address, name, kind: HostKind::Agent, key, former_address: None };
            self.add_host(agent, None, now);
        }
    }

    /// Gives the server with the embedded stores a new address.
    pub(crate) fn move_embedded_server(&mut self, server: Applicant, now: u64) -> Result<(), Refusal> {
        let address = server.address;
        match self.host(address) {
            Some(host) if host.key == server.key => return Ok(()),
            Some(host) if host.info.kind == HostKind::Server => {
                let why = format!(
                    "{address} is the address of the server {}; give another --ip, or run `tepui recover`",
                    host.info.name
                );
                return Err(Reason::Conflict.because(why));
            }
            _ => self.free_address(address, now),
        }
        self.add_host(server, None, now);
        if let Storage::Embedded { server } | Storage::Moving { from: server, .. } =
            &mut self.change_view().storage
        {
            *server = address;
        }
        Ok(())
    }

    /// Puts the current servers at the front of the former ones, dropping the oldest beyond the limit.
    pub(super) fn remember_former_servers(&mut self) {
        let mut former = self.view.addresses();
        former.append(&mut self.view.former_servers);
        former.truncate(MAX_FORMER_SERVERS);
        self.view.former_servers = former;
    }
}
