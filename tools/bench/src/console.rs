//! Benchmark of the web console with 10,000 agents and 100,000 tasks: response time and size of each page.
//!
//! The agents are simulated on the same processors. A tenth of the tasks belong to 10,000 apps, which Marathon starts;
//! the agents reregister with the others. 200 stacks have three further apps each.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use coordination::HostPort;
use sdk::http::{HttpClient, HttpRequest};
use serde_json::json;

use crate::cluster::free_port;
use crate::figures::{Figures, percentile};
use crate::marathon::agents::Agents;
use crate::marathon::{Marathon, create_apps};
use crate::scale::{raise_descriptor_limit, start_master, task};

const AGENTS: usize = 10_000;
const TASKS_PER_AGENT: usize = 9;
const APPS: usize = 10_000;
const STACKS: usize = 200;
const READ_COUNT: usize = 20;
const RESPONSE_AIM: Duration = Duration::from_millis(100);
const MAX_PAGE_KB: f64 = 85.0;
/// Of a browser, for a page and its files.
const MAX_REQUESTS: usize = 10;

const PAGES: &[(&str, &str)] = &[
    ("the cluster", "/ui/cluster"),
    ("agents by memory", "/ui/agents?sort=mem&order=desc"),
    ("agents that match a word", "/ui/agents?q=host77"),
    ("an agent", "/ui/agent/bench-S77"),
    ("frameworks", "/ui/frameworks"),
    ("tasks of a framework", "/ui/frameworks?id=bench-framework"),
    ("a task", "/ui/task/bench-framework/task-77-3"),
    ("apps", "/ui/apps"),
    ("apps that match a word", "/ui/apps?q=app-77"),
    ("an app", "/ui/app/shop-7/app-77"),
    ("stacks", "/ui/stacks"),
    ("a stack", "/ui/stack/stack-77"),
];

pub fn run(figures: &mut Figures) -> Result<()> {
    raise_descriptor_limit()?;
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let marathon_port = free_port()?;
    let flags = ["--registry=in_memory", &format!("--marathon=127.0.0.1:{marathon_port}")];
    let (_master, port) = start_master(dir.path(), &flags)?;
    let marathon = Marathon::start_at(dir.path(), port, marathon_port)?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let tasks = (0..TASKS_PER_AGENT).map(task).collect();
        let agents = Agents::reregister(port, AGENTS, tasks).await?;
        marathon.client.wait_until_subscribed().await?;
        create_apps(&marathon, &agents, 0..APPS).await?;

        let services = (0..STACKS).flat_map(|number| ["web", "worker", "db"].map(|name| (number, name)));
        let services = services.map(|(number, name)| {
            let labels = json!({"tepui.stack": format!("stack-{number}")});
            json!({"id": format!("/stack-{number}/{name}"), "cmd": "true", "cpus": 0.1, "mem": 32, "labels": labels})
        });
        marathon.client.send("PUT", "/v2/apps", Some(services.collect())).await?;
        marathon.client.wait_until_running(APPS + 3 * STACKS, APPS + 3 * STACKS).await?;

        let to: HostPort = format!("127.0.0.1:{port}").parse()?;
        let (http, mut largest) = (HttpClient::new(), 0);
        for (name, path) in PAGES {
            largest = read(figures, (&http, &to), name, path).await?.max(largest);
        }

        // This app fits on no agent, so from now on all agents' resources are offered again and again.
        let large = json!({"id": "/large", "cmd": "true", "mem": 1_000_000});
        marathon.client.send("POST", "/v2/apps", Some(large)).await?;
        largest = read(figures, (&http, &to), "why an app waits", "/ui/app/large").await?.max(largest);
        figures.size("web console: the largest page", largest as f64 / 1e3, " KB", MAX_PAGE_KB);
        Ok(())
    })
}

/// Requests a page repeatedly, and returns its size in bytes.
async fn read(
    figures: &mut Figures,
    (http, to): (&HttpClient, &HostPort),
    name: &str,
    path: &str,
) -> Result<usize> {
    let (mut times, mut size) = (Vec::new(), 0);
    for _ in 0..READ_COUNT {
        let began = Instant::now();
        let page = http.send_request(to, &HttpRequest::get(path)).await?;
        times.push(began.elapsed());
        ensure!(page.status.is_success(), "{path}: {}: {}", page.status, page.message());
        size = page.body.len();

        let html = String::from_utf8_lossy(&page.body);
        let requests = 1 + html.matches("<link ").count() + html.matches(" src=").count();
        ensure!(requests <= MAX_REQUESTS, "{path} makes {requests} requests");
    }
    figures.time(&format!("web console: {name}"), percentile(&times, 50), RESPONSE_AIM);
    Ok(size)
}
