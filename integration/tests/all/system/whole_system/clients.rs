//! Steady clients: they append numbered lines to the stateful apps, and read from the web app by its VIP and the ingress.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use integration::{Host, OrFail};

use super::cluster::{System, WORKERS};
use super::workloads::{App, Identity};

const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How a client reaches its app.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    Vip,
    Ingress,
}

struct Failure {
    began: Instant,
    app: App,
    route: Route,
    error: String,
}

/// A line that a stateful app has acknowledged.
#[derive(Debug)]
pub struct Acknowledged {
    pub number: u64,
    pub began: Instant,
    pub writer: Identity,
}

#[derive(Default)]
struct History {
    is_stopping: AtomicBool,
    acknowledged: Mutex<Vec<Arc<Acknowledged>>>,
    failures: Mutex<Vec<Failure>>,
    /// Since when all requests of a client have failed.
    outages: Mutex<BTreeMap<(App, Route), Instant>>,
}

/// The clients stop when this is dropped.
pub struct Clients {
    history: Arc<History>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    pub fn start(system: &System) -> Clients {
        let history = Arc::new(History::default());
        let spawn = |host: Host, app: App, route: Route| {
            let history = Arc::clone(&history);
            let to = if route == Route::Vip { app.vip() } else { system.ingress() };
            thread::spawn(move || {
                host.enter();
                send_requests(&history, app, route, to);
            })
        };
        let mut threads =
            Vec::from(App::ALL.map(|app| spawn(system.agents[WORKERS].network.clone(), app, Route::Vip)));
        threads.push(spawn(system.member.network.clone(), App::Web, Route::Ingress));
        Clients { history, threads }
    }

    /// The lines that an app has acknowledged, oldest first.
    pub fn acknowledged(&self, app: App) -> Vec<Arc<Acknowledged>> {
        let lines = self.history.acknowledged.lock().or_fail("the history");
        lines.iter().filter(|line| line.writer.app == app).cloned().collect()
    }

    /// Since when all requests for an app have failed on one of its routes.
    pub fn failing_since(&self, app: App) -> Option<Instant> {
        let outages = self.history.outages.lock().or_fail("the history");
        outages.iter().filter(|((failing, _), _)| *failing == app).map(|(_, since)| *since).min()
    }

    /// The errors of the requests for these apps on these routes that began after this time.
    pub fn failures_since(&self, start: Instant, apps: &[App], routes: &[Route]) -> Vec<String> {
        let failures = self.history.failures.lock().or_fail("the history");
        let recent = failures.iter().filter(|failure| {
            failure.began >= start && apps.contains(&failure.app) && routes.contains(&failure.route)
        });
        recent.map(|failure| format!("after {:?}: {}", failure.began - start, failure.error)).collect()
    }
}

fn send_requests(history: &History, app: App, route: Route, to: SocketAddr) {
    let method = if app.is_stateful() { "POST" } else { "GET" };
    for number in (0..u64::MAX).take_while(|_| !history.is_stopping.load(Ordering::Relaxed)) {
        let began = Instant::now();
        let path = format!("/{number}");
        let result =
            Identity::fetch(&app.request(method, &path).timeout(testkit::timeout(REQUEST_TIMEOUT)), to);
        let mut outages = history.outages.lock().or_fail("the history");
        let since = outages.remove(&(app, route)).unwrap_or(began);
        if result.is_err() {
            outages.insert((app, route), since);
        }
        drop(outages);
        match result {
            Ok(writer) if app.is_stateful() => {
                let line = Arc::new(Acknowledged { number, began, writer });
                history.acknowledged.lock().or_fail("the history").push(line);
            }
            Ok(_) => {}
            Err(error) => {
                history.failures.lock().or_fail("the history").push(Failure { began, app, route, error });
            }
        }
        thread::park_timeout(REQUEST_INTERVAL);
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.history.is_stopping.store(true, Ordering::Relaxed);
        // A client that has panicked has printed why.
        self.threads.drain(..).for_each(|client| _ = client.join());
    }
}
