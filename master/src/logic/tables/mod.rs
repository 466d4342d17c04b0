//! The core tables of the master: agents, frameworks, tasks, executors, offers and operations.
//!
//! Each table owns its indexes and changes them together with its rows. It dereferences to a read-only [`CowMap`] of
//! the rows, and `clone` copies only that map: a snapshot that takes constant time and shares unchanged rows.
//!
//! The tables depend on no handler. Changes that span tables, or that concern the allocator, are in `accounting`.
//!
//! [`CowMap`]: model::CowMap

mod agent;
mod agents;
mod executors;
mod frameworks;
mod held_images;
mod indexed;
mod offers;
mod operations;
mod task_counts;
mod tasks;
#[cfg(test)]
mod tests;

pub use agent::{Agent, AgentFacts, AgentProblem, Deactivation, Drain, DrainPhase, LostAgent, ReplicaId};
pub use agents::Agents;
pub use executors::{Executor, ExecutorKey, Executors, executor_ids, executors_of};
pub use frameworks::{Framework, FrameworkConstraints, FrameworkSpec, Frameworks};
pub use held_images::{HeldImages, ImageHash};
pub use offers::{Offer, OfferLease, Offers};
pub use operations::{Operation, OperationKey, Operations, operations_on};
pub use task_counts::TaskCounts;
pub use tasks::{KillRequest, LaunchKey, Task, TaskKey, Tasks, tasks_of};
