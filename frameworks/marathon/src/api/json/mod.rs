//! Writes the scheduler's state as JSON: apps, pods, tasks, groups, deployments, the launch queue, events.
//!
//! The layout is that of Marathon 1.5, with `ports` as in earlier versions, and that of Marathon 1.11 for pods. Clients
//! fail on unknown keys, so there are no others. Only tepui has `overview`.

mod addresses;
mod apps;
mod changes;
mod deployments;
mod events;
mod groups;
mod instance_details;
mod overview;
mod pod_status;
mod pods;
mod queue;
mod route_conflicts;
mod stats;
mod tasks;

pub use addresses::{addresses, dns_names, running_instances, stopped_hosts, vip_ports, wanted_services};
pub use apps::Embed;
pub(super) use apps::{append_fields, list_text};
pub(super) use changes::goal_changes;
pub(super) use deployments::steps_json;
pub use events::light_event;
pub use groups::GroupEmbed;
pub use queue::Queue;
pub use route_conflicts::Rivals;
