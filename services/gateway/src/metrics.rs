//! Metrics of the gateway.

use std::sync::Arc;
use std::time::Instant;

use discovery::DirectoryWatch;
use serving::metrics::{Descriptions, Snapshot, add_process};

use crate::ingress::{self, IngressMetrics, outcomes};
use crate::proxy::ReverseProxy;

const OWN: &Descriptions = &[
    ("gateway/uptime_secs", "Seconds since the start of this gateway."),
    ("gateway/*/requests", "Requests proxied to masters and schedulers, to services, or to apps."),
    ("gateway/*/failed_requests", "Requests that got no response from the upstream server."),
    ("gateway/*/idle_connections", "Idle connections to upstream servers."),
    ("gateway/*/websockets", "Open WebSockets and other upgraded connections."),
];

/// Sources of the metrics.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub started: Instant,
    pub directory: Arc<DirectoryWatch>,
    /// Names of the proxies as in the metrics' keys.
    pub proxies: Vec<(&'static str, ReverseProxy)>,
    /// None without ingress ports.
    pub ingress: Option<IngressMetrics>,
}

impl Metrics {
    /// The current values. Those of single apps name the apps of all teams, so they need `shows_apps`.
    pub(crate) fn snapshot(&self, shows_apps: bool) -> Snapshot {
        let mut metrics = Snapshot::default();
        add_process(&mut metrics, None);
        if let Some(is_connected) = coordination::is_zookeeper_connected() {
            metrics.gauge_count("tepui/zookeeper/connected", usize::from(is_connected));
        }
        metrics.gauge_count("tepui/master/connected", usize::from(self.directory.is_connected()));
        metrics.gauge("gateway/uptime_secs", self.started.elapsed().as_secs_f64());
        for (name, proxy) in &self.proxies {
            let statistics = proxy.statistics();
            metrics.counter(format!("gateway/{name}/requests"), statistics.requests);
            metrics.counter(format!("gateway/{name}/failed_requests"), statistics.failures);
            metrics.gauge_count(format!("gateway/{name}/idle_connections"), statistics.idle_connections);
            metrics.gauge_count(format!("gateway/{name}/websockets"), statistics.upgrades);
        }
        if let Some(ingress) = &self.ingress {
            ingress.add_to(&mut metrics);
            if shows_apps {
                outcomes::add_apps(&ingress.outcomes.totals(), &mut metrics);
            }
        }
        metrics
    }

    /// The metrics in Prometheus' text format.
    pub(crate) fn prometheus(&self, shows_apps: bool) -> String {
        let descriptions: Vec<_> =
            ingress::METRICS.iter().chain(outcomes::METRICS).chain(OWN).copied().collect();
        self.snapshot(shows_apps).prometheus(&descriptions)
    }
}
