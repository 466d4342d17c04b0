//! Deploys stacks and restores their [`volumes`], for the CLI and the console.
//!
//! [`read`] collects the facts, [`logic`] makes a plan of them, and [`rollout`] carries it out. A label on each object
//! names its stack, and the master keeps the stack's record and its releases.
//!
//! The crate knows no flags and no terminal. It reports [`progress`] as values, and reaches the user's files only
//! through a [`Checkout`]. Images are built by the caller.

#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

#[cfg(test)]
mod fixtures;
pub mod logic;
pub mod progress;
pub mod read;
pub mod registry;
pub mod rollout;
pub mod volumes;

use futures_util::stream::{self, Stream, StreamExt as _};
use std::time::Duration;

use anyhow::anyhow;
use client::{Chronos, Marathon, Master};

use crate::logic::network::port_holders::Servers;
use crate::read::checkout::Checkout;
use crate::registry::Registry;

/// Maximum number of requests in parallel.
pub const MAX_PARALLEL: usize = 32;

/// Runs requests side by side, so that a distant client doesn't pay a round trip for each. The results keep their order.
pub fn side_by_side<F: Future>(
    requests: impl IntoIterator<Item = F>,
) -> impl Stream<Item = F::Output> + Unpin {
    stream::iter(Vec::from_iter(requests.into_iter().map(Box::pin))).buffered(MAX_PARALLEL)
}

/// Ends the error of a timeout.
pub const RESUME_HINT: &str = "; run the command again to resume";

pub struct Clients {
    pub marathon: Marathon,
    pub chronos: Chronos,
    pub master: Master,
    pub registry: Option<Registry>,
    pub servers: Servers,
    /// `None` in the console, which deploys only releases.
    pub checkout: Option<Box<dyn Checkout>>,
    /// Whether this is a cluster of `tepui server`, which always has Chronos and DNS.
    pub is_joined: bool,
    /// Whether nothing says that the cluster has a Chronos.
    pub is_chronos_optional: bool,
}

impl Clients {
    fn checkout(&self) -> anyhow::Result<&dyn Checkout> {
        self.checkout.as_deref().ok_or_else(|| anyhow!("this needs the project's files; use the CLI"))
    }
}

pub async fn with_timeout<T>(
    limit: Option<Duration>,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let Some(limit) = limit else { return work.await };
    let expired = |_| anyhow!("not finished after {limit:?}{RESUME_HINT}");
    tokio::time::timeout(limit, work).await.map_err(expired)?
}
