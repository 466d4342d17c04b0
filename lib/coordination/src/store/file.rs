//! Stores records in a local file, which only one process can open at a time.
//! It uses `redb`: one file, one writer, ACID.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use redb::{Database, DatabaseError, ReadableTable as _, TableDefinition, WriteTransaction};

use super::{
    FencedStore, FencedStoreError, RecordChange, StoreContents, StoreFuture, next_epoch, reserved_room,
};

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
    /// None after the disk was full: redb refuses all work until the file is opened again.
    database: Mutex<Option<Database>>,
    /// Whether the file reserves room to grow.
    has_reserve: bool,
    has_run_out_of_space: AtomicBool,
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
        // redb would take an empty file for a new one.
        let is_new = !path.exists();
        let opened = if is_new { builder().create(path) } else { builder().open(path) };
        if is_new && matches!(opened, Err(DatabaseError::Storage(_))) {
            // The next start must not find a damaged file. The first error is the one to report.
            let _ = std::fs::remove_file(path);
        }
        FileStore::new(path, opened.map_err(|error| not_opened(path, error))?, old_tables, false)
    }

    /// Opens a file that must exist, and verifies all its checksums. It reserves room for writes on a full disk. Blocks.
    pub fn open_existing(path: &Path) -> Result<FileStore, FencedStoreError> {
        let lost = |why: String| FencedStoreError::Lost { path: path.to_owned(), why };
        let verified = || -> Result<Database, DatabaseError> {
            let mut database = builder().open(path)?;
            if !database.check_integrity()? {
                tracing::warn!(path = %path.display(), "repaired a store");
            }
            Ok(database)
        };

        // redb panics on some damaged pages.
        let opened = std::panic::catch_unwind(verified).map_err(|_| lost("invalid pages".to_owned()))?;
        let database = opened.map_err(|error| match &error {
            DatabaseError::DatabaseAlreadyOpen => not_opened(path, error),
            DatabaseError::Storage(redb::StorageError::Io(cause))
                if !matches!(
                    cause.kind(),
                    ErrorKind::NotFound | ErrorKind::InvalidData | ErrorKind::UnexpectedEof
                ) =>
            {
                FencedStoreError::File {
                    doing: "write",
                    path: path.to_owned(),
                    source: Box::new(error.into()),
                }
            }
            _ => lost(error.to_string()),
        })?;
        FileStore::new(path, database, None, true)
    }

    fn new(
        path: &Path,
        database: Database,
        old_tables: Option<OldTables>,
        has_reserve: bool,
    ) -> Result<FileStore, FencedStoreError> {
        let file = File {
            path: path.to_owned(),
            database: Mutex::new(Some(database)),
            has_reserve,
            has_run_out_of_space: AtomicBool::new(false),
            old_tables,
        };
        // Changes nothing, so that read-only commands leave the file usable for the version that wrote it.
        file.check_format()?;
        Ok(FileStore { file: Arc::new(file), epoch: None })
    }

    /// Whether a write has failed on a full disk since the last call. A new leader can then try again.
    pub fn take_out_of_space(&self) -> bool {
        self.file.has_run_out_of_space.swap(false, Ordering::Relaxed)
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
        let outcome = background::spawn_blocking(move || work(&file)).await;
        outcome.map_err(|_| FencedStoreError::Ended { path })?
    }
}

impl FencedStore for FileStore {
    fn lead(&mut self, least_epoch: u64) -> StoreFuture<'_, StoreContents> {
        Box::pin(async move {
            self.epoch = None;
            let stored = FileStore::on_thread(self.file.clone(), move |file| file.lead(least_epoch)).await?;
            self.epoch = Some(stored.epoch);
            Ok(stored)
        })
    }

    fn write(&mut self, changes: Vec<RecordChange>) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            // The epoch is put back only on success, so the store refuses further writes if this future is dropped half-way.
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

fn builder() -> redb::Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn is_out_of_space(error: &redb::Error) -> bool {
    let redb::Error::Io(cause) = error else { return false };
    matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn not_opened(path: &Path, error: DatabaseError) -> FencedStoreError {
    match error {
        DatabaseError::DatabaseAlreadyOpen => FencedStoreError::InUse { path: path.to_owned() },
        other => FencedStoreError::Open { path: path.to_owned(), source: Box::new(other.into()) },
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
        let mut database = self.database.lock().unwrap_or_else(PoisonError::into_inner);
        let run = || -> Result<T, redb::Error> {
            // Opens the file again if a full disk has closed it.
            let opened = match database.take() {
                Some(opened) => opened,
                None => builder().open(&self.path)?,
            };
            let transaction = database.insert(opened).begin_write()?;
            let output = work(&transaction)?;
            if commit {
                transaction.commit()?;
            } else {
                transaction.abort()?;
            }
            Ok(output)
        };

        let allocated_before =
            (commit && self.has_reserve).then(|| reserved_room::allocated_bytes(&self.path));
        let outcome = run();
        if outcome.as_ref().is_err_and(is_out_of_space) {
            self.has_run_out_of_space.store(true, Ordering::Relaxed);
            *database = None;
        }

        // A commit may shrink the file, which frees its reserve. Some file systems can't reserve blocks.
        if let Some(allocated) = allocated_before
            && let Err(error) = reserved_room::reserve(&self.path, allocated)
        {
            tracing::debug!(path = %self.path.display(), %error, "failed to reserve room");
        }

        let doing = if commit { "write" } else { "read" };
        let failed =
            |source| FencedStoreError::File { doing, path: self.path.clone(), source: Box::new(source) };
        outcome.map_err(failed)
    }

    /// Refuses a file whose format this version can't read.
    fn check_format(&self) -> Result<(), FencedStoreError> {
        let store = self.path.display().to_string();
        match self.transaction(stored_format, false)? {
            None | Some(FORMAT) => Ok(()),
            Some(OLD_FORMAT) if self.old_tables.is_some() => Ok(()),
            Some(format) if format > FORMAT => {
                Err(FencedStoreError::NewerFormat { store, found: format, reads: FORMAT })
            }
            Some(_) => Err(FencedStoreError::Damaged { place: store }),
        }
    }

    /// Raises the epoch and reads all records in one transaction, which also converts a file of the old format.
    fn lead(&self, least_epoch: u64) -> Result<StoreContents, FencedStoreError> {
        let contents = |transaction: &WriteTransaction| {
            let mut stored = self.contents(transaction)?;
            stored.epoch = next_epoch(stored.epoch, least_epoch);
            let mut meta = transaction.open_table(META)?;
            let is_old_format =
                meta.insert("format", FORMAT)?.is_some_and(|format| format.value() == OLD_FORMAT);
            meta.insert("epoch", stored.epoch)?;
            if is_old_format {
                let mut records = transaction.open_table(RECORDS)?;
                for (key, value) in &stored.records {
                    records.insert(&**key, &**value)?;
                }
                tracing::info!(path = %self.path.display(), records = stored.records.len(), "converted the file to the format of this version");
            }
            Ok(stored)
        };
        self.transaction(contents, true)
    }

    /// All records, without changing the file; `None` if no leader has written it yet.
    fn read(&self) -> Result<Option<StoreContents>, FencedStoreError> {
        let contents = |transaction: &WriteTransaction| {
            let stored = self.contents(transaction)?;
            Ok(stored_format(transaction)?.and(Some(stored)))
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

        let write_if_leader = |transaction: &WriteTransaction| {
            if transaction.open_table(META)?.get("epoch")?.map(|stored_epoch| stored_epoch.value())
                != Some(epoch)
            {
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

        if self.transaction(write_if_leader, true)? {
            Ok(())
        } else {
            Err(fenced("another leader has taken over"))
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

    #[tokio::test]
    async fn a_missing_truncated_or_altered_file_is_not_taken_for_a_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("records.redb");
        let is_lost = || matches!(FileStore::open_existing(&path), Err(FencedStoreError::Lost { .. }));
        assert!(is_lost() && !path.exists());
        let mut store = open(&path).unwrap();
        store.lead(1).await.unwrap();
        store
            .write(vec![RecordChange::Put { key: "key".to_owned(), value: b"the value".to_vec() }])
            .await
            .unwrap();
        drop(store);
        FileStore::open_existing(&path).unwrap();
        let whole = std::fs::read(&path).unwrap();
        let mut altered = whole.clone();
        altered[whole.windows(9).position(|bytes| bytes == b"the value").unwrap()] = 0;
        for damaged in [&altered[..], &whole[..whole.len() / 2], &whole[..100], &whole[..0]] {
            std::fs::write(&path, damaged).unwrap();
            assert!(is_lost(), "{} bytes", damaged.len());
        }
        assert!(open(&path).is_err());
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
