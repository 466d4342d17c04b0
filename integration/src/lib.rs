//! Library of the integration tests: clusters of real processes, a real registry, images, clients, and a search for
//! leftovers.
//!
//! Functions here fail a test by panicking with a message that names the failed step; [`OrFail`] adds that message.

#![forbid(unsafe_code)]

pub mod balancer;
pub mod canary;
pub mod certificates;
pub mod chronos;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod disk;
pub mod docker;
pub mod docs;
pub mod ensemble;
pub mod eventually;
pub mod facts;
pub mod files;
pub mod framework;
pub mod freezer;
pub mod fresh_host;
pub mod gateway;
pub mod health;
pub mod http2;
pub mod images;
pub mod leftovers;
pub mod libmesos;
pub mod machine;
pub mod marathon;
pub mod masters;
pub mod network;
pub mod nodes;
pub mod postgres;
pub mod process;
pub mod proxy;
pub mod registry;
pub mod routes;
pub mod scheduler;
pub mod task;
pub mod terminal;
pub mod test_env;
pub mod third_party;
pub mod trace;
pub mod webhook;
pub mod zookeeper;

use std::fmt::{Debug, Display};

pub use chronos::Chronos;
pub use clock::{HostClock, WallClock};
pub use cluster::{Cluster, Options};
pub use disk::Disk;
pub use ensemble::Ensemble;
pub use eventually::{eventually, within};
pub use files::FileServer;
pub use fresh_host::FreshHost;
pub use gateway::Gateway;
pub use marathon::Marathon;
pub use masters::Masters;
pub use network::{Host, Network};
pub use nodes::Nodes;
pub use process::{CommandOutput, Daemon, TestCommand};
pub use proxy::Proxy;
pub use registry::Registry;
pub use scheduler::Scheduler;
pub use terminal::Terminal;
pub use trace::Fault;

/// Unwraps a value or fails the test with a message.
pub trait OrFail<T> {
    /// Returns the value, or panics with `what` and the error.
    #[track_caller]
    fn or_fail(self, what: impl Display) -> T;
}

impl<T, E: Debug> OrFail<T> for Result<T, E> {
    fn or_fail(self, what: impl Display) -> T {
        match self {
            Ok(value) => value,
            Err(error) => panic!("{what}: {error:?}"),
        }
    }
}

impl<T> OrFail<T> for Option<T> {
    fn or_fail(self, what: impl Display) -> T {
        match self {
            Some(value) => value,
            None => panic!("{what}: there is none"),
        }
    }
}

/// Fails the test unless it runs as root and these programs are installed.
#[track_caller]
pub fn require_root_and(programs: &[&str]) {
    testkit::require_root();
    testkit::require_programs(programs);
}

/// Asserts the prerequisites of a test with `#[ignore = "needs root"]`: `needs!("docker-registry", "skopeo");`
#[macro_export]
macro_rules! needs {
    ($($program:expr),* $(,)?) => {
        $crate::require_root_and(&[$($program),*])
    };
}
