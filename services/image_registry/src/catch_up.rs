//! Keeps a new server from counting for a majority until it has read the catalog of the others.
//!
//! A file marks the servers that have yet to catch up, so those without it count, even if they have no images.
//! Only the catalog matters here: missing blobs are fetched on demand, and reported by the upkeep.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{fs, io};

use serving::problems::{self, Problem, ProblemKind, Subject};

use crate::Registry;
use crate::blobs::create_private;
use crate::error::{Error, Result};

const MARKER_FILE: &str = "catching-up";
const PROBLEM_SOURCE: &str = "image catalog";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Servers that join together fail to reach each other for a moment, which is not reported.
const REPORT_DELAY: Duration = Duration::from_secs(15);

/// Marks the directory of a server that joins a cluster, before its registry is opened. Blocks.
pub fn mark_new(dir: &Path) -> io::Result<()> {
    create_private(dir)?;
    atomic_file::write(&dir.join(MARKER_FILE), "")
}

pub(crate) fn is_marked_new(dir: &Path) -> io::Result<bool> {
    dir.join(MARKER_FILE).try_exists()
}

/// Whether the answers so far are a quorum: the servers that have answered and `caught_up` must outnumber the `silent`
/// ones. New servers that answer count for neither side. If all have answered, there is nobody left to learn from.
pub(crate) fn is_quorum(caught_up: usize, silent: usize) -> bool {
    caught_up > silent || silent == 0
}

impl Registry {
    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::SeqCst)
    }

    /// Records that this server has read the catalogs of a quorum.
    pub(crate) async fn mark_caught_up(self: &Arc<Self>) -> Result<()> {
        if self.has_caught_up() {
            return Ok(());
        }
        self.blocking(|registry| match fs::remove_file(registry.dir.join(MARKER_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        })
        .await?;
        self.has_caught_up.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Asks the other servers until this one has caught up, and meanwhile reports why it hasn't.
    pub(crate) async fn catch_up(self: Arc<Self>) {
        let start = Instant::now();
        while !self.has_caught_up()
            && let Err(error) = self.refresh().await
        {
            if start.elapsed() >= REPORT_DELAY {
                problems::set(PROBLEM_SOURCE, Some(describe(error)));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        problems::clear(PROBLEM_SOURCE);
    }
}

fn describe(error: Error) -> Problem {
    let why = match error {
        Error::Unavailable(why) => why,
        other => other.to_string(),
    };
    let cause = format!("it can't get the catalog of pushed images: {why}");
    let remedy = "start the other servers. If one is lost, run `tepui servers remove ADDRESS --force`, and push the \
                  images that only it had again with `tepui apply`";
    Problem::warning(ProblemKind::ImagesMissing, Subject::this_host(), cause, remedy)
}
