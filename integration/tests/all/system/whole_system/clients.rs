//! Steady clients: one appends numbered lines to the database, and two read from the web app by its VIP and the gateway.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use integration::{Host, OrFail};

use super::cluster::{INGRESS, System, WORKERS};
use super::workloads::{App, Identity};

const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A line that the database has acknowledged.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    pub number: u64,
    pub writer: Identity,
}

#[derive(Default)]
struct History {
    is_stopping: AtomicBool,
    acknowledged: Mutex<Vec<Acknowledged>>,
    /// When each failed request began, and its error.
    failures: Mutex<Vec<(Instant, String)>>,
}

/// The clients stop when this is dropped.
pub struct Clients {
    history: Arc<History>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    pub fn start(system: &System) -> Clients {
        let history = Arc::new(History::default());
        let spawn = |host: Host, app: App, to: SocketAddr| {
            let history = Arc::clone(&history);
            thread::spawn(move || {
                host.enter();
                send_requests(&history, app, to);
            })
        };
        let mut threads = Vec::from(App::ALL.map(|app| spawn(system.hosts[WORKERS].clone(), app, app.vip())));
        threads.push(spawn(system.network.host(0), App::Web, INGRESS));
        Clients { history, threads }
    }

    /// All acknowledged lines, oldest first.
    pub fn acknowledged(&self) -> Vec<Acknowledged> {
        self.history.acknowledged.lock().or_fail("the history").clone()
    }

    /// The errors of the requests that began after this time.
    pub fn failures_since(&self, start: Instant) -> Vec<String> {
        let failures = self.history.failures.lock().or_fail("the history");
        let recent = failures.iter().filter(|(began, _)| *began >= start);
        recent.map(|(began, error)| format!("after {:?}: {error}", *began - start)).collect()
    }
}

fn send_requests(history: &History, app: App, to: SocketAddr) {
    let method = if app == App::Database { "POST" } else { "GET" };
    for number in (0..u64::MAX).take_while(|_| !history.is_stopping.load(Ordering::Relaxed)) {
        let began = Instant::now();
        let path = format!("/{number}");
        match Identity::fetch(&app.request(method, &path).timeout(testkit::timeout(REQUEST_TIMEOUT)), to) {
            Ok(writer) if app == App::Database => {
                history.acknowledged.lock().or_fail("the history").push(Acknowledged { number, writer });
            }
            Ok(_) => {}
            Err(error) => history.failures.lock().or_fail("the history").push((began, error)),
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
