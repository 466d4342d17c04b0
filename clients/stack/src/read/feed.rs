//! Follows the status of a stack's apps and pods. Marathon answers each request as soon as one of them changes.

use std::time::Duration;

use client::{App, Error, Marathon, Outage, StackStatus, escape};
use tokio::time::Instant;

/// After a burst, requests are spaced to stay below the default `--restricted_rate_limit`.
const REQUEST_SPACING: Duration = Duration::from_millis(25);
const BURST: Duration = Duration::from_millis(250);
/// The interval after errors.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The changes of a stack's status.
pub struct Feed<'a> {
    pub marathon: &'a Marathon,
    pub stack: &'a str,
    token: String,
    with_apps: bool,
    paced_until: Instant,
    peeked: Option<StackStatus>,
}

impl<'a> Feed<'a> {
    pub fn new(marathon: &'a Marathon, stack: &'a str) -> Feed<'a> {
        Feed {
            marathon,
            stack,
            token: String::new(),
            with_apps: true,
            paced_until: Instant::now(),
            peeked: None,
        }
    }

    /// A feed whose statuses have only the unfinished ids.
    pub fn without_apps(self) -> Feed<'a> {
        Feed { with_apps: false, ..self }
    }

    /// The apps of the next status, which is kept for [`Feed::next`].
    pub async fn peek(&mut self) -> anyhow::Result<&[App]> {
        let status = self.next().await?;
        Ok(&self.peeked.insert(status).apps)
    }

    /// Forgets what was read, since the command has changed the stack.
    pub fn reset(&mut self) {
        self.peeked = None;
        self.token.clear();
    }

    /// The stack's next status. Returns at once the first time, and later after a change or a second.
    pub async fn next(&mut self) -> anyhow::Result<StackStatus> {
        if let Some(status) = self.peeked.take() {
            return Ok(status);
        }

        self.paced_until = self.paced_until.max(Instant::now()) + REQUEST_SPACING;
        if let Some(pause) = self.paced_until.duration_since(Instant::now()).checked_sub(BURST) {
            tokio::time::sleep(pause).await;
        }
        let mut outage = Outage::default();
        loop {
            if let Some(status) = outage.tolerate(Box::pin(self.request()).await)? {
                self.token.clone_from(&status.token);
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Long-polls the stack's status.
    async fn request(&self) -> Result<StackStatus, Error> {
        let path = format!(
            "/overview/stack?name={}&apps={}&after={}",
            escape(self.stack),
            self.with_apps,
            escape(&self.token)
        );
        self.marathon.get(&path).await
    }
}
