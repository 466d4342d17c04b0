//! Writes to the disks of the agent's volumes. A disk that has failed may still look mounted, writable and half empty.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, File};
use std::future::pending;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use background::run_blocking;
use locking::lock;
use model::Resources;
use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::transfers::VolumeRef;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::free_space::{disk_id, file_system};
use super::guard::DiskGuard;
use super::usage::Usage;
use crate::logic::WRITE_TIMEOUT;
use crate::service::AgentContext;
use crate::service::named_volumes::NamedVolumes;
use crate::service::paths::Paths;
use crate::service::volume_dirs::VolumeDir;

const INTERVAL: Duration = Duration::from_secs(5);
/// Leaves room for the host's other problems.
const MAX_REPORTED: usize = 20;
/// The errors of a failed disk. A full one and a missing volume have their own problems.
const FAILURES: [Errno; 6] =
    [Errno::IO, Errno::ROFS, Errno::UCLEAN, Errno::BADMSG, Errno::NODEV, Errno::NXIO];

/// The directories of the volumes. They are remembered, since a failed disk can't be listed.
type Directories = BTreeMap<VolumeRef, PathBuf>;

/// Probes the disks periodically until the agent stops. While one fails, `refusal` holds the reason to refuse new tasks.
pub(crate) async fn probe_volumes(
    context: AgentContext,
    guard: Arc<DiskGuard>,
    refusal: watch::Sender<Option<String>>,
) -> Infallible {
    let known_dirs = Arc::new(Mutex::new(Directories::new()));
    loop {
        sleep(INTERVAL).await;
        let mut probe = pin!(probe_once(&context, guard.clone(), known_dirs.clone()));
        let probed = match timeout(WRITE_TIMEOUT, &mut probe).await {
            Ok(probed) => probed,
            Err(_) => {
                let why = "a write has not finished in two minutes";
                let hung =
                    Vec::from_iter(lock(&known_dirs).keys().map(|volume| (volume.clone(), why.to_owned())));
                report(&refusal, &hung);
                probe.await
            }
        };

        let Some(failures) = probed else { return pending().await };
        report(&refusal, &failures);
    }
}

/// `None` if the agent stops. Any step may hang with the disk, so `known_dirs` is updated before the first write.
async fn probe_once(
    context: &AgentContext,
    guard: Arc<DiskGuard>,
    known_dirs: Arc<Mutex<Directories>>,
) -> Option<Vec<(VolumeRef, String)>> {
    let total = context.reader.view().await?.total.clone();
    let paths = context.paths.clone();

    let probe = run_blocking(move || {
        let previous = lock(&known_dirs).clone();
        let directories = find_directories(&paths, &total, previous);
        lock(&known_dirs).clone_from(&directories);

        let failures = find_failures(&directories);
        report_usage(&guard, &paths, &directories);
        failures
    });
    Some(probe.await)
}

/// Lists the failed volumes as problems, and sets or clears the reason to refuse new tasks.
fn report(refusal: &watch::Sender<Option<String>>, failures: &[(VolumeRef, String)]) {
    let problem = |(volume, why): &(VolumeRef, String)| {
        let remedy = format!(
            "see the kernel's log there; if the disk is lost, stop the volume's users, and try `tepui volume backup \
             {volume}` or `tepui volume export`; then `tepui agents remove AGENT --force` says what can be restored"
        );
        let cause = format!("its disk fails to write: {why}");
        Problem::critical(ProblemKind::VolumeDiskFailed, Subject::new("volume", &volume.name), cause, remedy)
            .owned_by(&volume.role)
    };
    serving::problems::set("volume disks", failures.iter().take(MAX_REPORTED).map(problem));
    refusal
        .send_replace(failures.first().map(|(_, why)| format!("a disk with volumes fails to write: {why}")));
}

/// Lists the nearly full disks that have volumes, except for that of the work directory, which has its own check.
fn report_usage(guard: &DiskGuard, paths: &Paths, directories: &Directories) {
    let mut seen: Vec<u64> = disk_id(paths.work_dir()).into_iter().collect();
    let mut problems = Vec::new();
    for directory in directories.values() {
        let Ok((device, space)) = file_system(directory) else { continue };
        if !seen.contains(&device) {
            seen.push(device);
            problems.extend(guard.problems(
                device,
                Usage::new(&space, None),
                ProblemKind::DiskNearlyFull,
                directory,
            ));
        }
    }
    serving::problems::set("space of volume disks", problems.into_iter().take(MAX_REPORTED));
}

/// The directories of all named and persistent volumes. Falls back on `previous` for what can't be looked up now.
fn find_directories(paths: &Paths, total: &Resources, previous: Directories) -> Directories {
    let store = NamedVolumes::new(paths);
    let Ok(named_volumes) = store.all() else { return previous };
    let mut directories = Directories::new();
    directories.extend(
        named_volumes.iter().map(|path| (VolumeRef::named(path), store.directory(path).join("data"))),
    );
    for resource in total.volumes() {
        let name = resource.volume_id().unwrap_or_default().to_owned();
        let volume = VolumeRef { role: resource.reserved_for().to_string(), name };
        let current = VolumeDir::of(paths, resource).ok().and_then(|directory| directory.find().ok());
        directories
            .extend(current.or_else(|| previous.get(&volume).cloned()).map(|directory| (volume, directory)));
    }
    directories
}

/// Probes each disk once, and returns the volumes on failed ones, each with the error.
fn find_failures(directories: &Directories) -> Vec<(VolumeRef, String)> {
    let mut failure_by_device: BTreeMap<u64, Option<String>> = BTreeMap::new();
    let mut failures = Vec::new();
    for (volume, directory) in directories {
        let why = match fs::metadata(directory) {
            Ok(metadata) => failure_by_device
                .entry(metadata.dev())
                .or_insert_with(|| disk_failure(&write_probe(directory).err()?))
                .clone(),
            Err(error) => disk_failure(&error),
        };
        failures.extend(why.map(|why| (volume.clone(), why)));
    }
    failures
}

/// The text of an error that shows a failed disk.
pub(super) fn disk_failure(error: &io::Error) -> Option<String> {
    Errno::from_io_error(error).is_some_and(|errno| FAILURES.contains(&errno)).then(|| error.to_string())
}

/// Writes and syncs an unnamed temporary file, which leaves the directory unchanged.
pub(super) fn write_probe(directory: &Path) -> io::Result<()> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(directory, flags, Mode::RUSR)?);
    file.write_all(b"probe")?;
    file.sync_all()
}
