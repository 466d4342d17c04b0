//! The client side of the CA: joins it and renews the certificate in a host's `--ssl_dir`.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use coordination::HostPort;
use http_client::{HttpClient, HttpRequest, HttpResponse};
use model::error_chain;
use security::tls::{CA_FILE, CERT_FILE, KEY_FILE, Validity};
use security::{ClientTls, TlsSettings};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::certificates::{self, Names, PublicKey, fingerprint, fingerprints, is_due_at, sign};
use crate::messages::{
    CERTIFICATE_PATH, Issued, JOIN_PATH, JoinRequest, RENEW_PATH, RenewRequest, join_message,
};
use crate::{CaError, HostKey, Token, files, now, revocations};

/// File with a [`Membership`].
const MEMBERSHIP_FILE: &str = "member.json";
/// Holds the key of an unfinished join. A retry reuses it, because the token may already be bound to it.
const NEW_KEY_FILE: &str = "key.pem.new";
/// Records the time of the last renewal attempt, shared by all processes on the host.
const ATTEMPT_FILE: &str = "last-attempt";
/// Maximum interval between renewal checks, in seconds.
const MAX_CHECK_INTERVAL: u64 = 300;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER: usize = 64 << 10;

#[derive(Serialize, Deserialize)]
pub(crate) struct Membership {
    /// `host:port` of the authority.
    authority: String,
    names: Names,
    /// `host:port` of each server, if the authority is a cluster of `tepui server`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    servers: Vec<String>,
}

impl Membership {
    pub(crate) fn of_authority(authority: &HostPort, names: &Names) -> Membership {
        Membership { authority: authority.to_string(), names: names.clone(), servers: Vec::new() }
    }

    /// Returns `None` if the host has not joined a CA.
    pub(crate) fn read(dir: &Path) -> Result<Option<Membership>, CaError> {
        files::read_json(&dir.join(MEMBERSHIP_FILE))
    }

    /// The caller holds the directory's lock.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), CaError> {
        files::replace_json(&dir.join(MEMBERSHIP_FILE), self)
    }

    /// Sends a request to the authority, or to each of the cluster's servers until one can handle it.
    pub(crate) async fn send(&self, dir: &Path, request: &HttpRequest) -> Result<HttpResponse, CaError> {
        let invalid = || files::invalid(&dir.join(MEMBERSHIP_FILE), "expected host:port as authority");
        if self.servers.is_empty() {
            return send(verifying_tls(dir)?, &self.authority.parse().map_err(|_| invalid())?, request).await;
        }
        let settings = TlsSettings { ca_file: Some(dir.join(CA_FILE)), ..TlsSettings::default() };
        let tls = ClientTls::for_any_server(settings)?;
        let mut outcome = Err(invalid());
        for server in self.servers.iter().filter_map(|server| server.parse().ok()) {
            // Agents have certificates of the same CA, and one may have the address of a former server.
            outcome = send(tls.clone(), &server, request).await;
            if outcome.as_ref().is_ok_and(|response| !response.status.is_server_error()) {
                break;
            }
        }
        outcome
    }
}

/// Makes the servers of a cluster the authority of the host with this `--ssl_dir`.
pub fn set_servers(dir: &Path, names: &Names, servers: &[HostPort]) -> Result<(), CaError> {
    let servers: Vec<String> = servers.iter().map(HostPort::to_string).collect();
    let _lock = files::lock(dir)?;
    Membership { authority: servers.first().cloned().unwrap_or_default(), names: names.clone(), servers }
        .write(dir)
}

/// A certificate that was written.
#[derive(Debug)]
pub struct HostCertificate {
    pub names: Names,
    /// Expiry as Unix time in seconds.
    pub until: u64,
}

/// Checks whether the directory has this CA's certificate. Returns false if it has no CA certificate at all.
///
/// # Errors
/// Fails if it only has certificates of other CAs, which servers on this host may still need.
pub(crate) fn has_authority(dir: &Path, fingerprint: &str) -> Result<bool, CaError> {
    let path = dir.join(CA_FILE);
    match files::read_optional(&path)? {
        Some(pem) if !fingerprints(&pem).iter().any(|known| known == fingerprint) => Err(files::invalid(
            &path,
            "this is the certificate of another authority; use a different --ssl_dir, remove the directory, or append \
             the ca.pem of `tepui ca` to this file to trust both",
        )),
        pem => Ok(pem.is_some()),
    }
}

/// Generates a key and obtains this host's first certificate.
pub async fn join(dir: &Path, token: &Token) -> Result<HostCertificate, CaError> {
    files::create_dir(dir)?;
    let _lock = files::lock(dir)?;
    if !has_authority(dir, &token.fingerprint)? {
        files::replace(&dir.join(CA_FILE), &fetch_authority(token).await?, files::PUBLIC)?;
    }
    let new_key = dir.join(NEW_KEY_FILE);
    let key = certificates::read_or_create_key(&new_key)?;
    let signature = sign(&key, &join_message(&token.secret))?;
    let request = JoinRequest { secret: token.secret.clone(), key: PublicKey::of(&key), signature };
    let issued = parse_issued(&send(verifying_tls(dir)?, &token.address, &post(JOIN_PATH, &request)).await?)?;
    let stored = store(dir, &token.address, &issued)?;
    Membership::of_authority(&token.address, &issued.names).write(dir)?;
    fs::rename(&new_key, dir.join(KEY_FILE)).map_err(files::failed("rename", &new_key))?;
    Ok(stored)
}

/// Fetches the CA certificate over an unverified connection and checks it against the token's fingerprint.
async fn fetch_authority(token: &Token) -> Result<String, CaError> {
    let response =
        send(ClientTls::unverified()?, &token.address, &limited(HttpRequest::get(CERTIFICATE_PATH))).await?;
    let pem = String::from_utf8_lossy(&response.body).into_owned();
    if fingerprint(&pem).as_ref() != Some(&token.fingerprint) {
        return Err(CaError::Refused(format!(
            "the server at {} is not the authority that made this token, so the token wasn't sent to it",
            token.address
        )));
    }
    Ok(pem)
}

pub(crate) fn limited(request: HttpRequest) -> HttpRequest {
    HttpRequest { limit: MAX_ANSWER, timeout: REQUEST_TIMEOUT, ..request }
}

fn verifying_tls(dir: &Path) -> Result<ClientTls, CaError> {
    Ok(ClientTls::load(TlsSettings { ca_file: Some(dir.join(CA_FILE)), ..TlsSettings::default() })?)
}

async fn send(tls: ClientTls, to: &HostPort, request: &HttpRequest) -> Result<HttpResponse, CaError> {
    // `forward` doesn't follow redirects.
    Ok(HttpClient::secured(Some(tls), None).forward(to, request).await?)
}

fn post(path: &str, request: &impl Serialize) -> HttpRequest {
    let body = serde_json::to_vec(request).expect("requests contain only strings");
    limited(HttpRequest::post(path, "application/json", body.into()))
}

fn parse_issued(response: &HttpResponse) -> Result<Issued, CaError> {
    serde_json::from_slice(&response.body).map_err(|_| {
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let why = answer["message"].as_str().map_or_else(|| response.status.to_string(), str::to_owned);
        CaError::Refused(format!("the authority at {} did not issue a certificate: {why}", response.from))
    })
}

/// Writes a new certificate. The caller holds the directory's lock.
pub(crate) fn store(dir: &Path, authority: &HostPort, issued: &Issued) -> Result<HostCertificate, CaError> {
    let validity = certificates::validity(&issued.certificate);
    let Some(validity) = validity.filter(|validity| (validity.from..=validity.until).contains(&now())) else {
        return Err(CaError::Refused(format!(
            "the new certificate isn't valid now; set the clocks of this host and of {}",
            authority.host
        )));
    };
    files::replace(&dir.join(CERT_FILE), &issued.certificate, files::PUBLIC)?;
    Ok(HostCertificate { names: issued.names.clone(), until: validity.until })
}

/// Replaces the certificate with a new one for the same key.
pub async fn renew(dir: &Path) -> Result<HostCertificate, CaError> {
    let Some(membership) = Membership::read(dir)? else {
        return Err(files::invalid(dir, "this host is not a member; run `tepui ca join` first"));
    };
    let key = HostKey::read(dir)?.public();
    let request = post(RENEW_PATH, &RenewRequest::signed(dir, membership.names.first())?);
    // Don't hold the lock during the request: on the CA's own host, the server may need it too.
    let response = membership.send(dir, &request).await?;
    let issued = parse_issued(&response)?;
    let _lock = files::lock(dir)?;
    if HostKey::read(dir)?.public() != key {
        return Err(files::invalid(dir, "this host has joined again during the renewal"));
    }
    store(dir, &response.from, &issued)
}

/// The validity of the certificate in an `--ssl_dir`; none if it can't be read.
pub fn current_validity(dir: &Path) -> Option<Validity> {
    certificates::validity(&files::read(&dir.join(CERT_FILE)).ok()?)
}

/// Whether the certificate should be renewed, or can't be read.
pub fn is_due(dir: &Path) -> bool {
    current_validity(dir).is_none_or(|validity| is_due_at(validity, now()))
}

/// Returns the interval between renewal checks for a certificate lifetime in seconds.
pub(crate) fn check_interval(lifetime: u64) -> Duration {
    Duration::from_secs((lifetime / 100).clamp(1, MAX_CHECK_INTERVAL))
}

fn current_interval(dir: &Path) -> Duration {
    check_interval(current_validity(dir).map_or(u64::MAX, |validity| validity.until - validity.from))
}

/// Records a renewal attempt. Returns false if another process on this host has just made one.
fn begin_attempt(dir: &Path) -> Result<bool, CaError> {
    let path = dir.join(ATTEMPT_FILE);
    let _lock = files::lock(dir)?;
    let last = files::read_optional(&path)?.and_then(|text| text.trim().parse::<u64>().ok());
    if last.is_some_and(|last| last.abs_diff(now()) < current_interval(dir).as_secs()) {
        return Ok(false);
    }
    files::replace(&path, &now().to_string(), files::PUBLIC)?;
    Ok(true)
}

/// Renews the certificate if it is from `tepui ca` and due, and logs the result. Blocks, so it must not be called in a
/// tokio runtime.
pub fn renew_if_due(dir: &Path) {
    if !dir.join(MEMBERSHIP_FILE).exists() || !is_due(dir) {
        return;
    }
    let attempt = || {
        if !begin_attempt(dir)? {
            return Ok(None);
        }
        block_on(dir, renew(dir)).map(Some)
    };
    match attempt() {
        Ok(None) => {}
        Ok(Some(new)) => tracing::info!(names = %new.names, "renewed the certificate of this host"),
        Err(error) => tracing::warn!(
            "failed to renew the certificate in {}, will retry: {}",
            dir.display(),
            error_chain(&error)
        ),
    }
}

pub(crate) fn block_on<T>(dir: &Path, work: impl Future<Output = Result<T, CaError>>) -> Result<T, CaError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(files::failed("renew", dir))?.block_on(work)
}

/// Starts a thread that renews the certificate and the list of revoked keys as long as this process runs.
pub fn keep_renewed(dir: &Path) -> Result<(), CaError> {
    let mut is_first = true;
    repeat("certificate", dir.to_owned(), move |dir| {
        renew_if_due(dir);
        // Skip the first round, so that short-lived commands make no request.
        if !std::mem::take(&mut is_first)
            && let Err(error) = block_on(dir, revocations::refresh(dir))
        {
            tracing::debug!("failed to fetch the revoked keys: {}", error_chain(&error));
        }
        current_interval(dir)
    })
}

/// Starts a thread that calls `work` in a loop. `work` returns the delay before its next run.
pub(crate) fn repeat(
    name: &str,
    dir: PathBuf,
    mut work: impl FnMut(&Path) -> Duration + Send + 'static,
) -> Result<(), CaError> {
    let failed = files::failed("start a thread for", &dir);
    let run = move || {
        loop {
            // Sleeping is fine here: this is a timer on a dedicated thread.
            #[allow(clippy::disallowed_methods)]
            thread::sleep(work(&dir));
        }
    };
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop).map_err(failed)
}
