//! A receiver of webhooks, which records the requests that it has accepted.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::OrFail;

#[derive(Clone, Debug)]
pub struct WebhookRequest {
    /// Method and target, such as `POST /chat`.
    pub line: String,
    /// Null without a JSON body.
    pub body: Value,
}

/// Clones share their requests.
#[derive(Clone, Debug, Default)]
pub struct Webhook {
    requests: Arc<Mutex<Vec<WebhookRequest>>>,
    is_refusing: Arc<AtomicBool>,
}

impl Webhook {
    /// Starts to listen on a loopback port of the calling thread's network. 0 picks a free one.
    #[track_caller]
    pub fn listen(&self, port: u16) -> SocketAddr {
        let listener = TcpListener::bind(("127.0.0.1", port)).or_fail("a port for the webhook");
        let address = listener.local_addr().or_fail("the webhook's address");
        let webhook = self.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                // The sender may be killed at any time.
                let _ = webhook.serve(&stream);
            }
        });
        address
    }

    pub fn requests(&self) -> Vec<WebhookRequest> {
        self.requests.lock().or_fail("the webhook's requests").clone()
    }

    /// While set, requests get a 503 that quotes their target, as error pages do.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.is_refusing.store(is_refusing, Ordering::SeqCst);
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut head = Vec::new();
        for line in reader.by_ref().lines() {
            let line = line?;
            if line.is_empty() {
                break;
            }
            head.push(line);
        }
        let length = |line: &String| line.to_lowercase().strip_prefix("content-length:")?.trim().parse().ok();
        let mut body = vec![0; head.iter().find_map(length).unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let Some((line, _)) = head.first().and_then(|line| line.rsplit_once(' ')) else { return Ok(()) };
        if self.is_refusing.load(Ordering::SeqCst) {
            return write!(stream, "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\n\r\nno {line}");
        }
        let request =
            WebhookRequest { line: line.to_owned(), body: serde_json::from_slice(&body).unwrap_or_default() };
        self.requests.lock().or_fail("the webhook's requests").push(request);
        write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nok")
    }
}
