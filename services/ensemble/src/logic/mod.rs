//! All decisions of a member, without I/O: which server this host is, when a server without data may start, and when a
//! running one must be restarted.

pub mod admission;
pub mod answers;
pub mod configuration;
pub mod health;
pub mod log_line;
pub mod members;

pub use admission::{Admission, Peer, StartState};
pub use answers::{Answer, Mode, Statistics};
pub use configuration::Settings;
pub use health::{HealthMonitor, Observation, RestartDelay};
pub use members::{Membership, Ports, Server};
