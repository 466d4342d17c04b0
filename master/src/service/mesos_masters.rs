//! Reports a Mesos master in this master's election: as an error at the start, and later as a problem.

use coordination::{Eligibility, ZooKeeperUrl};
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::sync::watch;

use crate::MasterError;

const SOURCE: &str = "leader election";

/// Keeps the problem up to date. Completes only if this master is refused.
pub(super) async fn watch(
    mut eligibility: watch::Receiver<Eligibility>,
    zk: Option<ZooKeeperUrl>,
) -> MasterError {
    let Some(zk) = zk else { return std::future::pending().await };
    loop {
        let current = eligibility.borrow_and_update().clone();
        match current {
            Eligibility::Refused(master) => {
                // Suggests a path other than the current one.
                let path = if zk.path() == "/tepui" { "/tepui2" } else { "/tepui" };
                let suggestion = format!("zk://{}{path}", zk.servers());
                return MasterError::MesosElection { master, zk: zk.to_string(), suggestion };
            }
            Eligibility::Suspended(master) => {
                let cause = format!("{master} has joined the election in {}, so no master leads", zk.path());
                let remedy = "stop it, or give it another --zk path; tasks keep running meanwhile";
                problems::set(
                    SOURCE,
                    [Problem::critical(
                        ProblemKind::MesosMasterInElection,
                        Subject::cluster(),
                        cause,
                        remedy,
                    )],
                );
            }
            Eligibility::Unknown | Eligibility::Eligible => problems::clear(SOURCE),
        }

        if eligibility.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// The problem, while a Mesos master keeps this one from leading.
pub fn problem() -> Option<Problem> {
    problems::current()
        .problems
        .into_iter()
        .find(|problem| problem.kind == ProblemKind::MesosMasterInElection)
}
