//! Paths and JSON bodies of the cluster service. Times are Unix times in seconds.

use std::net::IpAddr;
use std::time::Duration;

use http::HeaderName;
use security::access::{Invitation, Origin, Path, Role};
use serde::{Deserialize, Serialize};

use crate::{ClusterView, DAY, Issued, Keys, PublicKey, TokenKind};

pub const CA_PATH: &str = "/cluster/ca.pem";
/// The same at `tepui ca`.
pub const STANDALONE_CA_PATH: &str = "/ca.pem";
pub const LOGIN_PATH: &str = "/cluster/login";
pub const USER_VIEW_PATH: &str = "/cluster/view";
pub const JOIN_PATH: &str = "/join";
pub const VIEW_PATH: &str = "/view";
/// A restored cluster posts its view here on its former servers.
pub const FENCE_PATH: &str = "/internal/fence";
pub const CALL_PATH: &str = "/internal/call";
/// Time after which a request for [`VIEW_PATH`] that waits for a change gets the unchanged view. It bounds how long an
/// agent stays with a server whose host has vanished.
pub const LONG_POLL: Duration = Duration::from_secs(8);
/// Response header of [`CA_PATH`] with the server's time.
pub const TIME_HEADER: HeaderName = HeaderName::from_static("tepui-time");
/// Response header of [`USER_VIEW_PATH`]: `true` if the server knows a leading master, else `false`.
pub const KNOWS_LEADER_HEADER: HeaderName = HeaderName::from_static("tepui-knows-leader");

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    pub kind: TokenKind,
    pub valid_seconds: u64,
    /// Number of hosts or logins; none for any number.
    pub uses: Option<u32>,
    /// Only for user tokens.
    pub user: Option<User>,
}

impl NewToken {
    pub fn agent() -> NewToken {
        NewToken { kind: TokenKind::Agent, valid_seconds: DAY, uses: None, user: None }
    }

    pub fn server(uses: u32) -> NewToken {
        NewToken { kind: TokenKind::Server, uses: Some(uses), ..NewToken::agent() }
    }

    pub fn user(user: User) -> NewToken {
        NewToken { kind: TokenKind::User, uses: Some(1), user: Some(user), ..NewToken::agent() }
    }
}

/// The user that a token logs in, and the grant that the login makes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    pub name: String,
    /// None for a user who has grants already.
    pub role: Option<Role>,
    /// Whether the inviter has not chosen the role, so that only a name without roles gets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default_role: bool,
    /// Where the role applies. The login that a team's admin invites works only there.
    #[serde(default = "Path::root")]
    pub path: Path,
}

impl std::fmt::Display for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.role {
            Some(role) => write!(f, "{} {role} {}", self.name, self.path),
            None if self.path.is_root() => f.write_str(&self.name),
            None => write!(f, "{} within {}", self.name, self.path),
        }
    }
}

impl User {
    pub fn invitation(&self, origin: Origin) -> Invitation {
        let User { name, role, is_default_role, path } = self.clone();
        Invitation { name, role, is_default_role, path, origin }
    }

    pub fn first_admin() -> User {
        User { name: "admin".to_owned(), role: Some(Role::Admin), is_default_role: false, path: Path::root() }
    }
}

/// Response of `POST /cluster/tokens`.
#[derive(Serialize, Deserialize)]
pub struct CreatedToken {
    pub id: String,
    pub token: String,
}

/// `GET`: a [`TokenUse`] for each id of a login or CI token that the client manages.
pub const TOKEN_USES_PATH: &str = "/cluster/tokens/uses";

/// The last request of a login or CI token. Later ones compare as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TokenUse {
    /// Seconds since 1970.
    pub time: u64,
    pub address: IpAddr,
}

/// A token without its secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenInfo {
    pub id: String,
    pub kind: TokenKind,
    pub until: u64,
    pub uses: Option<u32>,
    pub used: u32,
    pub user: Option<User>,
    #[serde(default)]
    pub origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostKind {
    Agent,
    Server,
}

impl From<HostKind> for TokenKind {
    fn from(kind: HostKind) -> TokenKind {
        match kind {
            HostKind::Agent => TokenKind::Agent,
            HostKind::Server => TokenKind::Server,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HostInfo<A = IpAddr> {
    pub address: A,
    /// The host name that it has reported. It is not verified, and not in its certificate.
    pub name: String,
    pub kind: HostKind,
    pub joined: u64,
    /// The latest expiry of its certificates.
    pub certificate_until: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerInfo {
    pub address: IpAddr,
    pub name: String,
    pub is_reachable: bool,
    /// Whether it runs the leading master.
    pub is_leader: bool,
    /// `embedded`, `waiting`, `zookeeper` or `none`.
    pub storage: String,
}

/// A host that wants to join.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Applicant {
    pub address: IpAddr,
    pub name: String,
    pub kind: HostKind,
    pub key: PublicKey,
    /// The address at which this very machine has held the key. A clone has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_address: Option<IpAddr>,
}

/// Response to a join or a renewal. Clients of `tepui ca` read it as [`Issued`].
#[derive(Serialize, Deserialize)]
pub struct Admission {
    #[serde(flatten)]
    pub issued: Issued,
    #[serde(with = "crate::guarded_view")]
    pub view: ClusterView,
    /// Only for a server that joins.
    pub keys: Option<Keys>,
}

#[derive(Serialize, Deserialize)]
pub struct LoginRequest {
    pub secret: String,
    /// A random id, with which the client can repeat the request although the token is used up.
    pub attempt: String,
}

/// Response of [`VIEW_PATH`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Announcement {
    pub view: ClusterView,
    /// The server with the leading master.
    pub master: Option<IpAddr>,
    /// The responding server.
    pub server: IpAddr,
    /// Whether the responding server leads the cluster service.
    pub is_leader: bool,
}

impl Announcement {
    /// The value of `after` with which a request waits for a change.
    pub fn tag(&self) -> String {
        let master = self.master.map(|master| master.to_string()).unwrap_or_default();
        format!("{}-{}-{master}", self.view.generation, self.view.version)
    }
}
