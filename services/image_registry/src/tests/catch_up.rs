//! Servers that join a cluster which has images.

use super::*;
use crate::catch_up::is_quorum;

fn join() -> Server {
    let dir = tempfile::tempdir().unwrap();
    mark_new(dir.path()).unwrap();
    Server::start_in(dir)
}

fn has_caught_up_after_restart(server: &Server) -> bool {
    Registry::open(server.dir.path(), server.cluster.clone()).unwrap().has_caught_up()
}

#[tokio::test]
async fn new_servers_are_no_majority_until_they_have_caught_up() {
    let first = Server::start();
    first.push("1", "one").await;
    let [b, c] = [(); 2].map(|()| join());
    connect(&[&first, &b, &c]);
    first.http.stop().await;
    b.run("other");
    assert!(!b.registry.lacks(&"shop/web".parse().unwrap(), "1").await);
    for response in [
        b.send(Method::GET, "manifests/1", "").await,
        b.send(Method::GET, LIST_PATH, "").await,
        b.send(Method::POST, PRUNE_PATH, r#"{"path": "/"}"#).await,
        b.push("1", "two").await,
    ] {
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{}", response.message());
    }
    assert_says(&c.push("1", "two").await, "has not caught up");
    assert_says(&b.send(Method::GET, MISSING_PATH, "").await, "not yet in this server's catalog");
    assert!(!has_caught_up_after_restart(&b));

    let first = Server::start_in(first.dir);
    connect(&[&first, &b, &c]);
    assert!(b.serves("one").await && c.serves("one").await);
    assert!(has_caught_up_after_restart(&b));
    first.http.stop().await;
    assert_eq!(b.push("2", "two").await.status, StatusCode::CREATED);
}

#[tokio::test]
async fn new_servers_catch_up_with_each_other_once_the_lost_one_is_removed() {
    let [b, c] = [(); 2].map(|()| join());
    connect(&[&b, &c]);
    assert_eq!(b.push("1", "one").await.status, StatusCode::CREATED);
    assert_eq!(c.send(Method::GET, "manifests/1", "").await.message(), manifest("one"));
    assert!(c.registry.has_caught_up());
}

#[tokio::test]
async fn servers_without_images_count_after_a_restart() {
    let [a, b, c] = [Server::start(), join(), join()];
    connect(&[&a, &b, &c]);
    b.registry.refresh().await.unwrap();
    assert!(has_caught_up_after_restart(&a) && has_caught_up_after_restart(&b));
    c.http.stop().await;
    assert_eq!(a.push("1", "one").await.status, StatusCode::CREATED);
}

#[tokio::test]
async fn server_with_a_damaged_catalog_must_catch_up_again() {
    let server = Server::start();
    fs::write(server.dir.path().join(CATALOG_FILE), "{").unwrap();
    assert!(!has_caught_up_after_restart(&server));
}

#[test]
fn quorum_is_a_majority_of_the_servers_that_may_have_caught_up() {
    assert!(is_quorum(2, 1) && is_quorum(3, 2) && is_quorum(0, 0));
    assert!(!is_quorum(0, 1) && !is_quorum(1, 1) && !is_quorum(2, 2));
}
