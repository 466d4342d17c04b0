//! Tests of the audit log, with requests whose handlers only refine their entries.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use futures_util::FutureExt as _;
use model::overview::AuditEntries;

use super::*;

const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 5));

fn settings(flags: &[(&str, &str)]) -> Result<AuditSettings, BadFlag> {
    let mut values = model::flags::FlagValues::default();
    flags.iter().for_each(|(name, value)| values.set(name, *value));
    AuditSettings::from_flags(&AuditFlags::from(&values), values.text("work_dir").map(Path::new), "Marathon")
}

fn log_in(directory: &Path) -> AuditLog {
    let flags = [("work_dir", directory.to_str().unwrap()), ("audit_log_max_size", "256KB")];
    AuditLog::open(&settings(&flags).unwrap()).unwrap()
}

/// Sends a request, whose handler calls `refine` and answers with a status.
async fn send(log: &AuditLog, (method, uri): (&str, &str), status: u16, refine: impl FnOnce()) {
    let request = Request::builder().method(method).uri(uri).header("x-forwarded-for", "x, 10.0.0.9");
    let handle = async |_| {
        refine();
        Response::builder().status(status).body(Body::Bytes("".into())).unwrap()
    };
    log.record(request.body(()).unwrap(), PEER, handle).await;
}

async fn search(log: &AuditLog, query: &str) -> AuditEntries {
    let response = log.page(&Query::parse(query), &Rights::default(), Arc::default()).await.unwrap();
    let Body::Bytes(json) = response.body() else { panic!("a stream") };
    serde_json::from_slice(json).unwrap()
}

async fn actions(log: &AuditLog, query: &str) -> Vec<String> {
    search(log, query).await.entries.into_iter().map(|entry| entry.action).collect()
}

#[tokio::test]
async fn changes_and_refusals_are_recorded_without_their_query() {
    let directory = tempfile::tempdir().unwrap();
    for log in [log_in(directory.path()), AuditLog::open(&settings(&[]).unwrap()).unwrap()] {
        send(&log, ("GET", "/v2/apps"), 200, || ()).await;
        send(&log, ("POST", "/api/v1"), 200, || set_call("GET_STATE")).await;
        send(&log, ("POST", "/api/v1"), 307, || ()).await;
        send(&log, ("DELETE", "/v2/apps/web?token=hush"), 403, || ()).await;
        let refine = || {
            set_tunneled_caller(&Caller::new(Some("anna at home\n".to_owned()), [10, 0, 0, 7].into()));
            set_call("DRAIN_AGENT");
            set_target(1..=12);
            set_default_path(access::Path::root());
            add_paths(["shop/b", "/shop/a"].map(access::Path::of));
        };
        send(&log, ("POST", "/api/v1"), 400, refine).await;
        let mut line = serde_json::to_value(&search(&log, "q=ANNA").await.entries).unwrap();
        assert_eq!(line[0]["time"].take().as_str().unwrap().len(), "2026-02-28T23:59:59.123Z".len());
        let expected = serde_json::json!([{
            "time": null, "server": "marathon", "who": "anna at home\n", "from": "10.0.0.7", "forwarded_for": "10.0.0.9",
            "action": "DRAIN_AGENT", "target": "1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 2 more", "allowed": true, "status": 400,
            "client": "10.0.0.7", "affected_paths": ["/shop/a", "/shop/b"],
        }]);
        assert_eq!(line, expected);
        assert_eq!(actions(&log, "").await, ["DRAIN_AGENT", "DELETE /v2/apps/web"]);
        assert_eq!(actions(&log, "state=refused").await, ["DELETE /v2/apps/web"]);
    }
    let file = directory.path().join(FILE_NAME);
    assert_eq!(fs::read_to_string(&file).unwrap().lines().count(), 2);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn limit_of_a_search_counts_only_matching_entries() {
    let log = AuditLog::open(&settings(&[]).unwrap()).unwrap();
    for path in ["shop/a", "shop/b", "shop/c", "blog/d", "blog/e"] {
        send(&log, ("PUT", &format!("/secrets/{path}")), 200, || add_paths([access::Path::of(path)])).await;
    }
    // The URL of a request whose handler records no path is not parsed.
    send(&log, ("PUT", "/secrets/shop/unrecorded"), 200, || ()).await;
    let found = search(&log, "search=true&path=/shop&limit=2").await;
    assert!(found.has_more && !search(&log, "search=true&path=/shop&limit=3").await.has_more);
    let actions: Vec<_> = found.entries.iter().map(|entry| &entry.action).collect();
    assert_eq!(actions, ["PUT /secrets/shop/c", "PUT /secrets/shop/b"]);
}

#[tokio::test]
async fn client_is_the_peer_unless_a_trusted_proxy_names_another() {
    let log = AuditLog::open(&settings(&[]).unwrap()).unwrap();
    send(&log, ("PUT", "/forged"), 200, || ()).await;
    let request = Request::put("/forwarded").extension(security::ForwardedClient([10, 0, 0, 8].into()));
    log.record(request.body(()).unwrap(), PEER, async |_| Response::new(Body::Bytes("".into()))).await;
    let entries = search(&log, "").await.entries;
    let clients: Vec<_> = entries.iter().map(|entry| entry.client.as_deref()).collect();
    assert_eq!(clients, [Some("10.0.0.8"), Some("10.0.0.5")]);
    assert_eq!(entries[0].from, "10.0.0.5");
    let caller = Caller { forwarded_client: Some([10, 0, 0, 9].into()), ..Caller::new(None, PEER) };
    drop(log.begin(&caller, "ACCEPT", ["task"]));
    let entries = search(&log, "").await.entries;
    assert_eq!((entries[0].from.as_str(), entries[0].client.as_deref()), ("10.0.0.5", Some("10.0.0.9")));
}

#[tokio::test]
async fn a_request_is_recorded_if_its_client_disconnects() {
    let log = AuditLog::open(&settings(&[]).unwrap()).unwrap();
    let request = Request::put("/x").body(()).unwrap();
    assert!(log.record(request, PEER, |_| std::future::pending::<Response<Body>>()).now_or_never().is_none());
    let entries = search(&log, "").await.entries;
    assert_eq!((entries[0].action.as_str(), entries[0].status), ("PUT /x", None));
}

#[tokio::test]
async fn audit_files_are_size_limited_and_both_are_searched() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(FILE_NAME), "{\"time\":\"cut off").unwrap();
    let log = log_in(directory.path());
    send(&log, ("PUT", &format!("/{}", "x".repeat(5000))), 200, || ()).await;
    assert_eq!(actions(&log, "").await[0].chars().count(), MAX_TEXT + 1);
    for number in 0..5000 {
        send(&log, ("PUT", &format!("/{number}")), 200, || ()).await;
    }
    // The log is read after a restart, too.
    search(&log, "").await;
    let log = log_in(directory.path());
    let newest: Vec<String> = (4400..4990).rev().map(|number| format!("PUT /{number}")).collect();
    assert_eq!(actions(&log, "offset=10&limit=590").await, newest);
    assert!(search(&log, "").await.has_more && actions(&log, "q=/1234").await.is_empty());
    let sizes: Vec<u64> =
        fs::read_dir(&directory).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).collect();
    assert!(sizes.len() == 2 && sizes.iter().sum::<u64>() <= 256 << 10, "{sizes:?}");
}

#[tokio::test]
async fn changes_wait_for_an_unwritable_log_and_anonymous_refusals_are_counted() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("missing");
    fs::write(&missing, "no directory").unwrap();
    let log = log_in(&missing);
    send(&log, ("PUT", "/lost"), 200, || ()).await;
    assert!(
        search(&log, "")
            .await
            .problem
            .unwrap()
            .contains("missing/audit.log can't be written: Not a directory")
    );
    fs::remove_file(&missing).unwrap();
    for _ in 0..1000 {
        send(&log, ("PUT", "/flood"), 401, || ()).await;
    }
    send(&log, ("PUT", "/last"), 200, || ()).await;
    let found = search(&log, "limit=1000").await;
    let omitted: u64 = found.entries.iter().filter_map(|entry| entry.omitted).sum();
    assert!(found.problem.is_none() && found.entries.len() < 200 && found.entries[0].action == "PUT /last");
    assert_eq!(found.entries.len() as u64 + omitted, 1002);
    assert_eq!(actions(&log, "q=lost").await, ["PUT /lost"]);
}

#[tokio::test]
async fn flags_are_checked() {
    for size in ["1KB", "lots", "-1"] {
        assert_eq!(settings(&[("audit_log_max_size", size)]).unwrap_err().flag, "audit_log_max_size");
    }
    for path in ["/nowhere/audit.log", "/dev/null"] {
        let error = AuditLog::open(&settings(&[("audit_log", path)]).unwrap()).unwrap_err();
        assert_eq!(error.to_string(), format!("--audit_log={path}: can't be written"));
    }
    let off = AuditLog::open(&settings(&[("audit_log_max_size", "0")]).unwrap()).unwrap();
    send(&off, ("PUT", "/x"), 200, || set_call("X")).await;
    let page = off.page(&Query::parse(""), &Rights::default(), Arc::default()).await;
    assert_eq!(page.unwrap_err().status(), StatusCode::NOT_FOUND);
}
