//! Counts the injected faults by kind. A simulation in which a fault never happens proves nothing about it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use model::Instant;

/// A message that takes longer than this is late.
const LATE_AFTER: Duration = Duration::from_secs(1);

/// One kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A message was under way for more than a second.
    MessageDelayed,
    /// A message never arrived: it was lost, or its connection broke.
    MessageDropped,
    /// A message arrived twice.
    MessageDuplicated,
    /// A call arrived before one that was sent earlier.
    CallReordered,
    /// A host was partitioned from the master for a while.
    AgentPartitioned,
    /// A link or a stream broke.
    ConnectionBroken,
    /// An agent's process was killed.
    AgentKilled,
    /// A master's process was killed.
    MasterKilled,
    /// A disk or the registry refused a write.
    WriteRefused,
    /// A disk or the registry became slow.
    StorageSlow,
    /// A host was rebooted.
    HostRebooted,
    /// The event stream of a custom executor broke.
    ExecutorStreamBroken,
    /// A host lost its disk and all that ran on it.
    HostWiped,
    /// An agent shut down for good.
    AgentShutDown,
    /// An operator marked an agent as gone.
    AgentMarkedGone,
    /// An agent was drained.
    AgentDrained,
    /// A schedule with a machine that is down was written.
    MachineDown,
    /// A host had more resources when its agent came back.
    ResourcesAdded,
    /// The process of a leading master was killed.
    LeaderKilled,
    /// A leading master was stopped for longer than its session timeout, and continued.
    LeaderStopped,
    /// A leading master was partitioned from servers of the ensemble.
    LeaderPartitioned,
    /// The ensemble lost its majority.
    QuorumLost,
    /// A session was ended from outside.
    SessionEnded,
    /// A candidate's node was removed from outside.
    CandidateRemoved,
    /// A write to the registry waited at a server without a majority.
    WriteDelayed,
    /// A write to the registry was done, but its answer was lost.
    AnswerLost,
    /// A write to the registry by a former leader was refused.
    WriteFenced,
    /// A former leader discarded its messages.
    EffectsDiscarded,
    /// Two masters believed to lead.
    TwoLeaders,
    /// Agents or schedulers were partitioned from masters.
    ClientsPartitioned,
    /// Agents or schedulers were partitioned from servers of the ensemble.
    DetectorsPartitioned,
    /// An agent or scheduler connected to a master that didn't lead.
    WrongLeader,
    /// A master with an outdated epoch was refused by an agent, or refused an agent that had seen a newer one.
    EpochRefused,
}

impl Fault {
    /// Kinds of faults that happen in all simulations.
    pub const ALL: [Fault; 18] = [
        Fault::MessageDelayed,
        Fault::MessageDropped,
        Fault::MessageDuplicated,
        Fault::CallReordered,
        Fault::AgentPartitioned,
        Fault::ConnectionBroken,
        Fault::AgentKilled,
        Fault::MasterKilled,
        Fault::WriteRefused,
        Fault::StorageSlow,
        Fault::HostRebooted,
        Fault::ExecutorStreamBroken,
        Fault::HostWiped,
        Fault::AgentShutDown,
        Fault::AgentMarkedGone,
        Fault::AgentDrained,
        Fault::MachineDown,
        Fault::ResourcesAdded,
    ];

    /// Kinds of faults that happen where masters contend in an ensemble.
    pub const AMONG_MASTERS: [Fault; 15] = [
        Fault::LeaderKilled,
        Fault::LeaderStopped,
        Fault::LeaderPartitioned,
        Fault::QuorumLost,
        Fault::SessionEnded,
        Fault::CandidateRemoved,
        Fault::WriteDelayed,
        Fault::AnswerLost,
        Fault::WriteFenced,
        Fault::EffectsDiscarded,
        Fault::TwoLeaders,
        Fault::ClientsPartitioned,
        Fault::DetectorsPartitioned,
        Fault::WrongLeader,
        Fault::EpochRefused,
    ];
}

/// Number of faults of each kind.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Faults(BTreeMap<Fault, u64>);

impl Faults {
    /// Counts a fault.
    pub fn add(&mut self, fault: Fault) {
        *self.0.entry(fault).or_default() += 1;
    }

    /// Counts a message as late if it takes too long until `when`.
    pub fn count_if_late(&mut self, now: Instant, when: Instant) {
        if when.since(now) > LATE_AFTER {
            self.add(Fault::MessageDelayed);
        }
    }

    /// Number of faults of this kind.
    pub fn of(&self, fault: Fault) -> u64 {
        self.0.get(&fault).copied().unwrap_or_default()
    }

    /// Adds the counts of another simulation.
    pub fn merge(&mut self, other: &Faults) {
        for (fault, count) in &other.0 {
            *self.0.entry(*fault).or_default() += count;
        }
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let among = Fault::AMONG_MASTERS.into_iter().filter(|fault| self.of(*fault) > 0);
        let all: Vec<String> = Fault::ALL
            .into_iter()
            .chain(among)
            .map(|fault| format!("{} {fault:?}", self.of(fault)))
            .collect();
        f.write_str(&all.join(", "))
    }
}
