//! An HTTP server with arbitrary responses, also ones that no honest registry would send.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::layout::{Blobs, BuiltImage, OCI_MANIFEST, sha256};

/// A received request.
#[derive(Debug, Clone)]
pub struct Request {
    /// Path with the query.
    pub path: String,
    pub authorization: Option<String>,
    pub range: Option<String>,
    /// The request's body, e.g. a form.
    pub body: String,
}

/// A response; a connection carries one request.
#[derive(Debug, Clone)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// `Content-Length`, if it should differ from the real one; `Some(None)` for none at all.
    pub length: Option<Option<u64>>,
    /// Stall after this many bytes of the body, with the connection open.
    pub stall_after: Option<usize>,
    /// Close the connection after this many bytes of the body.
    pub close_after: Option<usize>,
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        let body = body.into();
        Self { status, headers: Vec::new(), body, length: None, stall_after: None, close_after: None }
    }

    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub fn redirect(to: impl Into<String>) -> Self {
        Self::new(307, "").header("Location", to)
    }
}

type Handler = dyn Fn(&Request) -> Response + Send + Sync;

/// A running server. Its threads end with the test's process.
pub struct Server {
    pub address: String,
    log: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    pub fn start(handler: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        Self::start_on("127.0.0.1:0", handler)
    }

    pub fn start_on(address: &str, handler: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        Self::listen(address, None, handler)
    }

    /// Starts a TLS server with the certificate and key of these files.
    pub fn start_tls(
        address: &str,
        (certificate, key): (&Path, &Path),
        handler: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> Self {
        let certificates =
            CertificateDer::pem_file_iter(certificate).unwrap().map(|parsed| parsed.unwrap()).collect();
        let key = PrivateKeyDer::from_pem_file(key).unwrap();
        let config = ServerConfig::builder_with_provider(x509::crypto_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(certificates, key)
            .unwrap();
        Self::listen(address, Some(Arc::new(config)), handler)
    }

    fn listen(
        address: &str,
        tls: Option<Arc<ServerConfig>>,
        handler: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let log = Arc::new(Mutex::new(Vec::new()));
        let (handler, requests): (Arc<Handler>, _) = (Arc::new(handler), log.clone());
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let (handler, requests, tls) = (handler.clone(), requests.clone(), tls.clone());
                // A silent client is dropped after this time.
                connection.set_read_timeout(Some(testkit::timeout_secs(60))).unwrap();
                std::thread::spawn(move || match tls {
                    Some(tls) => {
                        let tls = ServerConnection::new(tls).unwrap();
                        serve(StreamOwned::new(tls, connection), &*handler, &requests)
                    }
                    None => serve(connection, &*handler, &requests),
                });
            }
        });
        Self { address, log }
    }

    pub fn requests(&self) -> Vec<Request> {
        self.log.lock().unwrap().clone()
    }

    /// Requests whose path contains `part`.
    pub fn count(&self, part: &str) -> usize {
        self.requests().iter().filter(|request| request.path.contains(part)).count()
    }

    pub fn image(&self, name: &str) -> String {
        format!("{}/{name}", self.address)
    }
}

fn serve(mut connection: impl Read + Write, handler: &Handler, log: &Mutex<Vec<Request>>) -> Option<()> {
    let mut reader = BufReader::new(&mut connection);
    let mut first = String::new();
    reader.read_line(&mut first).ok()?;
    let path = first.split(' ').nth(1)?.to_owned();
    let mut request = Request { path, authorization: None, range: None, body: String::new() };
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let line = line.trim_end();
        if line.is_empty() {
            break;
        }
        let (name, value) = line.split_once(':')?;
        match name.to_ascii_lowercase().as_str() {
            "authorization" => request.authorization = Some(value.trim().to_owned()),
            "range" => request.range = Some(value.trim().to_owned()),
            "content-length" => length = value.trim().parse().ok()?,
            _ => {}
        }
    }
    reader.take(length).read_to_string(&mut request.body).ok()?;
    log.lock().unwrap().push(request.clone());
    write_response(connection, &handler(&request))
}

fn write_response(mut connection: impl Read + Write, response: &Response) -> Option<()> {
    let mut head = format!("HTTP/1.1 {} X\r\nConnection: close\r\n", response.status);
    match response.length {
        None => head += &format!("Content-Length: {}\r\n", response.body.len()),
        Some(Some(length)) => head += &format!("Content-Length: {length}\r\n"),
        Some(None) => {}
    }
    for (name, value) in &response.headers {
        head += &format!("{name}: {value}\r\n");
    }
    connection.write_all(format!("{head}\r\n").as_bytes()).ok()?;
    let end =
        response.stall_after.or(response.close_after).unwrap_or(response.body.len()).min(response.body.len());
    connection.write_all(&response.body[..end]).ok()?;
    connection.flush().ok()?;
    if response.stall_after.is_some() {
        // Waits until the client gives up.
        let _ = connection.read(&mut [0; 1]);
    }
    Some(())
}

/// The response of an honest registry that has one image, under any name.
pub fn valid_response(image: &BuiltImage, request: &Request) -> Response {
    let blobs = Blobs::of(image);
    let path = request.path.as_str();
    if let Some((_, target)) = path.split_once("/manifests/") {
        let wanted =
            if target.starts_with("sha256:") { target.to_owned() } else { image.digest().to_string() };
        return match blobs.0.get(&wanted) {
            Some(bytes) => manifest(bytes),
            None => Response::new(404, r#"{"errors":[{"code":"MANIFEST_UNKNOWN"}]}"#),
        };
    }
    match path.split_once("/blobs/").and_then(|(_, digest)| blobs.0.get(digest)) {
        Some(bytes) => Response::new(200, bytes.clone()),
        None => Response::new(404, ""),
    }
}

/// A manifest with all required headers.
pub fn manifest(bytes: &[u8]) -> Response {
    Response::new(200, bytes)
        .header("Content-Type", OCI_MANIFEST)
        .header("Docker-Content-Digest", sha256(bytes).to_string())
}
