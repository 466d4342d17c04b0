//! Describes the state of the encryption, and what is wrong with it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use authority::encryption::{EncryptionStatus, Fault, Stage, TUNNEL_PORT};
use model::problems::{OverlayRoute, PathFault, Problem, ProblemKind, ProblemList, Severity, Subject};

use super::State;

/// The most broken pairs that are listed.
const MAX_PAIRS: usize = 50;

/// Two hosts of which neither has seen the overlay work through their tunnel.
struct UnprovenPair {
    hosts: [Ipv4Addr; 2],
    /// `None` until both have found the same.
    fault: Option<PathFault>,
}

impl State {
    pub(in crate::logic) fn encryption_status(&self, now: u64) -> EncryptionStatus {
        let mut unconfirmed: BTreeSet<Ipv4Addr> = self.unconfirmed(now).collect();
        let mut problems = self.encryption_problems(now);
        // The master reports these pairs to the cluster's list, but can't tell `on` whether its results are new.
        for UnprovenPair { hosts, fault } in self.unproven_pairs(now).into_iter().take(MAX_PAIRS) {
            match fault {
                Some(fault) => {
                    let problem =
                        fault.problem(&hosts.map(|host| self.name_of(host)), OverlayRoute::Encrypted);
                    problems.push(problem.at_addresses(&hosts.map(IpAddr::V4)));
                }
                None => unconfirmed.extend(hosts),
            }
        }

        EncryptionStatus {
            stage: self.view.encryption.stage,
            hosts: self.members().count(),
            unconfirmed: unconfirmed.into_iter().map(|host| self.name_of(host)).collect(),
            behind_nat: self
                .members()
                .filter(|(_, peer)| peer.nat_address.is_some())
                .map(|(host, _)| self.name_of(host))
                .collect(),
            problems: ProblemList::from_iter(problems).problems,
        }
    }

    fn unproven_pairs(&self, now: u64) -> Vec<UnprovenPair> {
        let mut pairs = Vec::new();
        if self.view.encryption.stage != Stage::On {
            return pairs;
        }

        for (host, _) in self.members() {
            let Some(report) = self.confirmation(host, now) else { continue };
            for (peer, fault) in report.overlay.iter().filter(|(peer, _)| host < **peer) {
                if let Some(reverse) =
                    self.confirmation(*peer, now).and_then(|theirs| theirs.overlay.get(&host))
                {
                    pairs.push(UnprovenPair {
                        hosts: [host, *peer],
                        fault: if fault == reverse { *fault } else { None },
                    });
                }
            }
        }
        pairs
    }

    fn unconfirmed(&self, now: u64) -> impl Iterator<Item = Ipv4Addr> {
        self.members().map(|(host, _)| host).filter(move |host| self.confirmation(*host, now).is_none())
    }

    fn name_of(&self, address: Ipv4Addr) -> String {
        self.host(address.into())
            .map_or_else(|| address.to_string(), |host| format!("{} ({address})", host.info.name))
    }

    pub(crate) fn encryption_problems(&self, now: u64) -> Vec<Problem> {
        let stage = self.view.encryption.stage;
        let subject = |host| Subject::new("host", self.name_of(host));

        let mut problems = Vec::new();
        let mut pairs = BTreeSet::new();
        for host in self.reports.by_host.keys().copied() {
            let Some(report) = self.confirmation(host, now) else { continue };
            if stage == Stage::Off && report.stage.is_committed() {
                let cause = "it encrypts its traffic, but the cluster has no record of that";
                let remedy = "run `tepui network encryption on` or `off`";
                problems.push(Problem::critical(
                    ProblemKind::EncryptionPending,
                    subject(host),
                    cause,
                    remedy,
                ));
            } else if let Some(Fault { cause, remedy }) = &report.fault {
                let problem = Problem::critical(ProblemKind::TunnelFailed, subject(host), cause, remedy);
                problems.push(problem.at_addresses(&[host.into()]));
            } else {
                // A host that is down or faulty has a problem of its own.
                let sends_probes = |peer: &&Ipv4Addr| {
                    self.reports
                        .current(**peer, now)
                        .is_some_and(|theirs| theirs.is_settled && theirs.fault.is_none())
                };
                pairs.extend(
                    report.unheard.iter().filter(sends_probes).map(|peer| [host.min(*peer), host.max(*peer)]),
                );
            }
        }
        problems.extend(pairs.into_iter().take(MAX_PAIRS).map(|pair| self.broken_pair(pair, now)));

        if matches!(stage, Stage::Preparing | Stage::Routing) && self.reports.are_due(now) {
            let cause = "encryption waits for it, since it is down";
            let remedy = "start or remove it";
            let pending =
                |host| Problem::critical(ProblemKind::EncryptionPending, subject(host), cause, remedy);
            problems.extend(self.unconfirmed(now).map(pending));
        }

        if matches!(stage, Stage::Preparing | Stage::Closing) {
            // No traffic depends on the tunnels.
            problems.iter_mut().for_each(|problem| problem.severity = Severity::Warning);
        }
        problems
    }

    fn broken_pair(&self, pair: [Ipv4Addr; 2], now: u64) -> Problem {
        let [first, second] = pair.map(|host| self.name_of(host));
        let closed = pair
            .iter()
            .find_map(|host| Some((host, self.reports.current(*host, now)?.closed_port.as_ref()?)));
        let is_behind_nat =
            |host| self.view.encryption.peers.get(host).is_some_and(|peer| peer.nat_address.is_some());

        let (cause, remedy) = if let Some((host, fault)) = closed {
            (format!("on {host}, {}", fault.cause), format!("on {host}, {}", fault.remedy))
        } else if pair.iter().all(is_behind_nat) {
            let cause = "both hosts are behind NAT, and there is no relay";
            (cause.to_owned(), format!("forward port {TUNNEL_PORT}/udp of one router to its host"))
        } else {
            let remedy = format!(
                "open port {TUNNEL_PORT}/udp between them in the provider's firewall, and on both hosts, such as with \
                 `ufw allow {TUNNEL_PORT}/udp`"
            );
            ("WireGuard's packets don't arrive".to_owned(), remedy)
        };

        Problem::critical(
            ProblemKind::TunnelDown,
            Subject::new("tunnel", format!("{first} to {second}")),
            cause,
            remedy,
        )
        .at_addresses(&pair.map(IpAddr::V4))
    }
}
