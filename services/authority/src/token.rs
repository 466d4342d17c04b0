//! The token with which a host joins: `ADDRESS/FINGERPRINT.SECRET`.

use std::fmt;
use std::str::FromStr;

use coordination::HostPort;

/// Length of fingerprint and secret, each 32 bytes in Base64.
const PART_LENGTH: usize = 43;

#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// Address of the authority.
    pub(crate) address: HostPort,
    /// Hash of the authority's certificate.
    pub(crate) fingerprint: String,
    pub(crate) secret: String,
}

impl Token {
    /// The whole token, with its secret.
    pub fn reveal(&self) -> String {
        format!("{}/{}.{}", self.address, self.fingerprint, self.secret)
    }
}

/// Hides the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({}, …)", self.address)
    }
}

impl FromStr for Token {
    type Err = &'static str;

    /// Ignores copy-and-paste artifacts: whitespace, quotes and a byte order mark.
    fn from_str(text: &str) -> Result<Token, &'static str> {
        let text: String =
            text.chars().filter(|c| !c.is_whitespace() && !"\"'\u{feff}".contains(*c)).collect();
        let parse = || {
            let (address, rest) = text.split_once('/')?;
            let (fingerprint, secret) = rest.split_once('.')?;
            let address = address.parse().ok()?;
            (fingerprint.len() == PART_LENGTH && secret.len() == PART_LENGTH).then(|| Token {
                address,
                fingerprint: fingerprint.to_owned(),
                secret: secret.to_owned(),
            })
        };
        parse().ok_or("the token is invalid or incomplete; pass the line that `tepui ca token` printed")
    }
}
