//! Explains to users why instances of an app wait, fail or are unhealthy.
//!
//! Marathon fills an [`Explanation`] from its state. Its queue, `tepui app explain` and the web console show it
//! unchanged.

pub use model::overview::{Explanation, ExplanationRow};

/// Reason why an instance can't be launched on an agent. If there are several, the first in this order is given.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mismatch {
    /// The resources are for other roles than the app accepts.
    Role,
    /// The app runs on all agents, and has an instance on this one.
    Taken,
    /// The agent violates the app's constraint with this index.
    Constraint(usize),
    /// The agent is in maintenance.
    Maintenance,
    /// Not enough CPUs.
    Cpus,
    /// Too little memory.
    Mem,
    /// Too little disk.
    Disk,
    /// Not enough GPUs.
    Gpus,
    /// Too few ports, or not those that the app needs.
    Ports,
    /// Launches keep failing on this agent but succeed elsewhere.
    LaunchesFail,
}

/// Texts for a [`Mismatch`].
struct Words {
    /// Marathon's name for it.
    name: &'static str,
    /// The problem with an agent, whatever runs there.
    general: &'static str,
    /// The problem with an agent's free resources now.
    now: &'static str,
    remedy: &'static str,
}

const LESS: &str = "Ask for less with `tepui app update`, stop other tasks, or add agents.";

impl Mismatch {
    /// One of each kind.
    const ALL: [Mismatch; 10] = [
        Mismatch::Role,
        Mismatch::Constraint(0),
        Mismatch::Taken,
        Mismatch::Maintenance,
        Mismatch::LaunchesFail,
        Mismatch::Cpus,
        Mismatch::Mem,
        Mismatch::Disk,
        Mismatch::Gpus,
        Mismatch::Ports,
    ];

    fn words(self) -> Words {
        let [name, general, now, remedy] = match self {
            Mismatch::Role => [
                "UnfulfilledRole",
                "no resources for its role",
                "its free resources are for other roles",
                "Accept these roles in the app's acceptedResourceRoles, or give agents resources for its role.",
            ],
            Mismatch::Taken => [
                "UnfulfilledConstraint",
                "already has an instance",
                "it has an instance already",
                "Add agents: the app runs once on each.",
            ],
            Mismatch::Constraint(_) => [
                "UnfulfilledConstraint",
                "constraints not met",
                "it doesn't meet the app's constraints",
                "Relax the app's constraints, or add agents that meet them.",
            ],
            Mismatch::Maintenance => [
                "AgentMaintenance",
                "maintenance",
                "it is in maintenance",
                "Wait for the end of the maintenance, or add agents.",
            ],
            // Marathon has no name for this reason, so its text also says that the agent can't be used for a while.
            Mismatch::LaunchesFail => [
                "AgentMaintenance",
                "failing launches",
                "launches keep failing there",
                "Check the failing agent's log, or add agents. The agent is retried after a few minutes.",
            ],
            Mismatch::Cpus => ["InsufficientCpus", "too few cpus", "too few cpus are free", LESS],
            Mismatch::Mem => ["InsufficientMemory", "too little memory", "too little memory is free", LESS],
            Mismatch::Disk => ["InsufficientDisk", "too little disk", "too little disk is free", LESS],
            Mismatch::Gpus => ["InsufficientGpus", "too few gpus", "too few gpus are free", LESS],
            Mismatch::Ports => [
                "InsufficientPorts",
                "needed ports missing",
                "a port that the app needs isn't free",
                "An agent assigns the ports in its --resources, 31000 to 32000 by default, each to one task \
                 at a time. If an old instance of the app has the port, let it end first: set \
                 upgradeStrategy.minimumHealthCapacity to 0.",
            ],
        };
        Words { name, general, now, remedy }
    }

    /// The name of this reason in Marathon's launch queue.
    pub fn name(self) -> &'static str {
        self.words().name
    }

    /// The reason with that name.
    pub fn from_name(name: &str) -> Option<Mismatch> {
        Mismatch::ALL.into_iter().find(|mismatch| mismatch.name() == name)
    }

    /// Text about agents on which no instance can ever run, for use with a count: `too few cpus on 3`.
    pub fn general_text(self) -> &'static str {
        self.words().general
    }

    /// Text about an agent's problem now.
    pub fn text(self) -> &'static str {
        self.words().now
    }

    /// Advice on how to solve the problem.
    pub fn remedy(self) -> &'static str {
        self.words().remedy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_use_marathons_names() {
        assert_eq!(Mismatch::from_name("InsufficientCpus"), Some(Mismatch::Cpus));
        assert_eq!(Mismatch::from_name("UnfulfilledConstraint"), Some(Mismatch::Constraint(0)));
        assert_eq!(Mismatch::from_name("AgentMaintenance"), Some(Mismatch::Maintenance));
        assert_eq!(Mismatch::from_name("SomethingNew"), None);
    }

    #[test]
    fn duplicate_remedies_are_shown_once() {
        let explained = Explanation::new("it waits").with_remedy(LESS).with_remedy(LESS);
        assert_eq!(explained.remedies, [LESS]);
    }
}
