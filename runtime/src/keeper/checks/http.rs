//! HTTP checks: the status of the response to a GET request. Like Mesos' checker, which uses curl, this follows
//! redirects, doesn't verify certificates and ignores the body.
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::port::connect;
use super::tls;

/// curl's default.
const MAX_REDIRECTS: usize = 50;
/// Longest response header in bytes.
const MAX_HEAD: u64 = 256 << 10;
/// How long a server may continue to send its response. Servers log an error when the connection is closed earlier.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// Server, path and protocol of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    address: SocketAddr,
    tls: bool,
    path: String,
}

struct Response {
    status: u16,
    location: Option<String>,
}

/// Status of the last response. A redirect to another host isn't followed; its own status counts.
pub(super) fn status(mut target: Target) -> Result<u16, String> {
    for _ in 0..=MAX_REDIRECTS {
        let Response { status, location } = send_request(&target)?;
        let location = location.filter(|_| (300..400).contains(&status));
        match location.and_then(|location| target.follow(&location)) {
            Some(next) => target = next,
            None => return Ok(status),
        }
    }
    Err(format!("there are more than {MAX_REDIRECTS} redirects"))
}

fn send_request(target: &Target) -> Result<Response, String> {
    let Target { address, tls, path } = target;
    let failed = |error: io::Error| format!("{address} gives no answer: {error}");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: tepui-check\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    );
    let socket = connect(*address)?;
    let line = socket.try_clone().map_err(failed)?;
    let response = if *tls {
        exchange(tls::over(line, address.ip()).map_err(failed)?, &socket, &request)
    } else {
        exchange(line, &socket, &request)
    };
    response.map_err(failed)
}

fn exchange(mut stream: impl Read + Write, socket: &TcpStream, request: &str) -> io::Result<Response> {
    stream.write_all(request.as_bytes())?;
    stream.flush()?;
    let mut reader = BufReader::new(stream);
    let response = read_head(&mut reader.by_ref().take(MAX_HEAD))?;
    socket.set_read_timeout(Some(DRAIN_TIMEOUT))?;
    let end = Instant::now() + DRAIN_TIMEOUT;
    let mut rest = [0; 4096];
    while reader.read(&mut rest).is_ok_and(|length| length > 0) && Instant::now() < end {}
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
    pub(super) fn new(address: SocketAddr, tls: bool, path: &str) -> Target {
        Target { address, tls, path: in_url(path) }
    }

    /// The target of a redirect, if it is on the same host.
    fn follow(&self, location: &str) -> Option<Target> {
        let after = |scheme: &str| {
            let start = location.get(..scheme.len())?;
            start.eq_ignore_ascii_case(scheme).then(|| &location[scheme.len()..])
        };
        let (tls, rest) = if let Some(rest) = after("http://") {
            (false, rest)
        } else if let Some(rest) = after("https://") {
            (true, rest)
        } else if let Some(rest) = after("//") {
            (self.tls, rest)
        } else {
            return Some(Target { path: in_url(&self.relative(location)), ..self.clone() });
        };
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let address = address_of(&rest[..end], tls, self.address.ip())?;
        Some(Target::new(address, tls, &rest[end..]))
    }

    fn relative(&self, location: &str) -> String {
        let path = self.path.split('?').next().unwrap_or_default();
        match location.chars().next() {
            Some('/') => location.to_owned(),
            Some('?' | '#') | None => format!("{path}{location}"),
            Some(_) => {
                let directory = path.rfind('/').map_or("", |end| &path[..end]);
                format!("{directory}/{location}")
            }
        }
    }
}

/// Parses the address in a URL. Names are not looked up, see [`super::port`].
fn address_of(authority: &str, tls: bool, own: IpAddr) -> Option<SocketAddr> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
        _ => (authority, if tls { 443 } else { 80 }),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let ip = if host.eq_ignore_ascii_case("localhost") { own } else { host.parse().ok()? };
    Some(SocketAddr::new(ip, port))
}

/// The path for a request: from its first slash to the fragment, with invalid characters percent-encoded.
fn in_url(path: &str) -> String {
    let path = path.split('#').next().unwrap_or_default();
    let mut url = if path.starts_with('/') { String::new() } else { "/".to_owned() };
    for c in path.chars() {
        if c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c) {
            url.push(c);
        } else {
            for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(url, "%{byte:02X}");
            }
        }
    }
    url
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn redirects_lead_to_the_same_host_or_nowhere() {
        let from = Target::new(([127, 0, 0, 1], 8080).into(), false, "/a/b?c=d");
        for (location, target) in [
            ("/x?next=http://other/", Some("127.0.0.1:8080 /x?next=http://other/")),
            ("x", Some("127.0.0.1:8080 /a/x")),
            ("?x", Some("127.0.0.1:8080 /a/b?x")),
            ("", Some("127.0.0.1:8080 /a/b")),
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
    fn response_headers() {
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
    fn the_status_of_the_last_response_counts() {
        let of = |answers| status(Target::new(server(answers), false, "/health"));
        assert_eq!(of(vec!["/health HTTP/1.1 503 No\r\n\r\nwhy"]), Ok(503));
        let moved = "/health HTTP/1.1 301 Moved\r\nLocation: /new\r\n\r\n";
        assert_eq!(of(vec![moved, "/new HTTP/1.1 204 None\r\n\r\n"]), Ok(204));
        let elsewhere = "/health HTTP/1.1 302 Found\r\nLocation: https://example.org/\r\n\r\n";
        assert_eq!(of(vec![elsewhere]), Ok(302));
        let circle = "/health HTTP/1.1 302 Found\r\nLocation: /health\r\n\r\n";
        assert!(of(vec![circle; 51]).unwrap_err().contains("redirects"));
        assert!(of(vec!["/health nonsense\r\n"]).unwrap_err().contains("HTTP"));
        assert!(of(vec!["/health "]).unwrap_err().contains("gives no answer"));
    }
}
