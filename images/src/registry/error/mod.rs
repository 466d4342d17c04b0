//! Errors of requests to registries, with advice for the operator.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::certificates::CERTS_DIR;
use super::guard::NoAddress;
use super::retries::SLOW_FAILURE_COST;
use super::verifier;

/// A failed request to a registry. Each message names the registry (host and port) and the object that was requested.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RegistryError {
    /// No connection, or it broke, and retries did not help.
    #[error("cannot reach registry {registry} for {what}; {}", advice(registry, proxy.as_deref(), source))]
    Unreachable { registry: String, what: String, proxy: Option<String>, source: Arc<reqwest::Error> },
    /// No response in the short time that resolving a name may take.
    #[error("registry {registry} did not respond in time")]
    Silent { registry: String },
    /// 404 for a manifest.
    #[error("registry {registry} has no image {repository}:{target}; {}", missing_advice(registry, target))]
    UnknownImage {
        registry: String,
        repository: String,
        /// Tag or digest.
        target: String,
    },
    /// 404 for a list of tags.
    #[error("registry {registry} has no repository {repository}")]
    UnknownRepository { registry: String, repository: String },
    /// A failure of a push or tag list that has no variant of its own.
    #[error("the request to registry {registry} for {what} failed: {why}")]
    Request { registry: String, what: String, why: String },
    /// 404 for a blob that a manifest names.
    #[error("registry {registry} has a manifest in {repository} but not its {what}; push the image again")]
    MissingBlob {
        registry: String,
        repository: String,
        /// Digest of the blob.
        what: String,
    },
    /// 401 or 403, even with all known credentials.
    #[error("registry {registry} refuses access to {repository} ({status}): {hint}")]
    Unauthorized {
        registry: String,
        repository: String,
        status: u16,
        /// The credentials that were used, and advice.
        hint: String,
    },
    /// Any other status.
    #[error("registry {registry} returned {status} for {what}{detail}{}", status_advice(*status))]
    Status {
        registry: String,
        what: String,
        status: u16,
        /// The registry's own message, shortened; empty or beginning with a colon.
        detail: String,
    },
    /// The registry sends too slowly or not at all.
    #[error(
        "registry {registry} stalled: {got} of {total} bytes of {what}, then fewer than {least} in \
         {seconds} s"
    )]
    Stalled {
        registry: String,
        what: String,
        got: u64,
        total: u64,
        /// Minimum number of bytes in that time.
        least: u64,
        seconds: u64,
    },
    /// The connection ended inside a body, and retries did not help.
    #[error("the connection to registry {registry} broke after {got} of {total} bytes of {what}")]
    Broken { registry: String, what: String, got: u64, total: u64, source: Arc<reqwest::Error> },
    /// The body or its `Content-Length` is shorter or longer than the descriptor says.
    #[error("registry {registry} sent {got} bytes of {what}, but its manifest says {expected}")]
    WrongLength { registry: String, what: String, got: u64, expected: u64 },
    /// The body ended too early without an error, also on each retry.
    #[error("registry {registry} sent only {got} bytes of {what}, but its manifest says {expected}")]
    Short { registry: String, what: String, got: u64, expected: u64 },
    #[error("registry {registry} sent more than {limit} bytes for {what}")]
    TooLarge { registry: String, what: String, limit: u64 },
    /// `Docker-Content-Digest` does not match the body.
    #[error("registry {registry} sent {what} with digest {actual} but declared {stated}")]
    WrongDigestHeader { registry: String, what: String, stated: String, actual: String },
    /// The registry refers to a redirect target, token service or address that is not allowed.
    #[error("registry {registry} refers to {to}, which tepui does not contact: {why}")]
    Refused {
        registry: String,
        /// The target, without query and credentials.
        to: String,
        /// The rule that forbids it.
        why: &'static str,
    },
    /// The registry, or a server that it refers to, is behind the fence of the pull.
    #[error(
        "registry {registry} is not among the agent's --insecure_registries, --docker_registry or mirrors"
    )]
    Fenced { registry: String, source: crate::Fenced },
    #[error("the token service {realm} of registry {registry} returned no token: {why}")]
    Token {
        registry: String,
        /// Host of the token service.
        realm: String,
        /// HTTP status of its response.
        status: u16,
        why: String,
    },
    #[error("the credential helper {program} returned no credentials for registry {registry}: {why}")]
    Helper {
        registry: String,
        program: String,
        /// The failure, without the helper's output.
        why: String,
    },
    /// Neither the mirrors nor the registry could provide it.
    #[error(
        "no mirror of registry {registry} could serve the request ({mirrors}), so the registry itself was tried"
    )]
    Mirrors {
        registry: String,
        /// Each mirror with its error.
        mirrors: String,
        /// The registry's own error.
        source: Box<RegistryError>,
    },
    #[error("cannot use {path} for registry {registry}: {why}")]
    Certificate { registry: String, path: PathBuf, why: String },
    #[error("only the agents of `tepui server` and `tepui dev` can pull from tepui.internal")]
    NoCluster,
    #[error("cannot set up HTTP for registry {registry}")]
    Client { registry: String, source: Arc<reqwest::Error> },
    #[error("registry {registry} and path {path:?} don't form a valid URL")]
    Url {
        registry: String,
        /// Path and query.
        path: String,
    },
}

impl RegistryError {
    /// Whether the network or the server failed, rather than the request being refused.
    pub(super) fn is_transport(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Stalled { .. } | Self::Broken { .. } | Self::Short { .. } => {
                true
            }
            Self::Status { status, .. } => *status >= 500,
            _ => false,
        }
    }

    /// Whether the registry is down or overloaded. A refusal or a TLS failure is its answer, or that of an impostor.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::Unreachable { source, .. } => tls_error(source).is_none() && self.cost().is_some(),
            Self::Status { status, .. } | Self::Token { status, .. } => *status == 429 || *status >= 500,
            Self::Silent { .. } => true,
            Self::Mirrors { source, .. } => source.is_outage(),
            other => other.is_transport(),
        }
    }

    /// Whether there was no connection at all.
    pub(crate) fn is_connect(&self) -> bool {
        matches!(self, Self::Unreachable { source, .. } if source.is_connect())
    }

    /// How many retries the failure uses up; none if a retry would fail in the same way.
    pub(super) fn cost(&self) -> Option<u32> {
        match self {
            Self::Broken { .. } | Self::Short { .. } => Some(1),
            Self::Stalled { .. } => Some(SLOW_FAILURE_COST),
            Self::Unreachable { source, .. } => connection_cost(source),
            _ => None,
        }
    }

    /// Short description for progress messages during retries.
    pub(crate) fn summary(&self) -> String {
        match self {
            Self::Unreachable { registry, source, .. } => {
                format!("registry {registry} can't be reached ({})", root_cause(source.as_ref()))
            }
            Self::Stalled { registry, .. } => format!("registry {registry} stalled"),
            Self::Broken { registry, .. } | Self::Short { registry, .. } => {
                format!("the connection to registry {registry} broke")
            }
            other => other.to_string(),
        }
    }
}

/// A registry that is just starting refuses or closes connections, so these failures are cheap. An unknown or silent
/// host probably doesn't exist, and a certificate that isn't trusted stays so.
fn connection_cost(error: &reqwest::Error) -> Option<u32> {
    let dns_error = causes(error).find_map(|cause| cause.downcast_ref::<NoAddress>());
    match (dns_error, tls_error(error)) {
        _ if error.is_builder() => None,
        (Some(NoAddress::Forbidden(_)), _) => None,
        (Some(NoAddress::Unknown(_)), _) => Some(SLOW_FAILURE_COST),
        // The server may be restarting or changing its configuration.
        (None, Some(rustls::Error::AlertReceived(_))) => Some(SLOW_FAILURE_COST),
        (None, Some(_)) => None,
        (None, None) if error.is_timeout() => Some(SLOW_FAILURE_COST),
        (None, None) => Some(1),
    }
}

fn status_advice(status: u16) -> &'static str {
    if status == 407 { "; that is a proxy's answer: check the user and password in HTTP_PROXY" } else { "" }
}

/// Advice for a manifest that was not found. `target` is a tag or a digest; only a digest has a colon.
fn missing_advice(registry: &str, target: &str) -> &'static str {
    if registry == super::CLUSTER_REGISTRY {
        "it was deleted, pruned or never pushed; `tepui image list --cluster` shows the images, and `tepui apply` builds again"
    } else if target.contains(':') {
        "if it was deleted there, `tepui app restart --pull` or `tepui apply --pull` deploys the tag's current image"
    } else {
        "check the name and the tag"
    }
}

/// Advice for an operator whose registry can't be reached.
fn advice(registry: &str, proxy: Option<&str>, error: &reqwest::Error) -> String {
    use rustls::{AlertDescription, CertificateError};
    match causes(error).find_map(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::Other(_),
        )) => untrusted_advice(registry, !verifier::host_certificates().is_empty()),
        Some(rustls::Error::InvalidCertificate(_)) => {
            "its certificate isn't valid: renew it, or use a host name that it covers".to_owned()
        }
        Some(rustls::Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateRequired
            | AlertDescription::HandshakeFailure
            | AlertDescription::UnknownCA,
        )) => format!(
            "it may require a trusted client certificate: put client.cert and client.key into {CERTS_DIR}/{registry}"
        ),
        _ => {
            let proxy =
                proxy.map(|proxy| format!("check the proxy {proxy}, or add the registry to NO_PROXY; then "));
            proxy.unwrap_or_default()
                + "check its address, that it runs, and (for one without TLS) that it is listed in --insecure_registries"
        }
    }
}

fn untrusted_advice(registry: &str, trusts_any_ca: bool) -> String {
    let cause = if trusts_any_ca {
        "this host doesn't trust the CA that signed its certificate:"
    } else {
        "this host trusts no CA at all: install the package ca-certificates; for a private CA,"
    };
    format!(
        "{cause} put the CA certificate into {CERTS_DIR}/{registry}/ca.crt, or name the file with --registry_ca_file"
    )
}

/// The TLS error of a failed connection.
fn tls_error(error: &reqwest::Error) -> Option<&rustls::Error> {
    if !error.is_connect() {
        return None;
    }
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// The error itself, followed by its chain of causes.
pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error: &&'a (dyn Error + 'static)| source_of(*error))
}

/// The cause of an error. `io::Error::source` skips the error that it wraps, so that one is returned here.
fn source_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => Some(inner),
        None => error.source(),
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests;
