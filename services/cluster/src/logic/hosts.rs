//! Admits, renews and removes hosts. A host is identified by its key. An address belongs to one key until that host
//! moves or is removed, so a stolen agent token yields no certificate for the address of another host, not even of one
//! that is switched off.

use core::net::IpAddr;

use authority::{PublicKey, renew_message};

use super::ledger::{Host, MAX_HOSTS};
use super::{Accepted, HolderProbe, JoinReply, State};
use crate::messages::Applicant;
use crate::{CERTIFICATE_LIFETIME, HostInfo, HostKind, Reason, Refusal, Server};

const MAX_SERVERS: usize = 9;
/// Maximum length of a host name; longer ones are cut.
const MAX_NAME_LENGTH: usize = 64;

pub(super) fn remove_command(host: &HostInfo<String>) -> String {
    match host.kind {
        HostKind::Agent => format!("`tepui agents remove {}`", host.address),
        HostKind::Server => format!("`tepui servers remove {}`", host.address),
    }
}

fn address_taken(holder: &HostInfo<String>, applicant_kind: HostKind) -> Refusal {
    let HostInfo { address, name, .. } = holder;
    Reason::Conflict.because(match (holder.kind, applicant_kind) {
        (HostKind::Server, HostKind::Agent) => format!(
            "{address} is the address of the server {name}; to run tasks there, start it with `tepui server --agent`"
        ),
        (HostKind::Server, HostKind::Server) => {
            format!("{address} is the address of the running server {name}; stop that one first, or give another --ip")
        }
        (HostKind::Agent, _) => format!(
            "{address} is the address of the agent {name}. If this is that host, its work directory is missing: \
             mount its disk. If that agent has a new address, restart it with a new token first. If it is lost with its \
             volumes, run {} and join with a new token",
            remove_command(holder)
        ),
    })
}

fn not_a_member(address: IpAddr) -> Refusal {
    Reason::NotMember.because(format!(
        "{address} was removed from the cluster; to add it again, give --join with a new token from `tepui token create \
         agent`. It keeps its volumes"
    ))
}

impl State {
    pub(super) fn host(&self, address: IpAddr) -> Option<&Host> {
        self.ledger.hosts.rows().get(&address.to_string())
    }

    /// Admits a host, or extends the certificate of one that is already a member with this key. `token` is the token's hash.
    /// `dead_server` is the number of the server at the applicant's address, if that doesn't answer.
    pub(super) fn join(
        &mut self,
        token: &str,
        applicant: Applicant,
        dead_server: Option<u64>,
        probe: Option<HolderProbe>,
        now: u64,
    ) -> Result<JoinReply, Refusal> {
        let address = applicant.address;
        let known_host =
            self.host(address).filter(|host| host.key == applicant.key && host.info.kind == applicant.kind);
        let is_repeated = known_host.is_some_and(|host| host.token.as_deref() == Some(token));
        let token_version = self.ledger.valid_token(token, applicant.kind.into(), is_repeated, now)?.version;

        if known_host.is_some() {
            self.ledger.hosts.update(&address.to_string(), |host| host.token = Some(token.to_owned()));
            self.extend_certificate(address, now + CERTIFICATE_LIFETIME);
        } else {
            self.check_applicant(&applicant, token_version)?;
            if let Some(key_move) = self.check_key_move(&applicant, token, token_version, probe)? {
                return Ok(JoinReply::NeedsProbe(key_move));
            }
            self.check_new_peer(address)?;
            self.free_address_for_swap(&applicant, now);
            self.check_room(&applicant, dead_server)?;
            self.revoke_host(address, now);
            self.add_host(applicant, Some(token), now);
        }

        if !is_repeated {
            self.ledger.count_use(token);
        }
        Ok(JoinReply::Accepted(Box::new(self.accepted(address)?)))
    }

    /// The response to a join or renewal of the host at `address`. Fails if there is no such host.
    fn accepted(&self, address: IpAddr) -> Result<Accepted, Refusal> {
        let host = self.host(address).ok_or_else(|| not_a_member(address))?;
        Ok(Accepted { key: host.key.clone(), first_address: host.first_address, view: self.view.clone() })
    }

    /// Refuses an unusable address, a token older than the host's removal, and a revoked key.
    fn check_applicant(&self, applicant: &Applicant, token_version: u64) -> Result<(), Refusal> {
        let address = applicant.address;
        self.refuse_production_host(address)?;

        let is_local_cluster = self.view.servers.iter().all(|server| server.address.is_loopback());
        let is_special =
            address.is_unspecified() || address.is_multicast() || address != address.to_canonical();
        if is_special || address.is_loopback() != is_local_cluster {
            let why =
                format!("{address} and the servers can't reach each other; give --ip with another address");
            return Err(Reason::Invalid.because(why));
        }

        // Otherwise a removed host would return at its next start, with the token in its configuration.
        if self.ledger.removed.rows().values().any(|host| {
            !host.may_return && host.address.parse() == Ok(address) && host.version > token_version
        }) {
            return Err(Reason::Denied.because(format!(
                "{address} was removed from the cluster after the join token was created; create a new one with `tepui \
                 token create {}`",
                crate::TokenKind::from(applicant.kind)
            )));
        }
        if self.is_revoked(&applicant.key) {
            return Err(Reason::NotMember.because("the key of this host was revoked; join with a new key"));
        }
        Ok(())
    }

    /// Checks that the address is free and the cluster is not full. A server may take over the address of a dead server,
    /// since its token gives all keys of the cluster anyway.
    fn check_room(&self, applicant: &Applicant, dead_server: Option<u64>) -> Result<(), Refusal> {
        let is_server = applicant.kind == HostKind::Server;
        if let Some(holder) = self.host(applicant.address) {
            let is_dead =
                self.view.server(applicant.address).is_some_and(|server| Some(server.number) == dead_server);
            let has_records = self.view.storage.embedded_server() == Some(applicant.address);
            let is_replaced = is_server && is_dead && !has_records;
            return if is_replaced { Ok(()) } else { Err(address_taken(&holder.info, applicant.kind)) };
        }
        if self.host_with_key(&applicant.key).is_some() {
            return Ok(());
        }
        let exceeds_server_limit = is_server && self.view.servers.len() >= MAX_SERVERS;
        if self.ledger.hosts.rows().len() >= MAX_HOSTS || exceeds_server_limit {
            let why = format!(
                "a cluster has at most {MAX_SERVERS} servers and {MAX_HOSTS} hosts; remove one first"
            );
            return Err(Reason::Conflict.because(why));
        }
        Ok(())
    }

    /// Adds a host at a free address. One with a known key leaves its previous address.
    pub(super) fn add_host(&mut self, applicant: Applicant, token: Option<&str>, now: u64) {
        let Applicant { address, name, kind, key, .. } = applicant;
        let first_address = self.take_previous_record(&key, now);
        self.reset_peer(address, None);
        if self.view.former_servers.contains(&address) {
            self.change_view().former_servers.retain(|former| *former != address);
        }

        let name: String = name.chars().filter(char::is_ascii_graphic).take(MAX_NAME_LENGTH).collect();
        if kind == HostKind::Server {
            let view = self.change_view();
            view.servers.push(Server {
                address,
                name: name.clone(),
                number: view.version,
                has_started: false,
            });
        }

        let info = HostInfo {
            address: address.to_string(),
            name,
            kind,
            joined: now,
            certificate_until: now + CERTIFICATE_LIFETIME,
        };
        // A machine that was replaced by its copy may return with a token.
        let min_token_version = if first_address.is_some() { self.view.version } else { 0 };
        self.ledger.hosts.insert(
            address.to_string(),
            Host {
                info,
                key,
                names: None,
                first_address,
                token: token.map(str::to_owned),
                min_token_version,
            },
        );
    }

    fn extend_certificate(&mut self, address: IpAddr, until: u64) {
        self.ledger.extend_certificate(&address.to_string(), until);
    }

    /// Renews a host's certificate. The signature proves the key, so this also works after its expiry. `certified_key` and
    /// `issued_at` are from a valid certificate that the host has sent, by which a restored cluster can adopt it.
    pub(super) fn renew(
        &mut self,
        address: IpAddr,
        signature: &str,
        certified_key: Option<PublicKey>,
        issued_at: u64,
        now: u64,
    ) -> Result<Accepted, Refusal> {
        self.refuse_production_host(address)?;
        let has_signed = |key: &PublicKey| key.has_signed(&renew_message(&address.to_string()), signature);
        if let Some(key) = certified_key.filter(has_signed) {
            self.adopt(address, key, issued_at, now);
        }
        let renewed = self.ledger.renew(&address.to_string(), signature, now + CERTIFICATE_LIFETIME);
        renewed.ok_or_else(|| not_a_member(address))?;
        self.accepted(address)
    }

    /// Marks the server with this number as started, and records its certificate's expiry. Returns whether it is a member.
    pub(super) fn record_start(&mut self, number: u64, certificate_until: u64) -> bool {
        let Some(index) = self.view.servers.iter().position(|server| server.number == number) else {
            return false;
        };
        self.extend_certificate(self.view.servers[index].address, certificate_until);
        if !self.view.servers[index].has_started {
            self.change_view().servers[index].has_started = true;
        }
        true
    }

    pub(super) fn host_infos(&self) -> Vec<&HostInfo<String>> {
        let mut infos: Vec<_> = self.ledger.hosts.rows().values().map(|host| &host.info).collect();
        infos.sort_by_key(|info| info.address.parse::<IpAddr>().ok());
        infos
    }

    /// Removes a host, which must be of `kind` if that is given. A removal after `seen_version` of the view counts as this
    /// one, so that a repeated call succeeds.
    pub(super) fn remove_host(
        &mut self,
        address: IpAddr,
        kind: Option<HostKind>,
        seen_version: Option<u64>,
        now: u64,
    ) -> Result<HostInfo<String>, Refusal> {
        let removed = || self.ledger.removed_since(&address.to_string(), seen_version?);
        let Some(info) = self.host(address).map(|host| &host.info).or_else(removed).cloned() else {
            return Err(Reason::NotFound.because(format!("no host has joined as {address}")));
        };
        if kind.is_some_and(|kind| kind != info.kind) {
            let why = format!("{address} is another kind of host; use {}", remove_command(&info));
            return Err(Reason::Conflict.because(why));
        }
        if self.view.storage.embedded_server() == Some(address) || self.view.addresses() == [address] {
            let why = format!(
                "{address} has the only copy of the cluster's state; add servers until there are three"
            );
            return Err(Reason::Conflict.because(why));
        }
        self.revoke_host(address, now);
        Ok(info)
    }

    /// Removes the host with this address, if there is one, and revokes its key.
    pub(super) fn revoke_host(&mut self, address: IpAddr, now: u64) {
        if self.host(address).is_some() {
            self.change_view().servers.retain(|server| server.address != address);
            self.reset_peer(address, Some(now));
            self.ledger.revoke_host(&address.to_string(), self.view.version, now);
        }
    }
}
