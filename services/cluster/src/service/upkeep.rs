//! Background tasks of a server: following its peers, the revoked keys, and its own certificate. Each returns only
//! when the server can't continue.

use std::sync::Arc;
use std::time::Duration;

use background::spawn_blocking;
use coordination::HostPort;
use model::error_chain;
use model::problems::{Problem, ProblemKind, Subject};
use security::expiry::format_time;

use super::Handle;
use crate::host::{check_in, write_server_certificate};
use crate::logic::Call;
use crate::{ClusterError, DAY, KeyFile, Reason, host_port};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of polls without any answer between two checks of this server's membership.
const POLLS_PER_CHECK: u32 = 10;
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long before its expiry the CA is reported, in seconds. Its rotation also means new CI tokens.
const CA_NOTICE: u64 = 180 * DAY;

/// Adopts the newest view of any other server, and learns which one leads. This doesn't depend on ZooKeeper, whose
/// members are in the view.
pub(super) async fn follow_peers(handle: Handle) -> ClusterError {
    let mut silent_polls = 0;
    loop {
        let answers = handle.poll_peers().await;
        let leader = answers.iter().find(|(_, announcement)| announcement.is_leader).map(|(peer, _)| *peer);
        handle.0.other_leader.send_if_modified(|current| std::mem::replace(current, leader) != leader);
        silent_polls = if answers.is_empty() && !handle.peers().is_empty() { silent_polls + 1 } else { 0 };

        for (_, announcement) in answers {
            if let Err(error) = handle.0.view.accept(announcement.view).await {
                return error;
            }
        }

        // The others refuse the certificate of a removed server, so it can't learn of its removal from a view.
        if silent_polls % POLLS_PER_CHECK == 1
            && let Err(error) = check_in(&handle.0.member, peer_endpoints(&handle)).await
        {
            if error.reason() == Some(Reason::NotMember) {
                return ClusterError::ServerRemoved(handle.layout().root().to_owned());
            }
            if silent_polls == 1 + POLLS_PER_CHECK {
                tracing::warn!("lost contact with the other servers: {}", error_chain(&error));
            }
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn peer_endpoints(handle: &Handle) -> Vec<HostPort> {
    let port = handle.ports().cluster;
    handle.peers().into_iter().map(|peer| host_port(peer, port)).collect()
}

/// Lists the failure of `step` as a problem, or clears that problem if `failure` is `None`.
fn report(step: &str, failure: Option<&str>) {
    let problem = failure.map(|why| {
        let remedy = "check that --work_dir is writable; the server keeps trying";
        Problem::critical(
            ProblemKind::WriteFailed,
            Subject::this_host(),
            format!("failed to {step}: {why}"),
            remedy,
        )
    });
    serving::problems::set(step, problem);
}

/// Writes the list of revoked keys after each change of the view. All components of this server reload it.
pub(super) async fn follow_revocations(handle: Handle) -> ClusterError {
    let mut view = handle.view();
    loop {
        view.mark_unchanged();
        let Ok(keys) = handle.call::<Vec<String>>(Call::RevokedKeys).await else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let keys = Arc::new(keys);
        handle.0.revoked.send_replace(Some(keys.clone()));
        let dir = handle.layout().tls();
        let stored = spawn_blocking(move || authority::store_revoked(&dir, &keys)).await;
        let failure = stored.ok().and_then(Result::err).map(|error| error_chain(&error));
        report("store the list of removed hosts", failure.as_deref());
        if failure.is_some() {
            tokio::time::sleep(CERTIFICATE_CHECK_INTERVAL).await;
        } else if view.changed().await.is_err() {
            return ClusterError::Ended;
        }
    }
}

fn expiring_ca(until: u64, now: u64) -> Option<Problem> {
    if now + CA_NOTICE < until {
        return None;
    }
    let cause = format!("the certificate of the cluster's CA is valid only until {}", format_time(until));
    Some(Problem::critical(ProblemKind::CaExpiring, Subject::cluster(), cause, "run `tepui key rotate ca`"))
}

/// Renews this server's certificate, and reports its expiry to the leader. The first report marks the server as started.
pub(super) async fn keep_certificate(handle: Handle, names: Vec<String>) -> ClusterError {
    let dir = handle.layout().tls();
    let removed = || ClusterError::ServerRemoved(handle.layout().root().to_owned());
    let Some(number) = handle.0.member.view.server(handle.address()).map(|server| server.number) else {
        return removed();
    };

    let mut reported_until = None;
    loop {
        if authority::is_due(&dir)
            && let Err(error) = write_server_certificate(handle.layout(), handle.address(), &names)
        {
            tracing::error!("failed to renew the certificate of this server: {}", error_chain(&error));
        }

        let ca = authority::files::read(&handle.layout().key(KeyFile::CaCertificate)).ok();
        let ca = ca.and_then(|pem| authority::validity(&pem));
        serving::problems::set("expiry of the CA", ca.and_then(|ca| expiring_ca(ca.until, authority::now())));

        let until = authority::current_validity(&dir).map(|validity| validity.until);
        if until != reported_until
            && let Some(certificate_until) = until
        {
            // The response says whether this server is still a member. After an error, the next round tries again.
            match handle.call(Call::ServerStarted { number, certificate_until }).await {
                Ok(true) => reported_until = until,
                Ok(false) => return removed(),
                Err(_) => {}
            }
        }

        tokio::time::sleep(if reported_until.is_some() { CERTIFICATE_CHECK_INTERVAL } else { POLL_INTERVAL })
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ca_is_reported_from_half_a_year_before_its_expiry() {
        let is_reported = |day| expiring_ca(1000 * DAY, day * DAY).is_some();
        assert_eq!([819, 820, 1001].map(is_reported), [false, true, true]);
    }
}
