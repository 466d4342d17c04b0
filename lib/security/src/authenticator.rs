//! Authenticates HTTP requests by the credentials or token in the header `Authorization`, and builds the response 401.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;

use crate::access::{AccessRecord, TokenScope, includes_role};
use crate::credentials::{CredentialStore, SecretError, read_list};
use crate::hot_reload::{HotReload, await_optional};
use crate::jwt::{BadToken, Key};

/// An authenticated client.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Principal {
    /// Name of the principal. Mesos: a token may have claims without one.
    pub value: Option<String>,
    /// Groups and limits of its token, if it has any.
    pub scope: Option<Arc<TokenScope>>,
}

impl Principal {
    /// Whether the limits of its token allow everything that those of `earlier` did.
    pub fn is_as_wide_as(&self, earlier: &Principal) -> bool {
        // `None` means that a token has no limits.
        match [self, earlier].map(|principal| principal.scope.as_ref()?.limits.as_deref()) {
            [None, _] => true,
            [Some(_), None] => false,
            [Some(current), Some(earlier)] => {
                earlier.iter().all(|(role, path)| includes_role(current, *role, path))
            }
        }
    }
}

/// Returns a server's current copy of the access record, if it has one.
struct RecordSource(Box<dyn Fn() -> Option<Arc<AccessRecord>> + Send + Sync>);

impl std::fmt::Debug for RecordSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RecordSource")
    }
}

/// Error: authentication failed; 401.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unauthorized {
    /// Value of the header `WWW-Authenticate`. Mesos: several challenges are joined with a comma.
    pub challenges: String,
    /// Message for users.
    pub message: &'static str,
}

/// Checks credentials and tokens. Clones share their files.
#[derive(Clone, Debug, Default)]
pub struct Authenticator {
    logins: Option<Arc<HotReload<Arc<CredentialStore>>>>,
    key: Option<Arc<HotReload<Key>>>,
    record: Arc<OnceLock<RecordSource>>,
}

impl Authenticator {
    /// An authenticator that accepts these credentials, and tokens that are signed with this key.
    pub fn new(logins: Option<CredentialStore>, key: Option<Key>) -> Authenticator {
        let logins = logins.map(|logins| HotReload::fixed(Arc::new(logins)).into());
        Authenticator { logins, key: key.map(|key| HotReload::fixed(key).into()), record: Arc::default() }
    }

    /// An authenticator that accepts the credentials in one file, and tokens that are signed with the key in another
    /// one.
    pub fn load(
        logins: Option<(&'static str, PathBuf)>,
        key: Option<(&'static str, PathBuf)>,
    ) -> Result<Authenticator, SecretError> {
        let logins = logins.map(|(flag, path)| {
            HotReload::of_file("credentials", path, move |path| {
                CredentialStore::new(read_list(flag, path)?).map(Arc::new)
            })
        });
        let key = key.map(|(flag, path)| {
            let files = vec![Key::accepted_file(&path), path.clone()];
            HotReload::load("token keys", move || files.clone(), move || Key::read(flag, &path)).map(Arc::new)
        });
        Ok(Authenticator {
            logins: logins.transpose()?.map(Arc::new),
            key: key.transpose()?,
            record: Arc::default(),
        })
    }

    /// Makes this authenticator and its clones apply the revocations in a record. Only the first call has an effect.
    pub fn follow_record(&self, record: impl Fn() -> Option<Arc<AccessRecord>> + Send + Sync + 'static) {
        self.record.get_or_init(|| RecordSource(Box::new(record)));
    }

    /// The same authenticator with the revocations in this record.
    pub fn with_record(&self, record: Arc<AccessRecord>) -> Authenticator {
        let copy = Authenticator { record: Arc::default(), ..self.clone() };
        copy.follow_record(move || Some(record.clone()));
        copy
    }

    /// The same authenticator, with these credentials in place of its own.
    pub(crate) fn with_logins(self, logins: CredentialStore) -> Authenticator {
        Authenticator { key: self.key, ..Authenticator::new(Some(logins), None) }
    }

    /// Reloads changed files; never returns.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        let (logins, key) =
            (self.logins.clone().map(HotReload::watch_files), self.key.clone().map(HotReload::watch_files));
        async {
            tokio::join!(await_optional(logins), await_optional(key));
        }
    }

    /// Whether no credentials and no key for tokens are configured.
    pub fn has_no_credentials(&self) -> bool {
        self.logins.is_none() && self.key.is_none()
    }

    /// Whether credentials are configured.
    pub fn has_logins(&self) -> bool {
        self.logins.is_some()
    }

    /// The principals of all credentials.
    pub fn principals(&self) -> Vec<String> {
        self.logins.as_ref().map(|logins| logins.now().principals()).unwrap_or_default()
    }

    /// How often the credentials were reloaded. While this stays the same, valid credentials stay valid.
    pub fn reloads(&self) -> u64 {
        self.logins.as_ref().map_or(0, |logins| logins.reloads())
    }

    /// When the token of a request expires, in seconds since the epoch; none if it has no token of this cluster.
    pub fn token_expiry(&self, headers: &HeaderMap) -> Option<f64> {
        self.token_claims(headers)?.get("exp")?.as_f64()
    }

    /// The id in the token of a request.
    pub fn token_id(&self, headers: &HeaderMap) -> Option<String> {
        self.token_claims(headers)?.get("jti")?.as_str().map(str::to_owned)
    }

    /// The claims in the token of a request, if this cluster has signed it.
    pub fn token_claims(&self, headers: &HeaderMap) -> Option<serde_json::Map<String, serde_json::Value>> {
        let (_, token) = scheme(headers.get(AUTHORIZATION)?.to_str().ok()?)?;
        self.token_key()?.claims(token).ok()
    }

    /// The name in a valid token of this cluster.
    pub fn token_name(&self, token: &str) -> Option<String> {
        self.check_token(&self.token_key()?, token).ok()?.value
    }

    /// The current key of tokens, if there is one.
    pub fn token_key(&self) -> Option<Key> {
        self.key.as_ref().map(|key| key.now())
    }

    /// The key that is in its file right now.
    pub(crate) fn latest_token_key(&self) -> Option<Key> {
        self.key.as_ref().map(|key| key.latest())
    }

    /// Authenticates a request.
    ///
    /// # Errors
    /// The request has no valid credentials or token.
    pub fn authenticate(&self, realm: &str, headers: &HeaderMap) -> Result<Principal, Unauthorized> {
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let (message, bad_token) = match (values.next(), values.next()) {
            (None, _) => ("Authentication is required", None),
            (Some(header), None) => match self.check(header.to_str().unwrap_or_default()) {
                Ok(principal) => return Ok(principal),
                Err(bad @ Some(BadToken::REVOKED)) => ("This login or token was revoked", bad),
                Err(bad @ Some(BadToken::SUSPENDED)) => (
                    "This token is suspended, because its maker has lost access; an admin can run `tepui token adopt`",
                    bad,
                ),
                Err(bad_token) => ("The credentials are not valid", bad_token),
            },
            (Some(_), Some(_)) => ("The credentials are not valid", None),
        };
        Err(Unauthorized { challenges: self.challenges(realm, bad_token), message })
    }

    /// The value of `WWW-Authenticate`. RFC 6750: only requests with a token get a description of the token's error.
    fn challenges(&self, realm: &str, bad_token: Option<BadToken>) -> String {
        let basic = self.logins.as_ref().map(|_| format!("Basic realm=\"{realm}\""));
        let bearer = self.key.as_ref().map(|_| match bad_token {
            None => format!("Bearer realm=\"{realm}\""),
            Some(why) => {
                format!("Bearer realm=\"{realm}\", error=\"invalid_token\", error_description=\"{why}\"")
            }
        });
        let challenges: Vec<String> = basic.into_iter().chain(bearer).collect();
        challenges.join(",")
    }

    /// The principal of a header with valid credentials; none for tokens.
    pub fn login(&self, header: &str) -> Option<String> {
        match scheme(header) {
            Some(("basic", login)) => self.check_login(login),
            _ => None,
        }
    }

    /// Whether the value of a header has valid credentials or a valid token.
    pub fn accepts(&self, header: &str) -> bool {
        self.check(header).is_ok()
    }

    /// The principal of a header with valid credentials or a valid token.
    pub fn principal(&self, header: &str) -> Option<Principal> {
        self.check(header).ok()
    }

    /// Verifies a token, and then applies the revocations and limits of the access record, if there is one.
    fn check_token(&self, key: &Key, token: &str) -> Result<Principal, BadToken> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let claims = key.current_claims(token, now.as_secs_f64())?;
        let principal = Key::principal_of(&claims)?;
        match self.record.get().and_then(|source| (source.0)()) {
            Some(record) => record.admit_token(principal, &claims, now.as_secs()),
            None => Ok(principal),
        }
    }

    /// Checks the value of a header. The error has the problem of a token, and is none for all other headers.
    fn check(&self, header: &str) -> Result<Principal, Option<BadToken>> {
        match (scheme(header), &self.key) {
            (Some(("basic", login)), _) => {
                self.check_login(login).map(|name| Principal { value: Some(name), scope: None }).ok_or(None)
            }
            (Some((_, token)), Some(key)) => self.check_token(&key.now(), token).map_err(Some),
            _ => Err(None),
        }
    }

    /// The principal of valid Basic credentials, given in base64.
    fn check_login(&self, encoded: &str) -> Option<String> {
        let (principal, secret) = split_login(encoded)?;
        self.logins.as_ref()?.now().verify_secret(&principal, &secret).then_some(principal)
    }
}

/// Splits a header into its scheme in lower case and the credentials. `None` unless the scheme is `basic` or `bearer`.
fn scheme(header: &str) -> Option<(&'static str, &str)> {
    let (scheme, credentials) = header.trim().split_once(' ')?;
    let name = ["basic", "bearer"].into_iter().find(|name| scheme.eq_ignore_ascii_case(name))?;
    Some((name, credentials.trim_start()))
}

/// Splits Basic credentials into principal and secret. RFC 7617: at the first colon.
pub fn split_login(encoded: &str) -> Option<(String, String)> {
    let plain = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    let (principal, secret) = plain.split_once(':')?;
    Some((principal.to_owned(), secret.to_owned()))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::credentials::parse_list;

    fn with(header: &str) -> HeaderMap {
        HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_str(header).unwrap())])
    }

    fn both() -> Authenticator {
        let logins = CredentialStore::new(parse_list("me s:e:c").unwrap()).unwrap();
        Authenticator::new(Some(logins), Key::new(&[7; 32]))
    }

    #[test]
    fn auth_scheme_is_case_insensitive() {
        let basic = parse_list("me s:e:c").unwrap()[0].basic();
        let code = basic.strip_prefix("Basic ").unwrap().to_owned();
        for header in [basic.clone(), format!("basic  {code}"), format!("BASIC {code}")] {
            let principal = both().authenticate("r", &with(&header)).unwrap();
            assert_eq!(principal.value.as_deref(), Some("me"), "{header}");
        }
        assert_eq!(both().login(&basic).as_deref(), Some("me"));
        assert_eq!(both().login("Bearer x"), None);
    }

    #[test]
    fn errors_name_the_realm_and_the_accepted_schemes() {
        let refused = |authenticator: &Authenticator, headers: &HeaderMap| {
            authenticator.authenticate("mesos-master-readonly", headers).unwrap_err().challenges
        };
        let (both, basic) =
            (both(), Authenticator { logins: both().logins, key: None, ..Authenticator::default() });
        let nothing = HeaderMap::new();
        assert_eq!(refused(&basic, &nothing), r#"Basic realm="mesos-master-readonly""#);
        let plain = r#"Basic realm="mesos-master-readonly",Bearer realm="mesos-master-readonly""#;
        assert_eq!(refused(&both, &nothing), plain);
        for bad in ["Basic bWU6eA==", "Basic !", "Basic", "Digest x", "", "Basic bWU="] {
            assert_eq!(refused(&both, &with(bad)), plain, "{bad}");
        }
        let challenges = refused(&both, &with("Bearer a.b.c"));
        let error = r#", error="invalid_token", error_description="Invalid JWT: a part is not "#;
        assert!(challenges.starts_with(&format!("{plain}{error}")), "{challenges}");
        assert_eq!(refused(&basic, &with("Bearer a.b.c")), r#"Basic realm="mesos-master-readonly""#);
        let mut twice = with("Basic bWU6czplOmM=");
        twice.append(AUTHORIZATION, HeaderValue::from_static("Basic bWU6czplOmM="));
        assert_eq!(refused(&both, &twice), plain);
    }
}
