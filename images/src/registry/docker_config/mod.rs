//! Docker's `config.json`: finds the credentials for a registry.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::config_json::ConfigJson;
use super::error::RegistryError;
use super::helper;
use crate::reference::{RegistryRef, canonical_registry};

/// Credentials per registry, from Docker's `config.json`.
#[derive(Clone, Default)]
pub struct DockerConfig {
    /// By host, or by host and the first part of a repository's path.
    auths: BTreeMap<String, StoredCredential>,
    /// `credHelpers`: helper programs of single registries.
    helpers: BTreeMap<String, String>,
    /// `credsStore`: the helper program for all other registries.
    store: Option<String>,
    /// The file that it was read from.
    file: Option<PathBuf>,
}

/// Why a Docker configuration could not be read.
#[derive(Debug, thiserror::Error)]
pub enum DockerConfigError {
    #[error("cannot read the Docker configuration {path}")]
    Read { path: PathBuf, source: std::io::Error },
    /// The content is not valid JSON. The message doesn't show it, because it holds secrets.
    #[error(
        "the Docker configuration is not JSON of the form {{\"auths\": {{\"host\": {{\"auth\": \"…\"}}}}}} (line {line})"
    )]
    Parse { line: usize },
    /// `auth` is not base64 of `user:password`.
    #[error("the Docker configuration's \"auth\" for {registry} is not base64 of user:password")]
    Auth {
        /// Key in `auths`.
        registry: String,
    },
}

/// An entry of `auths`.
#[derive(Clone)]
pub(super) struct StoredCredential {
    pub(super) credential: Credential,
    /// A host besides the registry that may receive this credential.
    pub(super) token_service: Option<String>,
}

/// A credential for a registry.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credential {
    /// User and password, for the registry itself or its token service.
    Password { user: String, password: String },
    /// An OAuth2 refresh token, for the token service.
    IdentityToken(String),
    /// A token that is sent to the registry unchanged.
    RegistryToken(String),
}

impl Credential {
    /// The value of an `Authorization` header, if no request to a token service is needed.
    pub(super) fn header(&self) -> Option<String> {
        match self {
            Self::Password { user, password } => {
                Some(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
            }
            Self::RegistryToken(token) => Some(format!("Bearer {token}")),
            Self::IdentityToken(_) => None,
        }
    }

    /// An entry of `auths`.
    fn to_json(&self) -> Value {
        match self {
            Self::Password { user, password } => json!({"username": user, "password": password}),
            Self::IdentityToken(token) => json!({"identitytoken": token}),
            Self::RegistryToken(token) => json!({"registrytoken": token}),
        }
    }

    /// Identifies the credential; holds the secret, so never print it.
    pub(super) fn bytes(&self) -> String {
        match self {
            Self::Password { user, password } => format!("l\0{user}\0{password}"),
            Self::IdentityToken(token) => format!("i\0{token}"),
            Self::RegistryToken(token) => format!("r\0{token}"),
        }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential(…)")
    }
}

impl fmt::Debug for DockerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DockerConfig").field("registries", &self.auths.keys()).finish_non_exhaustive()
    }
}

impl DockerConfig {
    /// Parses the JSON text of a `config.json`.
    pub fn parse(text: &str) -> Result<Self, DockerConfigError> {
        let ConfigJson { mut auths, helpers, store } = ConfigJson::parse(text)?;
        // Keys with a higher precedence come later and replace the others.
        auths.sort_by_key(|(key, _)| precedence(key));
        let auths = auths.into_iter().filter(|(key, _)| precedence(key) > 0);
        Ok(Self {
            auths: auths.map(|(key, credential)| (normalized_key(&key), credential)).collect(),
            helpers: helpers.into_iter().map(|(key, helper)| (host_of(&key), helper)).collect(),
            store,
            file: None,
        })
    }

    /// Reads a `config.json`. The file is read again whenever a registry requires credentials.
    pub fn load(path: &Path) -> Result<Self, DockerConfigError> {
        Ok(Self { file: Some(path.into()), ..Self::parse(&read(path)?)? })
    }

    /// As [`DockerConfig::load`], for a file that may not exist yet.
    pub fn load_if_there(path: &Path) -> Result<Self, DockerConfigError> {
        let loaded = Self::load_unless_blank(path)?;
        Ok(loaded.unwrap_or_else(|| Self { file: Some(path.into()), ..Self::default() }))
    }

    /// `None` when the file is missing or blank.
    fn load_unless_blank(path: &Path) -> Result<Option<Self>, DockerConfigError> {
        match read(path) {
            Err(DockerConfigError::Read { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                Ok(None)
            }
            Ok(text) if text.trim().is_empty() => Ok(None),
            text => Ok(Some(Self { file: Some(path.into()), ..Self::parse(&text?)? })),
        }
    }

    /// Reads the file again; keeps the previous content if that fails. A missing or blank file is taken for one that is
    /// being written; a file without credentials has `{}`.
    pub(super) async fn reload(self) -> Self {
        let Some(path) = self.file.clone() else { return self };
        match crate::pull::blocking(move || Self::load_unless_blank(&path)).await {
            Ok(reloaded) => reloaded.unwrap_or(self),
            Err(error) => {
                tracing::warn!(%error, "keeping the previously loaded credentials");
                self
            }
        }
    }

    /// Adds the `auths` of another configuration for the keys that this one lacks.
    #[must_use]
    pub fn or(mut self, mut fallback: Self) -> Self {
        // `append` overwrites equal keys, so the entries of `self` win.
        fallback.auths.append(&mut self.auths);
        Self { auths: fallback.auths, ..self }
    }

    /// Drops the helper programs: a configuration that comes with a task must not start programs on this host.
    pub(crate) fn without_helpers(mut self) -> Self {
        (self.helpers, self.store) = (BTreeMap::new(), None);
        self
    }

    /// The credential in the file for this repository: that of the longest matching path, or else that of its registry
    /// (containers-auth.json(5), which `skopeo login` follows).
    pub(super) fn stored(&self, image: &RegistryRef) -> Option<&Credential> {
        self.entry(image).map(|entry| &entry.credential)
    }

    /// Whether the file has this credential for the repository, together with this token service.
    pub(super) fn allows_token_service(
        &self,
        image: &RegistryRef,
        credential: &Credential,
        host: &str,
    ) -> bool {
        self.entry(image).is_some_and(|entry| {
            entry.credential == *credential && entry.token_service.as_deref() == Some(host)
        })
    }

    fn entry(&self, image: &RegistryRef) -> Option<&StoredCredential> {
        self.stored_for_path(image).or_else(|| self.auths.get(&image.registry))
    }

    /// The entry for the longest prefix of `registry/repository` that is more than the host: `host/a/b`, then `host/a`.
    fn stored_for_path(&self, image: &RegistryRef) -> Option<&StoredCredential> {
        let (full_name, host_length) =
            (format!("{}/{}", image.registry, image.repository), image.registry.len());
        let prefix_ends =
            std::iter::once(full_name.len()).chain(full_name.rmatch_indices('/').map(|(at, _)| at));
        prefix_ends.take_while(|end| *end > host_length).find_map(|end| self.auths.get(&full_name[..end]))
    }

    /// The helper program for this repository. Docker: a registry's own helper takes precedence over `credsStore`. The
    /// latter knows only hosts, so credentials for the repository's path take precedence over it.
    pub(super) fn helper_program(&self, image: &RegistryRef) -> Option<&String> {
        if let Some(helper) = self.helpers.get(&image.registry) {
            return Some(helper);
        }
        if self.stored_for_path(image).is_some() {
            return None;
        }
        self.store.as_ref()
    }

    /// The credential for the repository, from the helper program or else from the file.
    pub(super) async fn credential(&self, image: &RegistryRef) -> Result<Option<Credential>, RegistryError> {
        let registry = image.registry.as_str();
        let stored = self.stored(image);
        let Some(helper_program) = self.helper_program(image) else { return Ok(stored.cloned()) };
        match helper::get_credential(helper_program, registry).await {
            Ok(Some(credential)) => Ok(Some(credential)),
            Ok(None) => Ok(stored.cloned()),
            // The credential in the file still works if `credsStore` is broken.
            Err(error) if stored.is_some() && !self.helpers.contains_key(registry) => {
                tracing::warn!(%error, "using the credentials in \"auths\" instead");
                Ok(stored.cloned())
            }
            Err(error) => Err(error),
        }
    }

    /// A `config.json` with only the credentials for one registry, including those from helper programs; `None` if
    /// there are none. It names no token service.
    pub async fn export(&self, registry: &str) -> Result<Option<String>, RegistryError> {
        let root = RegistryRef {
            registry: canonical_registry(registry),
            repository: String::new(),
            tag: None,
            digest: None,
        };
        let registry_auths = self.auths.iter().filter(|(key, _)| host_of(key) == root.registry);
        let mut auths: BTreeMap<&String, Value> =
            registry_auths.map(|(key, entry)| (key, entry.credential.to_json())).collect();
        let host_credential = self.credential(&root).await?;
        auths.extend(host_credential.map(|credential| (&root.registry, credential.to_json())));
        Ok((!auths.is_empty()).then(|| json!({"auths": auths}).to_string()))
    }

    /// The credentials in the file as bytes, to compare two configurations. Holds the secrets themselves.
    pub(crate) fn identity(&self) -> Vec<u8> {
        let lines = self.auths.iter().map(|(host, entry)| {
            let service =
                entry.token_service.as_ref().map(|service| format!("\0{service}")).unwrap_or_default();
            format!("{host}\0{}{service}\0\0", entry.credential.bytes())
        });
        lines.collect::<String>().into_bytes()
    }

    /// Advice for a user whose anonymous request was refused.
    pub(super) fn hint(&self, image: &RegistryRef) -> String {
        let registry = &image.registry;
        if let Some(helper_program) = self.helper_program(image) {
            return format!(
                "docker-credential-{} has no credentials for {registry}, nor does the Docker configuration in \
                 \"auths\"",
                helper_program.escape_default()
            );
        }
        format!(
            "no credentials for {registry} are configured (tasks get them from `tepui image login \
             {registry}`; an installed agent reads Docker's logins only with --docker_config, which shares them with all \
             teams; local commands have that flag too)"
        )
    }
}

fn read(path: &Path) -> Result<String, DockerConfigError> {
    plain_text::read(path).map_err(|source| DockerConfigError::Read { path: path.into(), source })
}

/// Precedence of a key among those for the same registry: a plain name is above a URL, and the URL of the registry's
/// API above others of the host. `docker login` also saves tokens for Docker's own use, which are ignored (0).
fn precedence(key: &str) -> u8 {
    let Some((_, rest)) = key.split_once("://") else { return 3 };
    match rest.split_once('/').map_or("", |(_, path)| path.trim_matches('/')) {
        "" | "v1" | "v2" => 2,
        path if path.ends_with("access-token") || path.ends_with("refresh-token") => 0,
        _ => 1,
    }
}

/// Normalizes a key. Keys are hosts, hosts with the first part of a path (`host/team`), or URLs such as Docker Hub's
/// `https://index.docker.io/v1/`, whose path is ignored.
fn normalized_key(key: &str) -> String {
    let (host, path) = key.trim_end_matches('/').split_once('/').unwrap_or((key, ""));
    if key.contains("://") || path.is_empty() || matches!(path, "v1" | "v2") {
        return host_of(key);
    }
    format!("{}/{path}", canonical_registry(host))
}

/// The canonical registry in a key, without scheme and path.
fn host_of(key: &str) -> String {
    let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
    canonical_registry(rest.split('/').next().unwrap_or_default())
}

#[cfg(test)]
mod tests;
