//! A server's part in the cluster's ZooKeeper ensemble.
//!
//! The cluster view says which members the ensemble should have. Each server runs the member with its address. The
//! server with the embedded stores plans the first ensemble; ZooKeeper's leader plans replacements, and reconfigures
//! ZooKeeper to match the view. Every step is derived from the view again and again, so a crash loses nothing.

mod access;
mod manager;
mod options;
mod plan;

use std::io;
use std::net::IpAddr;

use ::ensemble::logic::{Membership, Ports, Server};
use cluster::EnsembleMember;
use serving::problems::{self, Problem, ProblemKind, Subject};

pub use access::{Access, ROOT, credentials};
pub use manager::Manager;
pub use options::{EnsembleFlags, Options};

#[derive(Debug, thiserror::Error)]
pub enum EnsembleError {
    #[error("an additional server needs ZooKeeper")]
    NotInstalled(#[from] ::ensemble::NotInstalled),
    #[error("--zk can't move a cluster that stores its state in {0}; remove the flag")]
    OtherEnsemble(String),
    #[error("the cluster's state is on the server {0}; give --zk there first")]
    NotFirst(IpAddr),
    #[error("{0} has the state of another cluster, or of this one before a restore; give --zk another path")]
    Occupied(String),
    #[error("the move to ZooKeeper was cancelled")]
    Cancelled,
    #[error("failed to open a loopback port for connections to ZooKeeper")]
    Tunnel(#[source] io::Error),
    #[error(transparent)]
    Certificate(#[from] ::ensemble::CertificateError),
    #[error(transparent)]
    Config(#[from] model::flags::BadFlag),
    #[error(transparent)]
    Member(#[from] ::ensemble::EnsembleError),
    #[error(transparent)]
    Reconfigure(#[from] ::ensemble::ReplaceError),
    #[error(transparent)]
    Session(#[from] coordination::NoSession),
    #[error(transparent)]
    Store(#[from] coordination::FencedStoreError),
    #[error(transparent)]
    Cluster(#[from] cluster::ClusterError),
}

fn zookeeper_ports(ports: cluster::Ports) -> Ports {
    Ports { client: ports.zookeeper, quorum: ports.zookeeper_quorum, election: ports.zookeeper_election }
}

/// The members of the view, as ZooKeeper lists them.
fn membership(members: &[EnsembleMember], ports: cluster::Ports) -> Membership {
    let server =
        |member: &EnsembleMember| Server::new(member.id, &member.address.to_string(), zookeeper_ports(ports));
    Membership { servers: members.iter().map(server).collect(), version: 0 }
}

/// Lists the error of a step as a problem for as long as the step is retried.
#[derive(Default)]
struct RetryLog(&'static str);

impl RetryLog {
    fn record<T>(&mut self, step: &'static str, result: &Result<T, EnsembleError>) {
        let problem = result.as_ref().err().map(|error| {
            let cause = format!("failed to {step}: {}", model::error_chain(error));
            Problem::warning(
                ProblemKind::ZookeeperSetupFailed,
                Subject::this_host(),
                cause,
                "the server keeps trying",
            )
        });
        problems::set(step, problem);
        self.0 = step;
    }
}

impl Drop for RetryLog {
    fn drop(&mut self) {
        problems::clear(self.0);
    }
}
