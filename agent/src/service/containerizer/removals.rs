//! Container cleanups in progress. The cleanups of one container run in order, and a launch that reuses its id waits
//! for them.

use model::ContainerId;
use tokio::sync::watch;

/// Removals in progress, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Removals(watch::Sender<Queue>);

#[derive(Debug, Default)]
struct Queue {
    next: u64,
    /// Each with its number.
    removals: Vec<(u64, ContainerId)>,
}

/// A removal, which is over when this is dropped.
struct Removal {
    all: Removals,
    container: ContainerId,
    number: u64,
}

impl Removals {
    /// The number of the next removal.
    pub(super) fn next_number(&self) -> u64 {
        self.0.borrow().next
    }

    /// Runs a removal in the background, after the earlier ones of the same container.
    pub(super) fn spawn(&self, container: &ContainerId, work: impl Future<Output = ()> + Send + 'static) {
        let removal = self.begin(container);
        background::spawn(async move {
            removal.wait_for_earlier().await;
            work.await;
        });
    }

    /// Queues a removal under the next number. It leaves the queue when the result is dropped.
    fn begin(&self, container: &ContainerId) -> Removal {
        let mut number = 0;
        self.0.send_modify(|queue| {
            number = queue.next;
            queue.next += 1;
            queue.removals.push((number, container.clone()));
        });
        Removal { all: self.clone(), container: container.clone(), number }
    }

    /// Waits for the removals of a container that have lower numbers than this.
    pub(super) async fn wait_for_earlier(&self, number: u64, container: &ContainerId) {
        let is_earlier =
            |(queued_number, id): &(u64, ContainerId)| *queued_number < number && id == container;
        self.wait(|queue| !queue.removals.iter().any(is_earlier)).await;
    }

    pub(super) async fn wait_for_all(&self) {
        self.wait(|queue| queue.removals.is_empty()).await;
    }

    async fn wait(&self, is_over: impl Fn(&Queue) -> bool) {
        let mut queue = self.0.subscribe();
        // Can't fail, since `self` has a sender.
        let _ = queue.wait_for(is_over).await;
    }
}

impl Removal {
    /// Waits for the earlier removals of the same container.
    async fn wait_for_earlier(&self) {
        self.all.wait_for_earlier(self.number, &self.container).await;
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        self.all.0.send_modify(|queue| queue.removals.retain(|(number, _)| *number != self.number));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn is_over(waiting: impl Future<Output = ()>) -> bool {
        pin!(waiting).poll(&mut Context::from_waker(Waker::noop())) == Poll::Ready(())
    }

    #[test]
    fn a_container_waits_only_for_its_own_earlier_removals() {
        let all = Removals::default();
        let (id, other) = (ContainerId::new("a"), ContainerId::new("b"));
        let (first, second, another) = (all.begin(&id), all.begin(&id), all.begin(&other));
        assert!(is_over(first.wait_for_earlier()) && is_over(another.wait_for_earlier()));
        assert!(!is_over(second.wait_for_earlier()));
        let launch = all.next_number();
        let late = all.begin(&id);
        drop(first);
        assert!(is_over(second.wait_for_earlier()) && !is_over(all.wait_for_earlier(launch, &id)));
        drop(second);
        assert!(is_over(all.wait_for_earlier(launch, &id)) && !is_over(all.wait_for_all()));
        drop((another, late));
        assert!(is_over(all.wait_for_all()));
    }
}
