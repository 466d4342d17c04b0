//! Downloads of plain files from servers that break off, change the file, redirect or stall.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::TcpListener;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use images::{DownloadEvent, Downloader};

use crate::kit::server::{Request, Response, Server};
use crate::kit::tars::noise;
use crate::kit::{short_limits, stall_limits};

/// Downloads a file. Returns its content or the error with its causes, and the reports of retries.
async fn download(url: &str, limit: u64) -> (Result<Vec<u8>, String>, Vec<String>) {
    let _ = x509::crypto_provider().install_default();
    let mut file = tempfile::tempfile().unwrap();
    let retries = Mutex::new(Vec::new());
    let listener = |event: DownloadEvent<'_>| {
        if let DownloadEvent::Retry { error, .. } = event {
            retries.lock().unwrap().push(error.to_string());
        }
    };
    let downloader = Downloader::new(if url.ends_with("/silent") { stall_limits() } else { short_limits() });
    let done = downloader.download(url, file.try_clone().unwrap(), limit, &listener).await;
    let outcome = done.map_err(|error| format!("{error}: {:?}", std::error::Error::source(&error)));
    let outcome = outcome.map(|size| {
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(0)).unwrap();
        file.read_to_end(&mut bytes).unwrap();
        assert_eq!(bytes.len() as u64, size);
        bytes
    });
    (outcome, retries.into_inner().unwrap())
}

/// The response of an honest server with range support.
fn part(content: &[u8], request: &Request) -> Response {
    let from = request.range.as_ref().and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-'));
    let Some(from) = from.map(|from| from.parse::<usize>().unwrap()) else {
        return Response::new(200, content).header("ETag", "\"1\"");
    };
    let range = format!("bytes {from}-{}/{}", content.len() - 1, content.len());
    Response::new(206, &content[from..]).header("Content-Range", range)
}

#[tokio::test]
async fn interrupted_download_resumes() {
    let content = noise(3 << 20, 1);
    let served = content.clone();
    let server =
        Server::start(move |request| Response { close_after: Some(600_000), ..part(&served, request) });
    let (outcome, retries) = download(&format!("http://{}/f", server.address), u64::MAX).await;
    assert!(outcome.unwrap() == content);
    assert_eq!(retries.len(), 5, "{retries:?}");
    let ranges: Vec<bool> = server.requests().iter().map(|request| request.range.is_some()).collect();
    assert_eq!(ranges, [false, true, true, true, true, true]);
}

#[tokio::test]
async fn unresumable_download_restarts() {
    let (old, new) = (noise(1 << 20, 1), noise(1 << 20, 2));
    let content = new.clone();
    // One server responds to the request for the rest with another file, the other one with another range.
    let (tries, wrong) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let server = Server::start(move |request| {
        let whole = |bytes: &[u8]| Response::new(200, bytes);
        match (request.path.as_str(), tries.fetch_add(1, Ordering::Relaxed)) {
            ("/changed", 0) => Response { close_after: Some(1000), ..whole(&old) },
            ("/wrong", _) if request.range.is_some() => {
                wrong.fetch_add(1, Ordering::Relaxed);
                Response::new(206, &content[5..]).header("Content-Range", "bytes 5-9/10")
            }
            ("/wrong", _) if wrong.load(Ordering::Relaxed) == 0 => {
                Response { close_after: Some(1000), ..whole(&old) }
            }
            _ => whole(&content),
        }
    });
    for path in ["changed", "wrong"] {
        let (outcome, _) = download(&format!("http://{}/{path}", server.address), u64::MAX).await;
        assert!(outcome.unwrap() == new, "{path}");
    }
}

#[tokio::test]
async fn failures_are_reported_and_transient_ones_retried() {
    let tries = AtomicUsize::new(0);
    let server = Server::start(move |request| match request.path.as_str() {
        "/busy" if tries.fetch_add(1, Ordering::Relaxed) < 2 => {
            Response::new(503, "").header("Retry-After", "0")
        }
        "/busy" => Response::new(200, "at last"),
        "/silent" => Response { stall_after: Some(3), ..Response::new(200, "four") },
        "/large" => Response { length: Some(None), ..Response::new(200, "content") },
        "/ftp" => Response::redirect("ftp://files.example.org/f"),
        "/loop" => Response::redirect("/loop"),
        "/nowhere" => Response::new(302, ""),
        _ => Response::new(404, "<html>"),
    });
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let deaf = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let at = |path: &str| format!("http://{}{path}", server.address);
    assert_eq!(download(&at("/busy"), 100).await.0.unwrap(), b"at last");
    for (url, why, requests) in [
        (at("/missing"), "returned 404 Not Found", 1),
        (at("/silent"), "sent nothing more for 1 s after 3 bytes", 2),
        (at("/large"), "larger than the 5 bytes", 1),
        (at("/ftp"), "redirects to ftp://files.example.org, which is not followed", 1),
        (at("/loop"), "more than 20 redirects", 21),
        (at("/nowhere"), "no valid Location header", 1),
        ("ftp://files.example.org/f".to_owned(), "begins with ftp:", 0),
        ("http://".to_owned(), "is invalid", 0),
        (format!("http://{deaf}/f"), "can't reach 127.0.0.1:", 0),
    ] {
        let before = server.requests().len();
        let error = download(&url, 5).await.0.unwrap_err();
        assert!(error.contains(why), "{url}: {error}");
        assert!(server.requests().len() - before >= requests, "{url}");
    }
}

#[tokio::test]
async fn credentials_are_sent_only_to_their_server() {
    let other = Server::start(|_| Response::new(200, "content"));
    let target = format!("http://{}/f", other.address);
    let origin = Server::start(move |request| match request.path.as_str() {
        "/f" => Response::redirect("/g"),
        _ => Response::redirect(target.clone()),
    });
    let (outcome, _) = download(&format!("http://user:secret@{}/f", origin.address), 100).await;
    assert_eq!(outcome.unwrap(), b"content");
    let logins = |server: &Server| -> Vec<bool> {
        server.requests().iter().map(|request| request.authorization.is_some()).collect()
    };
    assert_eq!((logins(&origin), logins(&other)), (vec![true, true], vec![false]));
}
