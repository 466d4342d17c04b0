//! Eviction, its warnings, and jumps of the wall clock.

use super::*;
use crate::blobs::Space;
use crate::catalog::Pause;
use crate::uptime::Stopwatch;
use crate::warnings::{QuotaWatch, disk_problem};

const MONTHS: i64 = 100 * DAY;

/// Three of them fit into the quota.
fn layer(version: u8) -> String {
    version.to_string().repeat(300 << 10)
}

impl Server {
    async fn set_quota(&self) {
        self.send(Method::POST, QUOTA_PATH, r#"{"path": "/shop", "bytes": 1048576}"#).await;
    }

    fn keep_versions(&self, needed: &[u8], history: &[u8]) {
        let mut uses = Uses::default();
        let record = |version: u8| digest(&manifest(&layer(version))).to_string();
        for version in needed {
            uses.scan("an app", record(*version).as_bytes());
        }
        for version in history {
            uses.scan_history(i64::from(*version), record(*version).as_bytes());
        }
        *lock(&self.cluster.uses) = Some(uses);
    }

    fn versions(&self) -> Vec<u8> {
        (1..10).filter(|version| self.file(&layer(*version)).exists()).collect()
    }
}

#[tokio::test]
async fn history_makes_room_on_all_servers_only_if_that_is_safe_and_enough() {
    let [a, b] = [(); 2].map(|()| Server::start());
    connect(&[&a, &b]);
    a.set_quota().await;
    let other_team = format!("/v2/lab/web/blobs/uploads/?digest={}", digest("lab"));
    a.send(Method::POST, &other_team, "lab").await;
    a.registry.expire_uploads(Instant::now() + Duration::from_secs(7 * 3600));
    for version in 1..=3 {
        a.push("latest", &layer(version)).await;
    }
    assert_says(&a.upload(&layer(4)).await, "unknown which are in use");
    a.keep_versions(&[1, 3], &[2]);
    assert_says(&a.upload(&"large".repeat(120 << 10)).await, "quota of 1MB");
    assert_eq!(a.versions(), [1, 2, 3]);

    // The wall clock has stepped back since the push.
    let future = SystemTime::now() + Duration::from_secs(100 * 24 * 3600);
    fs::File::open(a.file(&layer(2))).unwrap().set_modified(future).unwrap();
    assert_eq!(a.push("latest", &layer(4)).await.status, StatusCode::CREATED);
    assert_eq!([a.versions(), b.versions()], [[1, 3, 4]; 2]);
    let repository: Repository = "shop/web".parse().unwrap();
    assert!(b.registry.lacks(&repository, &digest(&manifest(&layer(2))).to_string()).await);
    assert!(!b.registry.lacks(&repository, "latest").await);

    // A push has found the layer of the oldest version, and won't upload it.
    b.keep_versions(&[4], &[1, 3]);
    b.send(Method::HEAD, &format!("blobs/{}", digest(&layer(1))), "").await;
    assert_eq!(b.upload(&layer(5)).await.status, StatusCode::CREATED);
    assert_eq!(b.versions(), [1, 4, 5]);
    // That push is abandoned.
    b.registry.expire_uploads(Instant::now() + Duration::from_secs(7 * 3600));
    assert_eq!(b.push("latest", &layer(6)).await.status, StatusCode::CREATED);
    assert_eq!(b.versions(), [4, 6]);
    assert!(a.registry.blobs.has(&"lab/web".parse().unwrap(), &digest("lab"), 3));
}

#[tokio::test]
async fn quota_is_reported_only_if_history_cannot_make_room() {
    let server = Server::start();
    server.set_quota().await;
    for version in 1..=3 {
        server.push("latest", &layer(version)).await;
    }
    let mut watch = QuotaWatch::default();
    server.keep_versions(&[1, 2, 3], &[]);
    watch.update(&server.registry, 0).await;
    assert!(watch.problems["/shop"].cause.contains("92% of its quota of 1MB"), "{:?}", watch.problems);
    *lock(&server.cluster.uses) = None;
    watch.update(&server.registry, 100).await;
    assert_eq!(watch.problems.len(), 1, "the uses are unknown");
    server.keep_versions(&[2, 3], &[1]);
    watch.update(&server.registry, 200).await;
    assert!(watch.problems.is_empty(), "{:?}", watch.problems);
}

#[test]
fn disk_is_reported_before_it_refuses_pushes() {
    let low = Space { free: 2900 << 20, reserve: 2 << 30 };
    assert_eq!(low.shortage(800 << 20), 0);
    assert_eq!(disk_problem(low).unwrap().kind.as_str(), "image_disk_low");
    assert_eq!(disk_problem(Space { free: 3 << 30, ..low }), None);
}

#[tokio::test]
async fn jump_of_the_wall_clock_expires_no_image_and_no_upload() {
    let server = Server::start();
    server.keep_versions(&[], &[]);
    server.push("latest", &layer(1)).await;
    server.push("latest", &layer(2)).await;
    server.upload(&layer(3)).await;
    let clean_up = async || {
        assert!(server.registry.collect(now() + MONTHS).await);
        server.registry.sweep(now() + MONTHS, None).await.unwrap();
        server.versions()
    };
    assert_eq!(clean_up().await, [1, 2, 3]);

    *lock(&server.registry.stopwatch) = Stopwatch::starting_at(8 * DAY);
    server.registry.store_uptime(&mut None).await.unwrap();
    assert!(read_catalog(server.dir.path()).unwrap().uptime >= 8 * DAY);
    assert_eq!(clean_up().await, [2, 3]);
}

#[tokio::test]
async fn nothing_is_evicted_for_a_week_of_running_time_after_a_restore() {
    let lost = Server::start();
    lost.set_quota().await;
    for version in 1..=3 {
        lost.push("latest", &layer(version)).await;
    }
    lost.http.stop().await;
    restore(lost.dir.path(), Catalog::default()).unwrap();
    let server = Server::start_in(lost.dir);
    server.keep_versions(&[3], &[1, 2]);
    // A server from before the restore has run for longer.
    server.registry.merge(Catalog { uptime: MONTHS, ..Catalog::default() }).await.unwrap();
    assert!(server.registry.catalog().is_paused(now() + MONTHS));
    assert_says(&server.upload(&layer(4)).await, "quota of 1MB");

    let Pause { restored, .. } = server.registry.catalog().pause.unwrap();
    server.registry.store_uptime(&mut Some((restored, Stopwatch::starting_at(7 * DAY)))).await.unwrap();
    assert!(!server.registry.catalog().is_paused(now() - MONTHS));
    assert_eq!(server.push("latest", &layer(4)).await.status, StatusCode::CREATED);
    assert_eq!(server.versions(), [2, 3, 4]);
}
