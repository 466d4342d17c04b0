//! Creates and starts a container with youki's libcontainer, inside the [`super::bundle`].
//!
//! libcontainer's own executor refuses mode 0750 even for root and hands files without a header to `/bin/sh`, so
//! [`FirstProcess`] takes its place.
use std::cell::Cell;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::rc::Rc;

use libcontainer::channel::ChannelError;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use oci_spec::runtime::Spec;

use super::first_process::FirstProcess;
use super::handshake;
use crate::kernel::linux;
use crate::outcome::{Failure, FailureKind, OrFailure, Stage};

const BUNDLE: &str = "/";
const CONFIG: &str = "/config.json";
/// The name of libcontainer's state in the bundle, which has only this container.
const ID: &str = "container";

/// Returns the pid of the first process, a child of the keeper. `log` is the keeper's.
///
/// If one of libcontainer's processes is killed, the builder exits without a message: the keeper knows the cause.
pub(super) fn start(oci: &Spec, first: FirstProcess, log: File) -> Result<i32, Failure> {
    oci.save(CONFIG).or_failure(Stage::Build, "can't write the container's OCI spec")?;

    let executor = Handover { keeper: first.keeper, first: Rc::new(Cell::new(Some(first))) };
    let created = ContainerBuilder::new(ID.to_owned(), SyscallType::default())
        .with_executor(executor)
        .with_root_path(BUNDLE)
        .and_then(|builder| builder.as_init(BUNDLE).with_systemd(false).as_sibling(true).build());
    let mut container = match created.map_err(|error| error.to_string()) {
        Ok((container, _)) => container,
        Err(error) if error.contains(&format!("{:?}", ChannelError::BrokenChannel)) => {
            linux::exit_immediately(1)
        }
        Err(error) => return Err(failure(oci, &error, &io::read_to_string(log).unwrap_or_default())),
    };
    let (Ok(()), Some(pid)) = (container.start(), container.pid()) else { linux::exit_immediately(1) };

    // The tmpfs lives as long as the container, and counts towards its memory.
    let _ = fs::remove_file(CONFIG).and_then(|()| fs::remove_dir_all(Path::new(BUNDLE).join(ID)));
    Ok(pid.as_raw())
}

/// libcontainer's errors are text, and name the failed mount or device only in its log.
fn failure(oci: &Spec, error: &str, log: &str) -> Failure {
    // Its cleanup always fails, since the cgroup is the keeper's to remove.
    let error = error.split(". error during cleanup").next().unwrap_or(error);
    let cause = error.rsplit(": ").next().unwrap_or(error);

    let mut mounts = oci.mounts().iter().flatten();
    let message = if let Some(mount) = mounts.find(|mount| log.contains(&format!("{mount:?}"))) {
        format!("can't mount the container's {}: {cause}", mount.destination().display())
    } else if let Some(first_error) = log.lines().find_map(|line| line.split_once(" ERROR ")) {
        format!("{error} ({})", first_error.1)
    } else {
        error.to_owned()
    };
    Failure::new(Stage::Rootfs, FailureKind::Host, message)
}

/// Continues in libcontainer's init, once that has pivoted and masked.
#[derive(Clone)]
struct Handover {
    keeper: &'static UnixStream,
    first: Rc<Cell<Option<FirstProcess>>>,
}

impl Executor for Handover {
    /// Called before the init waits for its start, which would never come after the keeper's death.
    fn validate(&self, _: &Spec) -> Result<(), ExecutorValidationError> {
        handshake::die_with_keeper(self.keeper)
            .map_err(|error| ExecutorValidationError::ArgValidationError(error.to_string()))
    }

    fn setup_envs(&self, _: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }

    fn exec(&self, _: &Spec) -> Result<(), ExecutorError> {
        let Err(failure) = self.first.take().expect("a container starts once").run();
        handshake::fail(self.keeper, failure)
    }
}
