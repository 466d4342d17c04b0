//! Parses the JSON of Docker's `config.json`. Templates may leave `null` for missing values, and files may be empty.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::docker_config::{Credential, DockerConfigError, StoredCredential};

/// The content of the file, with its keys as written.
pub(super) struct ConfigJson {
    pub(super) auths: Vec<(String, StoredCredential)>,
    pub(super) helpers: Vec<(String, String)>,
    pub(super) store: Option<String>,
}

type Auths = BTreeMap<String, Option<AuthEntry>>;

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct File {
    auths: Option<Auths>,
    cred_helpers: Option<BTreeMap<String, Option<String>>>,
    creds_store: Option<String>,
}

#[derive(Deserialize)]
struct AuthEntry {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
    identitytoken: Option<String>,
    registrytoken: Option<String>,
    /// Written by `tepui image login`; Docker has no such key.
    tokenservice: Option<String>,
}

impl ConfigJson {
    pub(super) fn parse(text: &str) -> Result<Self, DockerConfigError> {
        let text = text.trim();
        let text = if text.is_empty() { "null" } else { text };
        let file: Option<File> =
            serde_json::from_str(text).map_err(|e| DockerConfigError::Parse { line: e.line() })?;
        let file = file.unwrap_or_default();
        // Mesos: docker_spec_tests.cpp, ParseDockercfg: the older `.dockercfg` has the credentials at the top level.
        let entries = file.auths.unwrap_or_else(|| serde_json::from_str(text).unwrap_or_default());
        let mut auths = Vec::new();
        for (key, entry) in entries {
            let Some(mut entry) = entry else { continue };
            let token_service = filled(entry.tokenservice.take());
            if let Some(credential) = entry.read(&key)? {
                auths.push((key, StoredCredential { credential, token_service }));
            }
        }
        let helpers = file.cred_helpers.unwrap_or_default().into_iter();
        let helpers = helpers.filter_map(|(key, helper)| Some((key, filled(helper)?)));
        Ok(Self { auths, helpers: helpers.collect(), store: filled(file.creds_store) })
    }
}

impl AuthEntry {
    /// The entry's credential, if it has one; tokens take precedence over passwords. `key` is only for the error message.
    fn read(self, key: &str) -> Result<Option<Credential>, DockerConfigError> {
        if let Some(token) = filled(self.identitytoken) {
            return Ok(Some(Credential::IdentityToken(token)));
        }
        if let Some(token) = filled(self.registrytoken) {
            return Ok(Some(Credential::RegistryToken(token)));
        }
        if let Some(auth) = filled(self.auth) {
            let refuse = || DockerConfigError::Auth { registry: key.into() };
            let raw = STANDARD.decode(auth.trim()).map_err(|_| refuse())?;
            let text = String::from_utf8(raw).map_err(|_| refuse())?;
            let (user, password) = text.trim_end_matches('\0').split_once(':').ok_or_else(refuse)?;
            return Ok(Some(Credential::Password { user: user.into(), password: password.into() }));
        }
        let password = self.password.unwrap_or_default();
        Ok(filled(self.username).map(|user| Credential::Password { user, password }))
    }
}

/// Treats an empty string as missing.
fn filled(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}
