//! What a plan needs from the machine that has the project.

use std::collections::BTreeMap;
use std::path::PathBuf;

use compose::build::LargeDirectory;
use futures_util::future::BoxFuture;
use model::stacks::Origin;

use crate::logic::definitions::native::Definitions;
use crate::logic::planner::snapshot::Key;
use crate::logic::planner::source::Source;

pub trait Checkout: Send + Sync {
    /// The repository, directory, services and git commit of the files.
    fn origin(&self, source: &Source) -> Origin;

    /// The objects in the files beside the given ones, each with its file.
    fn defined_beside(&self, given: &Definitions) -> BTreeMap<Key, PathBuf>;

    /// The path and the hash of each file.
    fn hashes(&self, directory: LargeDirectory) -> BoxFuture<'_, anyhow::Result<Vec<(String, String)>>>;
}
