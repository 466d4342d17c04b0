//! Drops the privileges of every process that enters a container, by running libcontainer's init in that process.
//!
//! The init starts a session and applies the user, umask, capabilities and no-new-privileges of
//! [`crate::plan::oci_spec`]. The usual entry point of libcontainer (`ContainerBuilder`) takes two more processes, and
//! files for its state. The root filesystem is prepared before; [`super::filesystems`] says why.
//!
//! libcontainer's own executor refuses mode 0750 even for root and hands files without a header to `/bin/sh`, so
//! [`Continuation`] replaces it.
use std::cell::Cell;
use std::collections::HashMap;
use std::error::Error;
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use libcgroups::common::CgroupConfig;
use libcontainer::notify_socket::{NOTIFY_FILE, NotifyListener};
use libcontainer::process::args::{ContainerArgs, ContainerType};
use libcontainer::process::{channel, init::container_init_process};
use libcontainer::syscall::syscall::SyscallType;
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use oci_spec::runtime::Spec;

use crate::outcome::{Failure, OrFailure, Stage};

/// The socket on which libcontainer's init would wait for `youki start`. The init requires one, although
/// [`Continuation`] takes over before it is used. It needs a file, so a keeper creates it once: a health check must not
/// depend on a writable disk.
///
/// Each forked process takes the listener out of its own copy of the cell. `NotifyListener::clone` would panic in a
/// joiner, which has closed the keeper's descriptors.
pub(crate) struct NotifySocket(Cell<Option<NotifyListener>>);

impl NotifySocket {
    /// Binds the socket in `dir` and removes its file again.
    pub(crate) fn new(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join(NOTIFY_FILE);
        let what = "failed to create libcontainer's socket";
        let listener = NotifyListener::new(&path).or_failure(Stage::Prepare, what)?;
        std::fs::remove_file(path).or_failure(Stage::Prepare, what)?;
        Ok(Self(Cell::new(Some(listener))))
    }
}

/// Drops the calling process' privileges and calls `run`, which returns only on failure.
pub(super) fn drop_and_run(oci: Spec, socket: &NotifySocket, run: impl Fn() -> Failure + 'static) -> Failure {
    let failed =
        |error: &dyn Error| Failure::host(Stage::Build, "failed to drop the command's privileges", error);
    // The init's channels to a main process. There is none, and nothing is sent.
    let ((mut sender, _), (_, mut receiver)) = match (channel::main_channel(), channel::init_channel()) {
        (Ok(main), Ok(init)) => (main, init),
        (Err(error), _) | (_, Err(error)) => return failed(&error),
    };

    let continuation = Continuation { run: Rc::new(run), failure: Rc::default() };
    // Never dropped: the listener's descriptor may be closed already, and the process exits after a failure.
    let args = ManuallyDrop::new(ContainerArgs {
        // For a process that joins a container, libcontainer leaves the root filesystem alone.
        container_type: ContainerType::TenantContainer { exec_notify_fd: -1 },
        syscall: SyscallType::default(),
        spec: Rc::new(oci),
        rootfs: PathBuf::new(),
        console_socket: None,
        notify_listener: socket.0.take().expect("a process drops its privileges once"),
        preserve_fds: 0,
        container: None,
        user_ns_config: None,
        cgroup_config: CgroupConfig {
            cgroup_path: PathBuf::new(),
            systemd_cgroup: false,
            container_name: String::new(),
        },
        detached: true,
        executor: Box::new(continuation.clone()),
        no_pivot: false,
        stdin: None,
        stdout: None,
        stderr: None,
        as_sibling: false,
        pid_file: None,
    });

    let Err(error) = container_init_process(&args, &mut sender, &mut receiver) else {
        unreachable!("the process becomes the command, or fails")
    };
    continuation.failure.take().unwrap_or_else(|| failed(&error))
}

/// Takes over from libcontainer's init at its first callback. By then the init has dropped all privileges; what
/// remains is its handshake with a main process.
#[derive(Clone)]
struct Continuation {
    run: Rc<dyn Fn() -> Failure>,
    failure: Rc<Cell<Option<Failure>>>,
}

impl Executor for Continuation {
    /// The init's first callback, which runs the command. If that fails, stores the failure and stops the init with an error.
    fn validate(&self, _: &Spec) -> Result<(), ExecutorValidationError> {
        self.failure.set(Some((self.run)()));
        Err(ExecutorValidationError::ArgValidationError(String::new()))
    }

    fn setup_envs(&self, _: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        unreachable!("`validate` never succeeds")
    }

    fn exec(&self, _: &Spec) -> Result<(), ExecutorError> {
        unreachable!("`validate` never succeeds")
    }
}
