//! One attempt to obtain a name's certificate: takes the locks, tries each challenge, stores the certificate, and removes
//! the TXT records. Many attempts run at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use instant_acme::{Account, CertificateIdentifier, ChallengeType};
use locking::lock;

use super::AcmeSettings;
use super::account::{Credentials, open_account};
use super::challenges::Challenges;
use super::hook::{DnsHook, HOOK_TIMEOUT, HookError, TxtRecord};
use super::names::record_name;
use super::order::{OrderError, Prover, complete_order, place_order};
use super::relay::ChallengeRelay;
use super::shared::SharedFiles;
use super::storage::Storage;
use super::transport::{AcmeHttp, RenewalWindow};

/// Timeout of an order after its creation, in addition to that of the hook.
const ORDER_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout of the cleanup by a hook that has just hung, which delays the report of that failure.
const SHORT_CLEANUP_TIMEOUT: Duration = Duration::from_secs(15);
/// A certificate that is younger than this may not have been loaded yet.
const LOAD_TIME: Duration = Duration::from_secs(20);

/// The certificate to order.
pub(super) struct Wanted {
    pub(super) name: String,
    /// The challenges to try, unless the name is the hook's.
    pub(super) kinds: Vec<ChallengeType>,
    /// The certificate that it replaces. Such renewals are exempt from rate limits.
    pub(super) replaces: Option<CertificateIdentifier<'static>>,
}

/// What an attempt has caused, whatever its result.
#[derive(Default)]
pub(super) struct Effects {
    /// The orders that count against the server's limit.
    pub(super) orders: usize,
    /// The time in the server's `Retry-After`.
    pub(super) retry_at: Option<u64>,
    records: Vec<TxtRecord>,
}

/// What all attempts share.
pub(super) struct Orderer {
    pub(super) settings: AcmeSettings,
    pub(super) storage: Storage,
    pub(super) shared: Option<Arc<SharedFiles>>,
    pub(super) challenges: Challenges,
    relay: Option<ChallengeRelay>,
    credentials: Credentials,
    http: Mutex<Option<AcmeHttp>>,
}

impl Orderer {
    pub(super) fn new(
        settings: AcmeSettings,
        storage: Storage,
        shared: Option<Arc<SharedFiles>>,
        relay: Option<ChallengeRelay>,
    ) -> Orderer {
        let credentials = Credentials::new(settings.clone(), storage.clone(), shared.clone());
        let challenges = Challenges::default();
        Orderer { settings, storage, shared, challenges, relay, credentials, http: Mutex::default() }
    }

    /// The HTTP client for one attempt. It is created on first use, so that a missing `--acme_ca_file` is tried again.
    fn http(&self) -> Result<AcmeHttp, OrderError> {
        let mut cached = lock(&self.http);
        let http = cached.take().map_or_else(|| AcmeHttp::new(self.settings.ca_file.as_deref()), Ok);
        let http = http.map_err(|error| OrderError::Server(model::error_chain(&*error)))?;
        Ok(cached.insert(http).for_attempt())
    }

    /// Asks the server when to renew a certificate.
    pub(super) async fn fetch_window(
        &self,
        name: &str,
        id: &CertificateIdentifier<'_>,
    ) -> Option<RenewalWindow> {
        let http = self.http().ok()?;
        http.renewal_window(&self.settings.directory, id).await.unwrap_or_else(|error| {
            tracing::info!(name, %error, "failed to fetch the renewal window of a certificate");
            None
        })
    }

    /// Orders and stores a certificate, unless another gateway is doing so or has just done it.
    pub(super) async fn obtain(&self, wanted: &Wanted, effects: &mut Effects) -> Result<(), OrderError> {
        let name = wanted.name.as_str();
        let loaded_until = SystemTime::now() - LOAD_TIME;
        let hook = self.settings.hook_for(name);

        let file_lock = self.storage.try_lock_name(name).map_err(|error| self.settings.unwritable(&error))?;
        let _file_lock = file_lock.ok_or(OrderError::Locked)?;

        // A gateway without the hook keeps the lock of a name that it can't validate, which must not stop those with it.
        let name_lock = if hook.is_some() { format!("dns-01 {name}") } else { name.to_owned() };
        // A wildcard and its domain have one TXT name, and a hook may replace or remove all of its values.
        let record_lock = hook.map(|_| record_name(name));
        if let Some(shared) = &self.shared {
            if !shared.try_lock(&name_lock).await {
                return Err(OrderError::Locked);
            }
            if let Some(record_lock) = &record_lock
                && !shared.try_lock(record_lock).await
            {
                shared.unlock(&name_lock).await;
                return Err(OrderError::Locked);
            }
        }

        let result = if self.storage.is_newer(name, loaded_until) {
            Ok(())
        } else {
            self.order(wanted, effects).await
        };

        // The lock of a refused name is kept, or the other gateways would use up the server's limit of failures.
        let is_refused =
            matches!(result, Err(OrderError::Rejected(_) | OrderError::Refused(_) | OrderError::Limited(_)));
        if let Some(shared) = &self.shared
            && !is_refused
        {
            shared.unlock(&name_lock).await;
        }

        if let Some(hook) = hook {
            let has_hung = matches!(result, Err(OrderError::Hook(HookError::TimedOut { .. })));
            let limit = if has_hung { SHORT_CLEANUP_TIMEOUT } else { HOOK_TIMEOUT };
            self.clean_up(hook, &effects.records, limit).await;
        }
        if let (Some(shared), Some(record_lock)) = (&self.shared, &record_lock) {
            shared.unlock(record_lock).await;
        }
        result
    }

    async fn order(&self, wanted: &Wanted, effects: &mut Effects) -> Result<(), OrderError> {
        let http = self.http()?;
        let result = self.order_with(&http, wanted, effects).await;
        effects.retry_at = http.retry_time();
        let pem = result.map_err(|error| error.widen(&wanted.name, http.is_unavailable()))?;
        let name = wanted.name.clone();
        let written =
            self.storage.on_thread(move |storage| storage.put_certificate(&name, pem.as_bytes())).await;
        written.map_err(|error| self.settings.unwritable(&error))
    }

    async fn order_with(
        &self,
        http: &AcmeHttp,
        wanted: &Wanted,
        effects: &mut Effects,
    ) -> Result<String, OrderError> {
        let credentials = self.credentials.get(http).await?;
        let account = open_account(&credentials, http).await?;
        let result = self.try_challenges(&account, wanted, effects).await;
        if matches!(result, Err(OrderError::UnknownAccount)) {
            self.credentials.reject(credentials);
        }
        result
    }

    /// Returns the key and certificates in PEM. Each challenge needs its own order, since its failure invalidates the order.
    async fn try_challenges(
        &self,
        account: &Account,
        wanted: &Wanted,
        effects: &mut Effects,
    ) -> Result<String, OrderError> {
        let name = wanted.name.as_str();
        let provers = match self.settings.hook_for(name) {
            Some(hook) => vec![Prover::Dns { hook, storage: &self.storage }],
            None => {
                let relay = self.relay.as_ref();
                wanted
                    .kinds
                    .iter()
                    .map(|kind| Prover::Ingress { kind, challenges: &self.challenges, relay })
                    .collect()
            }
        };

        let mut refusals = Vec::new();
        for prover in provers {
            tracing::info!(
                name,
                kind = prover.label(),
                "ordering a certificate from {}",
                self.settings.directory
            );
            let placed = place_order(account, name, wanted.replaces.clone()).await;
            if !matches!(placed, Err(OrderError::Rejected(_))) {
                effects.orders += 1;
            }
            let order = placed?;

            let limit = if matches!(prover, Prover::Dns { .. }) {
                ORDER_TIMEOUT + HOOK_TIMEOUT
            } else {
                ORDER_TIMEOUT
            };
            // The future is boxed, because it is large.
            let completing = Box::pin(complete_order(order, name, &prover, &mut effects.records));
            match tokio::time::timeout(limit, completing).await {
                Ok(Err(OrderError::Refused(cause))) => refusals.push(format!("{cause} ({})", prover.label())),
                Ok(result) => return result,
                Err(_) => return Err(OrderError::Failed("it timed out".to_owned())),
            }
        }

        Err(OrderError::Refused(refusals.join("; ")))
    }

    async fn clean_up(&self, hook: &DnsHook, records: &[TxtRecord], limit: Duration) {
        for record in records {
            hook.clean_up(record, limit).await;
            self.storage.forget_record(record);
        }
    }

    /// Returns tasks that remove the TXT records of attempts that a restart has interrupted. Each already holds its name's lock.
    pub(super) fn clean_up_leftovers(self: &Arc<Self>) -> Vec<impl Future<Output = ()> + Send + use<>> {
        let mut by_domain = BTreeMap::<String, Vec<TxtRecord>>::new();
        for record in self.storage.noted_records() {
            by_domain.entry(record.domain.clone()).or_default().push(record);
        }
        let mut tasks = Vec::new();
        for (domain, records) in by_domain {
            // If the lock is taken, the records belong to a running gateway that shares the directory.
            let Ok(Some(file_lock)) = self.storage.try_lock_name(&domain) else { continue };
            let orderer = self.clone();
            tasks.push(async move {
                if let Some(hook) = orderer.settings.hook_for(&domain) {
                    orderer.clean_up(hook, &records, HOOK_TIMEOUT).await;
                }
                drop(file_lock);
            });
        }
        tasks
    }
}
