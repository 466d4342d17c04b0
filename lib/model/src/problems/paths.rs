//! Problems of the path between two hosts, and which of them explain others.

use core::net::IpAddr;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Problem, ProblemKind, Subject};

/// The most peers that an agent reports to the master.
pub const MAX_FAILED_PROBES: usize = 256;

/// What an agent's probes of a peer have found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PathFault {
    /// No packet makes the round trip.
    Blocked,
    /// Only small packets do.
    DropsLarge,
}

/// How overlay traffic travels between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverlayRoute {
    /// In clear, to their VXLAN ports.
    Direct([u16; 2]),
    /// Through WireGuard.
    Encrypted,
}

impl PathFault {
    /// What fails, as a clause.
    pub fn cause(self) -> &'static str {
        match self {
            PathFault::Blocked => {
                "VXLAN packets are lost in one or both directions, so containers on these hosts can't reach each other"
            }
            PathFault::DropsLarge => {
                "small VXLAN packets pass, but full-size ones are lost, so large transfers between containers hang"
            }
        }
    }

    /// What to do, as a clause.
    pub fn remedy(self, route: OverlayRoute) -> String {
        match (self, route) {
            (PathFault::Blocked, OverlayRoute::Direct([first, second])) => {
                let ports = if first == second {
                    format!("port {first}/udp")
                } else {
                    format!("ports {first}/udp and {second}/udp")
                };
                format!(
                    "open {ports} between them, also in the provider's firewall, or if a host is behind NAT, run \
                     `tepui network encryption on`"
                )
            }
            (PathFault::Blocked, OverlayRoute::Encrypted) => {
                "check their tunnel with `tepui network encryption`; if it works, let VXLAN (by default 4789/udp) pass \
                 wg-tepui in both hosts' firewalls and routing rules"
                    .to_owned()
            }
            (PathFault::DropsLarge, OverlayRoute::Direct(_)) => {
                "lower the MTU of both hosts' interfaces to that of the path, which `ping -M do -s SIZE` finds, or set \
                 --container_network_mtu to it and restart their tasks"
                    .to_owned()
            }
            (PathFault::DropsLarge, OverlayRoute::Encrypted) => {
                "lower the MTU of either host's interface to that of the path, as with `ip link set INTERFACE mtu 1400`; \
                 the tunnels follow"
                    .to_owned()
            }
        }
    }

    /// The problem of two hosts that have both found this fault.
    pub fn problem(self, names: &[String; 2], route: OverlayRoute) -> Problem {
        let subject = Subject::new("overlay", names.join(" to "));
        Problem::critical(ProblemKind::OverlayDown, subject, self.cause(), self.remedy(route))
    }
}

/// The hosts and pairs whose traffic is known to fail.
struct Causes(BTreeSet<Vec<IpAddr>>);

impl Causes {
    fn new(problems: &[Problem], kinds: &[ProblemKind]) -> Causes {
        // These kinds are only warnings while no traffic depends on them.
        let causes = problems.iter().filter(|problem| problem.is_critical() && kinds.contains(&problem.kind));
        Causes(causes.map(|problem| problem.addresses.clone()).collect())
    }

    fn explain(&self, symptom: &Problem) -> bool {
        let [first, second] = symptom.addresses[..] else { return false };
        let places: [&[IpAddr]; 4] = [&[first], &[second], &[first, second], &[second, first]];
        first != second && places.into_iter().any(|place| self.0.contains(place))
    }
}

/// Removes what follows from a known cause on the same path, since its remedy would be wrong.
pub(super) fn hide_symptoms(problems: &mut Vec<Problem>) {
    let tunnels = Causes::new(problems, &[ProblemKind::TunnelDown, ProblemKind::TunnelFailed]);
    let firewalls = Causes::new(problems, &[ProblemKind::FirewallBlocksOverlay]);

    problems.retain_mut(|problem| match problem.kind {
        ProblemKind::OverlayDown => !tunnels.explain(problem) && !firewalls.explain(problem),
        ProblemKind::DnsServerBlocked => !tunnels.explain(problem),
        // The app's team may not see the cause, and still has to learn of the outage.
        ProblemKind::AppUnreachable if tunnels.explain(problem) => {
            "have the tunnel to that host repaired".clone_into(&mut problem.remedy);
            true
        }
        _ => true,
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::Severity;

    fn problem(kind: ProblemKind, hosts: &[u8]) -> Problem {
        let addresses: Vec<IpAddr> = hosts.iter().map(|host| [10, 0, 0, *host].into()).collect();
        Problem::critical(kind, Subject::cluster(), "it fails", "open a port").at_addresses(&addresses)
    }

    #[test]
    fn a_cause_hides_only_the_symptoms_on_its_path() {
        let tunnel = problem(ProblemKind::TunnelDown, &[1, 2]);
        let unused_tunnel = Problem { severity: Severity::Warning, ..tunnel.clone() };
        let host = problem(ProblemKind::TunnelFailed, &[1]);
        let firewall = problem(ProblemKind::FirewallBlocksOverlay, &[2]);

        for (cause, kind, hosts, is_explained) in [
            (&tunnel, ProblemKind::DnsServerBlocked, [2, 1], true),
            (&tunnel, ProblemKind::DnsServerBlocked, [3, 1], false),
            (&tunnel, ProblemKind::OverlayDown, [1, 2], true),
            (&unused_tunnel, ProblemKind::OverlayDown, [1, 2], false),
            (&host, ProblemKind::AppUnreachable, [3, 1], true),
            (&host, ProblemKind::AppUnreachable, [1, 1], false),
            (&firewall, ProblemKind::OverlayDown, [1, 2], true),
            (&firewall, ProblemKind::DnsServerBlocked, [1, 2], false),
        ] {
            let symptom = problem(kind, &hosts);
            let mut problems = vec![cause.clone(), symptom.clone()];
            hide_symptoms(&mut problems);

            assert_eq!(problems[0], *cause);
            assert_eq!(!problems.contains(&symptom), is_explained, "{cause:?}, {symptom:?}");
            assert!(symptom.kind != ProblemKind::AppUnreachable || problems.len() == 2);
        }
    }
}
