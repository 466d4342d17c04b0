//! Claims: the names that tasks and frameworks ask for, and which of them overlap. The master stores their owners.

mod holders;
mod requested;
mod seniority;
mod standing;
#[cfg(test)]
mod tests;

use core::net::IpAddr;
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use model::virtual_addresses::VirtualName;
use serde::{Deserialize, Serialize};

use crate::labels::{HostPattern, PathPattern};

pub use holders::{NameHolder, NameHolders, OwnedName};
pub use requested::{
    MAX_PER_APP, TaskClaims, of_aliases, of_dns_names, of_framework, of_plain_routes, service_name,
};
pub use seniority::{ADDED_LABEL, CREATED_LABEL, RouteTimes};
pub use standing::ClaimVerdict;

/// Longer paths and service names are truncated to this many bytes, which widens the claim.
const MAX_PREFIX: usize = 200;
/// Longest DNS name.
const MAX_DNS_NAME: usize = 253;

/// DC/OS: names below `/service/` that no app can take.
pub const SCHEDULER_NAMES: [&str; 3] = ["chronos", "marathon", "metronome"];

/// The namespace of a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A host name at the ingress, or a wildcard.
    #[default]
    Host,
    /// A path prefix of a host name. It matters if the host name has several owners.
    Path,
    /// A TCP port of the ingress, or a published port.
    Port,
    /// A VIP's name or fixed address, with all its ports.
    Vip,
    /// A name below `/service/`.
    Service,
    /// A task's DNS name, without the cluster's domain.
    Dns,
    /// A framework's DNS name, with all names below it.
    Framework,
}

impl Kind {
    const ALL: [Kind; 7] =
        [Kind::Host, Kind::Path, Kind::Port, Kind::Vip, Kind::Service, Kind::Dns, Kind::Framework];

    fn as_str(self) -> &'static str {
        match self {
            Kind::Host => "host",
            Kind::Path => "path",
            Kind::Port => "port",
            Kind::Vip => "vip",
            Kind::Service => "service",
            Kind::Dns => "dns",
            Kind::Framework => "framework",
        }
    }

    /// Whether a name covers those that end with it, instead of those that start with it.
    fn is_domain(self) -> bool {
        matches!(self, Kind::Host | Kind::Framework)
    }
}

/// A name in its normal form. As text: `host:shop.example`. The default sorts before all others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Claim {
    kind: Kind,
    name: String,
}

impl Claim {
    pub fn host(host: &HostPattern) -> Claim {
        Claim { kind: Kind::Host, name: host.to_string() }
    }

    /// `host:*`, which routes without a host name and default routes need.
    pub fn catch_all() -> Claim {
        Claim::host(&HostPattern::Any)
    }

    /// Routes may ignore the letter case, so claims always do.
    pub fn path(host: &HostPattern, path: &PathPattern) -> Claim {
        Claim { kind: Kind::Path, name: format!("{host}{}", prefix(path.text()).to_ascii_lowercase()) }
    }

    pub fn port(port: u16) -> Claim {
        Claim { kind: Kind::Port, name: port.to_string() }
    }

    pub fn vip(name: &VirtualName) -> Claim {
        Claim { kind: Kind::Vip, name: name.to_string() }
    }

    /// The claim of a name below `/service/`; `None` if the name is empty.
    pub fn service(name: &str) -> Option<Claim> {
        let name = prefix(name.trim_start_matches('/')).trim_end_matches('/');
        (!name.is_empty()).then(|| Claim { kind: Kind::Service, name: name.to_owned() })
    }

    /// A claim of a DNS name; `None` if the name is empty or too long for DNS.
    fn in_dns(kind: Kind, name: String) -> Option<Claim> {
        (1..=MAX_DNS_NAME).contains(&name.len()).then_some(Claim { kind, name })
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The host name or wildcard of a host or path claim.
    pub fn host_name(&self) -> Option<&str> {
        if self.is_ownable() { self.name.split('/').next() } else { None }
    }

    /// The number of a port.
    pub fn number(&self) -> Option<u16> {
        if self.kind == Kind::Port { self.name.parse().ok() } else { None }
    }

    /// The address of a fixed VIP.
    pub fn address(&self) -> Option<IpAddr> {
        if self.kind == Kind::Vip { self.name.parse().ok() } else { None }
    }

    /// Whether the name is the cluster's own, or a wildcard for a whole top-level domain or for all hosts.
    pub fn is_reserved(&self) -> bool {
        let name = self.name.as_str();
        match self.kind {
            Kind::Host => name.starts_with('*') && name.matches('.').count() < 2,
            Kind::Service => SCHEDULER_NAMES.contains(&name.split('/').next().unwrap_or(name)),
            Kind::Framework => {
                let last = name.rsplit('.').next().unwrap_or(name);
                SCHEDULER_NAMES.contains(&last) || crate::dns_labels::is_server_name(last)
            }
            Kind::Path | Kind::Port | Kind::Vip | Kind::Dns => false,
        }
    }

    /// The other claims that cover this one. The host `*` and the path `/` are only fallbacks, and cover none.
    pub fn covering(&self) -> Vec<Claim> {
        let name = self.name.as_str();
        let domains = name.match_indices('.').map(|(at, _)| &name[at + 1..]);
        let names: Vec<String> = match self.kind {
            Kind::Host => domains.map(|domain| format!("*.{domain}")).filter(|other| other != name).collect(),
            Kind::Framework => domains.map(str::to_owned).collect(),
            Kind::Service => name.match_indices('/').map(|(at, _)| name[..at].to_owned()).collect(),
            Kind::Path => {
                // Every proper prefix of the name that is longer than `host/`.
                let ends = name.char_indices().skip_while(|(_, character)| *character != '/').skip(2);
                ends.map(|(at, _)| name[..at].to_owned()).collect()
            }
            Kind::Port | Kind::Vip | Kind::Dns => Vec::new(),
        };
        names.into_iter().map(|name| Claim { kind: self.kind, name }).collect()
    }

    /// The stem shared by all claims that this one covers. They sort directly after it, for as long as
    /// [`Claim::has_stem`] holds.
    pub fn stem(&self) -> Option<Claim> {
        let name = match self.kind {
            Kind::Host => self.name.strip_prefix('*').filter(|domain| !domain.is_empty())?.to_owned(),
            Kind::Framework => format!(".{}", self.name),
            Kind::Service => format!("{}/", self.name),
            Kind::Path if !self.name.split_once('/')?.1.is_empty() => self.name.clone(),
            Kind::Path | Kind::Port | Kind::Vip | Kind::Dns => return None,
        };
        Some(Claim { kind: self.kind, name })
    }

    /// Whether this claim has the kind of `stem`, and ends with it (domains) or starts with it (other kinds).
    pub fn has_stem(&self, stem: &Claim) -> bool {
        let name = &self.name;
        self.kind == stem.kind
            && if self.kind.is_domain() { name.ends_with(&stem.name) } else { name.starts_with(&stem.name) }
    }
}

/// Truncates a text to at most [`MAX_PREFIX`] bytes.
fn prefix(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_PREFIX)]
}

impl Ord for Claim {
    fn cmp(&self, other: &Claim) -> Ordering {
        // Domains are compared from their end, so that all names below a domain are adjacent.
        self.kind.cmp(&other.kind).then_with(|| {
            if self.kind.is_domain() {
                self.name.bytes().rev().cmp(other.name.bytes().rev())
            } else {
                self.name.cmp(&other.name)
            }
        })
    }
}

impl PartialOrd for Claim {
    fn partial_cmp(&self, other: &Claim) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind.as_str(), self.name)
    }
}

/// The error for a string that is not a valid claim.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{}' is not a valid claim; write KIND:NAME, such as host:shop.example, path:shop.example/api, port:10000, \
     vip:db.marathon, service:ledger, dns:web.marathon or framework:kafka",
    .0.escape_debug()
)]
pub struct InvalidClaim(String);

impl FromStr for Claim {
    type Err = InvalidClaim;

    fn from_str(text: &str) -> Result<Claim, InvalidClaim> {
        parse(text).ok_or_else(|| InvalidClaim(prefix(text).to_owned()))
    }
}

fn parse(text: &str) -> Option<Claim> {
    let (kind, name) = text.split_once(':')?;
    match Kind::ALL.into_iter().find(|candidate| candidate.as_str() == kind)? {
        Kind::Host => Some(Claim::host(&HostPattern::parse(name).ok()?)),
        Kind::Path => {
            // The path stays as it is: it may have been decoded and cut before.
            let (host, path) = name.split_at(name.find('/')?);
            let name = format!("{}{}", HostPattern::parse(host).ok()?, prefix(path).to_ascii_lowercase());
            Some(Claim { kind: Kind::Path, name })
        }
        Kind::Port => Some(Claim::port(name.parse().ok()?)),
        Kind::Vip => Claim::in_dns(Kind::Vip, VirtualName::from(&*name.to_ascii_lowercase()).to_string()),
        Kind::Service => Claim::service(name),
        kind @ (Kind::Dns | Kind::Framework) => Claim::in_dns(kind, name.to_ascii_lowercase()),
    }
}

impl TryFrom<String> for Claim {
    type Error = InvalidClaim;

    fn try_from(text: String) -> Result<Claim, InvalidClaim> {
        text.parse()
    }
}

impl From<Claim> for String {
    fn from(claim: Claim) -> String {
        claim.to_string()
    }
}
