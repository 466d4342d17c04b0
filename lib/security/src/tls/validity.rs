//! Monitors the validity period of this process' certificate, and logs a warning in time for its renewal.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use model::time::rounded_duration;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::{TlsError, pem};
use crate::file::BadFile;

/// Maximum time before the end, in seconds, at which warnings begin.
const MAX_WARNING_TIME: u64 = 14 * 86_400;
/// Short-lived certificates, which are renewed automatically, get warnings when less than this fraction (one in ten) of
/// their time is left. By then they should have been renewed.
const WARNING_FRACTION: u64 = 10;
/// Minimum and maximum interval of warnings in seconds.
const MIN_INTERVAL: u64 = 60;
const MAX_INTERVAL: u64 = 12 * 3600;

/// Validity period of a certificate, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub from: u64,
    pub until: u64,
}

impl Validity {
    /// Reads the period; none if the certificate can't be parsed.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Validity> {
        let (from, until) = x509::Certificate::parse(certificate)?.validity()?.into_inner();
        Some(Validity { from, until })
    }

    /// The problem with the validity at that time, for a warning.
    pub fn warning(self, now: u64) -> Option<String> {
        let warning_time = ((self.until - self.from) / WARNING_FRACTION).min(MAX_WARNING_TIME);
        if now < self.from {
            Some(format!("is not valid for another {}", rounded_duration(self.from - now)))
        } else if now > self.until {
            Some(format!("expired {} ago", rounded_duration(now - self.until)))
        } else if self.until - now < warning_time {
            Some(format!("expires in {}", rounded_duration(self.until - now)))
        } else {
            None
        }
    }

    /// Time until the next check.
    fn pause(self) -> Duration {
        let interval = (self.until - self.from) / WARNING_FRACTION / 4;
        Duration::from_secs(interval.clamp(MIN_INTERVAL, MAX_INTERVAL))
    }
}

fn read(path: &Path) -> Result<Option<Validity>, BadFile> {
    Ok(pem::own_chain(path)?.first().and_then(Validity::of))
}

/// Expiry times of this process' certificates by file, in seconds since 1970.
static EXPIRY_TIMES: Mutex<BTreeMap<PathBuf, u64>> = Mutex::new(BTreeMap::new());

/// Records the expiry time of a certificate that is used from now on.
pub(super) fn record_expiry(path: &Path) {
    if let Ok(Some(validity)) = read(path) {
        // No code can panic while it is locked.
        EXPIRY_TIMES.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned(), validity.until);
    }
}

/// Time since 1970 at which the first of this process' certificates expires.
pub fn certificate_end() -> Option<Duration> {
    let ends = EXPIRY_TIMES.lock().unwrap_or_else(PoisonError::into_inner);
    ends.values().min().map(|end| Duration::from_secs(*end))
}

/// Checks that a certificate is valid now.
///
/// # Errors
/// Names the time for which it has been or will be invalid.
pub(super) fn check(path: &Path) -> Result<(), TlsError> {
    let now = UnixTime::now().as_secs();
    match read(path)?.filter(|validity| !(validity.from..=validity.until).contains(&now)) {
        Some(validity) => {
            let why = format!("this certificate {}", validity.warning(now).unwrap_or_default());
            Err(BadFile::content(pem::CERT, path, why).into())
        }
        None => Ok(()),
    }
}

/// Logs warnings while the certificate should be renewed; never returns.
pub(super) async fn warn_before_expiry(path: PathBuf) {
    loop {
        let cert_path = path.clone();
        let result = background::spawn_blocking(move || read(&cert_path)).await;
        // Errors are logged by the code that reloads the files.
        let validity = result.ok().and_then(Result::ok).flatten();
        if let Some(warning) = validity.and_then(|validity| validity.warning(UnixTime::now().as_secs())) {
            tracing::warn!(
                "--{}={}: this certificate {warning}; replace the file, no restart is needed",
                pem::CERT,
                path.display()
            );
        }
        tokio::time::sleep(validity.map_or(Duration::from_secs(MAX_INTERVAL), Validity::pause)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    #[test]
    fn warnings_begin_before_a_certificate_expires() {
        let of = |days, left| {
            let validity = Validity { from: DAY, until: DAY + days * DAY };
            validity.warning(validity.until - left)
        };
        assert_eq!(of(365, 15 * DAY), None);
        assert_eq!(of(365, 13 * DAY + 5).unwrap(), "expires in 13 days");
        // A certificate for one day is renewed every few hours.
        assert_eq!(of(1, 3 * 3600), None);
        assert_eq!(of(1, 2 * 3600).unwrap(), "expires in 2 hours");
        let validity = Validity { from: 1000, until: 5000 };
        assert_eq!(validity.warning(400).unwrap(), "is not valid for another 10 minutes");
        assert_eq!(validity.warning(5000).unwrap(), "expires in 0 seconds");
        assert_eq!(validity.warning(5001).unwrap(), "expired 1 second ago");
    }
}
