//! Sessions of commands, with a server that closes connections as a starting ZooKeeper does.

use std::time::Duration;

use coordination::{Session, ZooKeeperUrl};
use integration::{Ensemble, Proxy, eventually};

use crate::kit::{SESSION, with_timeout};

/// No server listens on this port, so a proxy for it closes each connection.
const NO_SERVER: ([u8; 4], u16) = ([127, 0, 0, 1], 0);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn open_retries_after_failed_handshakes_and_try_open_does_not() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let proxy = Proxy::to(NO_SERVER.into());
    let url: ZooKeeperUrl = ensemble.url_through(&proxy, "/mesos").parse().unwrap();
    let timeout = testkit::timeout(Duration::from_secs(60));
    Session::try_open(&url, timeout).await.unwrap_err();
    assert_eq!(proxy.accepted(), 1);

    let opening = tokio::spawn(async move { Session::open(&url, timeout).await });
    // An exponential backoff would leave long gaps before the deadline, and never get this far.
    eventually("twelve handshakes have failed", || (proxy.accepted() > 13).then_some(()));
    proxy.redirect(ensemble.address(0));
    with_timeout("a session", opening).await.unwrap().unwrap();
}

#[tokio::test]
async fn open_gives_up_at_its_deadline() {
    let proxy = Proxy::to(NO_SERVER.into());
    let url: ZooKeeperUrl = format!("zk://{}/mesos", proxy.address()).parse().unwrap();
    let error = with_timeout("the deadline", Session::open(&url, SESSION)).await.unwrap_err();
    assert!(error.to_string().contains("is unavailable"), "{error}");
}
