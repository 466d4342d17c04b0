//! Executes effects in order: none is sent before all records ahead of it are on disk.

use coordination::{FencedStore, Lease, RecordChange};
use tokio::sync::mpsc;

use crate::event_loop::{MAX_WAITING_BATCHES, Reply};
use crate::{EffectOf, SchedulerLogic, TermEnd};

pub enum Outgoing<L: SchedulerLogic> {
    /// A record to write or remove.
    Record(L::Record),
    /// The record with the copy of the cluster's grants.
    Grants(RecordChange),
    Master(EffectOf<L>),
    Notice(L::Notice),
    Answer(Reply<L>, L::Answer),
    /// The end of the term: another process may lead.
    EndOfTerm,
}

/// Executes the effects of the event loop.
pub struct Outbox<L: SchedulerLogic> {
    pub store: Box<dyn FencedStore>,
    /// Nothing may be sent once the lease has ended.
    pub lease: Lease,
    /// The channel to the master link, which makes one call after another. Unbounded, to avoid a deadlock between link,
    /// loop and outbox. A master that doesn't respond ends the session, and with it these calls.
    pub master: mpsc::UnboundedSender<EffectOf<L>>,
    /// Publishes a notice. It must not block.
    pub publish: Box<dyn FnMut(L::Notice) + Send>,
}

impl<L: SchedulerLogic> Outbox<L> {
    /// Executes effects until the term is over.
    pub async fn run(mut self, mut arriving: mpsc::Receiver<Vec<Outgoing<L>>>) -> TermEnd {
        let mut batches = Vec::new();
        while arriving.recv_many(&mut batches, MAX_WAITING_BATCHES).await > 0 {
            if let Err(end) = self.execute(batches.drain(..).flatten().collect()).await {
                return end;
            }
        }
        TermEnd::Lost("the event loop has stopped".to_owned())
    }

    /// Executes a batch of effects: those before the first record at once, the others after all records of the batch
    /// were written. Fails if the term is over, so that nothing more may be sent.
    pub async fn execute(&mut self, mut queue: Vec<Outgoing<L>>) -> Result<(), TermEnd> {
        let is_record =
            |outgoing: &Outgoing<L>| matches!(outgoing, Outgoing::Record(_) | Outgoing::Grants(_));
        let first_record = queue.iter().position(is_record).unwrap_or(queue.len());
        let rest = queue.split_off(first_record);
        self.release(queue)?;
        let (mut changes, mut others) = (Vec::<RecordChange>::new(), Vec::new());
        for outgoing in rest {
            match outgoing {
                Outgoing::Record(record) => changes.push(record.into()),
                Outgoing::Grants(record) => changes.push(record),
                other => others.push(other),
            }
        }
        if !changes.is_empty() {
            self.store.write(changes).await?;
        }
        self.release(others)
    }

    /// Sends the effects that aren't records. Fails at the end of the term, or as soon as the lease is no longer held.
    fn release(&mut self, batch: Vec<Outgoing<L>>) -> Result<(), TermEnd> {
        for outgoing in batch {
            if !self.lease.holds() {
                return Err(TermEnd::Lost("ZooKeeper did not confirm its leadership in time".to_owned()));
            }
            match outgoing {
                Outgoing::Answer(reply, answer) => {
                    // The client may have disconnected.
                    let _ = reply.send(answer);
                }
                Outgoing::EndOfTerm => return Err(TermEnd::Lost("it gave up leadership".to_owned())),
                Outgoing::Notice(notice) => (self.publish)(notice),
                Outgoing::Master(effect) => {
                    // The link is only gone when the term is over.
                    let _ = self.master.send(effect);
                }
                // Written already by `execute`.
                Outgoing::Record(_) | Outgoing::Grants(_) => {}
            }
        }
        Ok(())
    }
}
