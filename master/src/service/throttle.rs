//! Throttle for messages of agents that are not registered yet: small messages are read at once, large ones only a few
//! at a time. Otherwise clients could fill the memory by sending half of a large message each.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use http_body::{Body, Frame, SizeHint};
use serving::server::RequestBody;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::lock;

/// Number of bytes that need no permit. Enough for an agent with some hundred tasks.
const FREE_BYTES: usize = 256 << 10;
/// Maximum number of agents that send larger registrations at the same time.
const MAX_LARGE: usize = 8;

/// Permits for large registrations, shared by all links.
#[derive(Clone, Debug)]
pub struct RegistrationPermits(Arc<Semaphore>);

impl Default for RegistrationPermits {
    fn default() -> RegistrationPermits {
        RegistrationPermits(Arc::new(Semaphore::new(MAX_LARGE)))
    }
}

/// Throttle of one link, in effect until its agent has registered.
#[derive(Clone, Debug, Default)]
pub struct RegistrationThrottle(Arc<ThrottleState>);

#[derive(Debug, Default)]
struct ThrottleState {
    released: AtomicBool,
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl RegistrationThrottle {
    /// Stops throttling and releases the permit, when the agent has sent its registration.
    pub fn release(&self) {
        self.0.released.store(true, Ordering::Release);
        self.keep(None);
    }

    fn is_released(&self) -> bool {
        self.0.released.load(Ordering::Acquire)
    }

    fn keep(&self, permit: Option<OwnedSemaphorePermit>) {
        *lock(&self.0.permit) = permit;
    }
}

type PendingPermit = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>;

/// Request body of an agent that has not registered. Beyond the size of a small message, it waits for a permit before
/// it reads more.
pub struct ThrottledBody {
    body: RequestBody,
    taken: usize,
    throttle: RegistrationThrottle,
    permits: RegistrationPermits,
    waits: Option<PendingPermit>,
    has_permit: bool,
}

impl ThrottledBody {
    /// Wraps a body. Returns it with its throttle.
    pub fn of(body: RequestBody, permits: RegistrationPermits) -> (ThrottledBody, RegistrationThrottle) {
        let throttle = RegistrationThrottle::default();
        let same = throttle.clone();
        (ThrottledBody { body, taken: 0, throttle, permits, waits: None, has_permit: false }, same)
    }

    fn poll_permit(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.taken <= FREE_BYTES || self.has_permit || self.throttle.is_released() {
            return Poll::Ready(());
        }
        let permits = &self.permits;
        let waits = self.waits.get_or_insert_with(|| Box::pin(permits.0.clone().acquire_owned()));
        // The semaphore is never closed.
        let permit = ready!(waits.as_mut().poll(cx)).ok();
        self.waits = None;
        self.has_permit = true;
        self.throttle.keep(permit);
        Poll::Ready(())
    }
}

impl Body for ThrottledBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        ready!(this.poll_permit(cx));
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            this.taken = this.taken.saturating_add(frame.data_ref().map_or(0, |data| data.remaining()));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
