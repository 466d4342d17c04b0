//! The project's files on their way into containers.

pub mod additions;
pub mod edited_files;
pub mod in_place;
pub mod merge;
pub mod outdated_secrets;
pub mod project_files;
pub mod secrets;
