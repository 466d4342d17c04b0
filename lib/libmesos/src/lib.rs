//! Mesos' older protocol (v0), which the scheduler and executor drivers of libmesos use: its transport, its messages
//! and its authentication. Messages are translated from and into the calls and events of the v1 APIs, so master and
//! agent have no logic of their own for it.
//!
//! # Transport
//!
//! Each message is a `POST /RECEIVER/NAME` whose header names the sender as a [`Pid`], `id@ip:port`. The response is
//! always empty. Replies are messages, too, on a connection that the replying side opens ([`Link`]).
//!
//! # Protection
//!
//! - **Replies go to the sender's own host.** Only the port is taken from the sender's word, see
//!   [`Peer::reply_address`]. Requests that came through an HTTP proxy are refused.
//! - **A session belongs to a [`Peer`]**: the PID, the address that its connections come from, and whether they are
//!   encrypted. The id of a scheduler's PID is random. It has the place of the v1 API's stream id, so no page, log or
//!   message to an executor shows it.
//! - **Replies are encrypted if the request was**, and the driver's certificate is verified.
//! - **Credentials** are those of `--credentials`, checked by CRAM-MD5 ([`authentication`]).

#![forbid(unsafe_code)]

pub mod authentication;
mod envelope;
pub mod executor;
mod link;
mod logins;
mod messages;
mod old_calls;
mod pid;
pub mod scheduler;
mod warnings;

pub use envelope::{Envelope, Peer};
pub use link::{Connector, Link, Message};
pub use logins::{AuthenticatedPrincipal, CramMd5Credentials};
pub use pid::Pid;
pub use warnings::Warnings;
