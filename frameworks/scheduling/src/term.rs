//! Starts the parts of a scheduler after this process was elected.

use std::sync::Arc;

use background::JoinSet;
use coordination::{FencedStore, Leader, LeaderDetector, Lease, StoreContents};
use sdk::Client;
use sdk::grants::GrantsCopy;
use sdk::http::HttpClient;
use serving::clock;
use tokio::sync::mpsc;
use wire::media::ContentType;
use wire::v1::FrameworkInfo;

use crate::master_connection::MasterConnection;
use crate::master_link::MasterLink;
use crate::permissions::{store_grants, stored_grants};
use crate::{
    Event, EventLoop, LoopHandle, MAX_WAITING_BATCHES, MasterClient, Outbox, SchedulerError, SchedulerLogic,
    TermEnd,
};

/// Capacity of the event loop's input queue.
const MAX_WAITING_INPUTS: usize = 1024;

/// A new term: this process was elected, and has taken over the records.
pub struct Term {
    /// The stored records, and this term's epoch.
    pub contents: StoreContents,
    /// The address of this process for clients and the master.
    pub own: Leader,
    pub(crate) store: Box<dyn FencedStore>,
    pub(crate) lease: Lease,
    pub(crate) detector: Arc<dyn LeaderDetector>,
    pub(crate) client: HttpClient,
    pub(crate) grants: GrantsCopy,
}

/// The parts of a term that differ between schedulers.
pub struct TermParts<L: SchedulerLogic> {
    /// The logic before its first event.
    pub logic: L,
    pub stored: L::Stored,
    /// The framework info for the subscription.
    pub info: FrameworkInfo,
    /// Publishes a notice. It must not block.
    pub publish: Box<dyn FnMut(L::Notice) + Send>,
}

impl Term {
    pub fn grants(&self) -> GrantsCopy {
        self.grants.clone()
    }

    /// A seed for random choices, which must differ from that of any other leader.
    pub fn seed(&self) -> Result<u64, TermEnd> {
        getrandom::u64().map_err(|why| TermEnd::Failed(SchedulerError::Random(why.to_string())))
    }

    pub fn master(&self) -> MasterClient {
        MasterClient { client: self.client.clone(), leader: self.detector.leader() }
    }

    /// Starts the event loop, its outbox and the session with the master. Dropping the set aborts them.
    pub fn start<L: SchedulerLogic>(
        self,
        parts: TermParts<L>,
    ) -> Result<(LoopHandle<L>, JoinSet<TermEnd>), TermEnd> {
        let seed = self.seed()?;
        let (inputs, arriving) = mpsc::channel(MAX_WAITING_INPUTS);
        let (outgoing, to_execute) = mpsc::channel(MAX_WAITING_BATCHES);
        let (master, to_send) = mpsc::unbounded_channel();

        let TermParts { mut logic, stored, info, publish } = parts;
        let (now, mut effects) = (clock::now(), Vec::new());
        logic.apply(now, Event::Elected(Box::new(stored)), &mut effects);
        logic.reconcile(now, &mut effects);

        let stored_grants = stored_grants(&self.contents);
        stored_grants.iter().for_each(|stored| self.grants.restore_record(stored.clone()));
        let storing = store_grants(self.grants, stored_grants, outgoing.clone());

        let (event_loop, view) = EventLoop::new(logic, effects, outgoing);
        let outbox = Outbox { store: self.store, lease: self.lease, master, publish };
        let connection = MasterConnection::new();
        let check = connection.clone().check(self.client.clone(), self.detector.leader());
        let link = MasterLink {
            detector: self.detector,
            client: Client::new(self.client, ContentType::Protobuf),
            info,
            seed,
            connection: connection.clone(),
            inputs: inputs.clone(),
        };

        let mut running = JoinSet::new();
        running.spawn(event_loop.run(arriving));
        running.spawn(outbox.run(to_execute));
        running.spawn(link.run(to_send));
        running.spawn(check);
        running.spawn(storing);
        Ok((LoopHandle::new(inputs, view, connection), running))
    }
}
