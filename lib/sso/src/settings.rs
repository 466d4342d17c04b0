//! The master's flags for single sign-on.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use model::flags::FlagType::{self, Path, Text};
use model::flags::{BadFlag, Flag, FlagValues, invalid_flag, option};
use reqwest::Url;

use crate::identity::{Admission, ClaimNames};

pub const FLAGS: &[Flag] = &[
    option("oidc_issuer", Text, "Turn on single sign-on with the OpenID Connect provider at this URL."),
    option("oidc_client_id", Text, "Id of this cluster at the provider."),
    option(
        "oidc_client_secret_file",
        Path,
        "File with this cluster's secret at the provider, if it has one.",
    ),
    option(
        "oidc_device_client_id",
        Text,
        "Id of a separate client for `tepui login`, as Entra ID, Google and Okta need it. Default: --oidc_client_id.",
    ),
    option(
        "oidc_device_client_secret_file",
        Path,
        "File with the secret of --oidc_device_client_id, if it has one.",
    ),
    option(
        "oidc_allow",
        Text,
        "People who may sign in, separated by commas: names, @domain, group:NAME, or * for all that the provider knows.",
    ),
    Flag::new("oidc_name_claim", Text, Some("email"), "Claim that becomes a person's principal."),
    Flag::new(
        "oidc_groups_claim",
        Text,
        Some("groups"),
        "Claim with a person's groups, which count as teams.",
    ),
    option(
        "oidc_scopes",
        Text,
        "Scopes to request beside openid. Default: those of email, profile and groups that the provider has.",
    ),
    option(
        "oidc_ca_file",
        Path,
        "File with the CA of the provider's certificate, if this host doesn't trust it.",
    ),
    Flag::new("oidc_token_lifetime", FlagType::Duration, Some("12hrs"), "How long a sign-in is valid."),
];

/// Where a provider describes itself, below its issuer.
pub(crate) const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// Configuration of single sign-on, parsed from flags.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Without a slash at its end.
    pub(crate) issuer: String,
    /// The client for browsers.
    pub(crate) client: OAuthClient,
    /// The client for the device flow.
    pub(crate) device_client: OAuthClient,
    pub(crate) scopes: Option<Vec<String>>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) claims: ClaimNames,
    pub(crate) admission: Admission,
    /// File with the key of the cluster's tokens.
    pub(crate) key: PathBuf,
    pub(crate) lifetime: Duration,
}

/// A registration of the cluster at the provider.
#[derive(Clone, Debug)]
pub(crate) struct OAuthClient {
    pub(crate) id: String,
    pub(crate) secret_file: Option<PathBuf>,
    /// The flags that these come from, for messages.
    pub(crate) id_flag: &'static str,
    pub(crate) secret_flag: &'static str,
}

impl Settings {
    /// Reads [`FLAGS`] and `--jwt_secret_key`; none without `--oidc_issuer`.
    pub fn from_flags(values: &FlagValues) -> Result<Option<Settings>, BadFlag> {
        let text = |name: &str| values.text(name).map(str::trim).filter(|text| !text.is_empty());
        let Some(given) = text("oidc_issuer") else {
            return match text("oidc_client_id") {
                Some(id) => Err(invalid_flag("oidc_client_id", id, "this needs --oidc_issuer")),
                None => Ok(None),
            };
        };
        let refused = |why: &str| invalid_flag("oidc_issuer", given, why);
        let issuer = given.trim_end_matches('/').trim_end_matches(DISCOVERY_PATH).trim_end_matches('/');
        protected_url(issuer).map_err(refused)?;
        let required = |name: &str, what: &str| {
            text(name).ok_or_else(|| refused(&format!("this needs --{name}, {what}")))
        };
        let client_id = required("oidc_client_id", "the id of this cluster at the provider")?;
        let key = required("jwt_secret_key", "a file with the key of the cluster's tokens")?;
        let allowed =
            required("oidc_allow", "the people who may sign in, such as @example.com or group:ops")?;
        let read_client = |id: &str, id_flag, secret_flag| OAuthClient {
            id: id.to_owned(),
            secret_file: text(secret_flag).map(PathBuf::from),
            id_flag,
            secret_flag,
        };
        let client = read_client(client_id, "oidc_client_id", "oidc_client_secret_file");
        let device_client = match (text("oidc_device_client_id"), text("oidc_device_client_secret_file")) {
            (Some(id), _) => read_client(id, "oidc_device_client_id", "oidc_device_client_secret_file"),
            (None, Some(file)) => {
                return Err(invalid_flag(
                    "oidc_device_client_secret_file",
                    file,
                    "this needs --oidc_device_client_id",
                ));
            }
            (None, None) => client.clone(),
        };
        let words = |list: &str| list.replace(',', " ").split_whitespace().map(str::to_owned).collect();
        Ok(Some(Settings {
            issuer: issuer.to_owned(),
            client,
            device_client,
            scopes: text("oidc_scopes").map(words),
            ca_file: text("oidc_ca_file").map(PathBuf::from),
            claims: ClaimNames {
                name: text("oidc_name_claim").unwrap_or("email").to_owned(),
                groups: text("oidc_groups_claim").unwrap_or("groups").to_owned(),
            },
            admission: Admission::new(allowed),
            key: key.into(),
            lifetime: values.duration_or("oidc_token_lifetime", 12 * 3600)?,
        }))
    }
}

/// Parses a URL of the provider. Its answers are trusted because of TLS, so only this host may use plain HTTP.
pub(crate) fn protected_url(text: &str) -> Result<Url, &'static str> {
    let url =
        Url::parse(text).map_err(|_| "expected a URL, such as https://login.example.com/realms/staff")?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    match url.scheme() {
        "https" => Ok(url),
        "http" if is_local => Ok(url),
        _ => Err("expected https://; without it others on the network could sign in as anyone"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLETE: [(&str, &str); 4] = [
        ("oidc_issuer", "https://login.example/staff"),
        ("oidc_client_id", "tepui"),
        ("jwt_secret_key", "/key"),
        ("oidc_allow", "*"),
    ];

    fn with(name: &str, value: &str) -> Result<Option<Settings>, BadFlag> {
        let mut values = FlagValues::defaults(FLAGS);
        COMPLETE.iter().chain(&[(name, value)]).for_each(|(name, value)| values.set(name, *value));
        Settings::from_flags(&values)
    }

    #[test]
    fn the_issuer_is_read_as_people_paste_it() {
        for end in ["", "/", " ", "/.well-known/openid-configuration"] {
            let settings = with("oidc_issuer", &format!("https://login.example/staff{end}"));
            assert_eq!(settings.unwrap().unwrap().issuer, "https://login.example/staff");
        }
        assert!(with("oidc_issuer", "http://127.0.0.1:3000").is_ok());
        for refused in ["http://login.example", "login.example", "http://localhost.example"] {
            assert!(with("oidc_issuer", refused).is_err(), "{refused}");
        }
        assert!(Settings::from_flags(&FlagValues::defaults(FLAGS)).unwrap().is_none());
    }

    #[test]
    fn missing_flags_are_named() {
        for (name, _) in COMPLETE {
            let error = with(name, "").unwrap_err().to_string();
            assert!(error.contains(&format!("this needs --{name}")), "{error}");
        }
    }
}
