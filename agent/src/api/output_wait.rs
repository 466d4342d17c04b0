//! `/files/wait`: holds a request until a task's output has another size than the client knows.
//!
//! The response has no output. So reads alone decide about rights, gaps and repeats, and a client may poll instead.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::Response;
use model::sandbox::{FILES, MAX_WAIT, Waited};
use rustix::fs::inotify::WatchFlags;
use security::Caller;
use serde_json::json;
use serving::files::{self, FilesError, ResolvedPath};
use serving::jsonp;
use wire::query::Query;

use super::{Api, Body, ErrorResponse, attached, blocking};
use crate::service::file_watcher::FileWatcher;

/// Maximum number of requests that wait. Each holds a tunnel and an inotify instance. Further clients poll.
pub(super) const MAX_WAITING: usize = 48;
/// The pause after an event that has changed no size, so that a task can't keep the agent busy.
const PAUSE: Duration = Duration::from_millis(2);

/// The files that a client follows, each with the size that it knows.
struct Followed(Vec<(ResolvedPath, u64)>);

impl Followed {
    /// A file that is missing, or isn't a regular one, has no news.
    async fn has_changed(self: &Arc<Self>) -> Result<bool, ErrorResponse> {
        let followed = self.clone();
        let differs = |(file, known): &(ResolvedPath, u64)| {
            file.chunk(None, None).is_ok_and(|chunk| chunk.size != *known)
        };
        blocking(move || followed.0.iter().any(differs)).await
    }

    /// Returns at the first change.
    async fn watch(self: &Arc<Self>, watcher: &FileWatcher, sandbox: &OwnedFd) -> Result<(), ErrorResponse> {
        let directory = PathBuf::from(format!("/proc/self/fd/{}/.", sandbox.as_raw_fd()));
        watcher.watch(&directory, WatchFlags::CREATE | WatchFlags::MOVED_TO);

        let mut is_woken = false;
        loop {
            // Rotation may have replaced the files.
            for file in FILES {
                watcher.watch(&directory.join(file), WatchFlags::MODIFY);
            }
            if self.has_changed().await? {
                return Ok(());
            }

            if is_woken {
                tokio::time::sleep(PAUSE).await;
            }
            watcher.next().await;
            is_woken = true;
        }
    }
}

pub(super) async fn handle(
    api: &Api,
    query: &Query,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let path = query.get("path").unwrap_or_default();
    let attached = attached::find(api, path, caller).await?;
    let sandbox = files::find(&attached, path)?;

    let mut files = Vec::new();
    for file in FILES {
        let Some(size) = query.get(file) else { continue };
        let size = size.parse().map_err(|_| FilesError::Bad(format!("Expecting '{file}' to be a size")))?;
        files.push((files::find(&attached, &format!("{path}/{file}"))?, size));
    }
    let followed = Arc::new(Followed(files));

    let mut changed = followed.has_changed().await?;
    if !changed
        && let Ok(_permit) = api.output_waits.try_acquire()
        && let Some(watcher) = FileWatcher::new()
    {
        let sandbox = blocking(move || sandbox.open()).await??;
        let watched = tokio::time::timeout(MAX_WAIT, followed.watch(&watcher, &sandbox)).await;
        watcher.close();
        changed = watched.ok().transpose()?.is_some();
    }
    Ok(jsonp::response(None, json!(Waited { changed }).to_string().into_bytes()))
}
