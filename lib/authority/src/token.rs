//! Join tokens: `tepui-KIND@HOST[:PORT],…/FINGERPRINT.SECRET`. The fingerprint identifies the cluster, so the
//! addresses can be replaced. The tokens of `tepui ca` lack `tepui-KIND@`. A user's token also has the form of a link to
//! the console: `https://HOST:PORT/ui/invitation#FINGERPRINT.SECRET`.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::str::FromStr;

use coordination::HostPort;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::{CLUSTER_PORT, ClusterError, ClusterView, GATEWAY_PORT, ServerAddress};

/// The gateway's page to which an invitation link leads.
pub const INVITATION_PATH: &str = "/ui/invitation";
/// Maximum length of a token in bytes.
const MAX_LENGTH: u64 = 4096;
/// Length of the fingerprint and of the secret: 32 bytes in Base64.
pub(crate) const PART_LENGTH: usize = 43;
/// Number of hexadecimal digits of a token's id.
const ID_LENGTH: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenKind {
    Agent,
    Server,
    User,
    /// For a host of `tepui ca`.
    Certificate,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("expected agent, server or user")]
pub struct UnknownKind;

impl TokenKind {
    fn default_port(self) -> u16 {
        if self == TokenKind::User { GATEWAY_PORT } else { CLUSTER_PORT }
    }

    /// The addresses in a new token. A default port is left out.
    pub fn addresses(self, view: &ClusterView) -> Vec<ServerAddress> {
        let ports = &view.settings.ports;
        let port = if self == TokenKind::User { ports.gateway } else { ports.cluster };
        let port = (port != self.default_port()).then_some(port);
        view.servers.iter().map(|server| ServerAddress { port, ..server.address.into() }).collect()
    }

    /// The command that takes such a token.
    pub fn command(self) -> &'static str {
        match self {
            TokenKind::Agent => "tepui agent",
            TokenKind::Server => "tepui server",
            TokenKind::User => "tepui login",
            TokenKind::Certificate => "tepui ca join",
        }
    }

    /// The command that takes such a token, with its flag, for messages.
    pub(crate) fn redeemer(self) -> String {
        format!("{}{}", self.command(), if self == TokenKind::Certificate { "" } else { " --join" })
    }

    /// The command that creates such a token.
    pub fn creator(self) -> String {
        match self {
            TokenKind::Certificate => "tepui ca token".to_owned(),
            kind => format!("tepui token create {kind}"),
        }
    }
}

impl fmt::Display for TokenKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TokenKind::Agent => "agent",
            TokenKind::Server => "server",
            TokenKind::User => "user",
            TokenKind::Certificate => "certificate",
        })
    }
}

impl FromStr for TokenKind {
    type Err = UnknownKind;

    fn from_str(text: &str) -> Result<TokenKind, UnknownKind> {
        let mut kinds = [TokenKind::Agent, TokenKind::Server, TokenKind::User].into_iter();
        kinds.find(|kind| kind.to_string().eq_ignore_ascii_case(text)).ok_or(UnknownKind)
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// For error messages. The cluster decides by the kind that it has stored.
    pub kind: TokenKind,
    /// At least one; by default the servers at the time of its creation.
    pub servers: Vec<ServerAddress>,
    /// Hash of the CA's certificate.
    pub fingerprint: String,
    pub secret: String,
}

impl JoinToken {
    /// Parses the value of `--join`: a token, or `file:///PATH`.
    pub fn read(text: &str) -> Result<JoinToken, ClusterError> {
        read_text(text)?.parse()
    }

    /// Where the token is redeemed.
    pub fn endpoints(&self) -> Vec<HostPort> {
        ServerAddress::endpoints(&self.servers, self.kind.default_port())
    }

    /// Replaces the addresses. Those without a port keep the token's, since the cluster may have moved it.
    pub fn set_servers(&mut self, servers: Vec<ServerAddress>) {
        let port = self.servers.first().and_then(|server| server.port);
        self.servers = servers;
        self.servers.iter_mut().for_each(|server| server.port = server.port.or(port));
    }

    /// The whole token, with its secret.
    pub fn reveal(&self) -> String {
        let servers: Vec<String> = self.servers.iter().map(ServerAddress::to_string).collect();
        let prefix =
            if self.kind == TokenKind::Certificate { String::new() } else { format!("tepui-{}@", self.kind) };
        format!("{prefix}{}/{}.{}", servers.join(","), self.fingerprint, self.secret)
    }

    /// An invitation as a link to its first server, with its secret. None for the tokens of hosts.
    pub fn reveal_link(&self) -> Option<String> {
        if self.kind != TokenKind::User {
            return None;
        }
        let gateway = self.servers.first()?.or_port(GATEWAY_PORT);
        Some(format!("https://{gateway}{INVITATION_PATH}#{}.{}", self.fingerprint, self.secret))
    }

    /// The public name of the token, as in `tepui token list`.
    pub fn id(&self) -> String {
        id_of(&hash(&self.secret)).to_owned()
    }

    pub fn require_kind(&self, wanted: TokenKind) -> Result<(), ClusterError> {
        if self.kind == wanted { Ok(()) } else { Err(ClusterError::WrongKind { given: self.kind, wanted }) }
    }
}

/// The text of a token that is given directly, or as `file:///PATH`.
pub fn read_text(text: &str) -> Result<String, ClusterError> {
    let Some(path) = text.strip_prefix("file://") else { return Ok(text.to_owned()) };
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_LENGTH).read_to_end(&mut bytes))
        .and_then(|_| Ok(plain_text::decode(&bytes)?))
        .map_err(|source| ClusterError::TokenFile { path: path.into(), source })
}

/// Removes copy-and-paste artifacts: whitespace, quotes and a byte order mark.
pub(crate) fn without_noise(text: &str) -> String {
    let is_noise = |c: &char| c.is_whitespace() || "\"'\u{feff}".contains(*c);
    text.chars().take(MAX_LENGTH as usize).filter(|c| !is_noise(c)).collect()
}

/// The hash of a token's secret, which is all that the cluster stores.
pub fn hash(secret: &str) -> String {
    hex::encode(digest(&SHA256, secret.as_bytes()))
}

/// A token's public ID: the start of the hash of its secret.
pub fn id_of(hash: &str) -> &str {
    hash.get(..ID_LENGTH).unwrap_or(hash)
}

/// Hides the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({}, {})", self.kind, self.id())
    }
}

impl FromStr for JoinToken {
    type Err = ClusterError;

    fn from_str(text: &str) -> Result<JoinToken, ClusterError> {
        let mut text = without_noise(text);
        // An invitation link is rewritten into the plain form of a user's token.
        if let Some((url, rest)) = text.split_once(&format!("{INVITATION_PATH}#")) {
            let gateway: ServerAddress = url.parse().map_err(|_| ClusterError::InvalidToken)?;
            text = format!("tepui-user@{gateway}/{rest}");
        }
        let parse = || {
            let (kind, rest) = match text.split_once('@') {
                Some((prefix, rest)) => (prefix.strip_prefix("tepui-")?.parse().ok()?, rest),
                None => (TokenKind::Certificate, text.as_str()),
            };
            let (servers, rest) = rest.split_once('/')?;
            let (fingerprint, secret) = rest.split_once('.')?;
            let token = JoinToken {
                kind,
                servers: ServerAddress::parse_list(servers).ok()?,
                fingerprint: fingerprint.to_owned(),
                secret: secret.to_owned(),
            };
            (fingerprint.len() == PART_LENGTH && secret.len() == PART_LENGTH).then_some(token)
        };
        parse().ok_or(ClusterError::InvalidToken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_link_stands_for_its_token() {
        let secrets = format!("{}.{}", "f".repeat(PART_LENGTH), "s".repeat(PART_LENGTH));
        for (servers, gateway) in [("10.0.0.1,10.0.0.2", "10.0.0.1:8000"), ("[fd00::2]:443", "[fd00::2]:443")]
        {
            let token: JoinToken = format!("tepui-user@{servers}/{secrets}").parse().unwrap();
            let link = token.reveal_link().unwrap();
            assert_eq!(link, format!("https://{gateway}/ui/invitation#{secrets}"));
            // Browsers leave out the default port.
            let read: JoinToken = link.replace(":443", "").parse().unwrap();
            assert_eq!(read.reveal(), format!("tepui-user@{gateway}/{secrets}"));
            assert!(link[..link.len() - 1].parse::<JoinToken>().is_err());
            assert_eq!(JoinToken { kind: TokenKind::Agent, ..token }.reveal_link(), None);
        }
    }

    #[test]
    fn pasted_and_saved_tokens_are_normalized() {
        let token = JoinToken {
            kind: TokenKind::Server,
            servers: ServerAddress::parse_list("10.0.0.1,fd00::2,[fd00::3]:1,a.example:2").unwrap(),
            fingerprint: "f".repeat(PART_LENGTH),
            secret: "s".repeat(PART_LENGTH),
        };
        let text = token.reveal();
        let pasted = format!("\u{feff}\"{}\r\n {}\"\r\n", &text[..50], &text[50..]);
        assert_eq!(JoinToken::read(&pasted).unwrap(), token);
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16: Vec<u8> = pasted.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [pasted.as_bytes(), &utf16] {
            std::fs::write(&file, content).unwrap();
            assert_eq!(JoinToken::read(&format!("file://{}", file.path().display())).unwrap(), token);
        }
        for bad in ["", &text[1..], &text[..text.len() - 1], &text.replace("10.0.0.1", "")] {
            assert!(!JoinToken::read(bad).unwrap_err().to_string().contains("sss"));
        }
        assert!(!format!("{token:?}").contains("sss"));
    }
}
