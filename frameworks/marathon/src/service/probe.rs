//! Sends one health or readiness check to a port of an instance.

use std::process::Stdio;
use std::sync::LazyLock;

use bytes::Bytes;
use coordination::HostPort;
use http::Request;
use http::header::{CONTENT_TYPE, HOST, USER_AGENT};
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::utf8_percent_encode;
use plain_text::ESCAPED_IN_URL;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio_rustls::TlsConnector;

use super::host_names::HostNames;
use crate::logic::CheckResponse;

/// How much of a response's body is kept, in bytes.
const MAX_BODY: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scheme {
    Tcp,
    Http,
    Https,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Probe {
    pub scheme: Scheme,
    pub host: String,
    pub port: u16,
    pub path: String,
    /// Whether the beginning of the response's body is kept.
    pub keeps_body: bool,
}

impl Probe {
    /// Runs the check once. Returns the HTTP response, if there is one.
    pub(super) async fn send(&self, names: &HostNames) -> Result<Option<CheckResponse>, String> {
        let Probe { scheme, host, port, .. } = self;
        let failed = |why: &dyn std::error::Error| format!("{host}:{port}: {}", model::error_chain(why));
        let addresses = names.find(host, *port).await.map_err(|error| failed(&error))?;
        let stream = TcpStream::connect(&*addresses).await.map_err(|error| failed(&error))?;
        match scheme {
            Scheme::Tcp => Ok(None),
            Scheme::Http => self.request(stream).await.map(Some).map_err(|error| failed(&*error)),
            Scheme::Https => {
                let name = ServerName::try_from(host.clone()).map_err(|error| failed(&error))?;
                match TLS.connect(name, stream).await {
                    Ok(stream) => self.request(stream).await.map(Some).map_err(|error| failed(&*error)),
                    Err(error) => self.request_with_curl().await.map(Some).ok_or_else(|| failed(&error)),
                }
            }
        }
    }

    async fn request(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<CheckResponse, Box<dyn std::error::Error + Send + Sync>> {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The task exits when the sender is dropped; its error also surfaces in the response.
        background::spawn(connection);

        let host = HostPort { host: self.host.clone(), port: self.port }.to_string();
        let request =
            Request::get(request_target(&self.path)).header(HOST, host).header(USER_AGENT, "tepui-marathon");
        let response = sender.send_request(request.body(Empty::<Bytes>::new())?).await?;

        let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let (status, content_type) =
            (response.status().as_u16(), content_type.unwrap_or_default().to_owned());

        let mut body = Vec::new();
        if self.keeps_body {
            let mut rest = response.into_body();
            while body.len() < MAX_BODY
                && let Some(Ok(frame)) = rest.frame().await
            {
                frame.data_ref().into_iter().for_each(|data| body.extend_from_slice(data));
            }
            body.truncate(MAX_BODY);
        }

        Ok(CheckResponse { status, content_type, body: String::from_utf8_lossy(&body).into_owned() })
    }

    /// Repeats the request with curl, for servers whose ciphers this program's TLS library lacks, such as those with
    /// RSA key exchange. Mesos makes its checks with curl, too. `None` if curl isn't installed, or gets no response
    /// either.
    async fn request_with_curl(&self) -> Option<CheckResponse> {
        let url = format!(
            "https://{}{}",
            HostPort { host: self.host.clone(), port: self.port },
            request_target(&self.path)
        );
        let mut curl = Command::new("curl");
        curl.args(["-q", "--silent", "--insecure", "--globoff", "--noproxy", "*", "--output", "/dev/null"]);
        curl.args(["--write-out", "%{http_code} %{content_type}", "--url", &url]);
        let output =
            curl.stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).output().await.ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let (status, content_type) = text.split_once(' ')?;
        let status = status.parse().ok().filter(|status| *status > 0)?;
        Some(CheckResponse { status, content_type: content_type.to_owned(), body: String::new() })
    }
}

/// A check's path and query as they are sent: percent-encoded, and otherwise as they are configured.
fn request_target(path: &str) -> String {
    format!("/{}", utf8_percent_encode(path.strip_prefix('/').unwrap_or(path), ESCAPED_IN_URL))
}

/// Marathon: certificates are not verified, since instances are reached by addresses that certificates don't contain.
static TLS: LazyLock<TlsConnector> = LazyLock::new(|| TlsConnector::from(x509::unverified_client()));

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// Starts a server that answers one request with this text. Returns its port.
    fn server(answer: &'static str) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            // Connections without a request get no response.
            if stream.read(&mut [0; 1024]).is_ok_and(|length| length > 0) {
                stream.write_all(answer.as_bytes()).unwrap();
            }
        });
        port
    }

    fn probe(scheme: Scheme, port: u16) -> Probe {
        Probe { scheme, host: "127.0.0.1".to_owned(), port, path: "health".to_owned(), keeps_body: true }
    }

    #[test]
    fn any_health_check_path_yields_a_valid_url() {
        for (path, url) in [
            ("health", "/health"),
            ("/a?b=c%20d", "/a?b=c%20d"),
            ("/é {x}", "/%C3%A9%20%7Bx%7D"),
            ("/a/../b?c|'d'", "/a/../b?c%7C'd'"),
            ("//a", "//a"),
        ] {
            assert_eq!(request_target(path), url);
            assert!(url.parse::<http::Uri>().is_ok());
        }
    }

    #[tokio::test]
    async fn probes_report_responses_and_connection_errors() {
        let names = HostNames::new();
        let redirect = server("HTTP/1.1 302 Found\r\nLocation: /x\r\nContent-Length: 0\r\n\r\n");
        assert_eq!(probe(Scheme::Http, redirect).send(&names).await.unwrap().unwrap().status, 302);
        let text = server("HTTP/1.1 503 No\r\nContent-Type: text/plain\r\nContent-Length: 5\r\n\r\nsoon\n");
        let kept =
            CheckResponse { status: 503, content_type: "text/plain".to_owned(), body: "soon\n".to_owned() };
        assert_eq!(probe(Scheme::Http, text).send(&names).await, Ok(Some(kept)));
        assert_eq!(probe(Scheme::Tcp, server("")).send(&names).await, Ok(None));
        let garbage = probe(Scheme::Http, server("hello\r\n\r\n")).send(&names).await.unwrap_err();
        assert!(garbage.starts_with("127.0.0.1:"), "{garbage}");
        let plain = server("HTTP/1.1 200 OK\r\n\r\n");
        assert!(probe(Scheme::Https, plain).send(&names).await.is_err());
        let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        assert!(probe(Scheme::Tcp, nobody).send(&names).await.unwrap_err().contains("refused"));
    }
}
