//! DNS logic without I/O: [`State`] keeps the records, [`Responder`] answers queries.

mod clients;
mod dcos_names;
mod directory;
#[cfg(test)]
pub(crate) mod fixture;
mod records;
mod responder;
mod rules;
mod state;
mod zone;

pub use clients::is_internal;
pub use directory::{Directory, NamedTask};
pub use discovery::Agent;
pub use discovery::logic::{Event, Snapshot};
pub use responder::{Authority, Outcome, Responder, failure};
pub use routing::dns_labels::LabelRule;
pub use rules::{IpSource, Rules};
pub use state::State;
pub use zone::{Data, Node, Record, Zone};
