//! Backups: a server's newest snapshot plus the later transactions, which is what ZooKeeper loads after a
//! crash. A backup therefore contains all znodes, including those protected by other users' ACLs.
//!
//! The file is a compressed tar archive of the `version-2` directory, and can be taken while the server is
//! running.

mod log_file;
mod restore;

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use atomic_file::AtomicFile;
use flate2::Compression;
use flate2::write::GzEncoder;
use log_file::Records;
use model::time::Timestamp;
use serde::Serialize;

use crate::BackupFlags;
use crate::service::data_dir::DATA;

pub use restore::{RestoreError, restore};

/// Maximum attempts per backup. A running server may remove a file or be in the middle of writing a record.
const ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Interval between daily backups.
const DAY: Duration = Duration::from_secs(24 * 3600);
/// How often the age of the last backup is checked. Polling copes with a host that was suspended or powered
/// off.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Names of daily backups: `zookeeper-2026-02-28T235959Z.tar.gz`.
const PREFIX: &str = "zookeeper-";
const SUFFIX: &str = ".tar.gz";
/// The last bytes of a complete snapshot.
const SEAL: [u8; 5] = [0, 0, 0, 1, b'/'];

/// A backup that was made or restored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct BackupSummary {
    /// The backup's file.
    pub file: PathBuf,
    /// Its size in bytes.
    pub bytes: u64,
    /// The id of its last transaction, in ZooKeeper's notation.
    pub zxid: String,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{} has no data of a ZooKeeper server; run this on the host of one, with its --data_dir", .0.display())]
    NoData(PathBuf),
    #[error("the data in {} can't be read: {reason}", .directory.display())]
    Read { directory: PathBuf, reason: String },
    #[error("the backup can't be written to {}", .file.display())]
    Write { file: PathBuf, source: io::Error },
}

/// Writes a backup of the server on this host into a file.
pub async fn backup(flags: &BackupFlags, file: &Path) -> Result<BackupSummary, BackupError> {
    save(Path::new(flags.data_dir.text()), file).await
}

/// Writes a backup to `file`. Read errors are retried, since a running server may change its files meanwhile.
async fn save(data_dir: &Path, file: &Path) -> Result<BackupSummary, BackupError> {
    let mut attempt = 1;
    loop {
        let (from, to) = (data_dir.to_owned(), file.to_owned());
        let saved = background::spawn_blocking(move || try_save(&from, &to)).await;
        match saved {
            Ok(Err(BackupError::Read { .. })) if attempt < ATTEMPTS => attempt += 1,
            Ok(saved) => return saved,
            Err(source) => {
                return Err(BackupError::Write { file: file.to_owned(), source: io::Error::other(source) });
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// A file for the backup, opened so that the server can't remove it meanwhile.
struct Part {
    name: String,
    file: File,
    length: u64,
}

fn try_save(data_dir: &Path, target: &Path) -> Result<BackupSummary, BackupError> {
    let failed =
        |error: io::Error| BackupError::Read { directory: data_dir.to_owned(), reason: error.to_string() };
    let selected = select(&data_dir.join(DATA)).map_err(failed)?;
    let (parts, zxid) = selected.ok_or_else(|| BackupError::NoData(data_dir.to_owned()))?;
    let bytes = AtomicFile::new(target)
        .via(target.with_added_extension("part"))
        .write_with(|file| write_archive(parts, file))
        .map_err(|source| BackupError::Write { file: target.to_owned(), source })?;
    Ok(BackupSummary { file: target.to_owned(), bytes, zxid: format!("{zxid:#x}") })
}

/// Opens the newest complete snapshot and all logs with later transactions, and returns them with the last
/// transaction id. Returns `None` if there is no snapshot.
fn select(data: &Path) -> io::Result<Option<(Vec<Part>, u64)>> {
    let snapshots = numbered(data, "snapshot.")?;
    let Some((snapshot_zxid, name, mut file)) = newest_complete(data, snapshots)? else { return Ok(None) };
    let length = file.seek(SeekFrom::End(0))?;
    file.rewind()?;
    let (mut parts, mut last_zxid) = (vec![Part { name, file, length }], snapshot_zxid);
    let logs = numbered(data, "log.")?;
    // The log before the snapshot may contain the transactions that follow it.
    let first_log = logs.iter().rposition(|(zxid, _)| *zxid <= snapshot_zxid).unwrap_or(0);
    for (_, name) in logs.into_iter().skip(first_log) {
        let mut file = File::open(data.join(&name))?;
        let Records { length, last: zxid } = log_file::measure(&mut BufReader::new(&file))?;
        file.rewind()?;
        last_zxid = last_zxid.max(zxid.unwrap_or(0));
        parts.push(Part { name, file, length });
    }
    Ok(Some((parts, last_zxid)))
}

/// Lists the files named `prefix` plus a hexadecimal transaction id, sorted by id.
fn numbered(data: &Path, prefix: &str) -> io::Result<Vec<(u64, String)>> {
    let entries = match fs::read_dir(data) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files: Vec<(u64, String)> = Vec::new();
    for entry in entries {
        let Ok(name) = entry?.file_name().into_string() else { continue };
        files.extend(zxid_of(&name, prefix).map(|zxid| (zxid, name)));
    }
    files.sort_unstable();
    Ok(files)
}

/// Parses the transaction id in a file name. Compressed snapshots have an extension.
fn zxid_of(name: &str, prefix: &str) -> Option<u64> {
    let number = name.strip_prefix(prefix)?;
    let number = number.strip_suffix(".gz").or_else(|| number.strip_suffix(".snappy")).unwrap_or(number);
    u64::from_str_radix(number, 16).ok()
}

/// Opens the newest complete one of the sorted `snapshots`, and returns it with its transaction ID and name.
fn newest_complete(data: &Path, snapshots: Vec<(u64, String)>) -> io::Result<Option<(u64, String, File)>> {
    let count = snapshots.len();
    for (index, (zxid, name)) in snapshots.into_iter().enumerate().rev() {
        let mut file = File::open(data.join(&name))?;
        let is_compressed = name.matches('.').count() > 1;
        // Nothing marks the end of a compressed snapshot, so the newest one may be incomplete.
        let is_complete = if is_compressed { index + 1 < count || count == 1 } else { is_sealed(&mut file)? };
        if is_complete {
            return Ok(Some((zxid, name, file)));
        }
    }
    Ok(None)
}

/// Whether a snapshot ends with `SEAL`, and so was written completely.
fn is_sealed(snapshot: &mut File) -> io::Result<bool> {
    if snapshot.metadata()?.len() < SEAL.len() as u64 {
        return Ok(false);
    }
    let mut end = [0; SEAL.len()];
    snapshot.seek(SeekFrom::End(-5))?;
    snapshot.read_exact(&mut end)?;
    Ok(end == SEAL)
}

/// Writes the archive, and returns its size.
fn write_archive(parts: Vec<Part>, file: &mut File) -> io::Result<u64> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::fast()));
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    for part in parts {
        let mut header = tar::Header::new_gnu();
        header.set_size(part.length);
        header.set_mode(0o600);
        header.set_mtime(now);
        archive.append_data(&mut header, format!("{DATA}/{}", part.name), part.file.take(part.length))?;
    }
    let file = archive.into_inner()?.finish()?;
    Ok(file.metadata()?.len())
}

/// Makes a backup in `directory` each day, and keeps the last `keep_count`.
pub(crate) async fn make_daily(data_dir: PathBuf, directory: PathBuf, keep_count: usize) -> Infallible {
    loop {
        if daily_backups(&directory).last().and_then(|last| age(last)).is_none_or(|age| age >= DAY) {
            match save_daily(&data_dir, &directory, keep_count).await {
                Ok(saved) => {
                    tracing::info!(file = %saved.file.display(), bytes = saved.bytes, "made the daily backup");
                }
                // A new server has no data yet.
                Err(BackupError::NoData(_)) => {}
                Err(error) => tracing::error!("the daily backup failed: {}", model::error_chain(&error)),
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn save_daily(
    data_dir: &Path,
    directory: &Path,
    keep_count: usize,
) -> Result<BackupSummary, BackupError> {
    let failed = |source| BackupError::Write { file: directory.to_owned(), source };
    fs::create_dir_all(directory).map_err(failed)?;
    let saved = save(data_dir, &directory.join(current_name())).await?;
    let backups = daily_backups(directory);
    for old in backups.iter().take(backups.len().saturating_sub(keep_count)) {
        fs::remove_file(old).map_err(failed)?;
    }
    Ok(saved)
}

/// The name of a daily backup that is made now.
fn current_name() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    // tar treats a name with a colon as a remote file.
    let now = (Timestamp::ZERO + now).to_string().replace(':', "");
    format!("{PREFIX}{now}{SUFFIX}")
}

/// The daily backups in a directory, the oldest first. Those that a wrong clock has dated in the future don't count:
/// as the newest ones they would make a backup due at each check, and push out all others.
fn daily_backups(directory: &Path) -> Vec<PathBuf> {
    let current = current_name();
    let is_backup = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name.starts_with(PREFIX) && name.ends_with(SUFFIX) && name <= current.as_str()
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut backups: Vec<PathBuf> = entries.filter(is_backup).collect();
    backups.sort_unstable();
    backups
}

fn age(file: &Path) -> Option<Duration> {
    fs::metadata(file).ok()?.modified().ok()?.elapsed().ok()
}

#[cfg(test)]
mod tests;
