//! HTTPS requests that trust only the cluster's CA, one by one or as a steady stream.

use std::net::Ipv4Addr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use integration::process::pdeathsig_command;
use integration::{FreshHost, OrFail};

const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT_SECONDS: u64 = 60;

/// A request, as arguments of curl.
#[derive(Clone)]
pub struct Https(Vec<String>);

#[derive(PartialEq, Eq, Debug)]
pub struct Response {
    /// 0 if there was no response.
    pub status: u16,
    /// The body, or curl's error.
    pub text: String,
}

impl Https {
    /// The user must have logged in, which has stored the CA's certificate.
    pub fn get(user: &FreshHost, url: &str) -> Https {
        let ca = user.path(".config/tepui/contexts/default/ca.pem");
        Https(vec!["--cacert".to_owned(), ca.display().to_string(), url.to_owned()])
    }

    /// A request for a host name to the ingress of a server.
    pub fn ingress(user: &FreshHost, name: &str, server: Ipv4Addr) -> Https {
        Https::get(user, &format!("https://{name}/")).with("--resolve", &format!("{name}:443:{server}"))
    }

    pub fn with(mut self, option: &str, value: &str) -> Https {
        self.0.extend([option.to_owned(), value.to_owned()]);
        self
    }

    pub fn send(&self) -> Response {
        let timeout = testkit::timeout_secs(REQUEST_TIMEOUT_SECONDS).as_secs().to_string();
        let mut curl = pdeathsig_command("curl");
        curl.args(["-sS", "--noproxy", "*", "--max-time", &timeout, "--write-out", "\n%{http_code}"]);
        let output = curl.args(&self.0).output().or_fail("starting curl");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let (body, status) = stdout.rsplit_once('\n').or_fail("the status from curl");
        if output.status.success() {
            Response { status: status.parse().or_fail("a status"), text: body.trim().to_owned() }
        } else {
            Response { status: 0, text: String::from_utf8_lossy(&output.stderr).into_owned() }
        }
    }
}

/// Repeats a request until it is stopped or dropped.
pub struct Traffic {
    stop: Sender<()>,
    thread: JoinHandle<Vec<Response>>,
    /// A part of each response's body.
    expected: String,
}

impl Traffic {
    pub fn start(request: Https, expected: &str) -> Traffic {
        Traffic::start_with_interval(request, expected, REQUEST_INTERVAL)
    }

    pub fn start_with_interval(request: Https, expected: &str, interval: Duration) -> Traffic {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut responses = vec![request.send()];
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                responses.push(request.send());
            }
            responses
        });
        Traffic { stop, thread, expected: expected.to_owned() }
    }

    /// Stops the requests, and fails the test if one of them has failed.
    #[track_caller]
    pub fn assert_none_failed(self) {
        self.count_successes();
    }

    /// Like [`Traffic::assert_none_failed`], and returns the number of requests.
    #[track_caller]
    pub fn count_successes(self) -> usize {
        drop(self.stop);
        let responses = self.thread.join().or_fail("the client's thread");
        let has_failed =
            |response: &&Response| response.status != 200 || !response.text.contains(&self.expected);
        let failures: Vec<&Response> = responses.iter().filter(has_failed).collect();
        println!("{} requests for {:?}", responses.len(), self.expected);
        assert!(
            failures.is_empty(),
            "{} of {} requests failed: {failures:#?}",
            failures.len(),
            responses.len()
        );
        responses.len()
    }
}
