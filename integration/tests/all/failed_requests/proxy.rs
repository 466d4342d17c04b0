//! HTTP proxies that record the routes of a command's requests, and answer some with 503.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use integration::OrFail;

/// A lasting fault ends after so many requests, since a command that polls would wait for a minute.
const MAX_FAILURES: usize = 24;
/// Without the header of an agent, the command would send its request to the agent directly.
const UNAVAILABLE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nTepui-Agent: S0\r\nContent-Length: 0\r\n\r\n";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// The method and the path, with `*` for an id.
    pub name: String,
    pub is_read: bool,
}

impl Route {
    fn parse(head: &str) -> Route {
        let mut words = head.split(' ');
        let method = words.next().or_fail("a method");
        let target = words.next().or_fail("a target");
        let segments = target.split('?').next().or_fail("a path").split('/');
        let path: Vec<&str> =
            segments.map(|segment| if segment.len() > 20 { "*" } else { segment }).collect();
        let is_read = ["GET", "HEAD"].contains(&method) || target.contains("dryRun=true");
        Route { name: format!("{method} {}", path.join("/")), is_read }
    }
}

#[derive(Clone, Debug, Default)]
pub enum Fault {
    #[default]
    None,
    /// Each route fails its first read.
    Once,
    Lasting(Route),
}

#[derive(Default)]
struct State {
    fault: Fault,
    counts: BTreeMap<Route, usize>,
}

/// Proxies that share one fault and one record. They last as long as the process.
#[derive(Clone, Default)]
pub struct Proxies(Arc<Mutex<State>>);

impl Proxies {
    /// Starts a proxy for a server, and returns its address.
    pub fn add(&self, server: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").or_fail("a port");
        let address = listener.local_addr().or_fail("an address");
        let proxies = self.clone();
        let server = server.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let upstream = TcpStream::connect(&server).or_fail(&server);
                let proxies = proxies.clone();
                thread::spawn(move || {
                    // Either side may close at any time.
                    let _ = proxies.relay(&client, &upstream);
                    upstream.shutdown(Shutdown::Both)
                });
            }
        });
        address.to_string()
    }

    /// Sets the fault, and returns the routes that were requested under the previous one.
    pub fn switch(&self, fault: Fault) -> Vec<Route> {
        let mut state = self.0.lock().or_fail("the state");
        state.fault = fault;
        std::mem::take(&mut state.counts).into_keys().collect()
    }

    /// Records a request, and returns whether it passes.
    fn admit(&self, route: &Route) -> bool {
        let mut state = self.0.lock().or_fail("the state");
        let count = *state.counts.entry(route.clone()).and_modify(|count| *count += 1).or_insert(1);
        match &state.fault {
            Fault::None => true,
            Fault::Once => count > 1 || !route.is_read,
            Fault::Lasting(failing) => count > MAX_FAILURES || route != failing,
        }
    }

    fn relay(&self, mut client: &TcpStream, mut upstream: &TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let mut responses = upstream.try_clone()?;
        let mut receiver = client.try_clone()?;
        thread::spawn(move || io::copy(&mut responses, &mut receiver).and(receiver.shutdown(Shutdown::Both)));

        let mut requests = BufReader::new(client);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if requests.read_line(&mut head)? == 0 {
                    return Ok(());
                }
            }

            let length = match head.lines().find_map(|line| line.strip_prefix("content-length: ")) {
                Some(length) => length.parse().or_fail("a length"),
                // A streamed request has its connection to itself.
                None if head.contains("transfer-encoding: ") => u64::MAX,
                None => 0,
            };
            let mut body = (&mut requests).take(length);

            if self.admit(&Route::parse(&head)) {
                upstream.write_all(head.as_bytes())?;
                io::copy(&mut body, &mut upstream)?;
            } else {
                client.write_all(UNAVAILABLE)?;
                io::copy(&mut body, &mut io::sink())?;
            }
        }
    }
}
