//! Restores a backup into the data directory of a stopped server.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufReader};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use model::flags::BadFlag;

use super::{BackupSummary, log_file, numbered, zxid_of};
use crate::RestoreFlags;
use crate::service::EnsembleError;
use crate::service::data_dir::{DATA, DataDir, has_data};

/// Directory that keeps the data replaced by a restore.
const REPLACED: &str = "replaced";
/// File with the highest leader epoch that the server has accepted.
const EPOCH: &str = "acceptedEpoch";
/// A restore advances the epoch by this much, so that new transaction ids exceed any that clients have seen
/// since the backup. ZooKeeper rejects clients that have seen a later transaction than its own.
const SKIPPED_TERMS: u64 = 1000;

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Usage(#[from] BadFlag),
    /// The server is running, or its directory is unusable.
    #[error(transparent)]
    Directory(#[from] EnsembleError),
    #[error("{} has data already; pass --force to replace it", .0.display())]
    HasData(PathBuf),
    #[error("{} can't be read", .file.display())]
    Open { file: PathBuf, source: io::Error },
    #[error("{} is not a backup of an ensemble, or is damaged: {reason}", .file.display())]
    Damaged { file: PathBuf, reason: String },
    #[error("the backup can't be written to {}", .directory.display())]
    Write { directory: PathBuf, source: io::Error },
}

/// Restores a backup into the data directory of the server on this host. All servers of the ensemble need the same
/// backup before the first one starts.
pub async fn restore(flags: &RestoreFlags, file: &Path) -> Result<BackupSummary, RestoreError> {
    let (data_dir, force) = (flags.data_dir.get()?, flags.force.get()?);
    let file = file.to_owned();
    let work = move || restore_into(&data_dir, &file, force);
    background::spawn_blocking(work).await.unwrap_or(Err(RestoreError::Directory(EnsembleError::Ended)))
}

pub(super) fn restore_into(data_dir: &Path, file: &Path, force: bool) -> Result<BackupSummary, RestoreError> {
    let opened = File::open(file).map_err(|source| RestoreError::Open { file: file.to_owned(), source })?;
    let directory = DataDir::open(data_dir)?;
    if has_data(directory.path()) && !force {
        return Err(RestoreError::HasData(directory.path().to_owned()));
    }

    let failed = |source| RestoreError::Write { directory: directory.path().to_owned(), source };
    let unfinished = directory.path().join(format!("{DATA}.part"));
    remove(&unfinished).map_err(failed)?;
    DirBuilder::new().mode(0o700).create(&unfinished).map_err(failed)?;

    let unpacked = unpack(&opened, &unfinished).and_then(|()| last_transaction(&unfinished));
    let zxid = match unpacked {
        Ok(zxid) => zxid,
        Err(error) => {
            remove(&unfinished).map_err(failed)?;
            return Err(RestoreError::Damaged { file: file.to_owned(), reason: error.to_string() });
        }
    };

    // The upper 32 bits of a transaction id are its leader's epoch.
    let epoch = (zxid >> 32) + SKIPPED_TERMS;
    fs::write(unfinished.join(EPOCH), epoch.to_string()).map_err(failed)?;
    put_in_place(directory.path(), &unfinished).map_err(failed)?;

    let bytes = opened.metadata().map_or(0, |metadata| metadata.len());
    Ok(BackupSummary { file: file.to_owned(), bytes, zxid: format!("{zxid:#x}") })
}

/// Removes a directory if it exists.
fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Unpacks a backup, accepting only the names of ZooKeeper snapshots and logs.
fn unpack(backup: &File, target: &Path) -> io::Result<()> {
    let mut archive = tar::Archive::new(GzDecoder::new(BufReader::new(backup)));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let name = path.strip_prefix(DATA).ok().and_then(Path::to_str).unwrap_or_default();
        let is_expected = zxid_of(name, "snapshot.").or_else(|| zxid_of(name, "log.")).is_some();
        if !is_expected || !entry.header().entry_type().is_file() {
            return Err(io::Error::other(format!("it contains {}", path.display())));
        }
        let mut file = File::create_new(target.join(name))?;
        io::copy(&mut entry, &mut file)?;
        file.sync_all()?;
    }
    // The checksum of the compressed file comes last.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(())
}

/// Checks the files, and returns the last transaction.
fn last_transaction(data: &Path) -> io::Result<u64> {
    let snapshot =
        numbered(data, "snapshot.")?.pop().ok_or_else(|| io::Error::other("it has no snapshot"))?;
    let mut last_zxid = snapshot.0;
    for (_, name) in numbered(data, "log.")? {
        let records = log_file::measure(&mut BufReader::new(File::open(data.join(name))?))?;
        last_zxid = last_zxid.max(records.last.unwrap_or(0));
    }
    Ok(last_zxid)
}

/// Moves the restored data into place, keeping the old data under another name.
fn put_in_place(directory: &Path, restored: &Path) -> io::Result<()> {
    let (data, replaced) = (directory.join(DATA), directory.join(REPLACED));
    if data.exists() {
        remove(&replaced)?;
        fs::rename(&data, replaced)?;
    }
    fs::rename(restored, data)?;
    File::open(directory)?.sync_all()
}
