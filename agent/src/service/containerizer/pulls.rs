//! Tracks image pulls in progress, which explain why a task is still staging.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use images::{Digest, LayerEvent, Progress};
use locking::lock;

use crate::containerizer::ImagePull;
use crate::logic::RunId;

/// All pulls in progress.
#[derive(Default)]
pub(super) struct Pulls(Mutex<Vec<Weak<Pull>>>);

pub(super) struct Pull {
    /// The run that waits for it.
    run: Arc<RunId>,
    image: String,
    pub(super) progress: Arc<PullProgress>,
}

impl Pulls {
    /// Adds a pull, which is listed until it is dropped.
    pub(super) fn begin(&self, run: &Arc<RunId>, image: &str) -> Arc<Pull> {
        let pull = Arc::new(Pull { run: run.clone(), image: image.to_owned(), progress: Arc::default() });
        let mut pulls = lock(&self.0);
        pulls.retain(|earlier| earlier.strong_count() > 0);
        pulls.push(Arc::downgrade(&pull));
        pull
    }

    pub(super) fn list(&self) -> Vec<ImagePull> {
        let describe = |pull: &Weak<Pull>| {
            let pull = pull.upgrade()?;
            let (done, total) = pull.progress.bytes();
            Some(ImagePull { run: pull.run.clone(), image: pull.image.clone(), done, total })
        };
        lock(&self.0).iter().filter_map(describe).collect()
    }
}

/// The progress of one pull.
#[derive(Default)]
pub(super) struct PullProgress {
    /// Downloaded and total bytes of each layer that is not in the store.
    layers: Mutex<BTreeMap<Digest, (u64, u64)>>,
    source: Mutex<String>,
}

impl PullProgress {
    /// Host of the agent that sent layers last; empty if all came from the registry.
    pub(super) fn source_host(&self) -> String {
        lock(&self.source).clone()
    }

    /// Downloaded and total bytes.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let layers = lock(&self.layers);
        let add = |(done, total): (u64, u64), layer: &(u64, u64)| {
            (done.saturating_add(layer.0), total.saturating_add(layer.1))
        };
        layers.values().fold((0, 0), add)
    }
}

impl Progress for PullProgress {
    fn layer(&self, digest: &Digest, event: LayerEvent) {
        let mut layers = lock(&self.layers);
        match event {
            LayerEvent::Planned { total } => {
                layers.insert(digest.clone(), (0, total));
            }
            LayerEvent::Cached => {
                layers.remove(digest);
            }
            LayerEvent::Fetching { done, total } => {
                layers.insert(digest.clone(), (done, total));
            }
            LayerEvent::Unpacking | LayerEvent::Done => {
                layers.entry(digest.clone()).and_modify(|(done, total)| *done = *total);
            }
            LayerEvent::Waiting { .. } => {}
        }
    }

    fn source(&self, agent: &str) {
        agent.clone_into(&mut lock(&self.source));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_all_layers_are_counted() {
        let digest = |letter: &str| format!("sha256:{}", letter.repeat(64)).parse::<Digest>().unwrap();
        let (layer, other, cached) = (digest("a"), digest("b"), digest("c"));
        let progress = PullProgress::default();
        for (layer, event, bytes) in [
            (&layer, LayerEvent::Planned { total: 10 }, (0, 10)),
            (&other, LayerEvent::Planned { total: 20 }, (0, 30)),
            (&cached, LayerEvent::Planned { total: 40 }, (0, 70)),
            (&cached, LayerEvent::Cached, (0, 30)),
            (&layer, LayerEvent::Fetching { done: 4, total: 10 }, (4, 30)),
            (&layer, LayerEvent::Unpacking, (10, 30)),
            (&other, LayerEvent::Done, (30, 30)),
        ] {
            progress.layer(layer, event);
            assert_eq!(progress.bytes(), bytes, "{event:?}");
        }
    }

    #[test]
    fn only_active_pulls_are_listed() {
        let run = Arc::new(RunId {
            agent: "S".into(),
            framework: "F".into(),
            executor: "t".into(),
            task: "t".into(),
            container: "c".into(),
        });
        let pulls = Pulls::default();
        let guard = pulls.begin(&run, "alpine");
        assert_eq!(pulls.list(), [ImagePull { run, image: "alpine".to_owned(), done: 0, total: 0 }]);
        drop(guard);
        assert!(pulls.list().is_empty());
    }
}
