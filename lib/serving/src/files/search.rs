//! Runs a search on a file of a sandbox, with all that rotation has kept of it.

use std::time::{Duration, Instant};

use model::log_search::{LogSearch, Matches, TIME_LIMIT};
use model::sandbox::{FILES, OUTPUT_TIMES};

use super::{FilesError, ResolvedPath};

/// Additional time for looking up when the matching lines were written.
const TIMES_LIMIT: Duration = Duration::from_secs(2);

impl ResolvedPath {
    /// Searches the file. The time limit counts from `requested`.
    pub fn search(&self, search: &LogSearch, requested: Instant) -> Result<Matches, FilesError> {
        let failed = |source| FilesError::Io { path: self.path.clone(), source };
        let is_late = || requested.elapsed() > TIME_LIMIT;
        let index = self.sibling(OUTPUT_TIMES);
        let file_index = FILES.iter().position(|name| *name == self.name());
        // The file is opened before the index, so that this covers all lines. Not every logger writes one.
        let file = self.stored()?;
        let mut limited_search = None;
        if search.until.is_some()
            && let Some(file_index) = file_index
            && let Ok(times) = index.stored()
        {
            limited_search = search.ending_at_until(file_index, &times, &is_late).map_err(failed)?;
        }
        let mut matches = limited_search.as_ref().unwrap_or(search).run(&file, &is_late).map_err(failed)?;
        matches.has_until = limited_search.is_some();
        if let Some(file_index) = file_index
            && let Ok(times) = index.stored()
        {
            let is_late = || requested.elapsed() > TIME_LIMIT + TIMES_LIMIT;
            search.add_times(&mut matches, file_index, &times, &is_late).map_err(failed)?;
        }
        Ok(matches)
    }
}
