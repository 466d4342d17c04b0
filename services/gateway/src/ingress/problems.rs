//! Background checks that add the ingress' entries to the cluster's list of problems. None of them returns.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use authority::now;
use background::JoinSet;
use discovery::DirectoryWatch;
use model::problems::Severity;
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::acme::{AcmeSettings, wildcard_of};
use super::certificates::CertificateStore;
use super::outcomes::Monitor;
use super::routes::{RoutingTable, Workload};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than an election.
const MASTER_TIMEOUT: Duration = Duration::from_secs(30);
/// Most instances that are probed at a time.
pub(super) const MAX_PROBES: usize = 100;

pub(crate) async fn report_lost_master(directory: Arc<DirectoryWatch>) -> Infallible {
    let mut last_connected = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        if directory.is_connected() {
            last_connected = Instant::now();
        }
        let problem = (last_connected.elapsed() > MASTER_TIMEOUT).then(|| {
            let cause = "its ingress has no connection to a master, and serves the last known routes";
            let remedy = "check that a master leads, and that the firewall allows its port";
            Problem::critical(ProblemKind::RoutesOutdated, Subject::this_host(), cause, remedy)
        });
        problems::set("ingress link to the master", problem);
    }
}

/// Reports instances that are in rotation but accept no connection, and other apps whose requests keep failing. An instance
/// is probed only from a client's failed request until its first success, so working apps get no extra connections.
pub(super) async fn report_failing_apps(routes: watch::Receiver<Arc<RoutingTable>>, mut monitor: Monitor) {
    let mut failures = BTreeMap::<SocketAddr, ErrorKind>::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let table = routes.borrow().clone();
        let mut probes = JoinSet::new();
        for address in suspects(&table, &failures).into_iter().take(MAX_PROBES) {
            probes.spawn(probe(address));
        }
        failures = probes.join_all().await.into_iter().flatten().collect();
        problems::set("ingress upstreams", unreachable_apps(&table, &failures));
        let failing = monitor.check(Instant::now(), &table, &|address| failures.contains_key(&address));
        problems::set("ingress requests", failing);
    }
}

/// The addresses to probe: instances with a recent connection failure, or whose last probe has failed.
fn suspects(table: &RoutingTable, failures: &BTreeMap<SocketAddr, ErrorKind>) -> BTreeSet<SocketAddr> {
    let instances = table.upstreams.iter().flat_map(|(_, instances)| instances);
    let suspects =
        instances.filter(|instance| instance.load.has_failed() || failures.contains_key(&instance.address));
    suspects.map(|instance| instance.address).collect()
}

/// Tries to connect. Returns the address with the cause of the failure, or `None` if it works.
pub(super) async fn probe(address: SocketAddr) -> Option<(SocketAddr, ErrorKind)> {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(connected) => Some((address, connected.err()?.kind())),
        Err(_) => Some((address, ErrorKind::TimedOut)),
    }
}

/// Advice for an instance that accepts no connections, with firewall commands if it is on another host. Firewalls
/// rarely refuse a connection, so a refusal most likely means that nothing listens.
fn unreachable_remedy(app: &Workload, instance: SocketAddr, error: ErrorKind) -> String {
    let listens = "check that it listens on its port on all addresses";
    if error == ErrorKind::ConnectionRefused {
        let first = match &app.path {
            Some(path) => format!("check with `tepui app explain {path}` that it listens on its port"),
            None => listens.to_owned(),
        };
        return format!(
            "{first}; if it does, check that no firewall on {} rejects the connection",
            instance.ip()
        );
    }

    let host = instance.ip();
    let port = instance.port();
    match source_address(instance) {
        Ok(source) if source != host => format!(
            "if {host} is up, {listens}; if it has a firewall, run there `ufw prepend allow from {source} to any port {port} proto tcp`, \
             `firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source address={source} port port={port} \
             protocol=tcp accept'; firewall-cmd --reload` or `nft insert rule inet filter input ip saddr {source} tcp dport \
             {port} accept`"
        ),
        _ => format!("{listens}, and that no firewall blocks it"),
    }
}

/// Connecting a UDP socket selects the source address, and sends nothing.
fn source_address(instance: SocketAddr) -> std::io::Result<IpAddr> {
    let socket = std::net::UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(instance)?;
    Ok(socket.local_addr()?.ip())
}

fn unreachable_apps(table: &RoutingTable, failures: &BTreeMap<SocketAddr, ErrorKind>) -> Vec<Problem> {
    let problems = table.upstreams.iter().filter_map(|(app, instances)| {
        let (address, why) =
            instances.iter().find_map(|instance| failures.get_key_value(&instance.address))?;
        let cause = format!("the ingress can't connect to its instance at {address}: {why}");
        let remedy = unreachable_remedy(app, *address, *why);
        let ends = source_address(*address).map(|source| vec![source, address.ip()]).unwrap_or_default();
        Some(app.problem(ProblemKind::AppUnreachable, cause, &remedy).at_addresses(&ends))
    });
    problems.collect()
}

/// Gives advice for each wildcard route that has no certificate, and gets none from the ACME server.
pub(super) async fn report_uncovered_wildcards(
    store: CertificateStore,
    routes: watch::Receiver<Arc<RoutingTable>>,
    acme: AcmeSettings,
) {
    let cause = "none is ordered, since a wildcard needs the DNS challenge";
    let remedy = "give its domain in --acme_dns_domains, with --acme_dns_hook, or put a certificate into --certificates";
    loop {
        sleep(CERTIFICATE_INTERVAL).await;
        let table = routes.borrow().clone();
        let mut advice = Vec::new();
        for name in table.wildcard_names() {
            if acme.hook_for(&name).is_none()
                && store.now().of_name(&name).is_none()
                && let Some(mut problem) =
                    table.certificate_problem(ProblemKind::CertificateOrderFailed, &name, cause, remedy)
            {
                problem.severity = Severity::Advice;
                advice.push(problem);
            }
        }
        problems::set("wildcards without a certificate", advice);
    }
}

pub(super) async fn report_expiring_certificates(
    store: CertificateStore,
    routes: watch::Receiver<Arc<RoutingTable>>,
    console_names: Vec<String>,
) {
    loop {
        sleep(CERTIFICATE_INTERVAL).await;
        let table = routes.borrow().clone();
        problems::set(
            "expiry of ingress certificates",
            expiring_certificates(&store, &table, &console_names),
        );
    }
}

fn expiring_certificates(
    store: &CertificateStore,
    table: &RoutingTable,
    console_names: &[String],
) -> Vec<Problem> {
    let certificates = store.now();
    let wildcards: Vec<String> = table.wildcard_names().collect();
    let names = table.host_names().chain(console_names.iter().chain(&wildcards).map(String::as_str));
    let problems = names.filter_map(|name| {
        let cause = format!("it {}", certificates.of_name(name)?.validity.warning(now())?);
        // A name's own certificate isn't renewed while a wildcard certificate is ready to take over.
        let successor = wildcard_of(name).and_then(|wildcard| certificates.of_name(&wildcard));
        if successor.is_some_and(|certificate| certificate.validity.warning(now()).is_none()) {
            return None;
        }
        let remedy = "renew its file in --certificates, or fix its ACME order";
        table.certificate_problem(ProblemKind::CertificateExpiring, name, &cause, remedy)
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_connection_points_to_the_app_first() {
        let app = Workload { name: "web".to_owned(), path: Some("/web".to_owned()), stack: None };
        let remedy = unreachable_remedy(&app, ([127, 0, 0, 2], 31000).into(), ErrorKind::ConnectionRefused);
        assert!(
            remedy.starts_with("check with `tepui app explain /web`") && !remedy.contains("ufw"),
            "{remedy}"
        );
    }
}
