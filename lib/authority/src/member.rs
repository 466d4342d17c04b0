//! The client side of the CA: joins it and renews the certificate in a host's `--ssl_dir`.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use coordination::HostPort;
use http_client::HttpRequest;
use model::error_chain;
use security::tls::{CA_FILE, CERT_FILE, KEY_FILE, Validity};
use serde::{Deserialize, Serialize};

use crate::certificates::{self, Names, fingerprints, is_due_at};
use crate::client::{Servers, json_request};
use crate::messages::JOIN_PATH;
use crate::{
    CaError, Claim, ClusterError, HostKey, Issued, JoinRequest, JoinToken, RENEW_PATH, RenewRequest,
    TokenKind, files, now, revocations,
};

/// File with an [`Enrollment`].
const ENROLLMENT_FILE: &str = "member.json";
/// Holds the key of an unfinished join. A retry reuses it, because the token may already be bound to it.
const NEW_KEY_FILE: &str = "key.pem.new";
/// Records the time of the last renewal attempt, shared by all processes on the host.
const ATTEMPT_FILE: &str = "last-attempt";
/// Maximum interval between renewal checks, in seconds.
const MAX_CHECK_INTERVAL: u64 = 300;
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER: usize = 64 << 10;

#[derive(Serialize, Deserialize)]
pub(crate) struct Enrollment {
    /// `host:port` of the authority.
    authority: String,
    names: Names,
    /// `host:port` of each server, if the authority is a cluster of `tepui server`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    servers: Vec<String>,
}

impl Enrollment {
    /// Returns `None` if the host has not joined a CA.
    pub(crate) fn read(dir: &Path) -> Result<Option<Enrollment>, CaError> {
        files::read_json(&dir.join(ENROLLMENT_FILE))
    }

    /// The caller holds the directory's lock.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), CaError> {
        files::replace_json(&dir.join(ENROLLMENT_FILE), self)
    }

    /// The authority, or the cluster's servers; at least one.
    pub(crate) fn servers(&self, dir: &Path) -> Result<Servers, CaError> {
        let is_standalone = self.servers.is_empty();
        let texts = if is_standalone { std::slice::from_ref(&self.authority) } else { &self.servers[..] };
        let addresses: Result<Vec<HostPort>, _> = texts.iter().map(|text| text.parse()).collect();
        let invalid = |_| files::invalid(&dir.join(ENROLLMENT_FILE), "expected host:port as authority");
        Ok(Servers { addresses: addresses.map_err(invalid)?, is_standalone })
    }
}

/// Makes the servers of a cluster the authority of the host with this `--ssl_dir`.
pub(crate) fn set_servers(dir: &Path, names: &Names, servers: &[HostPort]) -> Result<(), CaError> {
    let servers: Vec<String> = servers.iter().map(HostPort::to_string).collect();
    let _lock = files::lock(dir)?;
    Enrollment { authority: servers.first().cloned().unwrap_or_default(), names: names.clone(), servers }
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
pub fn has_authority(dir: &Path, fingerprint: &str) -> Result<bool, CaError> {
    let path = dir.join(CA_FILE);
    match files::read_optional(&path)? {
        Some(pem) if !fingerprints(&pem).iter().any(|trusted| trusted == fingerprint) => Err(files::invalid(
            &path,
            "this is the certificate of another authority; use a different --ssl_dir, or append \
             the ca.pem of `tepui ca` to this file to trust both",
        )),
        pem => Ok(pem.is_some()),
    }
}

/// Generates a key and obtains this host's first certificate.
pub async fn join(dir: &Path, token: &JoinToken) -> Result<HostCertificate, ClusterError> {
    token.require_kind(TokenKind::Certificate)?;
    files::create_dir(dir)?;
    let _lock = files::lock(dir)?;
    let mut servers = Servers { addresses: token.endpoints(), is_standalone: true };
    if !has_authority(dir, &token.fingerprint)? {
        let ca = servers.fetch_ca(&token.fingerprint).await.map_err(about_authority)?;
        files::replace(&dir.join(CA_FILE), &ca, files::PUBLIC)?;
    }
    // The key gets its final name only after the certificate is stored. A retry finds it here and reuses it.
    let new_key_path = dir.join(NEW_KEY_FILE);
    let key = HostKey(certificates::read_or_create_key(&new_key_path)?);
    let request = json_request(JOIN_PATH, &JoinRequest::signed(token, Claim::Key(key.public()), &key)?);
    let stored = enroll(dir, &servers.addresses[0], &request_certificate(dir, &servers, request).await?)?;
    fs::rename(&new_key_path, dir.join(KEY_FILE)).map_err(files::failed("rename", &new_key_path))?;
    Ok(stored)
}

/// Replaces the errors whose remedies apply only to `tepui server`.
pub(crate) fn about_authority(error: ClusterError) -> ClusterError {
    match error {
        ClusterError::Unreachable { causes, .. } => ClusterError::CaUnreachable { causes },
        ClusterError::WrongCa(server) => ClusterError::WrongAuthority(server),
        other => other,
    }
}

/// Applies the size limit and timeout of requests to the CA.
pub(crate) fn limited(request: HttpRequest) -> HttpRequest {
    HttpRequest { limit: MAX_ANSWER, timeout: REQUEST_TIMEOUT, ..request }
}

async fn request_certificate(
    dir: &Path,
    servers: &Servers,
    request: HttpRequest,
) -> Result<Issued, ClusterError> {
    servers.request(&dir.join(CA_FILE), &limited(request)).await.map_err(|error| match error {
        ClusterError::Refused(refusal) => {
            ClusterError::NotIssued { authority: servers.addresses[0].clone(), refusal }
        }
        other => about_authority(other),
    })
}

/// Writes a certificate of `tepui ca`, and where to renew it. The caller holds the directory's lock.
pub fn enroll(dir: &Path, authority: &HostPort, issued: &Issued) -> Result<HostCertificate, ClusterError> {
    let stored = store(dir, authority, issued)?;
    Enrollment { authority: authority.to_string(), names: issued.names.clone(), servers: Vec::new() }
        .write(dir)?;
    Ok(stored)
}

/// Writes a new certificate. The caller holds the directory's lock.
fn store(dir: &Path, authority: &HostPort, issued: &Issued) -> Result<HostCertificate, ClusterError> {
    let validity = certificates::validity(&issued.certificate);
    let Some(validity) = validity.filter(|validity| (validity.from..=validity.until).contains(&now())) else {
        return Err(ClusterError::NotValidNow(authority.host.clone()));
    };
    files::replace(&dir.join(CERT_FILE), &issued.certificate, files::PUBLIC)?;
    Ok(HostCertificate { names: issued.names.clone(), until: validity.until })
}

/// Replaces the certificate with a new one for the same key.
pub async fn renew(dir: &Path) -> Result<HostCertificate, ClusterError> {
    let Some(enrollment) = Enrollment::read(dir)? else {
        return Err(files::invalid(dir, "this host is not a member; run `tepui ca join` first").into());
    };
    let key = HostKey::read(dir)?.public();
    let request = json_request(RENEW_PATH, &RenewRequest::signed(dir, enrollment.names.first())?);
    // Don't hold the lock during the request: on the CA's own host, the server may need it too.
    let servers = enrollment.servers(dir)?;
    let issued = request_certificate(dir, &servers, request).await?;
    let _lock = files::lock(dir)?;
    if HostKey::read(dir)?.public() != key {
        return Err(files::invalid(dir, "this host rejoined during the renewal").into());
    }
    store(dir, &servers.addresses[0], &issued)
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
pub fn check_interval(lifetime: u64) -> Duration {
    Duration::from_secs((lifetime / 100).clamp(1, MAX_CHECK_INTERVAL))
}

/// The interval between renewal checks for the certificate in `dir`; the maximum if it can't be read.
fn current_interval(dir: &Path) -> Duration {
    check_interval(current_validity(dir).map_or(u64::MAX, |validity| validity.until - validity.from))
}

/// Records a renewal attempt. Returns false if another process on this host has just made one.
fn begin_attempt(dir: &Path) -> Result<bool, CaError> {
    let path = dir.join(ATTEMPT_FILE);
    let _lock = files::lock(dir)?;
    let last_attempt = files::read_optional(&path)?.and_then(|text| text.trim().parse::<u64>().ok());
    if last_attempt.is_some_and(|last_attempt| last_attempt.abs_diff(now()) < current_interval(dir).as_secs())
    {
        return Ok(false);
    }
    files::replace(&path, &now().to_string(), files::PUBLIC)?;
    Ok(true)
}

/// Renews the certificate if it is from `tepui ca` and due, and logs the result. Blocks, so it must not be called in a
/// tokio runtime.
pub fn renew_if_due(dir: &Path) {
    if !dir.join(ENROLLMENT_FILE).exists() || !is_due(dir) {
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

/// Runs `work` on a temporary runtime. `dir` is only for the error message.
pub(crate) fn block_on<T>(
    dir: &Path,
    work: impl Future<Output = Result<T, ClusterError>>,
) -> Result<T, ClusterError> {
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
            pause(work(&dir), now, thread::sleep);
        }
    };
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop).map_err(failed)
}

/// Sleeps for `delay`, or until shortly after the wall clock is set, which may have made the certificate invalid.
fn pause(mut delay: Duration, clock: impl Fn() -> u64, sleep: impl Fn(Duration)) {
    while !delay.is_zero() {
        let step = delay.min(CLOCK_CHECK_INTERVAL);
        let expected = clock() + step.as_secs();
        sleep(step);
        delay -= step;
        if clock().abs_diff(expected) > MAX_CHECK_INTERVAL {
            // The servers need this long to replace their own certificates.
            delay = delay.min(2 * CLOCK_CHECK_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_the_clock_ends_the_pause_early() {
        for (jump, expected) in [(0, 300), (86_400, 30), (-86_400, 30)] {
            let slept = std::cell::Cell::new(0_u64);
            let clock =
                || (1_000_000 + slept.get()).saturating_add_signed(if slept.get() > 0 { jump } else { 0 });
            pause(Duration::from_secs(300), clock, |time| slept.set(slept.get() + time.as_secs()));
            assert_eq!(slept.get(), expected);
        }
    }
}
