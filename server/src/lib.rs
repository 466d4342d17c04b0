//! The commands that run a cluster's components, or work on their files on this host.

#![forbid(unsafe_code)]
// These macros panic if the reader has closed the stream; the functions of `print` don't.
#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod commands;
mod console;
mod process;
mod settings;
