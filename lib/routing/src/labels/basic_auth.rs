//! The users of a route with basic authentication, and the formats of their password hashes.
//!
//! Hashes are secrets, so no message quotes any part of an entry.

use std::collections::BTreeMap;
use std::fmt;

use super::{header_edit, is_true};

/// Maximum rounds of SHA-crypt. More would take too long for each new client.
const MAX_ROUNDS: u32 = 100_000;
/// Maximum cost of bcrypt, at which a check takes about a quarter of a second.
const MAX_BCRYPT_COST: u32 = 12;
/// bcrypt is not defined for a lower cost.
const MIN_BCRYPT_COST: u32 = 4;
/// Headers that describe the client, which a user's name must not replace.
const FORWARDING_HEADERS: [&str; 4] =
    ["x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto"];

/// The basic-auth credentials of a route.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BasicAuth {
    pub realm: String,
    /// The password hash of each user. Never empty.
    pub users: BTreeMap<String, String>,
    /// The request header, in lower case, that tells the app the user's name.
    pub user_header: Option<String>,
    /// Whether `Authorization` is removed from accepted requests.
    pub removes_header: bool,
    /// Whether the challenge asks for credentials in UTF-8. Traefik's doesn't.
    pub asks_for_utf8: bool,
}

impl fmt::Debug for BasicAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BasicAuth({} users in {})", self.users.len(), self.realm)
    }
}

/// The algorithm of a password hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashKind {
    /// Apache's variant of MD5-crypt, the default of `htpasswd`.
    Apr1,
    Md5Crypt,
    Bcrypt,
    /// SHA-1 without a salt, in Base64.
    Sha1,
    Sha256Crypt,
    Sha512Crypt,
}

impl HashKind {
    /// Splits a hash into its algorithm and the text after the prefix that names it.
    pub fn split(hash: &str) -> Option<(HashKind, &str)> {
        let prefixes = [
            ("$apr1$", HashKind::Apr1),
            ("$1$", HashKind::Md5Crypt),
            ("$2a$", HashKind::Bcrypt),
            ("$2b$", HashKind::Bcrypt),
            ("$2x$", HashKind::Bcrypt),
            ("$2y$", HashKind::Bcrypt),
            ("{SHA}", HashKind::Sha1),
            ("$5$", HashKind::Sha256Crypt),
            ("$6$", HashKind::Sha512Crypt),
        ];
        prefixes.into_iter().find_map(|(prefix, kind)| Some((kind, hash.strip_prefix(prefix)?)))
    }
}

impl BasicAuth {
    /// Reads the fields of Traefik's `basicauth` middleware, whose keys are in lower case.
    pub(super) fn read_traefik(fields: &[(&str, &str)]) -> Result<BasicAuth, String> {
        let mut login = BasicAuth { realm: "traefik".to_owned(), ..BasicAuth::default() };
        if fields.iter().any(|(key, value)| *key == "usersfile" && !value.is_empty()) {
            return Err(
                "basicauth.usersfile is not supported, since the gateway can't read that file; list the \
                        users in basicauth.users"
                    .to_owned(),
            );
        }

        for &(key, value) in fields {
            match key {
                _ if value.is_empty() => {}
                "users" => login.users = read_users(value)?,
                "realm" if value.contains(char::is_control) => {
                    return Err("basicauth.realm has a control character".to_owned());
                }
                "realm" => value.clone_into(&mut login.realm),
                "headerfield" => login.user_header = Some(user_header(value)?),
                "removeheader" => login.removes_header = is_true(value),
                _ => return Err(format!("basicauth.{} is not supported", key.escape_default())),
            }
        }

        if login.users.is_empty() {
            return Err("basicauth needs users, such as the output of `htpasswd -nB NAME`".to_owned());
        }
        Ok(login)
    }
}

fn user_header(name: &str) -> Result<String, String> {
    let name = name.to_ascii_lowercase();
    // `X-Forwarded-User` is a usual choice.
    let is_reserved = FORWARDING_HEADERS.contains(&name.as_str())
        || (header_edit::is_managed(&name) && !name.starts_with("x-forwarded-"));
    if is_reserved || !header_edit::is_name(&name) {
        return Err(format!("basicauth.headerfield can't be '{}'", name.escape_default()));
    }
    Ok(name)
}

/// Reads `name:hash` entries, separated by commas or lines. Traefik: a user's last entry wins.
fn read_users(list: &str) -> Result<BTreeMap<String, String>, String> {
    let entries = list.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
    let mut users = BTreeMap::new();
    for (index, entry) in entries.enumerate() {
        let problem = |why: &str| format!("entry {} of basicauth.users: {why}", index + 1);
        let Some((name, hash)) = entry.split_once(':') else {
            return Err(problem("expected name:hash"));
        };
        if name.is_empty() || name.contains(char::is_control) {
            return Err(problem("the name is empty or has a control character"));
        }
        check_hash(hash.trim()).map_err(|why| problem(&why))?;
        users.insert(name.trim().to_owned(), hash.trim().to_owned());
    }
    Ok(users)
}

/// Refuses a hash that no password can match, or that is too expensive to check.
fn check_hash(hash: &str) -> Result<(), String> {
    if hash.contains("$$") {
        return Err("the hash has $$; double each $ only in a Compose file, and only once".to_owned());
    }

    let damaged = || {
        "the hash is incomplete or of an unknown kind; make it with `htpasswd -nB NAME`, and write each $ as $$ \
         in a Compose file"
            .to_owned()
    };
    let (kind, rest) = HashKind::split(hash).ok_or_else(damaged)?;
    let fields: Vec<&str> = rest.split('$').collect();

    let is_encoded = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '/');
    let is_salted = |salt: &str, max_salt: usize, digest: &str, length: usize| {
        salt.len() <= max_salt && is_encoded(salt) && digest.len() == length && is_encoded(digest)
    };

    let is_whole = match (kind, fields.as_slice()) {
        (HashKind::Apr1 | HashKind::Md5Crypt, [salt, digest]) => is_salted(salt, 8, digest, 22),
        (HashKind::Bcrypt, [cost, digest]) if cost.len() == 2 => {
            let cost: u32 = cost.parse().map_err(|_| damaged())?;
            if cost > MAX_BCRYPT_COST {
                return Err(format!(
                    "the cost of the hash is above the limit of {MAX_BCRYPT_COST}; make it with `htpasswd -nB -C 10 NAME`"
                ));
            }
            cost >= MIN_BCRYPT_COST && digest.len() == 53 && is_encoded(digest)
        }
        (HashKind::Sha1, [digest]) => {
            digest.len() == 28
                && digest.strip_suffix('=').is_some_and(|text| is_encoded(&text.replace('+', "")))
        }
        (HashKind::Sha256Crypt | HashKind::Sha512Crypt, [settings @ .., salt, digest]) => {
            check_rounds(hash)?;
            let length = if kind == HashKind::Sha256Crypt { 43 } else { 86 };
            settings.len() <= 1
                && settings.iter().all(|setting| setting.starts_with("rounds="))
                && is_salted(salt, 16, digest, length)
        }
        _ => false,
    };
    if is_whole { Ok(()) } else { Err(damaged()) }
}

/// Refuses a SHA-crypt hash that is too expensive to check.
pub(super) fn check_rounds(hash: &str) -> Result<(), String> {
    let rounds = hash.split('$').find_map(|field| field.strip_prefix("rounds="));
    if rounds.is_some_and(|rounds| !rounds.parse::<u32>().is_ok_and(|rounds| rounds <= MAX_ROUNDS)) {
        return Err(format!("the hash has more than {MAX_ROUNDS} rounds"));
    }
    Ok(())
}
