//! Prints the output of several tasks: what exists, one after another, or continuously and side by side.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use background::JoinSet;
use client::Outage;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use stack::side_by_side;
use tokio::sync::{oneshot, watch};

use super::{Turn, report};

/// Interval for finding the tasks that have started or stopped.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A task with output.
pub struct Source {
    id: String,
    runs: bool,
    ended: watch::Sender<bool>,
    /// Its output is held back until this is dropped.
    hold: oneshot::Sender<()>,
    copy: BoxFuture<'static, anyhow::Result<()>>,
}

impl Source {
    /// `copy` prints the task's output until its channel says that the task has stopped.
    pub fn new<F>(id: String, runs: bool, copy: impl FnOnce(watch::Receiver<bool>, Turn) -> F) -> Source
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let (ended, receiver) = watch::channel(!runs);
        let (hold, turn) = Turn::later();
        Source { id, runs, ended, hold, copy: Box::pin(copy(receiver, turn)) }
    }

    /// The copy of the existing output, and what holds it back.
    fn existing(self) -> (impl Future<Output = anyhow::Result<()>>, oneshot::Sender<()>) {
        self.ended.send_replace(true);
        (self.copy, self.hold)
    }
}

/// Prints the existing output of each task, and counts those whose output can't be read. The next tasks are read ahead.
pub async fn print_each(sources: Vec<Source>) -> anyhow::Result<usize> {
    let (copies, holds): (Vec<_>, Vec<_>) = sources.into_iter().map(Source::existing).unzip();
    let mut results = side_by_side(copies);

    let mut unreadable_count = 0;
    for hold in holds {
        drop(hold);
        let Some(copied) = results.next().await else { break };
        unreadable_count += usize::from(copied.is_err());
        report(copied)?;
    }
    Ok(unreadable_count)
}

/// Prints the existing output of each task, and fails if one can't be read. `noun` is the plural for that error.
pub async fn print_all(mut sources: Vec<Source>, noun: &str) -> anyhow::Result<()> {
    let count = sources.len();
    if count == 1 {
        let (copy, hold) = sources.remove(0).existing();
        drop(hold);
        return copy.await;
    }

    let unreadable_count = print_each(sources).await?;
    ensure!(unreadable_count == 0, "the output of {unreadable_count} of {count} {noun} can't be read");
    Ok(())
}

/// When [`follow`] ends, and with which value.
pub enum End<T> {
    /// More tasks may come.
    Later,
    /// No more tasks come: once these are printed to their end. The error of a single task is the result.
    AfterThese(T),
    /// Once the existing output is printed.
    Now(T),
}

/// Prints the output of the tasks that `list` returns at each poll. A task that it leaves out has stopped. It may fail
/// for as long as an [`Outage`] lasts.
pub async fn follow<T>(
    mut list: impl AsyncFnMut() -> anyhow::Result<(Vec<Source>, End<T>)>,
) -> anyhow::Result<T> {
    let mut seen = BTreeMap::<String, watch::Sender<bool>>::new();
    let mut copies = JoinSet::<anyhow::Result<()>>::new();
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    let mut outage = Outage::default();
    let mut end = End::Later;

    let result = loop {
        tokio::select! {
            _ = tick.tick() => {}
            Some(copied) = copies.join_next() => {
                match end {
                    End::AfterThese(result) if seen.len() == 1 => return copied?.map(|()| result),
                    End::AfterThese(result) if copies.is_empty() => return report(copied?).map(|()| result),
                    _ => report(copied?)?,
                }
                continue;
            }
        }

        let Some((sources, listed_end)) = outage.tolerate(list().await)? else { continue };
        for (id, ended) in &seen {
            let runs = sources.iter().any(|source| source.id == *id && source.runs);
            // Notifies the reader only when the task goes from running to stopped.
            ended.send_if_modified(|ended| !std::mem::replace(ended, !runs) && !runs);
        }
        for Source { id, ended, copy, .. } in sources {
            seen.entry(id).or_insert_with(|| {
                copies.spawn(copy);
                ended
            });
        }

        match listed_end {
            End::Now(result) => break result,
            later => end = later,
        }
    };

    for ended in seen.values() {
        ended.send_replace(true);
    }
    while let Some(copied) = copies.join_next().await {
        report(copied?)?;
    }
    Ok(result)
}
