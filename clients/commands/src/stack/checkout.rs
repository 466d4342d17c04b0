//! Gives the planner access to the user's files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use compose::build::LargeDirectory;
use futures_util::future::BoxFuture;
use model::stacks::Origin;
use stack::logic::definitions::native::Definitions;
use stack::logic::planner::snapshot::Key;
use stack::logic::planner::source::Source;
use stack::read::checkout::Checkout;

use super::build::pack;
use super::{files, origin};

pub(super) struct LocalFiles;

impl Checkout for LocalFiles {
    fn origin(&self, source: &Source) -> Origin {
        origin::of(source)
    }

    fn defined_beside(&self, given: &Definitions) -> BTreeMap<Key, PathBuf> {
        files::defined_beside(&given.files, &given.stack)
    }

    fn hashes(&self, directory: LargeDirectory) -> BoxFuture<'_, anyhow::Result<Vec<(String, String)>>> {
        Box::pin(async move { background::spawn_blocking(move || pack::hashes(&directory)).await? })
    }
}
