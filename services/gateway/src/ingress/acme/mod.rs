//! Obtains certificates for the apps' host names from an ACME server such as Let's Encrypt. A certificate is
//! ordered when a name without one appears, and renewed when a third of its lifetime is left, or earlier if
//! the server suggests it (ARI).
//!
//! `schedule` picks the next name, `order` talks to the server, and `storage` keeps the account and
//! certificates, which are then loaded like any others. In a cluster, `shared` copies them between the servers.
//! Nothing is sent without `--acme_directory`.

mod challenges;
mod order;
mod relay;
mod schedule;
mod seal;
mod shared;
mod storage;
mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use instant_acme::{
    Account, AccountCredentials, CertificateIdentifier, ChallengeType, ExternalAccountKey, NewAccount,
};
use model::Timestamp;
use model::problems::ProblemKind;
use security::tls::Validity;
use tokio::sync::watch;

use super::certificates::{CertificateStore, now};
use super::routes::RoutingTable;
use order::{OrderError, Wanted, order_certificate};
use schedule::{HostName, Schedule, Step};
use shared::SharedFiles;
use storage::Storage;
use transport::{AcmeHttp, certificate_id};

pub(super) use challenges::{ALPN_CHALLENGE, Challenges};
pub(crate) use relay::ChallengeRelay;
pub use shared::ClusterStore;

/// Timeout of a whole order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval of attempts to lock a directory that gateways share.
const LOCK_INTERVAL: Duration = Duration::from_secs(1);
/// A certificate that is younger than this may not have been loaded yet.
const LOAD_TIME: Duration = Duration::from_secs(20);
/// Interval at which a failure is checked against the certificates from other sources.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Where certificates are ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AcmeSettings {
    /// URL of the server's directory.
    pub(super) directory: String,
    /// Contact address for the server's warnings.
    pub(super) email: Option<String>,
    /// Directory for the account and certificates.
    pub(super) dir: PathBuf,
    /// CA of the server's own certificate, if the host doesn't trust it.
    pub(super) ca_file: Option<PathBuf>,
    pub(super) external_account: Option<ExternalAccount>,
}

/// An account at the CA to which the ACME account is bound (EAB, RFC 8555, 7.3.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExternalAccount {
    pub(super) key_id: String,
    /// Has the HMAC key in base64url.
    pub(super) key_file: PathBuf,
}

impl ExternalAccount {
    pub(super) fn read_key(&self) -> io::Result<ExternalAccountKey> {
        let text = std::fs::read_to_string(&self.key_file)?;
        // Some CAs show the key in standard base64.
        let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
        let key = URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty());
        let key = key.ok_or_else(|| io::Error::other("expected the HMAC key in base64url"))?;
        Ok(ExternalAccountKey::new(self.key_id.clone(), &key))
    }
}

/// The last order for a host name has failed.
struct Failure {
    cause: String,
    remedy: String,
    /// The validity of the name's certificate at the time of the failure.
    validity: Option<Validity>,
    /// The first instances that served the name afterwards. None if replacing them doesn't end the backoff.
    instances: Option<BTreeSet<String>>,
}

/// Orders certificates, one after the other.
pub(super) struct AcmeClient {
    settings: AcmeSettings,
    storage: Storage,
    http: Option<AcmeHttp>,
    relay: Option<ChallengeRelay>,
    account: Option<Account>,
    /// The stored form of `account`, and of one that the server didn't know.
    credentials: Vec<u8>,
    rejected_credentials: Vec<u8>,
    schedule: Schedule,
    failures: BTreeMap<String, Failure>,
    pub(super) shared: Option<Arc<SharedFiles>>,
    pub(super) challenges: Challenges,
}

impl AcmeClient {
    /// Opens the directory with account and certificates.
    pub(super) fn open(
        settings: AcmeSettings,
        relay: Option<ChallengeRelay>,
        cluster: Option<ClusterStore>,
    ) -> io::Result<AcmeClient> {
        let storage = Storage::open(&settings.dir, &settings.directory)?;
        Ok(AcmeClient {
            settings,
            shared: cluster.map(|cluster| Arc::new(SharedFiles::new(cluster, storage.clone()))),
            storage,
            http: None,
            relay,
            account: None,
            credentials: Vec::new(),
            rejected_credentials: Vec::new(),
            failures: BTreeMap::new(),
            schedule: Schedule::default(),
            challenges: Challenges::default(),
        })
    }

    /// The directory in which new certificates appear.
    pub(super) fn certificates(&self) -> PathBuf {
        self.storage.certificates()
    }

    /// Orders certificates for the names of routes and console until the sender of `routes` is dropped. After a
    /// failure, the next challenge type in `kinds` is tried.
    pub(super) async fn run(
        mut self,
        store: CertificateStore,
        mut routes: watch::Receiver<Arc<RoutingTable>>,
        console_names: Vec<String>,
        kinds: Vec<ChallengeType>,
    ) {
        loop {
            let table = routes.borrow_and_update().clone();
            let step = self.next_step(&store, &table, &console_names);
            let id_of = |name: &str| certificate_id(store.now().of_name(name)?.key.cert.first()?);
            match step {
                Step::FetchWindow(name, validity) => self.fetch_window(&name, validity, id_of(&name)).await,
                Step::Order(name, failures) => {
                    let count = u32::try_from(kinds.len()).unwrap_or(1).max(1);
                    let kind =
                        kinds.get((failures % count) as usize).cloned().unwrap_or(ChallengeType::Http01);
                    let validity = store.now().of_name(&name).map(|certificate| certificate.validity);
                    let wanted = Wanted { name: &name, kind: &kind, replaces: id_of(&name) };
                    match self.obtain(&wanted, validity).await {
                        Some(failure) => self.failures.insert(name.clone(), failure),
                        None => self.failures.remove(&name),
                    };
                }
                Step::Wait(pause) => tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    changed = routes.changed() => {
                        if changed.is_err() {
                            return;
                        }
                    }
                },
            }
        }
    }

    /// Asks the schedule for the next step, after dropping obsolete failures and reporting the others as problems.
    fn next_step(
        &mut self,
        store: &CertificateStore,
        table: &RoutingTable,
        console_names: &[String],
    ) -> Step {
        let certificates = store.now();
        let names = table.host_names().chain(console_names.iter().map(String::as_str));
        let names: BTreeSet<&str> = names.filter(|name| is_public(name)).collect();
        let validity_of = |name: &str| certificates.of_name(name).map(|certificate| certificate.validity);
        self.failures
            .retain(|name, failure| names.contains(name.as_str()) && failure.validity == validity_of(name));
        self.retry_restarted(table);
        let problems = self.failures.iter().filter_map(|(name, Failure { cause, remedy, .. })| {
            table.certificate_problem(ProblemKind::CertificateOrderFailed, name, cause, remedy)
        });
        serving::problems::set("ACME orders", problems);
        let dir = self.certificates();
        let names = names.into_iter().map(|name| HostName {
            name,
            validity: validity_of(name),
            is_own: certificates.of_name(name).is_none_or(|certificate| certificate.file.starts_with(&dir)),
        });
        match self.schedule.next(now(), names) {
            Step::Wait(pause) if !self.failures.is_empty() => Step::Wait(pause.min(RECHECK_INTERVAL)),
            step => step,
        }
    }

    /// Ends the backoff of refused names whose app has been restarted.
    fn retry_restarted(&mut self, table: &RoutingTable) {
        for (name, failure) in &mut self.failures {
            let Some(baseline) = &mut failure.instances else { continue };
            let current = table.instances_of(name);
            // Some instance is gone and some is new, so scaling alone doesn't count.
            let is_replaced = !baseline.is_subset(&current) && !current.is_subset(baseline);
            // The first instances after the failure are only recorded, as the baseline.
            if baseline.is_empty() || (is_replaced && self.schedule.skip_backoff(now(), name)) {
                *baseline = current;
            }
        }
    }

    /// The HTTP client. It is created on first use, so that a missing `--acme_ca_file` is tried again.
    fn http(&mut self) -> Result<AcmeHttp, OrderError> {
        let http = self.http.take().map_or_else(|| AcmeHttp::new(self.settings.ca_file.as_deref()), Ok);
        let http = http.map_err(|error| OrderError::Server(model::error_chain(&*error)))?;
        Ok(self.http.insert(http).clone())
    }

    /// Asks the server when to renew a certificate, and tells the schedule, also if there is no answer.
    async fn fetch_window(
        &mut self,
        name: &str,
        validity: Validity,
        id: Option<CertificateIdentifier<'static>>,
    ) {
        let mut window = None;
        if let (Ok(http), Some(id)) = (self.http(), id) {
            match http.renewal_window(&self.settings.directory, &id).await {
                Ok(fetched) => window = fetched,
                Err(error) => {
                    tracing::info!(name, %error, "failed to fetch the renewal window of a certificate");
                }
            }
        }
        self.schedule.set_window(now(), name, validity, window);
    }

    /// Orders a certificate, stores it, and records the result. Returns the failure, or `None` after a success or if another
    /// gateway holds the name's lock. `validity` is that of the name's current certificate.
    async fn obtain(&mut self, wanted: &Wanted<'_>, validity: Option<Validity>) -> Option<Failure> {
        let name = wanted.name;
        let loaded_until = SystemTime::now() - LOAD_TIME;
        if let Some(shared) = &self.shared
            && !shared.try_lock(name).await
        {
            self.schedule.defer(now(), name);
            return None;
        }
        // The future is boxed, because it is large and rarely needed.
        let ordering = Box::pin(tokio::time::timeout(ORDER_TIMEOUT, self.order(wanted, loaded_until)));
        let result =
            ordering.await.unwrap_or_else(|_| Err(OrderError::Server("the order timed out".to_owned())));
        // 0 means that the server has sent no `Retry-After`.
        let retry_at = self.http.as_ref().map_or(0, AcmeHttp::take_retry_time);
        // The lock of a refused name is kept, or the other gateways would use up the server's limit of failures.
        let is_refused = matches!(result, Err(OrderError::Refused(_) | OrderError::Limited(_)));
        match &self.shared {
            Some(shared) if !is_refused => shared.unlock(name).await,
            Some(shared) => shared.mark_changed().await,
            None => {}
        }
        let Err(error) = result else {
            tracing::info!(name, "obtained a new certificate");
            self.schedule.succeeded(now(), name);
            return None;
        };
        let pause = self.pause_after(name, &error, retry_at);
        if matches!(error, OrderError::UnknownAccount) {
            // The next order creates a new account.
            self.account = None;
            self.rejected_credentials = std::mem::take(&mut self.credentials);
        }
        let advice = advice_for(&error);
        let next_attempt = Timestamp::ZERO + Duration::from_secs(now()) + pause;
        let may_skip = matches!(error, OrderError::Refused(_)) && retry_at == 0;
        let or_app = if may_skip { " or, twice an hour, of the name's app" } else { "" };
        Some(Failure {
            cause: format!("no certificate from {}: {error}", self.settings.directory),
            remedy: format!(
                "{advice}. The next try is at {next_attempt}, or after a restart of that server{or_app}"
            ),
            validity,
            instances: may_skip.then(BTreeSet::new),
        })
    }

    /// Records a failed order, and returns the time until the next try. `retry_at` is the server's `Retry-After`, or 0.
    fn pause_after(&mut self, name: &str, error: &OrderError, retry_at: u64) -> Duration {
        let (pause, refused_name) = match error {
            OrderError::Refused(_) => (self.schedule.name_failed(now(), name, false), Some(name)),
            OrderError::Limited(_) => (self.schedule.name_failed(now(), name, true), Some(name)),
            OrderError::UnknownAccount | OrderError::Server(_) => (self.schedule.server_failed(now()), None),
        };
        if retry_at > 0 { self.schedule.retry_at(now(), refused_name, retry_at) } else { pause }
    }

    /// Orders and stores a certificate under the directory's lock, unless its file was written after `loaded_until`.
    async fn order(&mut self, wanted: &Wanted<'_>, loaded_until: SystemTime) -> Result<(), OrderError> {
        let _lock = loop {
            match self.storage.try_lock().map_err(|error| self.unwritable(&error))? {
                Some(lock) => break lock,
                None => tokio::time::sleep(LOCK_INTERVAL).await,
            }
        };
        // Another gateway that shares the directory has just obtained the certificate.
        if self.storage.is_newer(wanted.name, loaded_until) {
            return Ok(());
        }
        tracing::info!(name = wanted.name, kind = ?wanted.kind, "ordering a certificate from {}", self.settings.directory);
        let account = match self.account.clone() {
            Some(account) => account,
            None => self.open_account().await?,
        };
        self.account = Some(account.clone());
        let pem = order_certificate(&account, wanted, &self.challenges, self.relay.as_ref()).await?;
        let name = wanted.name.to_owned();
        self.write(move |storage| storage.put_certificate(&name, pem.as_bytes())).await
    }

    /// Opens the stored account, or creates one.
    async fn open_account(&mut self) -> Result<Account, OrderError> {
        let builder = Account::builder_with_http(Box::new(self.http()?));
        let stored = self.storage.account().map_err(|error| self.unwritable(&error))?;
        if let Some(stored) = stored.filter(|stored| *stored != self.rejected_credentials) {
            let credentials: AccountCredentials =
                serde_json::from_slice(&stored).map_err(instant_acme::Error::from)?;
            self.credentials = stored;
            return Ok(builder.from_credentials(credentials).await?);
        }
        let contact = self.settings.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = contact.as_deref().into_iter().collect();
        let new_account =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let key = self.settings.external_account.as_ref().map(ExternalAccount::read_key).transpose();
        let key = key.map_err(|error| OrderError::Server(format!("--acme_eab_key_file: {error}")))?;
        let (account, credentials) =
            builder.create(&new_account, self.settings.directory.clone(), key.as_ref()).await?;
        let credentials = serde_json::to_vec(&credentials).map_err(instant_acme::Error::from)?;
        self.credentials.clone_from(&credentials);
        self.write(move |storage| storage.put_account(&credentials)).await?;
        Ok(account)
    }

    /// Writes to the disk on another thread.
    async fn write(
        &self,
        work: impl FnOnce(&Storage) -> io::Result<()> + Send + 'static,
    ) -> Result<(), OrderError> {
        self.storage.on_thread(work).await.map_err(|error| self.unwritable(&error))
    }

    fn unwritable(&self, error: &io::Error) -> OrderError {
        OrderError::Server(format!("--acme_dir={}: {error}", self.settings.dir.display()))
    }
}

/// Whether a public CA could issue a certificate for this host name.
fn is_public(name: &str) -> bool {
    name.contains('.')
        && !name.contains('*')
        && name.parse::<IpAddr>().is_err()
        && !name.ends_with(".localhost")
}

/// What the operator can do about a failed order.
fn advice_for(error: &OrderError) -> &'static str {
    match error {
        OrderError::Refused(_) => {
            "check that the name resolves to the ingress, and that ports 80 and 443 are open"
        }
        OrderError::Limited(_) | OrderError::UnknownAccount => "wait",
        OrderError::Server(_) => {
            "check --acme_directory and the connection to it, which uses HTTPS_PROXY if set; a private CA needs --acme_ca_file"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_names_get_certificates() {
        assert!(is_public("shop.example") && is_public("a.b.shop.example"));
        assert!(!is_public("localhost") && !is_public("shop.localhost") && !is_public("10.0.0.7"));
    }
}
