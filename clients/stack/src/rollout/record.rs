//! Holds the lease of a stack's record while a command changes the stack.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use client::{Error, Master, Outage};
use http::StatusCode;
use http_client::HttpRequest;
use model::stacks::{INTERRUPTED, LEASE_TIME, StackChange, StackRequest};

use crate::progress::{self, Progress};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of characters of a stored error.
const MAX_MESSAGE: usize = 1000;

pub struct Lease<'a> {
    master: &'a Master,
    name: &'a str,
    id: String,
    is_held: AtomicBool,
    /// Whether an `apply` has passed validation, so that its failure is recorded.
    has_begun: AtomicBool,
}

fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Refused { status: StatusCode::CONFLICT, .. })
}

fn shorten(message: &str) -> String {
    message.chars().take(MAX_MESSAGE).collect()
}

impl<'a> Lease<'a> {
    pub fn new(master: &'a Master, name: &'a str) -> anyhow::Result<Lease<'a>> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|error| anyhow!("no random bytes: {error}"))?;
        let id = format!("{:x}", u128::from_be_bytes(bytes));
        Ok(Lease { master, name, id, is_held: false.into(), has_begun: false.into() })
    }

    async fn send(&self, change: StackChange) -> Result<(), Error> {
        let request = StackRequest { name: self.name.to_owned(), lease: self.id.clone(), change };
        let body = serde_json::to_vec(&request).expect("all keys are strings");
        let request = HttpRequest::post("/stacks", "application/json", body.into());
        Box::pin(self.master.send(&request, "stacks")).await.map(drop)
    }

    /// Takes the lease if it is free. Unlike [`Lease::acquire`], it never succeeds without it.
    pub async fn try_acquire(&self) -> Result<(), Error> {
        self.try_acquire_by(StackChange::Acquire).await
    }

    /// Like [`Lease::try_acquire`], but also while a restore is unfinished.
    pub async fn try_acquire_for_restore(&self) -> Result<(), Error> {
        self.try_acquire_by(StackChange::AcquireForRestore { seizes: false }).await
    }

    async fn try_acquire_by(&self, change: StackChange) -> Result<(), Error> {
        self.send(change).await?;
        self.is_held.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Waits for the lease, or with `seizes` takes it from its holder.
    /// Also returns `Ok`, without holding the lease, if the master refuses access to the record.
    pub async fn acquire(&self, seizes: bool) -> anyhow::Result<()> {
        self.acquire_by(if seizes { StackChange::Seize } else { StackChange::Acquire }).await
    }

    /// Like [`Lease::acquire`], but also while a restore is unfinished.
    pub async fn acquire_for_restore(&self, seizes: bool) -> anyhow::Result<()> {
        self.acquire_by(StackChange::AcquireForRestore { seizes }).await?;
        anyhow::ensure!(self.is_held(), "you may not change the stack {}", self.name);
        Ok(())
    }

    async fn acquire_by(&self, change: StackChange) -> anyhow::Result<()> {
        loop {
            match self.try_acquire_by(change.clone()).await {
                Ok(()) => return Ok(()),
                Err(error) if is_conflict(&error) => {
                    progress::report(Progress::Waiting { reason: error.to_string() });
                }
                // The name of a native stack may be outside of the user's paths. The schedulers check the permission for
                // each object.
                Err(error) if error.is_forbidden() => return Ok(()),
                Err(error) => return Err(error.into()),
            }

            // Wait until the holder has released the lease, and then try again.
            let mut outage = Outage::default();
            loop {
                tokio::time::sleep(RETRY_INTERVAL).await;
                let records = outage.tolerate(self.master.find_stacks(self.name).await)?;
                if records.is_some_and(|records| records.iter().all(|record| record.lease.is_none())) {
                    break;
                }
            }
        }
    }

    /// Changes the record if the lease is held, and otherwise does nothing.
    pub async fn update(&self, change: StackChange) -> Result<(), Error> {
        self.has_begun.fetch_or(matches!(change, StackChange::Begin { .. }), Ordering::Relaxed);
        if self.is_held() { self.send(change).await } else { Ok(()) }
    }

    pub fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    /// Whether the command may have sent changes.
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    /// Records a failure, and keeps the lease for the rollback.
    pub async fn record_failure(&self, message: &str) -> Result<(), Error> {
        self.update(StackChange::RecordFailure(shorten(message))).await
    }

    /// Records an outcome that differs from that of the command, and releases the lease.
    pub async fn finish(&self, is_success: bool, message: &str) {
        self.release(StackChange::Finish { is_success, message: shorten(message) }).await;
    }

    /// Sends the change that releases the lease, if that is still held.
    async fn release(&self, change: StackChange) {
        if self.is_held.swap(false, Ordering::Relaxed)
            && !matches!(tokio::time::timeout(RELEASE_TIMEOUT, self.send(change)).await, Ok(Ok(())))
        {
            crate::progress::warn(format_args!("the master has not recorded the result for {}", self.name));
        }
    }

    /// Renews the lease periodically, also through an outage of the master. Returns only when the lease is lost.
    async fn renew(&self) -> Error {
        loop {
            tokio::time::sleep(LEASE_TIME / 4).await;
            if let Ok(Err(error)) =
                tokio::time::timeout(LEASE_TIME / 4, self.update(StackChange::Renew)).await
                && is_conflict(&error)
                && self.is_held()
            {
                self.is_held.store(false, Ordering::Relaxed);
                return error;
            }
        }
    }

    /// Runs `work`, which acquires the lease and returns the change that releases it. A failure releases it too, and so
    /// does `interruption`, whose output is then returned.
    pub async fn guard<T>(
        &self,
        work: impl Future<Output = anyhow::Result<StackChange>>,
        interruption: impl Future<Output = T>,
    ) -> anyhow::Result<Option<T>> {
        let failure = |message: &str| {
            if self.has_begun() {
                StackChange::Finish { is_success: false, message: shorten(message) }
            } else {
                StackChange::Release
            }
        };

        let (change, result) = tokio::select! {
            result = work => match result {
                Ok(change) => (change, Ok(None)),
                Err(error) => (failure(&format!("{error:#}")), Err(error)),
            },
            cause = interruption => (failure(INTERRUPTED), Ok(Some(cause))),
            error = self.renew() => return Err(error.into()),
        };

        self.release(change).await;
        result
    }
}

/// Makes the next `apply` resolve these image names again.
pub async fn mark_pulled(master: &Master, stack: &str, images: BTreeSet<String>) -> anyhow::Result<()> {
    let lease = Lease::new(master, stack)?;
    lease.acquire(false).await?;
    let marked = lease.update(StackChange::MarkPulled(images)).await;
    lease.update(StackChange::Release).await?;
    Ok(marked?)
}
