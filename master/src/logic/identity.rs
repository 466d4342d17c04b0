//! Identity of agents. An agent id belongs to the principal and certificate that registered it: others can neither use
//! the id nor take the agent's address while it is known there (threats M5).

use security::Certificate;
use security::tls::HOST_URI;

/// Principal and certificate names of the agent that registered, as far as they were verified.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Identity {
    /// The authenticated principal.
    #[prost(string, optional, tag = "1")]
    pub principal: Option<String>,
    /// Names in the certificate, sorted.
    #[prost(string, repeated, tag = "2")]
    pub names: Vec<String>,
}

impl Identity {
    /// Whether the certificate is that of a host that has joined a cluster of `tepui server`.
    pub(super) fn has_host_id(&self) -> bool {
        self.names.iter().any(|name| name.starts_with(HOST_URI))
    }
}

/// Authentication of the peer of a link: what its credentials and certificate prove. A master that accepts no
/// credentials, or no certificates, can't require them from agents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAuthentication {
    pub identity: Identity,
    /// Whether this master accepts credentials.
    pub by_credentials: bool,
    /// Whether this master accepts certificates.
    pub by_certificate: bool,
    /// The peer's certificate. Of its addresses `identity` has only the one that the agent uses now.
    pub certificate: Option<Certificate>,
    /// Whether the principal is from `--agent_credentials`.
    pub has_agent_credentials: bool,
    /// Whether the certificate is valid for the agent's address, or for a host name that resolves to it.
    pub has_host_certificate: bool,
}

impl PeerAuthentication {
    /// The addresses under which an agent was known, as far as this peer's certificate is valid for them.
    fn earlier_addresses<'a>(&'a self, stored: &'a Identity) -> impl Iterator<Item = &'a String> {
        stored.names.iter().filter(|name| {
            let mut certificate = self.certificate.iter();
            name.parse().is_ok_and(|address| certificate.any(|certificate| certificate.is_for(address)))
        })
    }

    /// Whether this peer has moved from the address of an agent that was registered before hosts had ids.
    fn has_moved_from(&self, stored: &Identity) -> bool {
        let first_address = self.certificate.as_ref().and_then(Certificate::first_address);
        first_address.is_some_and(|address| stored.names.contains(&address)) && !stored.has_host_id()
    }

    /// Explains why this peer is not the one that registered an agent; none if it is. A renewed certificate may have
    /// other names than the old one: one common name is enough.
    pub(super) fn contradicts(&self, stored: &Identity) -> Option<String> {
        let identity = &self.identity;
        if self.by_credentials
            && let Some(principal) = &stored.principal
            && identity.principal.as_ref() != Some(principal)
        {
            let this_link = identity
                .principal
                .as_ref()
                .map_or("is unauthenticated".to_owned(), |name| format!("is '{name}'"));
            return Some(format!("it was registered by principal '{principal}', this link {this_link}"));
        }

        let has_common_name = identity
            .names
            .iter()
            .chain(self.earlier_addresses(stored))
            .any(|name| stored.names.contains(name));
        if self.by_certificate && !stored.names.is_empty() && !has_common_name && !self.has_moved_from(stored)
        {
            let names = stored.names.join(", ");
            let this_link = match &identity.names[..] {
                [] => "none".to_owned(),
                presented => format!("one for {}", presented.join(", ")),
            };
            return Some(format!(
                "it was registered with a certificate for {names}, this link has {this_link}"
            ));
        }

        None
    }

    /// The identity to store, if it differs from the known one.
    /// What this peer has not proven, a principal or certificate names, is kept from the known identity.
    pub(super) fn changed_identity(&self, stored: Option<&Identity>) -> Option<Identity> {
        let mut updated = stored.cloned().unwrap_or_default();
        if self.identity.principal.is_some() {
            updated.principal.clone_from(&self.identity.principal);
        }
        if !self.identity.names.is_empty() {
            updated.names.clone_from(&self.identity.names);
            updated
                .names
                .extend(stored.into_iter().flat_map(|stored| self.earlier_addresses(stored)).cloned());
            updated.names.sort_unstable();
            updated.names.dedup();
        }
        (updated != stored.cloned().unwrap_or_default()).then_some(updated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn who(principal: Option<&str>, names: &[&str]) -> Identity {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Identity { principal: principal.map(str::to_owned), names }
    }

    fn proof(principal: Option<&str>, names: &[&str]) -> PeerAuthentication {
        PeerAuthentication {
            identity: who(principal, names),
            by_credentials: true,
            by_certificate: true,
            ..PeerAuthentication::default()
        }
    }

    #[test]
    fn agent_id_is_bound_to_its_owner() {
        let known = who(Some("agents"), &["a.example", "b.example"]);
        for (other, right) in [
            (proof(Some("agents"), &["b.example", "c.example"]), true),
            (proof(Some("agents"), &["c.example"]), false),
            (proof(Some("agents"), &[]), false),
            (proof(Some("web"), &["a.example"]), false),
            (proof(None, &["a.example"]), false),
        ] {
            assert_eq!(other.contradicts(&known).is_none(), right, "{other:?}");
        }
        // No contradiction if this master can't verify the peer, or if the agent was stored before authentication was
        // turned on.
        assert_eq!(PeerAuthentication::default().contradicts(&known), None);
        assert_eq!(proof(Some("web"), &["x"]).contradicts(&Identity::default()), None);
    }

    #[test]
    fn verified_identities_are_stored_once_and_kept() {
        let known = who(Some("agents"), &["a"]);
        assert_eq!(proof(Some("agents"), &["a"]).changed_identity(None), Some(known.clone()));
        assert_eq!(proof(Some("agents"), &["a"]).changed_identity(Some(&known)), None);
        assert_eq!(proof(None, &[]).changed_identity(Some(&known)), None);
        assert_eq!(proof(None, &[]).changed_identity(None), None);
        assert_eq!(
            proof(None, &["a", "b"]).changed_identity(Some(&known)),
            Some(who(Some("agents"), &["a", "b"]))
        );
    }
}
