//! Obtains certificates for the apps' host names from an ACME server such as Let's Encrypt. A certificate is
//! ordered when a name without one appears, and renewed when a third of its lifetime is left, or earlier if
//! the server suggests it (ARI).
//!
//! `schedule` picks the next names, and each gets an `attempt`, in which `order` talks to the server. The ingress answers its
//! `challenges`, or the admin's `hook` publishes a TXT record. `storage` keeps the `account` and
//! certificates, which are then loaded like any others. In a cluster, `shared` copies them between the servers.
//! Nothing is sent without `--acme_directory`.

mod account;
mod attempt;
mod challenges;
mod hook;
mod names;
mod order;
mod relay;
mod schedule;
mod seal;
mod shared;
mod storage;
mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authority::now;
use background::JoinSet;
use instant_acme::{CertificateIdentifier, ChallengeType};
use model::Timestamp;
use model::problems::ProblemKind;
use security::tls::Validity;
use tokio::sync::watch;

use super::certificates::CertificateStore;
use super::routes::RoutingTable;
use attempt::{Effects, Orderer, Wanted};
use names::{is_orderable, is_private};
use order::OrderError;
use schedule::{HeldCertificate, HostName, Outcome, Report, Schedule, Step};
use shared::SharedFiles;
use storage::Storage;
use transport::{RenewalWindow, certificate_id};

pub(super) use account::ExternalAccount;
pub(super) use challenges::{ALPN_CHALLENGE, Challenges};
pub(super) use hook::DnsHook;
pub(super) use names::{DnsDomains, wildcard_of};
pub(crate) use relay::ChallengeRelay;
pub use shared::ClusterStore;

/// Interval at which a failure is checked against the certificates from other sources.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Where certificates are ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AcmeSettings {
    /// URL of the server's directory.
    pub(super) directory: String,
    /// Contact address of the account.
    pub(super) email: Option<String>,
    /// Directory for the account and certificates.
    pub(super) dir: PathBuf,
    /// CA of the server's own certificate, if the host doesn't trust it.
    pub(super) ca_file: Option<PathBuf>,
    pub(super) external_account: Option<ExternalAccount>,
    pub(super) dns_hook: Option<DnsHook>,
}

impl AcmeSettings {
    /// The hook, if this name or wildcard is validated by DNS-01.
    pub(super) fn hook_for(&self, name: &str) -> Option<&DnsHook> {
        self.dns_hook.as_ref().filter(|hook| hook.domains.contains(name))
    }

    fn unwritable(&self, error: &io::Error) -> OrderError {
        OrderError::Unwritable(format!("--acme_dir={}: {error}", self.dir.display()))
    }
}

/// The last attempt for a host name has failed.
struct Failure {
    cause: String,
    remedy: String,
    /// The validity of the name's certificate at the time of the attempt.
    validity: Option<Validity>,
    /// The first instances that served the name afterwards. None if replacing them doesn't end the backoff.
    instances: Option<BTreeSet<String>>,
}

/// The result of a background task.
enum Finished {
    /// `former` is the certificate that the name had at the start.
    Attempt {
        name: String,
        former: Option<HeldCertificate>,
        result: Result<(), OrderError>,
        effects: Effects,
    },
    Window {
        name: String,
        validity: Validity,
        window: Option<RenewalWindow>,
    },
}

/// Starts the attempts that the schedule chooses, and reports their failures.
pub(super) struct AcmeClient {
    orderer: Arc<Orderer>,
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
        let shared = cluster.map(|cluster| Arc::new(SharedFiles::new(cluster, storage.clone())));
        let orderer = Arc::new(Orderer::new(settings, storage, shared.clone(), relay));
        let challenges = orderer.challenges.clone();
        Ok(AcmeClient {
            orderer,
            schedule: Schedule::default(),
            failures: BTreeMap::new(),
            shared,
            challenges,
        })
    }

    /// The directory in which new certificates appear.
    pub(super) fn certificates(&self) -> PathBuf {
        self.orderer.storage.certificates()
    }

    /// Orders certificates for the names of routes and console until the sender of `routes` is dropped, or a task panics.
    /// Names outside of the hook's domains try each challenge type in `kinds`.
    pub(super) async fn run(
        mut self,
        store: CertificateStore,
        mut routes: watch::Receiver<Arc<RoutingTable>>,
        console_names: Vec<String>,
        kinds: Vec<ChallengeType>,
    ) {
        let mut hook_tasks: JoinSet<()> = self.orderer.clean_up_leftovers().into_iter().collect();
        if let Some(hook) = self.orderer.settings.dns_hook.clone() {
            hook_tasks.spawn(hook.report_unusable());
        }

        let mut tasks = JoinSet::<Finished>::new();
        loop {
            let table = routes.borrow_and_update().clone();
            match self.next_step(&store, &table, &console_names) {
                Step::FetchWindow(name, validity) => {
                    let id = id_of(&store, &name);
                    tasks.spawn(fetch_window(self.orderer.clone(), name, validity, id));
                }
                Step::Order(name) => {
                    let former = self.held(&store, &name);
                    let wanted = Wanted { replaces: id_of(&store, &name), name, kinds: kinds.clone() };
                    tasks.spawn(run_attempt(self.orderer.clone(), wanted, former));
                }
                Step::Wait(pause) => tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    Some(finished) = tasks.join_next() => {
                        let Ok(finished) = finished else { return };
                        self.record(finished);
                    }
                    changed = routes.changed() => {
                        if changed.is_err() {
                            return;
                        }
                    }
                },
            }
        }
    }

    /// The certificate that clients get for a name.
    fn held(&self, store: &CertificateStore, name: &str) -> Option<HeldCertificate> {
        let certificates = store.now();
        let certificate = certificates.of_name(name)?;
        let is_own = certificate.file.starts_with(self.certificates());
        Some(HeldCertificate { validity: certificate.validity, is_own })
    }

    /// Asks the schedule for the next step, after dropping obsolete failures and reporting the others as problems.
    fn next_step(
        &mut self,
        store: &CertificateStore,
        table: &RoutingTable,
        console_names: &[String],
    ) -> Step {
        // The table has only the names whose claims the master has granted, or all names in a cluster without teams.
        let wildcards: Vec<String> =
            table.wildcard_names().filter(|name| self.orderer.settings.hook_for(name).is_some()).collect();
        let exact = table.host_names().chain(console_names.iter().map(String::as_str));
        let names: BTreeSet<&str> =
            exact.filter(|name| is_orderable(name)).chain(wildcards.iter().map(String::as_str)).collect();
        let hosts = names.into_iter().map(|name| HostName {
            name,
            certificate: self.held(store, name),
            wildcard: wildcard_of(name).and_then(|wildcard| self.held(store, &wildcard)),
        });
        let hosts = self.schedule.uncovered(now(), hosts.collect());

        let validities: BTreeMap<&str, Option<Validity>> =
            hosts.iter().map(|host| (host.name, host.validity())).collect();
        self.failures.retain(|name, failure| validities.get(name.as_str()) == Some(&failure.validity));
        self.retry_restarted(table);

        let problems = self.failures.iter().filter_map(|(name, Failure { cause, remedy, .. })| {
            table.certificate_problem(ProblemKind::CertificateOrderFailed, name, cause, remedy)
        });
        serving::problems::set("ACME orders", problems);

        match self.schedule.next(now(), &hosts) {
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

    /// Passes a task's result to the schedule, and keeps a failure for the list of problems.
    fn record(&mut self, finished: Finished) {
        match finished {
            Finished::Window { name, validity, window } => {
                self.schedule.set_window(now(), &name, validity, window);
            }
            Finished::Attempt { name, former, result, effects } => {
                let outcome = outcome_of(&result, &name, former);
                let report = Report { outcome, orders: effects.orders, retry_at: effects.retry_at };
                let next_attempt = self.schedule.finish(now(), &name, report);
                self.failures.remove(&name);
                match result {
                    Ok(()) => tracing::info!(name, "obtained a new certificate"),
                    Err(OrderError::Locked) => {}
                    Err(error) if outcome == Outcome::Unsupported => {
                        tracing::info!(name, %error, "no ACME certificate for this private name");
                    }
                    Err(error) => {
                        let failure = self.failure(&name, &error, former, report, next_attempt);
                        self.failures.insert(name, failure);
                    }
                }
            }
        }
    }

    fn failure(
        &self,
        name: &str,
        error: &OrderError,
        former: Option<HeldCertificate>,
        report: Report,
        next_attempt: u64,
    ) -> Failure {
        let settings = &self.orderer.settings;
        let advice = advice_for(error, settings.hook_for(name).is_some());
        let next_attempt = Timestamp::ZERO + Duration::from_secs(next_attempt);
        let may_skip =
            matches!(report.outcome, Outcome::Refused | Outcome::Unclear) && report.retry_at.is_none();
        let or_app = if may_skip { " or, twice an hour, of the name's app" } else { "" };
        Failure {
            cause: format!("no certificate from {}: {error}", settings.directory),
            remedy: format!(
                "{advice}. The next try is due at {next_attempt}, or after a restart of that server{or_app}"
            ),
            validity: former.map(|certificate| certificate.validity),
            instances: may_skip.then(BTreeSet::new),
        }
    }
}

async fn run_attempt(orderer: Arc<Orderer>, wanted: Wanted, former: Option<HeldCertificate>) -> Finished {
    let mut effects = Effects::default();
    // The future is boxed, because it is large.
    let result = Box::pin(orderer.obtain(&wanted, &mut effects)).await;
    Finished::Attempt { name: wanted.name, former, result, effects }
}

async fn fetch_window(
    orderer: Arc<Orderer>,
    name: String,
    validity: Validity,
    id: Option<CertificateIdentifier<'static>>,
) -> Finished {
    let window = match id {
        Some(id) => orderer.fetch_window(&name, &id).await,
        None => None,
    };
    Finished::Window { name, validity, window }
}

/// The id for ARI of the certificate that was issued for this name, as opposed to a wildcard that covers it.
fn id_of(store: &CertificateStore, name: &str) -> Option<CertificateIdentifier<'static>> {
    let certificates = store.now();
    let certificate =
        certificates.of_name(name).filter(|held| held.names.iter().any(|other| other == name))?;
    certificate_id(certificate.key.cert.first()?)
}

/// What the result of an attempt means for the schedule. `former` is the certificate that the name had.
fn outcome_of(result: &Result<(), OrderError>, name: &str, former: Option<HeldCertificate>) -> Outcome {
    let Err(error) = result else { return Outcome::Issued };
    // If the server has issued for a private name before, its rejection means that a certificate will expire.
    let was_issued = former.is_some_and(|certificate| certificate.is_own);
    match error {
        OrderError::Locked => Outcome::Deferred,
        OrderError::Rejected(_) if is_private(name) && !was_issued => Outcome::Unsupported,
        OrderError::Rejected(_) | OrderError::Refused(_) | OrderError::Hook(_) => Outcome::Refused,
        OrderError::Limited(_) => Outcome::Limited,
        OrderError::Failed(_) => Outcome::Unclear,
        OrderError::Busy(_) => Outcome::Busy,
        OrderError::AccountBlocked(_) => Outcome::AccountBlocked,
        OrderError::UnknownAccount | OrderError::Server(_) | OrderError::Unwritable(_) => {
            Outcome::ServerFailed
        }
    }
}

/// What the operator can do about a failed order.
fn advice_for(error: &OrderError, uses_hook: bool) -> &'static str {
    match error {
        OrderError::Rejected(_) => {
            "choose a name that the CA accepts, or put its certificate into --certificates"
        }
        OrderError::Refused(_) if uses_hook => {
            "check that --acme_dns_hook exits only once all name servers of the domain have the TXT record"
        }
        OrderError::Refused(_) => {
            "check that the name resolves to the ingress, and that port 80 or 443 is open, or give this server \
             --acme_dns_domains and --acme_dns_hook"
        }
        OrderError::Hook(_) => "fix the program in --acme_dns_hook",
        OrderError::Unwritable(_) => "make that directory writable",
        OrderError::Server(_) => {
            "check --acme_directory and the connection to it, which uses HTTPS_PROXY if set; a private CA needs --acme_ca_file"
        }
        OrderError::Locked
        | OrderError::Limited(_)
        | OrderError::Failed(_)
        | OrderError::Busy(_)
        | OrderError::AccountBlocked(_)
        | OrderError::UnknownAccount => "wait",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rejection_of_a_private_name_that_was_never_issued_is_quiet() {
        let rejected = Err(OrderError::Rejected(String::new()));
        let issued = Some(HeldCertificate { validity: Validity { from: 0, until: 1 }, is_own: true });
        assert_eq!(outcome_of(&rejected, "admin.internal", None), Outcome::Unsupported);
        assert_eq!(outcome_of(&rejected, "admin.internal", issued), Outcome::Refused);
        assert_eq!(outcome_of(&rejected, "shop.example", None), Outcome::Refused);
        let unvalidated = Err(OrderError::Refused(String::new()));
        assert_eq!(outcome_of(&unvalidated, "admin.internal", None), Outcome::Refused);
    }
}
