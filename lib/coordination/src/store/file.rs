//! Stores records in a local file, which only one process can open at a time.
//! It uses `redb`: one file, one writer, ACID.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redb::{Database, DatabaseError, ReadableTable as _, TableDefinition, WriteTransaction};

use super::{FencedStore, FencedStoreError, RecordChange, StoreContents, StoreFuture, next_epoch};

/// Version of the tables below. Older versions of tepui read this number and refuse a newer file.
const FORMAT: u64 = 2;
/// Version in which the master's registry had tables of its own.
const OLD_FORMAT: u64 = 1;
/// Size of the cache. The files are small, but redb's default is up to a gigabyte.
const CACHE_BYTES: usize = 4 << 20;

/// Has the keys `format` and `epoch`.
const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");

/// Reads the records from the tables of an older version, and deletes these tables. The caller commits the transaction.
pub type OldTables = fn(&WriteTransaction) -> Result<BTreeMap<String, Vec<u8>>, redb::Error>;

/// A store in a file that is locked by this process.
#[derive(Debug)]
pub struct FileStore {
    file: Arc<File>,
    /// This leader's epoch; none if it can't write.
    epoch: Option<u64>,
}

#[derive(Debug)]
struct File {
    path: PathBuf,
    database: Database,
    old_tables: Option<OldTables>,
}

impl FileStore {
    /// Opens or creates the file, and its directory. Blocks.
    ///
    /// # Errors
    /// It is damaged, in use by another process, or written by a newer version.
    pub fn open(path: &Path) -> Result<FileStore, FencedStoreError> {
        FileStore::open_with(path, None)
    }

    /// As [`FileStore::open`], with `old_tables` also for a file of an older version. The next leader converts it, in
    /// the transaction that raises its epoch; until then it stays unchanged.
    ///
    /// # Errors
    /// As [`FileStore::open`].
    pub fn open_with(path: &Path, old_tables: Option<OldTables>) -> Result<FileStore, FencedStoreError> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)
                .map_err(|source| FencedStoreError::Directory { path: directory.to_owned(), source })?;
        }
        let database =
            Database::builder().set_cache_size(CACHE_BYTES).create(path).map_err(|error| match error {
                DatabaseError::DatabaseAlreadyOpen => FencedStoreError::InUse { path: path.to_owned() },
                other => FencedStoreError::Open { path: path.to_owned(), source: Box::new(other.into()) },
            })?;
        let file = File { path: path.to_owned(), database, old_tables };
        // Changes nothing, so that read-only commands leave the file usable for the version that wrote it.
        file.check_format()?;
        Ok(FileStore { file: Arc::new(file), epoch: None })
    }

    /// The same file for another leader of this process.
    pub fn share(&self) -> FileStore {
        FileStore { file: self.file.clone(), epoch: None }
    }

    /// Runs `work` on a thread that may block. It continues there even if the future is dropped.
    async fn on_thread<T: Send + 'static>(
        file: Arc<File>,
        work: impl FnOnce(&File) -> Result<T, FencedStoreError> + Send + 'static,
    ) -> Result<T, FencedStoreError> {
        let path = file.path.clone();
        let done = tokio::task::spawn_blocking(move || work(&file)).await;
        done.map_err(|_| FencedStoreError::Ended { path })?
    }
}

impl FencedStore for FileStore {
    fn lead(&mut self, least_epoch: u64) -> StoreFuture<'_, StoreContents> {
        Box::pin(async move {
            self.epoch = None;
            let found = FileStore::on_thread(self.file.clone(), move |file| file.lead(least_epoch)).await?;
            self.epoch = Some(found.epoch);
            Ok(found)
        })
    }

    fn write(&mut self, changes: Vec<RecordChange>) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            // Without an epoch, the store refuses writes after this future was dropped half-way.
            let epoch = self.epoch.take();
            FileStore::on_thread(self.file.clone(), move |file| file.write(epoch, &changes)).await?;
            self.epoch = epoch;
            Ok(())
        })
    }

    fn read(&mut self) -> StoreFuture<'_, Option<StoreContents>> {
        Box::pin(FileStore::on_thread(self.file.clone(), File::read))
    }

    fn size(&self) -> Option<u64> {
        std::fs::metadata(&self.file.path).ok().map(|file| file.len())
    }
}

/// The format of the file; none if it is new.
fn stored_format(transaction: &WriteTransaction) -> Result<Option<u64>, redb::Error> {
    Ok(transaction.open_table(META)?.get("format")?.map(|format| format.value()))
}

impl File {
    /// Runs one transaction. It is on disk when this returns, or rolled back.
    fn transaction<T>(
        &self,
        work: impl FnOnce(&WriteTransaction) -> Result<T, redb::Error>,
        commit: bool,
    ) -> Result<T, FencedStoreError> {
        let all = || {
            let transaction = self.database.begin_write()?;
            let done = work(&transaction)?;
            if commit {
                transaction.commit()?;
            } else {
                transaction.abort()?;
            }
            Ok(done)
        };
        let doing = if commit { "write" } else { "read" };
        let failed =
            |source| FencedStoreError::File { doing, path: self.path.clone(), source: Box::new(source) };
        all().map_err(failed)
    }

    /// Refuses a file whose format this version can't read.
    fn check_format(&self) -> Result<(), FencedStoreError> {
        let store = self.path.display().to_string();
        match self.transaction(stored_format, false)? {
            None | Some(FORMAT) => Ok(()),
            Some(OLD_FORMAT) if self.old_tables.is_some() => Ok(()),
            Some(found) if found > FORMAT => {
                Err(FencedStoreError::NewerFormat { store, found, reads: FORMAT })
            }
            Some(_) => Err(FencedStoreError::Damaged { place: store }),
        }
    }

    fn lead(&self, least_epoch: u64) -> Result<StoreContents, FencedStoreError> {
        let contents = |transaction: &WriteTransaction| {
            let mut found = self.contents(transaction)?;
            found.epoch = next_epoch(found.epoch, least_epoch);
            let mut meta = transaction.open_table(META)?;
            let old = meta.insert("format", FORMAT)?.is_some_and(|format| format.value() == OLD_FORMAT);
            meta.insert("epoch", found.epoch)?;
            if old {
                let mut records = transaction.open_table(RECORDS)?;
                for (key, value) in &found.records {
                    records.insert(&**key, &**value)?;
                }
                tracing::info!(path = %self.path.display(), records = found.records.len(), "converted the file to the format of this version");
            }
            Ok(found)
        };
        self.transaction(contents, true)
    }

    fn read(&self) -> Result<Option<StoreContents>, FencedStoreError> {
        let contents = |transaction: &WriteTransaction| {
            let found = self.contents(transaction)?;
            Ok(stored_format(transaction)?.and(Some(found)))
        };
        self.transaction(contents, false)
    }

    /// All records and the epoch, from the tables of any supported version.
    fn contents(&self, transaction: &WriteTransaction) -> Result<StoreContents, redb::Error> {
        let format = stored_format(transaction)?;
        let epoch = transaction.open_table(META)?.get("epoch")?.map_or(0, |epoch| epoch.value());
        let records = match self.old_tables {
            Some(old_tables) if format == Some(OLD_FORMAT) => old_tables(transaction)?,
            _ => {
                let mut records = BTreeMap::new();
                for row in transaction.open_table(RECORDS)?.iter()? {
                    let (key, value) = row?;
                    records.insert(key.value().to_owned(), value.value().to_vec());
                }
                records
            }
        };
        Ok(StoreContents { epoch, records })
    }

    /// Writes the changes if `epoch` is still the newest.
    fn write(&self, epoch: Option<u64>, changes: &[RecordChange]) -> Result<(), FencedStoreError> {
        changes.iter().try_for_each(RecordChange::check)?;
        let fenced = |why| FencedStoreError::Fenced { store: self.path.display().to_string(), why };
        let epoch =
            epoch.ok_or_else(|| fenced("this process has not acquired it, or the previous write failed"))?;
        let leads = |transaction: &WriteTransaction| {
            if transaction.open_table(META)?.get("epoch")?.map(|now| now.value()) != Some(epoch) {
                return Ok(false);
            }
            let mut records = transaction.open_table(RECORDS)?;
            for change in changes {
                match change {
                    RecordChange::Put { key, value } => drop(records.insert(&**key, &**value)?),
                    RecordChange::Remove { key } => drop(records.remove(&**key)?),
                }
            }
            Ok(true)
        };
        match self.transaction(leads, true)? {
            true => Ok(()),
            false => Err(fenced("another leader has taken over")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &Path) -> Result<FileStore, FencedStoreError> {
        FileStore::open(path)
    }

    #[test]
    fn a_file_in_use_is_refused_and_the_error_says_so() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a/b/records.redb");
        let first = open(&path).unwrap();
        let error = open(&path).unwrap_err();
        assert!(matches!(error, FencedStoreError::InUse { .. }), "{error:?}");
        assert!(error.to_string().contains("records.redb") && error.to_string().contains("--work_dir"));
        drop(first);
        open(&path).unwrap();
    }

    #[test]
    fn unrelated_files_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("records.redb");
        std::fs::write(&path, "not a database at all".repeat(1000)).unwrap();
        let error = open(&path).unwrap_err();
        assert!(matches!(error, FencedStoreError::Open { .. }), "{error:?}");
        let error = open(&path.join("sub/records.redb")).unwrap_err();
        assert!(matches!(error, FencedStoreError::Directory { .. }), "{error:?}");
    }

    #[test]
    fn unknown_formats_are_rejected_and_left_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("records.redb");
        for (format, is_newer) in [(FORMAT + 1, true), (OLD_FORMAT, false)] {
            let store = open(&path).unwrap_or_else(|_| panic!("format {format}"));
            let write = |t: &WriteTransaction| Ok(t.open_table(META)?.insert("format", format).map(drop)?);
            store.file.transaction(write, true).unwrap();
            drop(store);
            for _ in 0..2 {
                match open(&path).unwrap_err() {
                    FencedStoreError::NewerFormat { found, .. } => assert!(is_newer && found == format),
                    FencedStoreError::Damaged { .. } => assert!(!is_newer),
                    error => panic!("{error:?}"),
                }
            }
            std::fs::remove_file(&path).unwrap();
        }
    }
}
