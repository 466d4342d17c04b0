//! Rebuilds the loader's cache of an image with the host's static `ldconfig`, which also creates the links for sonames.
//!
//! The program parses files of an untrusted image. So it runs in the container's root, cgroup and user namespace, in a pid
//! namespace of its own, with the seccomp filter and only CAP_DAC_OVERRIDE, and before
//! `/proc`, `/sys`, `/dev` or any volume is mounted.
use std::convert::Infallible;
use std::ffi::CString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use caps::{CapSet, CapsHashSet};
use nix::unistd::{alarm, fexecve};
use rustix::process::{WaitOptions, chroot, fchdir, wait};

use super::userns::UserNamespace;
use crate::isolators::seccomp::Filter;
use crate::kernel::linux::{self, Fork};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::{Capability, ContainerSpec};

/// Candidates in order of preference. On Ubuntu, `ldconfig` is a script that runs `ldconfig.real`.
const PROGRAMS: [&str; 2] = ["/sbin/ldconfig.real", "/sbin/ldconfig"];
/// Directories that images of Red Hat use, and Debian's program doesn't search.
const OTHER_DIRS: [&str; 2] = ["/lib64", "/usr/lib64"];
const CONFIG_FILE: &str = "/etc/ld.so.conf.d/00-tepui-drivers.conf";
const TIMEOUT_SECONDS: u32 = 10;
/// Added to a fatal signal to give an exit code.
const SIGNALLED: i32 = 128;
/// Maximum number of bytes that are read from the program's output.
const MAX_OUTPUT: u64 = 256 << 10;

/// Runs the program in `root`. The calling process must have no children.
pub(super) fn run(
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    users: Option<&UserNamespace>,
    directories: &[PathBuf],
) -> Result<(), Failure> {
    let run = || -> io::Result<()> {
        let program = File::open(PROGRAMS[0]).or_else(|_| File::open(PROGRAMS[1]))?;
        // -i ignores the image's auxiliary cache.
        let words = ["ldconfig", "-i", "--"].map(Path::new).into_iter();
        let words = words.chain(directories.iter().map(PathBuf::as_path)).chain(OTHER_DIRS.map(Path::new));
        let args =
            words.map(|word| CString::new(word.as_os_str().as_bytes())).collect::<Result<Vec<_>, _>>()?;

        let (reader, writer) = io::pipe()?;
        if linux::fork_as_init()?.is_none() {
            let redirected = (0..3).try_for_each(|target| linux::replace_stdio(writer.as_fd(), target));
            let Err(error) =
                redirected.and_then(|()| execute(spec, root, users, &program, &args, directories));
            let _ = writeln!(io::stderr(), "{error}");
            linux::exit_immediately(1);
        }
        drop(writer);

        // Only the last line of the output is kept, as the reason of a failure.
        let lines = BufReader::new(reader.take(MAX_OUTPUT)).split(b'\n');
        let last_line = lines.map_while(Result::ok).last().unwrap_or_default();

        let why = match wait_for_child()? {
            0 => return Ok(()),
            ..=SIGNALLED => String::from_utf8_lossy(&last_line).chars().take(200).collect(),
            code if code == SIGNALLED + libc::SIGALRM => format!("it took more than {TIMEOUT_SECONDS} s"),
            code => format!("it was killed by signal {}", code - SIGNALLED),
        };
        Err(io::Error::other(why))
    };

    run().or_failure(
        Stage::Rootfs,
        "the host's /sbin/ldconfig failed to add the driver's libraries to the image",
    )
}

/// Returns the exit code of the only child.
fn wait_for_child() -> io::Result<i32> {
    let waited = rustix::io::retry_on_intr(|| wait(WaitOptions::empty()))?;
    let (_, status) = waited.ok_or(io::ErrorKind::NotFound)?;
    Ok(status.terminating_signal().map_or(status.exit_status().unwrap_or(1), |signal| SIGNALLED + signal))
}

/// Keeps the directories in the cache when the container runs `ldconfig` itself, as package managers do.
fn list_directories(directories: &[PathBuf]) -> io::Result<()> {
    let mut file = File::create_new(CONFIG_FILE)?;
    directories.iter().try_for_each(|directory| writeln!(file, "{}", directory.display()))
}

/// Confines the forked child and executes the program.
fn execute(
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    users: Option<&UserNamespace>,
    program: &File,
    args: &[CString],
    directories: &[PathBuf],
) -> io::Result<Infallible> {
    // The first process of a pid namespace would ignore the alarm.
    if let Fork::Parent = linux::fork()? {
        linux::exit_immediately(wait_for_child()?);
    }

    fchdir(root)?;
    chroot(".")?;
    users.map_or(Ok(()), UserNamespace::enter)?;
    linux::close_all_but(3, &[program.as_raw_fd()])?;

    // With this, execve(2) gives root no more than the permitted capabilities.
    rustix::thread::set_no_new_privs(true)?;
    let kept = CapsHashSet::from([caps::Capability::CAP_DAC_OVERRIDE]);
    caps::set(None, CapSet::Effective, &kept)
        .and_then(|()| caps::set(None, CapSet::Permitted, &kept))
        .map_err(io::Error::other)?;
    if spec.isolation.seccomp || spec.seccomp_profile.is_some() {
        Filter::of(&Capability::defaults()).load()?;
    }

    // The alarm survives execve(2), and kills a program that hangs.
    alarm::set(TIMEOUT_SECONDS);
    // Errors are ignored: the cache works without the config file, and images with musl lack the directory.
    let _ = list_directories(directories);
    Ok(fexecve::<_, CString, CString>(program, args, &[])?)
}
