//! Whether apps work, and how long a deploy waits for them.

pub mod broken;
pub mod network_owner;
pub mod outages;
pub mod post_start;
pub mod requests;
pub mod status;
pub mod target;
pub mod tasks;
pub mod verdict;
