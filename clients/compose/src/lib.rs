//! Compose files: loads a project as Docker Compose does, and translates it to apps, jobs and networks. It reads files,
//! but does no network I/O. Native definitions use its YAML reader too.
//!
//! All steps work on one tree of [`Node`]s, so each error has a file and a line. [`load`] parses each file, substitutes
//! its variables, checks it and rewrites it to the long syntax, resolves `include` and `extends`, and merges it with the
//! earlier ones. Then it selects the services by profile and validates the result. A step reports an error and goes on,
//! so that one run finds all of them.

#![forbid(unsafe_code)]

pub mod build;
mod check;
mod dotenv;
mod extends;
mod files;
mod harms;
mod inputs;
mod interpolate;
mod load;
mod merge;
mod node;
mod normalize;
mod one_off;
mod pasted;
mod pre_start;
mod problem;
mod project;
mod schema;
mod shape;
mod sharing;
mod short;
mod short_mounts;
mod short_ports;
mod source;
pub mod stack;
mod template;
#[cfg(test)]
mod tests;
pub mod traefik;
pub mod translate;
mod units;
mod validate;
mod version_1;
mod yaml;

pub use files::{MAX_FILE_SIZE, default_files, read};
pub use inputs::{Inputs, OptionalEnvFile, VariableUse};
pub use load::{Options, load, project_name};
pub use node::{Map, Node, Value};
pub use one_off::OneOff;
pub use problem::{Location, Problem, Problems, first_few};
pub use project::Project;
pub use short::split_command;
pub use template::Placeholder;
pub use version_1::is_compose;
pub use yaml::parse;
