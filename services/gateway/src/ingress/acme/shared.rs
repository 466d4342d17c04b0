//! Shares the account and certificates through the cluster service, whose store is replicated and backed up.
//!
//! Each gateway keeps all files in its own directory, so it starts and serves without a leader. They are synchronized in
//! both directions and the newer one wins. That also adopts the certificates that only a gateway has stored, and refills the
//! store after a restore or a new key.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use authority::Refusal;
use authority::acme::{AcmeAction, AcmeCall, AcmeFile, AcmeReply, AcmeVersion};
use authority::now;
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::seal::SealingKey;
use super::storage::Storage;

/// Each poll renews this gateway's locks, so the interval must stay below their lifetime.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Poll interval of a gateway without ACME, and of one that has been failing for [`OUTAGE_TIME`].
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(15);
/// After this time without the cluster service a gateway orders alone: a second certificate is better than none.
const OUTAGE_TIME: Duration = Duration::from_secs(60);
const PROBLEM_SOURCE: &str = "shared certificates";

type PendingReply = Pin<Box<dyn Future<Output = Result<AcmeReply, Refusal>> + Send>>;
type Versions = BTreeMap<String, AcmeVersion>;

/// Access to the cluster service.
#[derive(Clone)]
pub struct ClusterStore {
    call: Arc<dyn Fn(AcmeCall) -> PendingReply + Send + Sync>,
    gateway: String,
    secret_file: PathBuf,
}

impl ClusterStore {
    /// `gateway` identifies this process in the cluster. The files are encrypted with a key from `secret_file`.
    pub fn new(
        gateway: String,
        secret_file: PathBuf,
        call: impl Fn(AcmeCall) -> PendingReply + Send + Sync + 'static,
    ) -> ClusterStore {
        ClusterStore { call: Arc::new(call), gateway, secret_file }
    }

    async fn send(&self, issuer: String, action: AcmeAction) -> io::Result<AcmeReply> {
        (self.call)(AcmeCall { gateway: self.gateway.clone(), issuer, action })
            .await
            .map_err(io::Error::other)
    }

    /// For a gateway without ACME: reports that while others use it. Never returns.
    pub(in crate::ingress) async fn report_missing_flag(self) {
        loop {
            sleep(SLOW_POLL_INTERVAL).await;
            let reply = self.send(String::new(), AcmeAction::List).await.unwrap_or_default();
            let cause = "other servers have ACME certificates, but this one doesn't serve them";
            let remedy = "give all servers the same --acme_directory";
            problems::set(PROBLEM_SOURCE, (!reply.issuers.is_empty()).then(|| not_shared(cause, remedy)));
        }
    }
}

impl PartialEq for ClusterStore {
    fn eq(&self, other: &ClusterStore) -> bool {
        self.gateway == other.gateway
    }
}

impl fmt::Debug for ClusterStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterStore({})", self.gateway)
    }
}

fn not_shared(cause: &str, remedy: &str) -> Problem {
    Problem::warning(ProblemKind::CertificatesNotShared, Subject::this_host(), cause, remedy)
}

/// A gateway's directory, kept in step with the cluster's store.
pub(in crate::ingress) struct SharedFiles {
    cluster: ClusterStore,
    storage: Storage,
    /// The stored versions at the last comparison; none if that has failed.
    compared: Mutex<Option<Versions>>,
    last_success: std::sync::Mutex<Instant>,
}

impl SharedFiles {
    pub(super) fn new(cluster: ClusterStore, storage: Storage) -> SharedFiles {
        SharedFiles { cluster, storage, compared: Mutex::default(), last_success: Instant::now().into() }
    }

    /// Keeps synchronizing the directory with the cluster's store, and reports a lasting failure. Never returns.
    pub(in crate::ingress) async fn follow(self: Arc<Self>) {
        loop {
            let problem = match self.synchronize(false).await {
                Err(error) if self.is_cut_off() => {
                    let cause = format!("failed to share ACME certificates with the other servers: {error}");
                    Some(not_shared(&cause, "until that is fixed, it orders its own"))
                }
                _ => None,
            };
            problems::set(PROBLEM_SOURCE, problem);
            sleep(if self.is_cut_off() { SLOW_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Whether this gateway may order for a host name. If so, the directory has all that others have ordered before.
    pub(super) async fn try_lock(&self, host: &str) -> bool {
        match self.send(AcmeAction::Lock(host.to_owned())).await {
            Ok(reply) => !reply.is_taken && (self.synchronize(true).await.is_ok() || self.is_cut_off()),
            Err(_) => self.is_cut_off(),
        }
    }

    /// Stores new files, and releases the lock. If storing fails, the lock is kept, and the next poll retries.
    pub(super) async fn unlock(&self, host: &str) {
        if self.synchronize(true).await.is_ok() {
            let _ = self.send(AcmeAction::Unlock(host.to_owned())).await;
        }
    }

    /// Whether no synchronization has succeeded for `OUTAGE_TIME`.
    fn is_cut_off(&self) -> bool {
        locking::lock(&self.last_success).elapsed() > OUTAGE_TIME
    }

    async fn send(&self, action: AcmeAction) -> io::Result<AcmeReply> {
        self.cluster.send(self.storage.issuer(), action).await
    }

    /// Copies newer files in both directions, unless neither side has changed. `may_have_changed` refers to the local files.
    async fn synchronize(&self, may_have_changed: bool) -> io::Result<()> {
        let mut compared = self.compared.lock().await;
        let last_compared = compared.take();
        let key = SealingKey::read(&self.cluster.secret_file)?;
        let stored = of_key(self.send(AcmeAction::List).await?.versions, &key);
        if may_have_changed || last_compared.as_ref() != Some(&stored) {
            let local = self.storage.on_thread(Storage::versions).await?;
            for name in newer(&stored, &local, now()) {
                self.download(&key, name).await?;
            }
            for name in newer(&local, &stored, now()) {
                self.upload(&key, name).await?;
            }
        }
        *compared = Some(stored);
        *locking::lock(&self.last_success) = Instant::now();
        Ok(())
    }

    async fn download(&self, key: &SealingKey, name: String) -> io::Result<()> {
        let Some(file) = self.send(AcmeAction::Get(format!("{}/{name}", key.id))).await?.file else {
            return Ok(());
        };
        let content =
            key.open(&name, &file.sealed).ok_or_else(|| io::Error::other(format!("{name} is damaged")))?;
        self.storage.on_thread(move |storage| storage.adopt(&name, &content, file.version.issued)).await
    }

    async fn upload(&self, key: &SealingKey, name: String) -> io::Result<()> {
        let file_name = name.clone();
        let local_file = self.storage.on_thread(move |storage| Ok(storage.read(&file_name))).await?;
        let Some((version, content)) = local_file else { return Ok(()) };
        let sealed =
            key.seal(&name, content).ok_or_else(|| io::Error::other(format!("failed to encrypt {name}")))?;
        self.send(AcmeAction::Put(format!("{}/{name}", key.id), AcmeFile { version, sealed })).await.map(drop)
    }
}

/// The files that a key can open, by their local names.
fn of_key(versions: Versions, key: &SealingKey) -> Versions {
    let prefix = format!("{}/", key.id);
    versions
        .into_iter()
        .filter_map(|(name, version)| Some((name.strip_prefix(&prefix)?.to_owned(), version)))
        .collect()
}

/// The unexpired files in `from` that `to` lacks, or has in an older version with other content.
fn newer(from: &Versions, to: &Versions, now: u64) -> Vec<String> {
    let to_copy = from.iter().filter(|&(name, version)| {
        version.expires > now
            && to.get(name).is_none_or(|other| other.digest != version.digest && other < version)
    });
    to_copy.map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_newer_valid_files_are_copied() {
        let file = |name: &str, issued, digest: &str| {
            (name.to_owned(), AcmeVersion { issued, expires: issued + 50, digest: digest.to_owned() })
        };
        let local =
            [file("expired", 10, "a"), file("renewed", 90, "a"), file("same", 90, "a"), file("tie", 80, "a")];
        let stored =
            [file("new", 90, "b"), file("renewed", 60, "b"), file("same", 80, "a"), file("tie", 80, "b")];
        let [local, stored] = [local, stored].map(Versions::from);
        assert_eq!(newer(&local, &stored, 100), ["renewed"]);
        assert_eq!(newer(&stored, &local, 100), ["new", "tie"]);
    }
}
