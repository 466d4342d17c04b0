//! Checks HTTP requests before they are handled: disabled endpoints and cross-site requests (403), then authentication
//! (401), then whether the principal has a name (403).

use std::net::IpAddr;
use std::path::PathBuf;

use http::{HeaderMap, Request};
use model::flags::{BadFlag, Setting};

use crate::access::{Denied, SERVER_PRINCIPAL};
use crate::authenticator::{Authenticator, Principal, Unauthorized};
use crate::cors::{AllowedOrigins, CorsGrant};
use crate::credentials::{Credential, CredentialStore, SecretError, parse_login};
use crate::csrf::{self, LoopbackHostCheck};
use crate::firewall::Firewall;
use crate::server_call;
use crate::tls::TlsSettings;

/// Settings of a [`RequestGuard`] from flags.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct GuardSettings {
    /// Name of the flag with the credentials, and their source.
    credentials: Option<(&'static str, CredentialSource)>,
    /// File with the key of tokens.
    key: Option<PathBuf>,
    /// Realms in which requests need credentials or a token.
    realms: Vec<&'static str>,
    /// `--firewall_rules`, if any.
    rules: Option<String>,
    /// Check of host names; only if the server listens on a loopback address.
    local: Option<LoopbackHostCheck>,
    /// Origins whose pages may send requests.
    origins: AllowedOrigins,
}

/// Source of credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CredentialSource {
    /// A file, which is reloaded when it changes.
    File(PathBuf),
    /// Credentials in the flag itself.
    Given(Credential),
}

/// Error: a guard can't be created.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// The credentials or the key can't be loaded.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The firewall rules are invalid.
    #[error("--firewall_rules: {0}")]
    Rules(wire::InvalidInput),
}

/// The flags from which [`GuardSettings`] are read. Their names differ between servers.
pub struct GuardFlags<'a> {
    /// The address to listen on.
    pub ip: IpAddr,
    /// A name by which clients may reach a server that listens on a loopback address.
    pub hostname: Option<&'a str>,
    /// The file with the accepted credentials.
    pub credentials: &'a Setting<Option<PathBuf>>,
    /// The file with the key of tokens.
    pub jwt_secret_key: Option<PathBuf>,
    /// The disabled endpoints, if the server has that flag.
    pub firewall_rules: Option<&'a Setting<Option<String>>>,
    /// The flags that turn on authentication, each with its realm.
    pub realms: &'a [(&'a Setting<bool>, &'static str)],
}

impl GuardSettings {
    /// Validates the flags. Files are not read yet.
    pub fn from_flags(flags: GuardFlags<'_>) -> Result<GuardSettings, BadFlag> {
        let credentials = flags.credentials;
        let hostname = flags.hostname.map(str::to_owned);
        let mut settings = GuardSettings {
            credentials: credentials.path().map(|path| (credentials.name(), CredentialSource::File(path))),
            key: flags.jwt_secret_key,
            local: flags.ip.is_loopback().then_some(LoopbackHostCheck { hostname }),
            ..GuardSettings::default()
        };

        if let Some(flag) = flags.firewall_rules
            && let Some(rules) = flag.non_empty()
        {
            // Inline rules are validated now. A file is read later, by `RequestGuard::load`.
            if !rules.starts_with('/') {
                flag.parse(Firewall::parse)?;
            }
            settings.rules = Some(rules.to_owned());
        }

        for (switch, realm) in flags.realms {
            if !switch.get()? {
                continue;
            }
            if settings.credentials.is_none() && settings.key.is_none() {
                let why = format!(
                    "there are no credentials or tokens to check against; give --{} or --jwt_secret_key",
                    credentials.name()
                );
                return Err(switch.invalid_value("true", why));
            }
            settings.realms.push(realm);
        }
        Ok(settings)
    }

    /// Settings of a server at `ip` with one realm, which requires authentication if there are credentials or a `key` of
    /// tokens. `credentials` is either `user:password` or the absolute path of a credentials file.
    pub fn of_one_realm(
        credentials: &Setting<Option<String>>,
        key: Option<PathBuf>,
        realm: &'static str,
        ip: IpAddr,
        hostname: Option<String>,
    ) -> Result<GuardSettings, BadFlag> {
        let source = match credentials.non_empty() {
            None => None,
            Some(path) if path.starts_with('/') => Some(CredentialSource::File(path.into())),
            Some(login) => {
                // The value is a secret, so the error doesn't quote it.
                let refused = |why: String| credentials.invalid_value("…", why);
                Some(CredentialSource::Given(parse_login(login).map_err(refused)?))
            }
        };

        Ok(GuardSettings {
            realms: (source.is_some() || key.is_some()).then_some(realm).into_iter().collect(),
            credentials: source.map(|source| (credentials.name(), source)),
            key,
            rules: None,
            origins: AllowedOrigins::default(),
            local: ip.is_loopback().then_some(LoopbackHostCheck { hostname }),
        })
    }

    /// Allows cross-origin requests from the origins in a flag.
    pub fn with_origins(self, flag: &Setting<Option<String>>) -> Result<GuardSettings, BadFlag> {
        let origins = flag.text().unwrap_or_default().parse::<AllowedOrigins>();
        Ok(GuardSettings { origins: origins.map_err(|why| flag.invalid(why))?, ..self })
    }

    /// Whether requests in a realm need credentials or a token.
    pub fn protects(&self, realm: &str) -> bool {
        self.realms.contains(&realm)
    }

    /// Whether credentials are configured.
    pub fn has_logins(&self) -> bool {
        self.credentials.is_some()
    }
}

/// Checks requests before they are handled: firewall, cross-site requests, authentication.
#[derive(Debug, Default)]
pub struct RequestGuard {
    firewall: Firewall,
    authenticator: Authenticator,
    realms: Vec<&'static str>,
    local: Option<LoopbackHostCheck>,
    origins: AllowedOrigins,
}

/// Error: a request is denied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AccessError {
    /// 403.
    Forbidden(String),
    /// 401.
    Unauthorized(Unauthorized),
}

impl RequestGuard {
    /// Creates a guard, and reads its files.
    pub fn load(settings: &GuardSettings) -> Result<RequestGuard, GuardError> {
        let key = settings.key.clone().map(|path| ("jwt_secret_key", path));
        let authenticator = match settings.credentials.clone() {
            Some((_, CredentialSource::Given(login))) => {
                Authenticator::load(None, key)?.with_logins(CredentialStore::new(vec![login])?)
            }
            Some((flag, CredentialSource::File(path))) => Authenticator::load(Some((flag, path)), key)?,
            None => Authenticator::load(None, key)?,
        };
        let firewall =
            settings.rules.as_deref().map(Firewall::of_flag).transpose().map_err(GuardError::Rules)?;
        let firewall = firewall.unwrap_or_default();
        Ok(RequestGuard {
            firewall,
            authenticator,
            realms: settings.realms.clone(),
            local: settings.local.clone(),
            origins: settings.origins.clone(),
        })
    }

    /// Logs a warning if a port at this address receives credentials and tokens unencrypted.
    pub fn warn_of_listeners(&self, address: IpAddr, tls: Option<&TlsSettings>) {
        let is_private = address.is_loopback() || tls.is_some_and(TlsSettings::is_encryption_required);
        if !is_private && !self.authenticator.has_no_credentials() {
            tracing::warn!(
                "credentials and tokens are sent to {address} unencrypted; turn on TLS (--ssl_enabled, without \
                 --ssl_support_downgrade)"
            );
        }
    }

    /// Reloads credentials and keys when their files change; never returns. Firewall rules aren't reloaded.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        self.authenticator.watch_files()
    }

    /// Whether requests in a realm need credentials or a token.
    pub fn protects(&self, realm: &str) -> bool {
        self.realms.contains(&realm)
    }

    /// Whether the value of a header has valid credentials or a valid token. If no realm requires authentication, every
    /// client is accepted.
    pub fn knows(&self, header: Option<&str>) -> bool {
        self.realms.is_empty() || header.is_some_and(|header| self.authenticator.accepts(header))
    }

    /// The CORS grant for a request, if it comes from an allowed origin.
    pub fn cors_grant<B>(&self, request: &Request<B>) -> Option<CorsGrant> {
        self.origins.grant(request)
    }

    pub fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }

    /// Checks a request and returns its principal; none in a realm that needs no credentials. `is_same_endpoint` returns whether
    /// another path is the same endpoint.
    ///
    /// # Errors
    /// The request is denied.
    pub fn admit<B>(
        &self,
        request: &Request<B>,
        realm: Option<&str>,
        is_same_endpoint: impl Fn(&str) -> bool,
    ) -> Result<Option<Principal>, AccessError> {
        let realm = realm.filter(|realm| self.realms.contains(realm));
        self.check_site(request, realm.is_some(), is_same_endpoint)?;
        let Some(realm) = realm else { return Ok(None) };
        if server_call::is_valid(request, || self.authenticator.latest_token_key()) {
            return Ok(Some(Principal { value: Some(SERVER_PRINCIPAL.to_owned()), scope: None }));
        }
        let principal = self.authenticator.authenticate(realm, request.headers());
        principal.map(Some).map_err(AccessError::Unauthorized)
    }

    /// The refusal of a request that lacks a permission: 401 if authenticating might help, so that browsers and tools
    /// send credentials, else 403 with the reason.
    pub fn refusal(&self, denied: &Denied, realm: &str) -> AccessError {
        let may_authenticate = denied.needs_login && !self.authenticator.has_no_credentials();
        // Authenticating empty headers always fails, and yields the challenges for the 401 response.
        match self.authenticator.authenticate(realm, &HeaderMap::new()) {
            Err(unauthorized) if may_authenticate => AccessError::Unauthorized(unauthorized),
            _ => AccessError::Forbidden(denied.to_string()),
        }
    }

    /// The principal of a request in a realm that requires no credentials, if it has valid ones nevertheless. Grants
    /// need it.
    pub fn optional_principal(&self, headers: &HeaderMap) -> Option<Principal> {
        self.authenticator.authenticate("", headers).ok()
    }

    /// Checks all but the client's credentials, for servers that have tokens and cookies of their own: whether the
    /// endpoint is enabled, and whether the request comes from a page of another site. With `needs_login` the client
    /// must log in anyway; then the host name isn't checked, since browsers store credentials by host name.
    ///
    /// # Errors
    /// The request is denied.
    pub fn check_site<B>(
        &self,
        request: &Request<B>,
        needs_login: bool,
        is_same_endpoint: impl Fn(&str) -> bool,
    ) -> Result<(), AccessError> {
        let headers = request.headers();
        if let Some(why) = self.firewall.refuses(request.uri().path(), is_same_endpoint) {
            return Err(AccessError::Forbidden(why));
        }

        if let Some(why) = csrf::refuses(request.method(), headers)
            && self.cors_grant(request).is_none()
        {
            return Err(AccessError::Forbidden(why));
        }
        if let Some(why) = csrf::refuses_jsonp(request.uri(), headers) {
            return Err(AccessError::Forbidden(why));
        }

        if !needs_login
            && let Some(local) = &self.local
            && let Some(why) = local.refuses(headers)
        {
            return Err(AccessError::Forbidden(why));
        }
        Ok(())
    }
}

impl Principal {
    /// The principal's name, for requests that require one.
    ///
    /// # Errors
    /// Mesos: 403 with this text, if a token has only claims.
    pub fn named(self) -> Result<String, AccessError> {
        self.value.ok_or_else(|| {
            AccessError::Forbidden(
                "The request's authenticated principal contains claims, but no value string. The master currently \
                 requires that principals have a value"
                    .to_owned(),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    model::flags! {
        struct Flags {
            ip: IpAddr = "127.0.0.1",
            credentials: Option<PathBuf>,
            http_credentials: Option<String>,
            jwt_secret_key: Option<PathBuf>,
            firewall_rules: Option<String>,
            authenticate_a: bool,
            authenticate_b: bool,
        }
    }

    fn with(pairs: &[(&str, &str)]) -> Result<GuardSettings, BadFlag> {
        let mut values = FlagValues::default();
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        let flags = Flags::from(&values);
        GuardSettings::from_flags(GuardFlags {
            ip: flags.ip.get()?,
            hostname: None,
            credentials: &flags.credentials,
            jwt_secret_key: flags.jwt_secret_key.path(),
            firewall_rules: Some(&flags.firewall_rules),
            realms: &[(&flags.authenticate_a, "a"), (&flags.authenticate_b, "b")],
        })
    }

    #[test]
    fn flags_are_read() {
        let hostname = None;
        assert_eq!(
            with(&[]).unwrap(),
            GuardSettings { local: Some(LoopbackHostCheck { hostname }), ..GuardSettings::default() }
        );
        assert_eq!(with(&[("ip", "10.0.0.1")]).unwrap(), GuardSettings::default());
        let settings = with(&[("authenticate_b", "true"), ("credentials", "/c")]).unwrap();
        assert!(settings.protects("b") && !settings.protects("a") && settings.has_logins());
        for (name, value) in [("authenticate_a", "true"), ("authenticate_a", "x"), ("firewall_rules", "x")] {
            assert_eq!(with(&[(name, value)]).unwrap_err().flag, name, "{name}={value}");
        }
        assert!(with(&[("authenticate_a", "true"), ("jwt_secret_key", "/k")]).is_ok());
        let error =
            RequestGuard::load(&with(&[("credentials", "/nowhere")]).unwrap()).unwrap_err().to_string();
        assert_eq!(error, "--credentials=/nowhere: can't be read");
        assert!(RequestGuard::load(&with(&[("firewall_rules", "/nowhere")]).unwrap()).is_err());
    }

    #[test]
    fn credentials_can_be_given_inline_in_the_flag() {
        let with = |login: &str, ip: [u8; 4]| {
            let mut flags = Flags::default();
            flags.http_credentials.set(login);
            GuardSettings::of_one_realm(&flags.http_credentials, None, "r", ip.into(), None)
        };
        let settings = with("me:a:b", [127, 0, 0, 1]).unwrap();
        assert!(settings.protects("r") && !format!("{settings:?}").contains("a:b"));
        let guard = RequestGuard::load(&settings).unwrap();
        assert!(
            guard.knows(Some("Basic bWU6YTpi")) && !guard.knows(Some("Basic bWU6YQ==")) && !guard.knows(None)
        );
        assert!(RequestGuard::default().knows(None));
        let admit = |authorization: &str| {
            let request = Request::get("/").header("authorization", authorization).body(()).unwrap();
            guard.admit(&request, Some("r"), |_| false)
        };
        // base64 of me:a:b and me:a
        assert_eq!(admit("Basic bWU6YTpi").unwrap().unwrap().value.as_deref(), Some("me"));
        assert!(matches!(admit("Basic bWU6YQ=="), Err(AccessError::Unauthorized(_))));
        assert!(!with("", [10, 0, 0, 1]).unwrap().protects("r"));
        let error = with("secret", [127, 0, 0, 1]).unwrap_err().to_string();
        assert!(error.starts_with("--http_credentials=") && !error.contains("secret:"), "{error}");
        assert!(RequestGuard::load(&with("/nowhere", [127, 0, 0, 1]).unwrap()).is_err());
    }

    #[test]
    fn disabled_endpoints_are_checked_before_authentication() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "me secret").unwrap();
        let rules = r#"{"disabled_endpoints": {"paths": ["/x"]}}"#;
        let credentials = file.path().to_str().unwrap();
        let flags = [("authenticate_a", "true"), ("credentials", credentials), ("firewall_rules", rules)];
        let guard = RequestGuard::load(&with(&flags).unwrap()).unwrap();
        let admit = |path: &str, realm| guard.admit(&Request::get(path).body(()).unwrap(), realm, |_| false);
        assert_eq!(
            admit("/x", Some("a")),
            Err(AccessError::Forbidden("Endpoint '/x' is disabled".to_owned()))
        );
        assert!(matches!(admit("/y", Some("a")), Err(AccessError::Unauthorized(_))));
        assert_eq!(admit("/y", Some("b")), Ok(None));
        assert_eq!(admit("/y", None), Ok(None));
        // The host name isn't checked in a realm that requires authentication, since browsers store credentials by host
        // name.
        let elsewhere = Request::get("/y").header("host", "evil.example").body(()).unwrap();
        assert!(matches!(guard.admit(&elsewhere, Some("b"), |_| false), Err(AccessError::Forbidden(_))));
        assert!(matches!(guard.admit(&elsewhere, Some("a"), |_| false), Err(AccessError::Unauthorized(_))));
        assert!(Principal::default().named().is_err());
    }
}
