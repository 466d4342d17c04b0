//! Simulates how a master reads and writes the registry during one term: the steps of the product's `ZooKeeperStore`,
//! and of the registrar, which writes one batch after another.
//!
//! ```text
//! takeover:  head? ─> write the head with a higher epoch ─> registry? ─> taken
//!              └──────── changed meanwhile, or unknown ───┘
//! a write:   write ─> done                    again, if the head is as before
//!              ├─ answer lost ─> head? (until one answers) ─┴─> done, if it is this write's; else failed
//!              └─ refused ─────> head? ─> done, if it is this write's; else failed
//! ```

use std::sync::Arc;
use std::time::Duration;

use master::logic::{RegistryOperation, RegistryState, WriteId};

use super::ensemble::{Head, Operation, Reply, Write};

/// Pause before the next attempt to find out the result of a write.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Limit of takeovers that fail because of other writers.
const MAX_TAKEOVERS: u32 = 16;

/// Writes that are sent together.
pub type Batch = Vec<(WriteId, RegistryOperation)>;

/// A result of a step.
#[derive(Debug)]
pub enum Outcome {
    /// Sends a request to the ensemble.
    Send(Operation),
    /// Continues after this time.
    ContinueIn(Duration),
    /// The registry was taken over, with these contents.
    TakenOver(Arc<RegistryState>),
    /// This batch was written.
    Written(Batch),
    /// The term has failed, for this reason.
    Failed(&'static str),
}

#[derive(Clone, Debug)]
enum Step {
    Idle,
    ReadHead,
    WriteHead(Head),
    ReadContents,
    Write(Head, Batch),
    /// Finds out whether a write was done that was refused or got no answer.
    Verify(Head, Batch, WriteError),
    /// Tries again soon.
    Paused(Box<Step>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteError {
    Unknown,
    Refused(&'static str),
}

#[derive(Clone, Debug)]
pub struct RegistryWriter {
    /// Unique number of the writer.
    pub writer: u64,
    own_node: String,
    known_head: (Head, u64),
    step: Step,
    waiting: Batch,
    takeovers: u32,
}

impl RegistryWriter {
    /// The writer for the candidate with the node `own_node`.
    pub fn new(writer: u64, own_node: &str) -> RegistryWriter {
        RegistryWriter {
            writer,
            own_node: own_node.to_owned(),
            known_head: Default::default(),
            step: Step::Idle,
            waiting: Vec::new(),
            takeovers: 0,
        }
    }

    /// The epoch, after the takeover.
    pub fn epoch(&self) -> u64 {
        self.known_head.0.epoch
    }

    /// Begins to take over the registry.
    pub fn take_over(&mut self) -> Outcome {
        self.step = Step::ReadHead;
        self.takeovers += 1;
        if self.takeovers > MAX_TAKEOVERS {
            Outcome::Failed("too many concurrent writes")
        } else {
            Outcome::Send(Operation::Head)
        }
    }

    /// Writes a batch as soon as the previous one is done.
    pub fn write(&mut self, batch: Batch, out: &mut Vec<Outcome>) {
        self.waiting.extend(batch);
        if let (Step::Idle, false) = (&self.step, self.waiting.is_empty()) {
            let head = Head { serial: self.known_head.0.serial + 1, ..self.known_head.0 };
            let batch = std::mem::take(&mut self.waiting);
            out.push(Outcome::Send(self.transaction(head, batch)));
        }
    }

    fn transaction(&mut self, head: Head, batch: Batch) -> Operation {
        let changes = batch.iter().map(|(_, change)| change.clone()).collect();
        self.step = Step::Write(head, batch);
        self.write_operation(head, changes)
    }

    fn write_operation(&self, head: Head, changes: Vec<RegistryOperation>) -> Operation {
        Operation::Write(Box::new(Write {
            own_node: self.own_node.clone(),
            version: self.known_head.1,
            head,
            changes,
        }))
    }

    /// Handles the end of the term. Returns whether a write in progress continues.
    pub fn is_abandoned(&mut self) -> bool {
        self.waiting.clear();
        let step = if let Step::Paused(next) = &self.step { next } else { &self.step };
        matches!(step, Step::Write(..) | Step::Verify(..))
    }

    /// Handles an answer of the ensemble.
    pub fn on_reply(&mut self, reply: Reply, out: &mut Vec<Outcome>) {
        let step = std::mem::replace(&mut self.step, Step::Idle);
        match (step, reply) {
            (_, Reply::Expired) => out.push(Outcome::Failed("the session is over")),
            (Step::ReadHead, Reply::Head(before, version)) => {
                let head = Head { epoch: before.epoch + 1, serial: 0, writer: self.writer };
                self.known_head = (before, version);
                self.step = Step::WriteHead(head);
                out.push(Outcome::Send(self.write_operation(head, Vec::new())));
            }
            (Step::WriteHead(head), Reply::Written(version)) => {
                self.known_head = (head, version);
                self.step = Step::ReadContents;
                out.push(Outcome::Send(Operation::Registry));
            }
            (Step::WriteHead(_), Reply::BadVersion) => self.pause(Step::ReadHead, out),
            (Step::WriteHead(_), Reply::NoNode) => out.push(Outcome::Failed("the own node is gone")),
            (Step::ReadContents, Reply::Registry(contents)) => out.push(Outcome::TakenOver(contents)),
            (Step::Write(head, batch), Reply::Written(version)) => self.on_written(head, version, batch, out),
            (Step::Write(head, batch), Reply::NoNode) => {
                self.verify(head, batch, WriteError::Refused("the own node is gone"), out);
            }
            (Step::Write(head, batch), Reply::BadVersion) => {
                self.verify(head, batch, WriteError::Refused("another master has taken over"), out);
            }
            (Step::Verify(head, batch, error), Reply::Head(now, version)) => {
                if now == head {
                    self.on_written(head, version, batch, out);
                } else if let WriteError::Refused(why) = error {
                    out.push(Outcome::Failed(why));
                } else if now == self.known_head.0 {
                    out.push(Outcome::Send(self.transaction(head, batch)));
                } else {
                    out.push(Outcome::Failed("another master has taken over"));
                }
            }
            (step, _) => self.step = step,
        }
    }

    fn verify(&mut self, head: Head, batch: Batch, error: WriteError, out: &mut Vec<Outcome>) {
        self.step = Step::Verify(head, batch, error);
        out.push(Outcome::Send(Operation::Head));
    }

    fn on_written(&mut self, head: Head, version: u64, batch: Batch, out: &mut Vec<Outcome>) {
        self.known_head = (head, version);
        out.push(Outcome::Written(batch));
        self.write(Vec::new(), out);
    }

    fn pause(&mut self, next: Step, out: &mut Vec<Outcome>) {
        self.step = Step::Paused(Box::new(next));
        out.push(Outcome::ContinueIn(RETRY_PAUSE));
    }

    /// Handles a lost connection: the pending request gets no answer.
    pub fn disconnected(&mut self, out: &mut Vec<Outcome>) {
        match std::mem::replace(&mut self.step, Step::Idle) {
            Step::WriteHead(_) => self.pause(Step::ReadHead, out),
            Step::Write(head, batch) | Step::Verify(head, batch, WriteError::Unknown) => {
                self.pause(Step::Verify(head, batch, WriteError::Unknown), out);
            }
            Step::ReadHead | Step::ReadContents | Step::Verify(..) => {
                out.push(Outcome::Failed("the connection is gone"));
            }
            step @ (Step::Idle | Step::Paused(_)) => self.step = step,
        }
    }

    /// Continues after a pause.
    pub fn resume(&mut self, out: &mut Vec<Outcome>) {
        match std::mem::replace(&mut self.step, Step::Idle) {
            Step::Paused(next) => match *next {
                Step::ReadHead => out.push(self.take_over()),
                Step::Verify(head, batch, error) => self.verify(head, batch, error, out),
                other => self.step = other,
            },
            step => self.step = step,
        }
    }
}
