//! A host's part in [encryption between hosts](authority::encryption): follows the view, and reports to the servers.

mod host;

use std::convert::Infallible;
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use authority::ServerAddress;
use authority::client::{exchange, json_request};
use authority::encryption::{HostReport, REPORT_PATH, Stage, tunnel_address};
use background::Loops;
use cluster::{ClusterView, Layout, Membership};
use command_line::invocation::{CommandError, block_on, failed};
use host::Host;
use model::error_chain;
use sdk::http::{HttpClient, HttpRequest};
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause between two rounds of repairs, probes and reports.
const INTERVAL: Duration = Duration::from_secs(3);
/// The same for the first rounds after the view has changed.
const QUICK_INTERVAL: Duration = Duration::from_millis(500);
const QUICK_ROUNDS: u32 = 14;
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Restores the tunnels, and keeps them up to date until the result is dropped. Must precede the agent and the ingress.
pub async fn start(
    member: &Membership,
    view: watch::Receiver<ClusterView>,
    agent: Option<&mut agent::Config>,
) -> Result<Loops, CommandError> {
    let mut loops = Loops::default();
    let Some(address) = tunnel_address(member.address) else { return Ok(loops) };

    let mut host = Box::new(Host::open(member, address, agent.as_ref().map(|config| config.listen.port)));
    if let Some(config) = agent {
        config.host_refusal = Some(host.refusal.subscribe());
        host.overlay = config.networks.paths.clone();
        host.broken_tunnels = config.networks.broken_tunnels.clone();
    }
    let reports = host.report.subscribe();
    let host = run_round(host, &view).await;

    loops.start_finite(
        "tunnel reports",
        send_reports(member.clone(), address, member.client().map_err(failed)?, view.clone(), reports),
    );
    loops.start("tunnels", follow(host, view));
    Ok(loops)
}

/// Must precede the check of whether the host has moved.
pub fn forget_former_address(layout: &Layout) {
    if layout.tunnel().exists()
        && let Err(error) = network::tunnel::forget_former_address()
    {
        tracing::warn!("{}", error_chain(&error));
    }
}

/// Removes the tunnels if a server or an agent has exited with this error because its host is no longer a member. Its tasks
/// must have stopped.
pub fn leave_if_removed(layout: &Layout, error: &CommandError) {
    if layout.tunnel().exists()
        && (super::removal::is_removal(error) || is_revoked(layout))
        && let Err(error) = host::remove(layout)
    {
        tracing::warn!("the tunnels stay until `tepui uninstall`: {error:#}");
    }
}

/// Asks the servers whether an agent's host has been removed.
fn is_revoked(layout: &Layout) -> bool {
    let Ok(Some(member)) = Membership::read(layout) else { return false };
    !member.is_server()
        && block_on(async { Ok(super::removal::await_revocation(&member).await) })
            .is_ok_and(|refusal| refusal.is_some())
}

async fn run_round(mut host: Box<Host>, view: &watch::Receiver<ClusterView>) -> Box<Host> {
    let view = view.borrow().clone();
    let round = background::run_blocking(move || {
        host.follow(&view);
        host
    });
    round.await
}

async fn follow(mut host: Box<Host>, mut view: watch::Receiver<ClusterView>) -> Infallible {
    let mut rounds = 0_u32;
    loop {
        let pause = if rounds < QUICK_ROUNDS { QUICK_INTERVAL } else { INTERVAL };
        let is_active = host
            .report
            .borrow()
            .as_ref()
            .is_some_and(|report| report.stage != Stage::Off || report.fault.is_some());
        tokio::select! {
            Ok(()) = view.changed() => rounds = 0,
            () = sleep(pause), if is_active => rounds = rounds.saturating_add(1),
            else => return pending().await,
        }
        host = run_round(host, &view).await;
    }
}

/// Sends each report to one server, and changes to the next server after a failure.
async fn send_reports(
    member: Membership,
    address: Ipv4Addr,
    client: HttpClient,
    view: watch::Receiver<ClusterView>,
    mut reports: watch::Receiver<Option<HostReport>>,
) {
    let mut reload = Loops::default();
    reload.start_finite("certificate reload", client.follow_files());

    let mut failures = 0_usize;
    while reports.changed().await.is_ok() {
        let Some(report) = reports.borrow_and_update().clone() else { continue };
        let port = view.borrow().settings.ports.cluster;
        let servers = if member.is_server() {
            vec![authority::host_port(IpAddr::V4(address), port)]
        } else {
            [ServerAddress::endpoints(&member.external, port), view.borrow().endpoints(port)].concat()
        };
        let request = HttpRequest {
            timeout: REPORT_TIMEOUT,
            ..json_request(&format!("{REPORT_PATH}?host={address}"), &report)
        };

        for _ in &servers {
            match exchange::<()>(&client, &servers[failures % servers.len()], &request).await {
                Ok(()) => break,
                Err(error) => tracing::debug!("failed to report on the tunnels: {}", error_chain(&error)),
            }
            failures += 1;
        }
    }
}
