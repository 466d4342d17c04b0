//! Tests which failures are retried, with real errors of the HTTP client.

use std::io::Write as _;
use std::net::TcpListener;

use reqwest::dns::{Name, Resolve, Resolving};

use super::*;

/// A resolver that fails with this error for every name.
struct FailingResolver(fn() -> NoAddress);

impl Resolve for FailingResolver {
    fn resolve(&self, _: Name) -> Resolving {
        let error = (self.0)();
        Box::pin(async move { Err(error.into()) })
    }
}

async fn failed(url: &str, names: fn() -> NoAddress) -> RegistryError {
    let _ = x509::crypto_provider().install_default();
    let builder = reqwest::Client::builder().no_proxy().dns_resolver(FailingResolver(names));
    let client = builder.timeout(testkit::timeout_secs(60)).build().unwrap();
    let source = Arc::new(client.get(url).send().await.unwrap_err());
    RegistryError::Unreachable { registry: "r".into(), what: "x".into(), proxy: None, source }
}

fn unknown() -> NoAddress {
    NoAddress::Unknown(io::Error::other("nobody knows it"))
}

/// Starts a server that sends these bytes and closes the connection; returns its address.
fn start_server(answer: &'static [u8]) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let _ = connection.write_all(answer);
        }
    });
    address
}

#[tokio::test]
async fn likely_permanent_errors_get_fewer_retries() {
    let name = failed("http://r.example/", unknown).await;
    assert_eq!(name.cost(), Some(SLOW_FAILURE_COST), "{name:?}");
    assert!(name.summary().contains("can't be reached (nobody knows it)"), "{}", name.summary());
    let forbidden = failed("http://r.example/", || NoAddress::Forbidden("r.example".into())).await;
    assert_eq!(forbidden.cost(), None, "{forbidden:?}");
    let plain =
        failed(&format!("https://{}/", start_server(b"HTTP/1.1 400 Bad Request\r\n\r\n")), unknown).await;
    assert_eq!(plain.cost(), None, "{plain:?}");
    let unused = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let refused = failed(&format!("http://{unused}/"), unknown).await;
    assert_eq!(refused.cost(), Some(1), "{refused:?}");
    assert!(refused.summary().contains("Connection refused"), "{}", refused.summary());
    for scheme in ["http", "https"] {
        let ended = failed(&format!("{scheme}://{}/", start_server(b"")), unknown).await;
        assert_eq!(ended.cost(), Some(1), "{scheme}: {ended:?}");
    }
}

#[test]
fn only_a_host_without_any_ca_is_told_to_install_them() {
    assert!(untrusted_advice("r", false).contains("install the package ca-certificates"));
    assert!(!untrusted_advice("r", true).contains("ca-certificates"));
}
