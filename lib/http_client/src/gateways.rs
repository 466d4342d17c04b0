//! The gateways through which a client reaches a cluster. Any of them will do, so connections fail over.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use coordination::HostPort;

#[derive(Debug, Default)]
pub(crate) struct Gateways {
    /// Requests name the first one, which stands for all.
    addresses: Vec<HostPort>,
    /// Index of the gateway that accepted the last connection.
    preferred: AtomicUsize,
}

impl Gateways {
    pub(crate) fn new(addresses: Vec<HostPort>) -> Gateways {
        Gateways { addresses, preferred: AtomicUsize::new(0) }
    }

    pub(crate) fn first(&self) -> Option<&HostPort> {
        self.addresses.first()
    }

    /// Tries each gateway in turn. The error is that of the last one.
    pub(crate) async fn connect<T, F>(&self, connect: impl Fn(HostPort) -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let start = self.preferred.load(Ordering::Relaxed);
        let mut last_error = io::ErrorKind::NotFound.into();
        for index in (start..self.addresses.len()).chain(0..start) {
            match connect(self.addresses[index].clone()).await {
                Ok(connection) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(connection);
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;
    use crate::http::{HttpClient, HttpRequest};

    fn address(listener: &TcpListener) -> HostPort {
        HostPort { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() }
    }

    #[tokio::test]
    async fn requests_fail_over_to_another_gateway_and_get_the_prefix() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let live = address(&listener);
        // The socket reserves the port, but refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let dead = HostPort { port: socket.local_addr().unwrap().port(), ..live.clone() };
        let server = std::thread::spawn(move || {
            [(); 3].map(|()| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut head = [0; 4096];
                let length = stream.read(&mut head).unwrap();
                stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").unwrap();
                String::from_utf8_lossy(&head[..length]).split(' ').nth(1).unwrap().to_owned()
            })
        });
        let client = HttpClient::new().via_gateways(vec![dead.clone(), live.clone()]).with_prefix("/mesos");
        assert_eq!(client.gateway(), Some(&dead));
        client.send_request(&dead, &HttpRequest::get("/state?a")).await.unwrap();
        client.open(&dead, &HttpRequest::get("/api/v1")).await.unwrap();
        client.send_request(&live, &HttpRequest::get("/direct")).await.unwrap();
        assert_eq!(server.join().unwrap(), ["/mesos/state?a", "/mesos/api/v1", "/direct"]);
    }
}
