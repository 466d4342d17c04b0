//! The master's flags for single sign-on.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use model::flags::{BadFlag, Setting};
use reqwest::Url;

use crate::identity::{Admission, ClaimNames};

model::flags! {
    /// Flags of single sign-on (SSO).
    pub struct Flags {
        /// Enable single sign-on (SSO) with the OpenID Connect provider at this URL.
        oidc_issuer: Option<String>,
        /// This cluster's client id at the provider.
        oidc_client_id: Option<String>,
        /// File with this cluster's client secret, if it has one.
        oidc_client_secret_file: Option<PathBuf>,
        /// Id of a separate client for `tepui login`, which Entra ID, Google and Okta require. Default:
        /// --oidc_client_id.
        oidc_device_client_id: Option<String>,
        /// File with the secret of --oidc_device_client_id, if it has one.
        oidc_device_client_secret_file: Option<PathBuf>,
        /// Users who may sign in, separated by commas: names, @domain, group:NAME, or * for every user of the
        /// provider.
        oidc_allow: Option<String>,
        /// Claim that becomes a user's principal.
        oidc_name_claim: String = "email",
        /// Claim with a user's groups, which count as teams. Dots select a nested one: realm_access.roles.
        oidc_groups_claim: String = "groups",
        /// Scopes to request in addition to openid. Default: whichever of email, profile and groups the
        /// provider supports.
        oidc_scopes: Option<String>,
        /// File with the CA of the provider's certificate, if this host doesn't trust it.
        oidc_ca_file: Option<PathBuf>,
        /// How long a sign-in is valid.
        oidc_token_lifetime: Duration = "12hrs",
    }
}

/// Path of the discovery document, relative to the issuer.
pub(crate) const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// Configuration of single sign-on, parsed from flags.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Without a trailing slash.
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

impl OAuthClient {
    fn from_flags(
        id: &Setting<Option<String>>,
        secret_file: &Setting<Option<PathBuf>>,
    ) -> Option<OAuthClient> {
        Some(OAuthClient {
            id: id.trimmed()?.to_owned(),
            secret_file: secret_file.trimmed().map(PathBuf::from),
            id_flag: id.name(),
            secret_flag: secret_file.name(),
        })
    }
}

impl Settings {
    /// Reads the flags; none without `--oidc_issuer`. `key` is the master's `--jwt_secret_key`.
    pub fn from_flags(flags: &Flags, key: Option<&str>) -> Result<Option<Settings>, BadFlag> {
        let Some(issuer_flag) = flags.oidc_issuer.trimmed() else {
            return match flags.oidc_client_id.trimmed() {
                Some(_) => Err(flags.oidc_client_id.invalid("this needs --oidc_issuer")),
                None => Ok(None),
            };
        };

        let issuer = issuer_flag.trim_end_matches('/').trim_end_matches(DISCOVERY_PATH).trim_end_matches('/');
        protected_url(issuer).map_err(|why| flags.oidc_issuer.invalid(why))?;

        let needs = |what: &str| flags.oidc_issuer.invalid(format!("this needs {what}"));
        let client = OAuthClient::from_flags(&flags.oidc_client_id, &flags.oidc_client_secret_file)
            .ok_or_else(|| needs("--oidc_client_id, the id of this cluster at the provider"))?;
        let key =
            key.ok_or_else(|| needs("--jwt_secret_key, a file with the key of the cluster's tokens"))?;
        let allowed = flags.oidc_allow.trimmed();
        let allowed = allowed.ok_or_else(|| {
            needs("--oidc_allow, the people who may sign in, such as @example.com or group:ops")
        })?;

        let device_secret = &flags.oidc_device_client_secret_file;
        let device_client = match OAuthClient::from_flags(&flags.oidc_device_client_id, device_secret) {
            Some(client) => client,
            None if device_secret.trimmed().is_none() => client.clone(),
            None => return Err(device_secret.invalid("this needs --oidc_device_client_id")),
        };

        let words = |list: &str| list.replace(',', " ").split_whitespace().map(str::to_owned).collect();
        Ok(Some(Settings {
            issuer: issuer.to_owned(),
            client,
            device_client,
            scopes: flags.oidc_scopes.trimmed().map(words),
            ca_file: flags.oidc_ca_file.trimmed().map(PathBuf::from),
            claims: ClaimNames {
                name: flags.oidc_name_claim.non_empty().trim().to_owned(),
                groups: flags.oidc_groups_claim.non_empty().trim().to_owned(),
            },
            admission: Admission::new(allowed),
            key: key.into(),
            lifetime: flags.oidc_token_lifetime.get()?,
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
    use model::flags::FlagValues;

    use super::*;

    const COMPLETE: [(&str, &str); 4] = [
        ("oidc_issuer", "https://login.example/staff"),
        ("oidc_client_id", "tepui"),
        ("jwt_secret_key", "/key"),
        ("oidc_allow", "*"),
    ];

    fn with(name: &str, value: &str) -> Result<Option<Settings>, BadFlag> {
        let mut values = FlagValues::default();
        COMPLETE.iter().chain(&[(name, value)]).for_each(|(name, value)| values.set(name, *value));
        Settings::from_flags(
            &Flags::from(&values),
            values.text("jwt_secret_key").filter(|key| !key.is_empty()),
        )
    }

    #[test]
    fn pasted_issuer_url_is_normalized() {
        for end in ["", "/", " ", "/.well-known/openid-configuration"] {
            let settings = with("oidc_issuer", &format!("https://login.example/staff{end}"));
            assert_eq!(settings.unwrap().unwrap().issuer, "https://login.example/staff");
        }
        assert!(with("oidc_issuer", "http://127.0.0.1:3000").is_ok());
        for refused in ["http://login.example", "login.example", "http://localhost.example"] {
            assert!(with("oidc_issuer", refused).is_err(), "{refused}");
        }
        assert!(Settings::from_flags(&Flags::default(), None).unwrap().is_none());
    }

    #[test]
    fn missing_flags_are_reported() {
        for (name, _) in COMPLETE {
            let error = with(name, "").unwrap_err().to_string();
            assert!(error.contains(&format!("this needs --{name}")), "{error}");
        }
    }
}
