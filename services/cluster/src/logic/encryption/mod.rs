//! The leader's side of [encryption between hosts](authority::encryption): takes the switch from stage to stage.
//!
//! Stage and peers are in the view. The hosts' reports are kept only in memory, since they repeat them every few seconds.

mod status;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use authority::encryption::{Fault, HostReport, MAX_EXEMPT_PORTS, Peer, Stage, Switch, tunnel_address};

use super::State;
use crate::{Reason, Refusal};

/// Every host has a tunnel to every other one.
const MAX_PEERS: usize = 250;
/// Seconds after which a host without a report counts as down.
const REPORT_TIMEOUT: u64 = 15;
/// Seconds for which a removed host stays listed. TCP gives up an unanswered connection by then.
const REMOVAL_TIME: u64 = 16 * 60;

#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The last report of each host, with its time.
    by_host: BTreeMap<Ipv4Addr, (u64, HostReport)>,
    /// Since when this leader has known the current stage.
    stage_start: Option<u64>,
}

impl Reports {
    fn current(&self, host: Ipv4Addr, now: u64) -> Option<&HostReport> {
        let (time, report) = self.by_host.get(&host)?;
        (time.abs_diff(now) <= REPORT_TIMEOUT).then_some(report)
    }

    /// Whether every running host has had the time to report on the current stage.
    fn are_due(&self, now: u64) -> bool {
        self.stage_start.is_some_and(|start| start.abs_diff(now) > REPORT_TIMEOUT)
    }
}

/// Whether `wg` takes this as a key: 32 bytes in canonical base64. One invalid key would fail all hosts' configurations.
fn is_key(text: &str) -> bool {
    let [start @ .., last, b'='] = text.as_bytes() else { return false };
    start.len() == 42
        && start.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte))
        && b"AEIMQUYcgkosw048".contains(last)
}

fn check_limits(address: IpAddr, hosts: usize) -> Result<(), Refusal> {
    if tunnel_address(address).is_none() {
        let why = format!(
            "encryption between hosts needs IPv4 addresses other than 127.0.0.0/8, but a host has {address}"
        );
        return Err(Reason::Invalid.because(why));
    }
    if hosts > MAX_PEERS {
        return Err(Reason::Conflict
            .because(format!("encryption between hosts works with at most {MAX_PEERS} of them")));
    }
    Ok(())
}

impl State {
    fn host_addresses(&self) -> Vec<IpAddr> {
        self.ledger.hosts.rows().keys().filter_map(|name| name.parse().ok()).collect()
    }

    /// The peers that have not been removed.
    fn members(&self) -> impl Iterator<Item = (Ipv4Addr, &Peer)> {
        let peers = self.view.encryption.peers.iter();
        peers.filter(|(_, peer)| peer.removed_at.is_none()).map(|(address, peer)| (*address, peer))
    }

    pub(super) fn switch_encryption(&mut self, switch: Switch, now: u64) -> Result<(), Refusal> {
        match (switch, self.view.encryption.stage) {
            (Switch::On, Stage::Off) => {
                let hosts = self.host_addresses();
                hosts.iter().try_for_each(|address| check_limits(*address, hosts.len()))?;
                self.enter(Stage::Preparing, now);
            }
            (Switch::On, Stage::Opening | Stage::Closing) => {
                return Err(
                    Reason::Conflict.because("encryption is still being turned off; try again in a minute")
                );
            }
            (Switch::Cancel, Stage::Preparing) => self.enter(Stage::Off, now),
            (Switch::On | Switch::Cancel, _) => {}
            (Switch::Off, stage) => {
                // Also if it is off: hosts may have kept encrypting through a restore.
                let view = self.change_view();
                view.encryption.last_off = view.stamp();
                view.encryption.restored_at = None;
                match stage {
                    Stage::Routing | Stage::On => self.enter(Stage::Opening, now),
                    Stage::Preparing => self.enter(Stage::Off, now),
                    Stage::Off | Stage::Opening | Stage::Closing => {}
                }
            }
        }
        Ok(())
    }

    fn enter(&mut self, stage: Stage, now: u64) {
        let hosts = self.host_addresses();
        self.reports.stage_start = Some(now);
        let view = self.change_view();
        view.encryption.since = view.stamp();
        let record = &mut view.encryption;
        let begins = stage.is_committed() && !record.stage.is_committed();
        record.stage = stage;
        if stage == Stage::Off {
            record.peers.clear();
            self.reports.by_host.clear();
            return;
        }
        for address in hosts.into_iter().filter_map(tunnel_address) {
            record.peers.entry(address).or_default().is_ready |= begins;
        }
    }

    /// Refuses a new host that couldn't have tunnels.
    pub(super) fn check_new_peer(&self, address: IpAddr) -> Result<(), Refusal> {
        if self.view.encryption.stage == Stage::Off {
            return Ok(());
        }
        check_limits(address, self.members().filter(|(member, _)| *member != address).count() + 1)
    }

    /// Forgets the key at an address that a host has taken, or has left at `removed_at`.
    pub(super) fn reset_peer(&mut self, address: IpAddr, removed_at: Option<u64>) {
        if self.view.encryption.stage != Stage::Off
            && let Some(address) = tunnel_address(address)
        {
            self.reports.by_host.remove(&address);
            let peer = self.change_view().encryption.peers.entry(address).or_default();
            *peer = Peer { ports: std::mem::take(&mut peer.ports), removed_at, ..Peer::default() };
        }
    }

    /// Takes the report of a host, which has arrived from `source`.
    pub(super) fn on_report(
        &mut self,
        host: Ipv4Addr,
        source: IpAddr,
        mut report: HostReport,
        now: u64,
    ) -> Result<(), Refusal> {
        if self.host(host.into()).is_none() {
            return Err(Reason::NotFound.because(format!("no host has joined as {host}")));
        }
        if report.ports.len() > MAX_EXEMPT_PORTS || report.key.as_deref().is_some_and(|key| !is_key(key)) {
            return Err(Reason::Invalid.because("the report has an invalid key, or too many ports"));
        }

        // Running hosts outrank a backup.
        let record = &self.view.encryption;
        let is_ahead = report.stage.is_committed() && ![Stage::On, report.stage].contains(&record.stage);
        if is_ahead
            && record.restored_at.is_some()
            && report.committed_at > record.last_off
            && report.committed_at.generation < self.view.generation
        {
            self.enter(report.stage, now);
            self.change_view().encryption.restored_at = Some(now);
        }

        let twin = self
            .members()
            .find(|(address, peer)| *address != host && peer.key.is_some() && peer.key == report.key);
        if let Some((twin, _)) = twin {
            report.key = None;
            report.fault = Some(Fault {
                cause: format!("it has the WireGuard key of {twin}"),
                remedy: "delete wireguard/key in its work directory, and restart it".to_owned(),
            });
        }

        self.update_peer(host, source, &report, now);
        self.reports.by_host.insert(host, (now, report));
        self.advance_encryption(now);
        Ok(())
    }

    fn update_peer(&mut self, host: Ipv4Addr, source: IpAddr, report: &HostReport, now: u64) {
        let Some(stored) = self.view.encryption.peers.get(&host) else { return };

        let mut peer = stored.clone();
        peer.ports.clone_from(&report.ports);
        peer.mtu = report.mtu.or(peer.mtu);
        // A NAT with several addresses must not change the view with each report.
        if peer.key != report.key || !report.unheard.is_empty() {
            peer.nat_address = tunnel_address(source).filter(|source| *source != host);
        }
        peer.key = report.key.clone().or(peer.key);

        if !peer.is_ready && self.view.encryption.stage.is_committed() && report.fault.is_none() {
            peer.is_ready = self.has_required_tunnels(host, report, now);
        }

        if peer != *stored {
            self.change_view().encryption.peers.insert(host, peer);
        }
    }

    /// Whether a new host exchanges packets with all servers and ready hosts. Neither a host that is down nor another
    /// new agent holds it up.
    fn has_required_tunnels(&self, host: Ipv4Addr, report: &HostReport, now: u64) -> bool {
        self.members().all(|(address, other)| {
            let is_required =
                address != host && (other.is_ready || self.view.server(address.into()).is_some());
            if !is_required {
                return true;
            }

            match self.reports.current(address, now) {
                Some(theirs) => report.heard.contains(&address) && theirs.heard.contains(&host),
                None => self.reports.are_due(now),
            }
        })
    }

    /// A host's current report, if that is about the current stage.
    fn confirmation(&self, host: Ipv4Addr, now: u64) -> Option<&HostReport> {
        self.reports.current(host, now).filter(|report| report.view >= self.view.encryption.since)
    }

    /// Enters the next stage if the hosts are ready for it, and drops the peers that were removed long ago.
    pub(super) fn advance_encryption(&mut self, now: u64) {
        self.reports.stage_start.get_or_insert(now);
        let is_expired = |peer: &Peer| peer.removed_at.is_some_and(|time| time.abs_diff(now) > REMOVAL_TIME);
        if self.view.encryption.peers.values().any(is_expired) {
            self.change_view().encryption.peers.retain(|_, peer| !is_expired(peer));
        }

        let works = |host: Ipv4Addr| {
            self.confirmation(host, now).is_some_and(|report| {
                report.fault.is_none()
                    && self.members().all(|(other, _)| other == host || report.heard.contains(&other))
            })
        };
        let all_work = || self.members().all(|(host, _)| works(host));
        let have_followed = || {
            self.reports.are_due(now)
                || self.members().all(|(host, _)| self.confirmation(host, now).is_some())
        };

        let next = match self.view.encryption.stage {
            Stage::Preparing if all_work() => Stage::Routing,
            Stage::Routing if all_work() => Stage::On,
            Stage::Opening if have_followed() => Stage::Closing,
            Stage::Closing if have_followed() => Stage::Off,
            _ => return,
        };
        self.enter(next, now);
    }
}
