//! A registry on the network: TLS, trusted certificates, and registries without TLS.
//!
//! Registries on the loopback never need TLS, so these tests run in a network of their own with other addresses.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use images::{ImageStore, StoreConfig};

use crate::kit::layout::{Blobs, OCI_MANIFEST, tiny_image};
use crate::kit::registry::Registry;
use crate::kit::server::{Response, Server, valid_response};
use crate::kit::{config, open, pull, pull_error, rerun_test, run, run_expecting};

const HOST: &str = "10.99.88.77";
/// Address of the registry's blob storage.
const STORAGE: &str = "10.99.88.78";
/// Port of the proxy on the loopback.
const PROXY: u16 = 3128;

/// Creates a certificate for the address, and the authority that signs it.
fn certificates(place: &Path) {
    let path = |name: &str| place.join(name).display().to_string();
    let curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"];
    let authority = [
        "req",
        "-x509",
        "-days",
        "2",
        "-subj",
        "/CN=test authority",
        "-keyout",
        &path("ca.key"),
        "-out",
        &path("ca.pem"),
    ];
    run("openssl", &[&authority[..], &curve].concat());
    let request =
        ["req", "-new", "-subj", "/CN=registry", "-keyout", &path("key.pem"), "-out", &path("csr.pem")];
    run("openssl", &[&request[..], &curve].concat());
    std::fs::write(place.join("names"), format!("subjectAltName=IP:{HOST},IP:{STORAGE}\n")).unwrap();
    let sign = [
        "x509",
        "-req",
        "-days",
        "2",
        "-in",
        &path("csr.pem"),
        "-CA",
        &path("ca.pem"),
        "-CAkey",
        &path("ca.key"),
    ];
    run(
        "openssl",
        &[&sign[..], &["-CAcreateserial", "-extfile", &path("names"), "-out", &path("cert.pem")]].concat(),
    );
    // Self-signed certificates by the recipe in the registry's documentation, which marks them as an authority's.
    for (name, address) in [("own", HOST), ("other", "10.99.88.99")] {
        let (key, file) = (path(&format!("{name}.key")), path(&format!("{name}.pem")));
        let names = format!("subjectAltName=IP:{address}");
        let self_signed = [
            "req", "-x509", "-days", "2", "-subj", "/CN=own", "-addext", &names, "-keyout", &key, "-out",
            &file,
        ];
        run("openssl", &[&self_signed[..], &curve].concat());
    }
    let all =
        ["ca.pem", "own.pem", "other.pem"].map(|name| std::fs::read_to_string(place.join(name)).unwrap());
    std::fs::write(place.join("trusted.pem"), all.concat()).unwrap();
}

/// The test that runs [`child`] in a child process.
const CHILD_TEST: &str = "tls::remote_registries_require_tls";

/// The child process: runs in a network of its own.
#[tokio::main(flavor = "current_thread")]
async fn child() {
    let place = std::env::var("TLS_PLACE").unwrap();
    let place = Path::new(&place);
    let _ = x509::crypto_provider().install_default();
    match std::env::var("TLS_TRUST").as_deref() {
        Ok("proxy") => through_proxy(place).await,
        Ok(_) => trusted(place).await,
        Err(_) => untrusted(place).await,
    }
}

fn registry(place: &Path) -> Registry {
    let (certificate, key) = (place.join("cert.pem"), place.join("key.pem"));
    let tls = format!("  tls: {{certificate: {}, key: {}}}\n", certificate.display(), key.display());
    let registry = Registry::start_on(HOST, &tls);
    let (image, layout) = (tiny_image("tls"), tempfile::tempdir().unwrap());
    Blobs::of(&image).write(layout.path(), "t", OCI_MANIFEST, &image.manifest);
    registry.push_layout(layout.path(), "t", "app:v1", &[]);
    registry
}

async fn trusted(place: &Path) {
    let registry = registry(place);
    let store = open(&place.join("trusted")).await;
    assert_eq!(
        pull(&store, &registry.image("app:v1")).await.unwrap().manifest_digest,
        tiny_image("tls").digest()
    );
    // A registry on the network must not redirect to plain HTTP nor to this machine.
    let inside = Server::start(|_| Response::new(200, "secret"));
    let to = inside.address.clone();
    let listed = Server::start_on(&format!("{HOST}:0"), move |request| {
        if request.path.contains("/manifests/") {
            Response::redirect(format!("http://{to}/x"))
        } else {
            Response::new(404, "")
        }
    });
    let lists = |address: &str| StoreConfig {
        insecure_registries: vec![address.to_owned()],
        ..config(&place.join("listed"))
    };
    let store = ImageStore::open(lists(&listed.address)).await.unwrap();
    let error = pull_error(&store, &listed.image("app")).await;
    assert!(error.contains("must not redirect to this machine"), "{error}");
    assert!(inside.requests().is_empty());
    // A certificate in the host's trust store is accepted without an authority, but only for its own name.
    let serve_with_certificate = |name: &str| {
        let files = (place.join(format!("{name}.pem")), place.join(format!("{name}.key")));
        Server::start_tls(&format!("{HOST}:0"), (&files.0, &files.1), |request| {
            valid_response(&tiny_image("own"), request)
        })
    };
    let store = open(&place.join("own-store")).await;
    assert_eq!(
        pull(&store, &serve_with_certificate("own").image("app")).await.unwrap().manifest_digest,
        tiny_image("own").digest()
    );
    let error = pull_error(&store, &serve_with_certificate("other").image("app")).await;
    assert!(error.contains("certificate"), "{error}");
    // Only blobs may come from a server without TLS, because their digests are known.
    let storage =
        Server::start_on(&format!("{STORAGE}:0"), |request| valid_response(&tiny_image("blobs"), request));
    for (part, expected) in [("/blobs/", None), ("/manifests/", Some("only HTTPS is followed"))] {
        let to = storage.address.clone();
        let files = (place.join("cert.pem"), place.join("key.pem"));
        let registry = Server::start_tls(&format!("{HOST}:0"), (&files.0, &files.1), move |request| {
            if request.path.contains(part) {
                Response::redirect(format!("http://{to}{}", request.path))
            } else {
                valid_response(&tiny_image("blobs"), request)
            }
        });
        let store = open(&place.join(part.trim_matches('/'))).await;
        match expected {
            None => assert_eq!(pull(&store, &registry.image("app")).await.unwrap().layers.len(), 1),
            Some(why) => {
                let error = pull_error(&store, &registry.image("app")).await;
                assert!(error.contains(why), "{error}");
            }
        }
    }
    assert!(storage.count("/blobs/") == 2 && storage.count("/manifests/") == 0);
    println!("TRUSTED DONE");
}

/// Runs a proxy for `CONNECT` requests; returns the number of connections.
fn proxy() -> Arc<AtomicUsize> {
    let (listener, count) = (TcpListener::bind(("127.0.0.1", PROXY)).unwrap(), Arc::new(AtomicUsize::new(0)));
    let counted = count.clone();
    let pass = move |mut client: TcpStream| -> Option<()> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            client.read_exact(&mut byte).ok()?;
            head.push(byte[0]);
        }
        let mut server = TcpStream::connect(String::from_utf8(head).ok()?.split(' ').nth(1)?).ok()?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
        counted.fetch_add(1, Ordering::Relaxed);
        let (mut from, mut to) = (client.try_clone().ok()?, server.try_clone().ok()?);
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        std::io::copy(&mut server, &mut client).ok()?;
        client.shutdown(std::net::Shutdown::Both).ok()
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let pass = pass.clone();
            std::thread::spawn(move || pass(client));
        }
    });
    count
}

/// The operator's proxy may be on this machine, although registries must not redirect there.
async fn through_proxy(place: &Path) {
    let passed = proxy();
    let files = (place.join("cert.pem"), place.join("key.pem"));
    let files = (files.0.as_path(), files.1.as_path());
    let storage = Server::start_tls(&format!("{STORAGE}:0"), files, |request| {
        valid_response(&tiny_image("proxied"), request)
    });
    let to = storage.address.clone();
    let registry = Server::start_tls(&format!("{HOST}:0"), files, move |request| {
        if request.path.contains("/blobs/") {
            Response::redirect(format!("https://{to}{}", request.path))
        } else {
            valid_response(&tiny_image("proxied"), request)
        }
    });
    let store = open(&place.join("proxied")).await;
    assert_eq!(pull(&store, &registry.image("app")).await.unwrap().layers.len(), 1);
    assert_eq!((storage.count("/blobs/"), passed.load(Ordering::Relaxed) >= 3), (2, true));
    let error = pull_error(&store, &format!("{HOST}:1/app")).await;
    assert!(error.contains(&format!("check the proxy localhost:{PROXY}")), "{error}");
    println!("PROXIED DONE");
}

async fn untrusted(place: &Path) {
    let registry = registry(place);
    let store = open(&place.join("untrusted")).await;
    let error = pull_error(&store, &registry.image("app:v1")).await;
    assert!(error.contains("cannot reach registry") && error.contains("certificate"), "{error}");
    for way in [format!("/etc/docker/certs.d/{}/ca.crt", registry.address), "--registry_ca_file".to_owned()] {
        assert!(error.contains(&way) && !error.contains("--insecure_registries"), "{error}");
    }
    given(place, &registry).await;
    // Plain HTTP only if the operator allows it.
    let image = tiny_image("plain");
    let served = image.clone();
    let plain = Server::start_on(&format!("{HOST}:0"), move |request| valid_response(&served, request));
    let error = pull_error(&store, &plain.image("app")).await;
    assert!(error.contains("--insecure_registries"), "{error}");
    assert!(plain.requests().is_empty(), "something was said in plain text");
    let insecure_registries = vec![plain.address.clone()];
    let store =
        ImageStore::open(StoreConfig { insecure_registries, ..config(&place.join("listed")) }).await.unwrap();
    assert_eq!(pull(&store, &plain.image("app")).await.unwrap().manifest_digest, image.digest());
    // A registry that is listed as insecure but supports TLS is used with TLS and any certificate, also on this
    // machine.
    let files = (place.join("cert.pem"), place.join("key.pem"));
    let files = (files.0.as_path(), files.1.as_path());
    let local =
        Server::start_tls("127.0.0.1:0", files, |request| valid_response(&tiny_image("tls"), request));
    for (number, listed) in [registry.address.clone(), local.address.clone()].into_iter().enumerate() {
        let config = config(&place.join(format!("listed-{number}")));
        let insecure_registries = vec![listed.clone()];
        let store = ImageStore::open(StoreConfig { insecure_registries, ..config }).await.unwrap();
        let pulled = pull(&store, &format!("{listed}/app:v1")).await;
        assert_eq!(pulled.unwrap().manifest_digest, tiny_image("tls").digest(), "{listed}");
    }
    println!("UNTRUSTED DONE");
}

/// The operator provides the authority, for all registries or for this one, which may also require a client
/// certificate.
async fn given(place: &Path, registry: &Registry) {
    let digest = tiny_image("tls").digest();
    let registry_ca_file = Some(place.join("ca.pem"));
    let config = StoreConfig { registry_ca_file, ..config(&place.join("with-authority")) };
    let store = ImageStore::open(config).await.unwrap();
    assert_eq!(pull(&store, &registry.image("app:v1")).await.unwrap().manifest_digest, digest);

    let files = ["cert.pem", "key.pem", "ca.pem"].map(|name| place.join(name).display().to_string());
    let tls = format!("  tls: {{certificate: {}, key: {}, clientcas: [{}]}}\n", files[0], files[1], files[2]);
    let strict = Registry::start_on(HOST, &tls);
    let image = strict.image("app:v1");
    let certs = place.join("certs.d");
    let open = |name: &str| {
        let config =
            StoreConfig { registry_certs_dir: certs.clone(), ..crate::kit::config(&place.join(name)) };
        ImageStore::open(config)
    };
    let store = open("with-directory").await.unwrap();
    let dir = certs.join(&strict.address);
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::copy(&files[2], dir.join("ca.crt")).unwrap();
    let error = pull_error(&store, &image).await;
    assert!(error.contains("client.cert"), "{error}");
    std::fs::copy(&files[0], dir.join("client.cert")).unwrap();
    std::fs::copy(&files[1], dir.join("client.key")).unwrap();
    let error = pull_error(&store, &image).await;
    assert!(error.contains("has no image"), "a new certificate needs no restart: {error}");
}

#[test]
#[ignore = "needs root"]
fn remote_registries_require_tls() {
    if crate::kit::is_child() {
        return child();
    }
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    certificates(place.path());
    let network =
        format!("ip link set lo up; ip address add {HOST}/32 dev lo; ip address add {STORAGE}/32 dev lo");
    let (path, authority) =
        (place.path().display().to_string(), place.path().join("trusted.pem").display().to_string());
    let with_trust = [("TLS_PLACE", path.as_str()), ("TLS_TRUST", "yes"), ("SSL_CERT_FILE", &authority)];
    run_expecting(rerun_test(CHILD_TEST, Some(&network), &with_trust), "TRUSTED DONE");
    run_expecting(rerun_test(CHILD_TEST, Some(&network), &with_trust[..1]), "UNTRUSTED DONE");
    let proxy = format!("http://localhost:{PROXY}");
    let by_proxy = [with_trust[0], ("TLS_TRUST", "proxy"), with_trust[2], ("HTTPS_PROXY", proxy.as_str())];
    run_expecting(rerun_test(CHILD_TEST, Some(&network), &by_proxy), "PROXIED DONE");
}
