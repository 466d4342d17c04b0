//! The right to register an agent. An agent receives the tasks of all teams with their secrets, so in a closed cluster
//! valid credentials are not enough.

use security::access::{AccessPolicy, Action, Object, Subject, Who};

use super::identity::{Identity, PeerAuthentication};

const REMEDY: &str = "With RBAC enabled, an agent needs a certificate for its address (tepui ca join), or \
                      credentials from the master's --agent_credentials";

impl PeerAuthentication {
    /// Requires that this peer may be an agent. `is_registered` tells whether an agent in the registry has its identity.
    pub fn require_agent_right(
        &self,
        policy: &AccessPolicy,
        is_registered: impl FnOnce() -> bool,
    ) -> Result<(), String> {
        let grants = &policy.grants;
        if grants.is_open() || self.has_agent_credentials {
            return Ok(());
        }

        // Decides the clear cases at once. Otherwise yields the peer's description for the refusal below.
        let peer_name = match (&self.identity.principal, &self.identity.names[..]) {
            // This master doesn't authenticate agents: it listens on loopback, or has --insecure.
            (None, []) => return Ok(()),
            (None, names) => format!("the certificate for {}", names.join(", ")),
            (Some(principal), _) => {
                let subject = Subject::named(principal);
                if policy.may(&subject, Action::ManageServers, &Object::cluster()) {
                    return Ok(());
                }

                let mut below_root = grants.rows.iter().filter(|row| !row.path.is_root());
                if below_root.any(|row| row.who != Who::Everyone && grants.includes(&row.who, &subject)) {
                    return Err(format!(
                        "'{principal}' is a member of a team, and may not register agents. {REMEDY}"
                    ));
                }
                format!("'{principal}'")
            }
        };

        if self.has_host_certificate || is_registered() {
            return Ok(());
        }
        Err(format!("{peer_name} may not register agents. {REMEDY}"))
    }

    /// Whether this peer has the principal, or else a certificate name, with which an agent was registered.
    pub(super) fn is_owner(&self, owner: &Identity) -> bool {
        match &self.identity.principal {
            Some(principal) if owner.principal.is_some() => owner.principal.as_ref() == Some(principal),
            _ => self.identity.names.iter().any(|name| owner.names.contains(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use security::access::AccessRecord;

    use super::*;

    fn closed() -> AccessPolicy {
        let json = br#"{"version": 3, "teams": {"shop": ["anna"]}, "grants": [
            {"who": "ops", "role": "admin", "path": "/"}, {"who": "prom", "role": "view", "path": "/"},
            {"who": "everyone", "role": "view", "path": "/demo"}, {"who": "team:shop", "role": "edit", "path": "/shop"}]}"#;
        AccessPolicy { acls: None, grants: AccessRecord::from_json(json).unwrap().into() }
    }

    fn peer(principal: Option<&str>, certificate: Option<&str>) -> PeerAuthentication {
        let names = certificate.into_iter().map(str::to_owned).collect();
        let identity = Identity { principal: principal.map(str::to_owned), names };
        PeerAuthentication { identity, ..PeerAuthentication::default() }
    }

    fn may(peer: &PeerAuthentication, is_registered: bool) -> bool {
        peer.require_agent_right(&closed(), || is_registered).is_ok()
    }

    #[test]
    fn users_cannot_register_agents_under_rbac() {
        let anna = peer(Some("anna"), None);
        assert!(anna.require_agent_right(&AccessPolicy::default(), || false).is_ok());
        assert!(!may(&anna, false) && !may(&anna, true));
        assert!(!may(&PeerAuthentication { has_host_certificate: true, ..anna }, true));
        for stranger in [peer(Some("prom"), None), peer(Some("former"), None), peer(None, Some("anna"))] {
            assert!(!may(&stranger, false), "{stranger:?}");
        }
    }

    #[test]
    fn agents_from_earlier_releases_can_still_register() {
        assert!(may(&peer(None, None), false) && may(&peer(Some("ops"), None), false));
        assert!(may(&PeerAuthentication { has_agent_credentials: true, ..peer(Some("anna"), None) }, false));
        for agent in [peer(Some("a1"), None), peer(None, Some("a1.example"))] {
            assert!(may(&agent, true) && agent.is_owner(&agent.identity));
            assert!(!agent.is_owner(&Identity::default()));
            assert!(may(&PeerAuthentication { has_host_certificate: true, ..agent }, false));
        }
    }
}
