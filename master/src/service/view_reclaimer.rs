//! Frees the views that readers have returned, a chunk at a time.
//!
//! A view may be the last owner of a hundred thousand rows, which have changed since it was created. If its last reader
//! freed them all at once, the event loop would be blocked: the loop allocated them, and when it next needs memory, its
//! memory allocator takes back everything that other threads have freed.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use serving::response_cache::DataVersion;
use tokio::sync::mpsc;

use crate::view::View;

/// Number of returned views for which the loop frees one more chunk per iteration, so that they don't accumulate.
const VIEWS_PER_CHUNK: usize = 4;

/// View shared by readers. Dropping the last reference returns it to the event loop.
#[derive(Debug)]
pub struct SharedView {
    /// Equal for views whose tables are the same.
    pub version: DataVersion,
    view: Option<View>,
    returns: mpsc::UnboundedSender<View>,
}

impl Deref for SharedView {
    type Target = View;

    fn deref(&self) -> &View {
        self.view.as_ref().expect("only dropping takes it")
    }
}

impl Drop for SharedView {
    fn drop(&mut self) {
        if let Some(view) = self.view.take() {
            // If the loop has stopped, the view is freed here.
            let _ = self.returns.send(view);
        }
    }
}

/// Shares views with readers, and frees the returned ones.
#[derive(Debug)]
pub struct ViewReclaimer {
    returns: mpsc::UnboundedSender<View>,
    returned: mpsc::UnboundedReceiver<View>,
    old: VecDeque<View>,
}

impl ViewReclaimer {
    pub fn new() -> ViewReclaimer {
        let (returns, returned) = mpsc::unbounded_channel();
        ViewReclaimer { returns, returned, old: VecDeque::new() }
    }

    pub fn share(&self, view: View, version: DataVersion) -> Arc<SharedView> {
        Arc::new(SharedView { version, view: Some(view), returns: self.returns.clone() })
    }

    /// Waits until there is a view to free.
    pub async fn due(&mut self) {
        if self.old.is_empty()
            && let Some(view) = self.returned.recv().await
        {
            self.old.push_back(view);
        }
    }

    /// Frees some chunks of the returned views.
    pub fn reclaim(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        while let Poll::Ready(Some(view)) = self.returned.poll_recv(&mut context) {
            self.old.push_back(view);
        }
        for _ in 0..self.old.len().div_ceil(VIEWS_PER_CHUNK) {
            // A view is dropped once it has no more chunks to free.
            if self.old.front_mut().is_some_and(|view| !view.reclaim_chunk()) {
                self.old.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{AgentId, CowMap};
    use wire::v1::AgentInfo;

    fn agents(count: usize) -> CowMap<AgentId, AgentInfo> {
        (0..count).map(|n| (AgentId::new(format!("{n:06}")), Arc::default())).collect()
    }

    fn view(recovered: &CowMap<AgentId, AgentInfo>) -> View {
        View { recovered: recovered.clone(), ..View::default() }
    }

    #[tokio::test]
    async fn view_is_freed_incrementally_after_its_last_reader() {
        let mut reclaimer = ViewReclaimer::new();
        let agents = agents(5_000);
        let row = Arc::downgrade(agents.get("000007").unwrap());
        let shared = reclaimer.share(view(&agents), DataVersion::default());
        let reader = shared.clone();
        drop((agents, shared));
        reclaimer.reclaim();
        assert!(reclaimer.old.is_empty() && reader.recovered.len() == 5_000);
        std::thread::spawn(move || drop(reader)).join().unwrap();
        reclaimer.due().await;
        let mut turns = 0;
        while !reclaimer.old.is_empty() {
            reclaimer.reclaim();
            turns += 1;
        }
        assert!(turns > 30 && row.strong_count() == 0, "{turns}");
    }

    #[test]
    fn view_is_freed_by_its_reader_without_an_event_loop() {
        let reclaimer = ViewReclaimer::new();
        let agents = agents(1);
        let shared = reclaimer.share(view(&agents), DataVersion::default());
        let row = Arc::downgrade(agents.get("000000").unwrap());
        drop((agents, reclaimer));
        assert_eq!(row.strong_count(), 1);
        drop(shared);
        assert_eq!(row.strong_count(), 0);
    }
}
