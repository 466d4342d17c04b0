//! Simulates masters and agents with their real logic, in one thread, on virtual time and a seeded network.
//!
//! Nothing here opens a socket, needs root or sleeps. `seeds` runs whole clusters through random faults and checks
//! invariants after each step, with one master at a time or with several that contend in an ensemble (`multi_master`).
//! `scenarios` are scripted and compared with golden text. `large` is one cluster of tens of thousands of agents.
//! `election` has only masters that contend for leadership. `marathon` and `chronos` use the logic of these schedulers
//! instead of simple ones. `sharing` changes quota and weights. `named_volumes` loses hosts, disks and registries.
//!
//! Faults: links and streams break and lose messages, and each end notices it later. Hosts are partitioned. Messages
//! are late or repeated. Calls overtake each other, are lost or repeated. Masters, agents and schedulers die and
//! restart, agents between any two effects. Custom executors crash, never subscribe, forget to subscribe again, repeat
//! updates or ignore SHUTDOWN (`custom_executor`). Disks and the registry are slow, and refuse single writes or all of
//! them for a while. Hosts are rebooted or wiped, leave, are marked gone or return with more resources. Contending
//! masters and their servers are stopped, killed and partitioned, sessions end, and writes are delayed or lose their
//! answers. `faults` counts them by kind. Meanwhile the wall clock of each process jumps by seconds and by months (`clocks`).
//!
//! Invariants after each step, and the modules that check them:
//! - offered + used + held + free = total on each agent, never more than its resources, and every index agrees with its table:
//!   the master's own audit (`master_node`). The resources that the master considers used on a host are those of its
//!   running containers, and fit into the host (`host_comparison`, `containers`).
//! - No agent, offer or lost task is reported before it is in the registry. The master's state agrees with the
//!   registry, and it does nothing more after a failed write: `registry_checker`, `registry`.
//! - A task is started once, on one agent, after it is on disk. A container stays until its task's end is on disk:
//!   `containers`.
//! - Each launch has one true end, also if its task id is used again. Agents kill no container without a reason:
//!   `launches`. Custom executors get tasks and messages in order, and room for them: `custom_executor`.
//! - An update is sent after it is on disk, in order, at once when the agent registers, and again exactly when its
//!   back-off is over, until it is acknowledged, and never after: `update_checker`, from outside the logic.
//! - Each framework receives one end of each task, by its capabilities: `task_end`.
//! - A task that its scheduler wants keeps running, whatever happens to masters: `launches`. A framework keeps its id,
//!   and no other gets it: `scheduler`.
//! - Once a master has acted with an epoch, no master with a lower one acts, is accepted or writes: `multi_master`.
//! - No address of a named network belongs to containers on two hosts, also after failovers, and while an agent is
//!   lost: `named_networks`.
//! - Without faults, all agents have exactly the running tasks behind virtual addresses: `virtual_addresses`.
//! - The view of DNS and the gateway, built from events, equals one built from a fresh snapshot: `endpoint_checker`.
//! - An operation on reservations or volumes is on disk exactly once if it is confirmed, and never if it is denied. A
//!   container has only resources that are on disk, and shares only shared volumes: `ledger`, in worlds with `operations`.
//! - Deactivated agents get no offers, drains kill only when the registry has them, and each one ends: `maintenance`.
//! - Each call is answered, and time advances: `scheduler`, `world`.
//!
//! At the end of each seed all faults stop. After a minute everything requested must be done (`progress`), and once all
//! frameworks have ended their tasks, nothing may be left (`chaos`).

#![forbid(unsafe_code)]

#[cfg(test)]
mod agent_disk;
#[cfg(test)]
mod agent_links;
#[cfg(test)]
mod agent_node;
#[cfg(test)]
mod chaos;
#[cfg(test)]
mod chronos;
#[cfg(test)]
mod clocks;
#[cfg(test)]
mod containers;
#[cfg(test)]
mod custom_executor;
#[cfg(test)]
mod detectors;
#[cfg(test)]
mod effect_text;
#[cfg(test)]
mod election;
#[cfg(test)]
mod endpoint_checker;
#[cfg(test)]
mod executor_scheduler;
#[cfg(test)]
mod executor_streams;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod framework;
#[cfg(test)]
mod host;
#[cfg(test)]
mod host_comparison;
#[cfg(test)]
mod kept_roots;
#[cfg(test)]
mod known_tasks;
#[cfg(test)]
mod large;
#[cfg(test)]
mod launches;
#[cfg(test)]
mod ledger;
#[cfg(test)]
mod machine_down;
#[cfg(test)]
mod maintenance;
#[cfg(test)]
mod marathon;
#[cfg(test)]
mod master_fuzzer;
#[cfg(test)]
mod master_node;
#[cfg(test)]
mod messages;
#[cfg(test)]
mod multi_master;
#[cfg(test)]
mod named_networks;
#[cfg(test)]
mod named_volumes;
#[cfg(test)]
mod network;
#[cfg(test)]
mod operations;
#[cfg(test)]
mod progress;
#[cfg(test)]
mod registry;
#[cfg(test)]
mod registry_checker;
#[cfg(test)]
mod scenario;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod scheduler;
#[cfg(test)]
mod script;
#[cfg(test)]
mod script_launch;
#[cfg(test)]
mod scripted_agent;
#[cfg(test)]
mod seeds;
#[cfg(test)]
mod sharing;
#[cfg(test)]
mod silent_hosts;
#[cfg(test)]
mod stack_records;
#[cfg(test)]
mod subscriber_checker;
#[cfg(test)]
mod task_end;
#[cfg(test)]
mod update_checker;
#[cfg(test)]
mod virtual_addresses;
#[cfg(test)]
mod world;

/// As in the product. The C library's takes a tenth of the simulation's time.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
