//! `/ingress/drain`: passes a scheduler's [drain](model::request_drains) of a task to the gateways, and answers when they have
//! finished it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use model::request_drains::{Drain, DrainReport, POLL_TIMEOUT};
use security::Caller;
use serving::server::ConnectionHandle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{Api, HttpRequest, HttpResult, empty, json_response, not_allowed};

/// Drains stop waiting for a gateway that hasn't sent its next report within this time.
const RENEWAL_TIME: Duration = Duration::from_secs(2);
/// Interval at which a drain looks for such gateways.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The running drains, and the last report of each gateway.
#[derive(Debug, Default)]
pub(super) struct RequestDrains(watch::Sender<Board>);

#[derive(Debug, Default)]
struct Board {
    drains: Vec<Arc<Drain>>,
    gateways: BTreeMap<SocketAddr, Follower>,
}

#[derive(Debug)]
struct Follower {
    report: Arc<DrainReport>,
    /// When the request with that report ended.
    left_at: Option<Instant>,
}

impl Follower {
    fn is_present(&self) -> bool {
        self.left_at.is_none_or(|time| time.elapsed() < RENEWAL_TIME)
    }
}

/// Changes the board when it is dropped, which includes a client that leaves.
struct Undo<'a, F: FnMut(&mut Board)>(&'a watch::Sender<Board>, F);

impl<F: FnMut(&mut Board)> Drop for Undo<'_, F> {
    fn drop(&mut self) {
        self.0.send_modify(&mut self.1);
    }
}

impl RequestDrains {
    /// Returns when no gateway has an open request to the task, or after the drain's timeout.
    async fn drain(&self, drain: Drain) {
        let drain = Arc::new(drain);
        self.0.send_modify(|board| board.drains.push(drain.clone()));
        let _listed = Undo(&self.0, |board| board.drains.retain(|other| !Arc::ptr_eq(other, &drain)));

        let is_idle = |board: &Board| {
            let mut present = board.gateways.values().filter(|gateway| gateway.is_present());
            present.all(|gateway| gateway.report.idle.contains(&drain.task))
        };
        let mut changes = self.0.subscribe();
        let finished = async { while timeout(CHECK_INTERVAL, changes.wait_for(is_idle)).await.is_err() {} };
        let _ = timeout(drain.timeout(), finished).await;
    }

    /// Records a report. Returns all drains once there is one that it lacks, or after [`POLL_TIMEOUT`].
    async fn follow(&self, report: DrainReport) -> Vec<Drain> {
        let report = Arc::new(report);
        self.0.send_modify(|board| {
            board.gateways.retain(|_, gateway| gateway.is_present());
            board.gateways.insert(report.gateway, Follower { report: report.clone(), left_at: None });
        });
        let _present = Undo(&self.0, |board| {
            if let Some(gateway) = board.gateways.get_mut(&report.gateway)
                && Arc::ptr_eq(&gateway.report, &report)
            {
                gateway.left_at = Some(Instant::now());
            }
        });

        let has_news = |board: &Board| board.drains.iter().any(|drain| !report.has(&drain.task));
        let _ = timeout(POLL_TIMEOUT, self.0.subscribe().wait_for(has_news)).await;
        self.0.borrow().drains.iter().map(|drain| Drain::clone(drain)).collect()
    }
}

pub(super) async fn drain(api: &Api, request: HttpRequest, connection: &ConnectionHandle) -> HttpResult {
    admit(api, &request)?;
    let drain = api.read_json(request, r#"{"task": "web.1", "timeout_ms": 5000}"#).await?;

    tokio::select! {
        () = api.request_drains.drain(drain) => {}
        () = connection.server_ends() => {}
    }
    Ok(empty(StatusCode::OK))
}

pub(super) async fn report(
    api: &Api,
    request: HttpRequest,
    caller: &Caller,
    connection: &ConnectionHandle,
) -> HttpResult {
    admit(api, &request)?;
    api.require_gateway(&request, caller)?;
    let report = api.read_json(request, r#"{"gateway": "10.0.0.1:8000", "busy": [], "idle": []}"#).await?;

    let mut leading = api.leading.clone();
    let drains = tokio::select! {
        drains = api.request_drains.follow(report) => drains,
        _ = leading.wait_for(|is_leading| !is_leading) => Vec::new(),
        () = connection.server_ends() => Vec::new(),
    };
    Ok(json_response(&serde_json::json!(drains)))
}

fn admit(api: &Api, request: &HttpRequest) -> Result<(), super::ErrorResponse> {
    // The audit log has the change that causes a drain.
    serving::audit::set_is_change(false);
    api.need_leader(request.uri())?;
    if request.method() == Method::POST { Ok(()) } else { Err(not_allowed(request.method(), "POST")) }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    fn web() -> Drain {
        Drain { task: "web.1".to_owned(), timeout_ms: 5000 }
    }

    fn report(port: u16, busy: &[&str], idle: &[&str]) -> DrainReport {
        let set = |tasks: &[&str]| tasks.iter().map(|task| (*task).to_owned()).collect();
        DrainReport { gateway: ([10, 0, 0, 1], port).into(), busy: set(busy), idle: set(idle) }
    }

    #[tokio::test]
    async fn a_drain_ends_when_all_gateways_are_idle() {
        let drains = RequestDrains::default();
        assert!(drains.drain(web()).now_or_never().is_some(), "no gateway follows");
        let mut polls = [1, 2].map(|port| Box::pin(drains.follow(report(port, &[], &[]))));
        assert!(polls.iter_mut().all(|poll| poll.now_or_never().is_none()));

        let mut drain = pin!(drains.drain(web()));
        assert!(drain.as_mut().now_or_never().is_none());
        for poll in polls {
            assert_eq!(poll.await, [web()]);
        }
        for report in [report(1, &[], &["web.1"]), report(2, &["web.1"], &[])] {
            assert!(drains.follow(report).now_or_never().is_none());
            assert!(drain.as_mut().now_or_never().is_none());
        }

        assert!(drains.follow(report(2, &[], &["web.1"])).now_or_never().is_none());
        assert!(drain.now_or_never().is_some());
        assert!(drains.0.borrow().drains.is_empty());
    }

    #[tokio::test]
    async fn a_gateway_that_is_gone_holds_no_drain_back() {
        let drains = RequestDrains::default();
        assert!(drains.follow(report(1, &[], &[])).now_or_never().is_none());

        let endless = drains.drain(Drain { timeout_ms: u32::MAX, ..web() });

        assert!(timeout(testkit::timeout_secs(30), endless).await.is_ok());
    }
}
