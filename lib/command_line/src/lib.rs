//! What all commands share: flags and their sources, logging, output, and the clients that the flags select.

#![forbid(unsafe_code)]
// These macros panic if the reader has closed the stream; the functions of `print` don't.
#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod cluster_api;
pub mod connection;
pub mod context;
pub mod flags;
pub mod group;
pub mod input;
pub mod invocation;
pub mod legacy_arguments;
pub mod local_server;
pub mod logging;
pub mod names;
pub mod print;
pub mod process;
pub mod prompt;
pub mod signals;
pub mod terminal;
