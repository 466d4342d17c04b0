//! HTTP checks: the status of the response to a GET request. Like Mesos' checker, which uses curl, this follows
//! redirects, doesn't verify certificates and ignores the body.
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use percent_encoding::utf8_percent_encode;
use plain_text::ESCAPED_IN_URL;
use url::{Host, Position, Url};

use super::port::connect;
use super::tls;

/// curl's default.
const MAX_REDIRECTS: usize = 50;
/// Longest response header in bytes.
const MAX_HEAD: u64 = 256 << 10;
/// How long a server may continue to send its response. Servers log an error when the connection is closed earlier.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// Server, protocol and path of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    address: SocketAddr,
    tls: bool,
    /// With the query, percent-encoded.
    path: String,
}

struct Response {
    status: u16,
    location: Option<String>,
}

/// Status of the last response. A redirect to a host name isn't followed; its own status counts.
pub(super) fn status(mut target: Target) -> Result<u16, String> {
    for _ in 0..=MAX_REDIRECTS {
        let Response { status, location } = send_request(&target)?;
        if !(300..400).contains(&status) {
            return Ok(status);
        }
        match location.and_then(|location| target.follow(&location)) {
            Some(next) => target = next,
            None => return Ok(status),
        }
    }
    Err(format!("there are more than {MAX_REDIRECTS} redirects"))
}

fn send_request(target: &Target) -> Result<Response, String> {
    let Target { address, tls, path } = target;
    let failed = |error: io::Error| format!("{address} did not respond: {error}");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: tepui-check\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    );
    let socket = connect(*address)?;
    let stream = socket.try_clone().map_err(failed)?;
    let response = if *tls {
        exchange(tls::over(stream, address.ip()).map_err(failed)?, &socket, &request)
    } else {
        exchange(stream, &socket, &request)
    };
    response.map_err(failed)
}

/// Sends the request and reads the response header. `socket` is the connection below `stream`, for its timeout.
fn exchange(mut stream: impl Read + Write, socket: &TcpStream, request: &str) -> io::Result<Response> {
    stream.write_all(request.as_bytes())?;
    stream.flush()?;
    let mut reader = BufReader::new(stream);
    let response = read_head(&mut reader.by_ref().take(MAX_HEAD))?;
    // Discard the body for a moment, so that the server doesn't log an aborted connection.
    socket.set_read_timeout(Some(DRAIN_TIMEOUT))?;
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    let mut discarded = [0; 4096];
    while reader.read(&mut discarded).is_ok_and(|length| length > 0) && Instant::now() < deadline {}
    Ok(response)
}

/// Reads the first response header that isn't interim (1xx).
fn read_head(reader: &mut impl BufRead) -> io::Result<Response> {
    loop {
        let line = read_line(reader)?;
        let status = line.strip_prefix("HTTP/").and_then(|line| line.split(' ').nth(1)?.parse::<u16>().ok());
        let status = status.ok_or_else(|| io::Error::other("it doesn't speak HTTP"))?;
        let mut location = None;
        loop {
            let line = read_line(reader)?;
            match line.split_once(':') {
                None if line.is_empty() => break,
                Some((name, value)) if name.eq_ignore_ascii_case("location") => {
                    location = Some(value.trim().to_owned());
                }
                _ => {}
            }
        }
        if !(100..200).contains(&status) {
            return Ok(Response { status, location });
        }
    }
}

fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line)?;
    if line.pop() != Some(b'\n') {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(String::from_utf8_lossy(&line).trim_end_matches('\r').to_owned())
}

impl Target {
    /// The path is sent as it is configured, without its fragment: servers may tell `/a/../b` from `/b`.
    pub(super) fn new(address: SocketAddr, tls: bool, path: &str) -> Target {
        let path = path.split('#').next().unwrap_or_default();
        let path = utf8_percent_encode(path.strip_prefix('/').unwrap_or(path), ESCAPED_IN_URL);
        Target { address, tls, path: format!("/{path}") }
    }

    /// Resolves the location of a redirect as in RFC 3986. `localhost` stands for the current server; other names are
    /// not looked up, see [`super::port`].
    fn follow(&self, location: &str) -> Option<Target> {
        let scheme = if self.tls { "https" } else { "http" };
        let base = Url::parse(&format!("{scheme}://localhost:{}{}", self.address.port(), self.path)).ok()?;
        let url = base.join(&utf8_percent_encode(location, ESCAPED_IN_URL).to_string()).ok()?;
        let mut address = self.address;
        address.set_port(url.port_or_known_default()?);
        match url.host()? {
            Host::Ipv4(ip) => address.set_ip(ip.into()),
            Host::Ipv6(ip) => address.set_ip(ip.into()),
            Host::Domain("localhost") => {}
            Host::Domain(_) => return None,
        }
        let path = &url[Position::BeforePath..Position::AfterQuery];
        matches!(url.scheme(), "http" | "https").then(|| Target::new(address, url.scheme() == "https", path))
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn check_path_is_percent_encoded_but_otherwise_unchanged() {
        for (path, sent) in [
            ("", "/"),
            ("health", "/health"),
            ("//a", "//a"),
            ("/a/../b/./%2e?c='d'#e", "/a/../b/./%2e?c='d'"),
            ("/é <\"x\">\r\n", "/%C3%A9%20%3C%22x%22%3E%0D%0A"),
        ] {
            assert_eq!(Target::new(([127, 0, 0, 1], 80).into(), false, path).path, sent);
        }
    }

    #[test]
    fn redirects_are_followed_only_on_the_same_host() {
        let from = Target::new(([127, 0, 0, 1], 8080).into(), false, "/a/b?c=d");
        for (location, target) in [
            ("/x?next=http://other/", Some("127.0.0.1:8080 /x?next=http://other/")),
            ("x", Some("127.0.0.1:8080 /a/x")),
            ("?x", Some("127.0.0.1:8080 /a/b?x")),
            ("", Some("127.0.0.1:8080 /a/b?c=d")),
            ("../status", Some("127.0.0.1:8080 /status")),
            ("./login", Some("127.0.0.1:8080 /a/login")),
            ("/x|\\y?{é}", Some("127.0.0.1:8080 /x%7C%5Cy?%7B%C3%A9%7D")),
            ("ftp://localhost/", None),
            ("//localhost:1/x y#z", Some("127.0.0.1:1 /x%20y")),
            ("HTTP://localhost", Some("127.0.0.1:80 /")),
            ("https://127.0.0.2?x", Some("127.0.0.2:443 tls /?x")),
            ("http://[::1]/", Some("[::1]:80 /")),
            ("http://[::1]:81/", Some("[::1]:81 /")),
            ("https://login.example.org/?to=me", None),
            ("http://127.0.0.1:99999/", None),
        ] {
            let followed = from
                .follow(location)
                .map(|to| format!("{}{} {}", to.address, if to.tls { " tls" } else { "" }, to.path));
            assert_eq!(followed.as_deref(), target, "{location}");
        }
    }

    #[test]
    fn response_status_and_location_are_parsed() {
        for (head, expected) in [
            ("HTTP/1.1 200 OK\r\nLocation: /x\r\n\r\n", Some((200, Some("/x")))),
            ("HTTP/1.0 404\n\n", Some((404, None))),
            (
                "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 302 Found\r\nlocation:y\r\n\r\nbody",
                Some((302, Some("y"))),
            ),
            ("HTTP/1.1 200 OK\r\nno end", None),
            ("HTTP/1.1 many\r\n\r\n", None),
            ("SSH-2.0-OpenSSH\r\n", None),
            ("", None),
        ] {
            let read = read_head(&mut head.as_bytes()).ok();
            let read = read.as_ref().map(|answer| (answer.status, answer.location.as_deref()));
            assert_eq!(read, expected, "{head:?}");
        }
    }

    /// Starts a server that sends one response per connection, in this order. Returns its address.
    fn server(answers: Vec<&'static str>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            for answer in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let mut head = String::new();
                let mut reader = BufReader::new(stream.try_clone().unwrap());
                while !head.ends_with("\r\n\r\n") {
                    assert!(reader.read_line(&mut head).unwrap() > 0, "{head}");
                }
                let wants = answer.split(' ').next().unwrap();
                assert!(head.starts_with(&format!("GET {wants} HTTP/1.1\r\n")), "{head}");
                stream.write_all(&answer.as_bytes()[wants.len() + 1..]).unwrap();
            }
        });
        address
    }

    #[test]
    fn final_response_status_decides_the_check() {
        let of = |answers| status(Target::new(server(answers), false, "/health"));
        assert_eq!(of(vec!["/health HTTP/1.1 503 No\r\n\r\nwhy"]), Ok(503));
        let moved = "/health HTTP/1.1 301 Moved\r\nLocation: /new\r\n\r\n";
        assert_eq!(of(vec![moved, "/new HTTP/1.1 204 None\r\n\r\n"]), Ok(204));
        let down = "/health HTTP/1.1 302 Found\r\nLocation: app/health\r\n\r\n";
        let up = "/app/health HTTP/1.1 302 Found\r\nLocation: ../status\r\n\r\n";
        assert_eq!(of(vec![down, up, "/status HTTP/1.1 200 OK\r\n\r\n"]), Ok(200));
        let elsewhere = "/health HTTP/1.1 302 Found\r\nLocation: https://example.org/\r\n\r\n";
        assert_eq!(of(vec![elsewhere]), Ok(302));
        let circle = "/health HTTP/1.1 302 Found\r\nLocation: /health\r\n\r\n";
        assert!(of(vec![circle; 51]).unwrap_err().contains("redirects"));
        assert!(of(vec!["/health nonsense\r\n"]).unwrap_err().contains("HTTP"));
        assert!(of(vec!["/health "]).unwrap_err().contains("did not respond"));
    }
}
