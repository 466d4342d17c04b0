//! What the hosts really use, from their metrics. Requests say little about it: a container may use far more, or nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use client::delegated::Server;
use coordination::HostPort;
use futures_util::future::join_all;
use model::overview::Cluster;
use wire::query::encode;

use crate::pages::agent_link;
use crate::parts::UsageBar;
use crate::session::PageRequest;

const METRICS_PATH: &str = "/metrics/snapshot";
/// A silent host holds the page up for this long.
const TIMEOUT: Duration = Duration::from_millis(1500);
const MEBIBYTE: f64 = 1024.0 * 1024.0;

/// A bar is missing if the host doesn't report its figures.
#[derive(Default)]
pub(super) struct HostRow {
    pub name: String,
    /// Empty for a server without an agent.
    pub href: String,
    pub is_silent: bool,
    pub load: Option<UsageBar>,
    pub memory: Option<UsageBar>,
    pub disk: Option<UsageBar>,
}

impl HostRow {
    fn add(&mut self, metrics: &BTreeMap<String, f64>) {
        let pair = |first: &str, second: &str| metrics.get(first).copied().zip(metrics.get(second).copied());
        let used = |(free, total): (f64, f64)| {
            UsageBar::limited_megabytes((total - free) / MEBIBYTE, total / MEBIBYTE)
        };
        self.load =
            pair("system/load_1min", "system/cpus_total").map(|(load, cpus)| UsageBar::load(load, cpus));
        self.memory = pair("tepui/memory/available_bytes", "system/mem_total_bytes").map(used);
        self.disk = pair("tepui/disk/free_bytes", "tepui/disk/total_bytes")
            .map(|(free, total)| UsageBar::disk(free / MEBIBYTE, total / MEBIBYTE));
    }
}

/// The agents that the overview lists singly, and the servers without one. None if the user may not read metrics.
pub(super) async fn read(request: &PageRequest, cluster: &Cluster) -> Vec<HostRow> {
    let Some(agents) = &cluster.fill.agents else { return Vec::new() };
    let master = request.master();

    let mut requests = Vec::new();
    for agent in agents {
        let row = HostRow { name: agent.hostname.clone(), href: agent_link(&agent.id), ..HostRow::default() };
        requests.push(fetch(master.clone(), format!("/agent/{}{METRICS_PATH}", encode(&agent.id)), row));
    }

    if let Some(view) = request.console.settings.view.as_ref().map(|view| view.borrow().clone()) {
        for server in &view.servers {
            let host = server.address.to_string();
            if agents.iter().all(|agent| agent.hostname != server.name && agent.hostname != host) {
                let row = HostRow { name: server.name.clone(), ..HostRow::default() };
                let address = HostPort { host, port: view.settings.ports.master };
                requests.push(fetch(master.with_address(address), METRICS_PATH.to_owned(), row));
            }
        }
    }
    let rows = join_all(requests).await;

    // Otherwise a user who may read no metrics would see only the silent hosts.
    let is_refused = rows.iter().any(Option::is_none) && rows.iter().flatten().all(|row| row.is_silent);
    if is_refused { Vec::new() } else { rows.into_iter().flatten().collect() }
}

async fn fetch(server: Server, path: String, mut row: HostRow) -> Option<HostRow> {
    match Box::pin(server.get_within(&path, TIMEOUT)).await {
        Ok(metrics) => row.add(&metrics),
        Err(why) if why.is_unavailable() => return None,
        Err(_) => row.is_silent = true,
    }
    Some(row)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_overloaded_host_stands_out_and_caches_are_not_used_memory() {
        let gibibyte = 1_u64 << 30;
        let metrics = json!({
            "system/load_1min": 30, "system/cpus_total": 2, "system/mem_free_bytes": 0,
            "system/mem_total_bytes": 4 * gibibyte, "tepui/memory/available_bytes": 3 * gibibyte,
        });
        let mut row = HostRow::default();
        row.add(&serde_json::from_value(metrics).unwrap());

        let load = row.load.unwrap().to_string();
        assert!(load.contains("hot") && load.contains("30 on 2 CPUs") && load.contains("100%"), "{load}");
        assert!(row.memory.unwrap().to_string().contains("1 of 4 GiB"));
        assert!(row.disk.is_none());
    }
}
