//! A container's first process, from the moment at which libcontainer hands it over until it executes the init.
//!
//! It is inside the container, and still root of the host. Mounts in `/dev` come only now, because libcontainer would
//! create its nodes and links in a volume there, and replace `ptmx` in the host's `/dev`.
use std::convert::Infallible;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sched::CloneFlags;

use super::bundle::{self, DetachedMount};
use super::init_files::InitFiles;
use super::process::{ContainerProcess, STDIO_FAILED, Stdio};
use super::userns::{self, UserNamespace};
use super::{drivers, stdio, terminal, volumes};
use crate::kernel::{linux, open_dir};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::{ContainerSpec, Stdin};

/// Mounts that the builder has prepared, and the first process attaches.
pub(super) struct LastMounts {
    /// From [`bundle::Bundle::enter`].
    pub lifted: Vec<DetachedMount>,
    pub drivers_in_dev: Vec<DetachedMount>,
    pub volumes_in_dev: Vec<DetachedMount>,
    pub init_files: InitFiles,
}

pub(super) struct FirstProcess {
    pub spec: ContainerSpec,
    pub keeper: &'static UnixStream,
    pub users: Option<&'static UserNamespace>,
    pub mounts: LastMounts,
    pub process: ContainerProcess,
}

impl FirstProcess {
    /// Returns only on failure.
    pub(super) fn run(self) -> Result<Infallible, Failure> {
        let Self { spec, users, mounts, mut process, .. } = self;

        let mut console = None;
        if let Stdin::Terminal(size) = spec.stdin {
            let (owner, _) = stdio::on_host(&spec, &process.identity);
            let opened = terminal::open_console(size, process.reports, owner);
            console = Some(opened.or_failure(Stage::Build, STDIO_FAILED)?);
        }

        mounts.attach(&spec, users, console.as_ref().map(AsFd::as_fd))?;
        if let Some(console) = console {
            process.stdio = Stdio::all(&console).or_failure(Stage::Build, STDIO_FAILED)?;
        }

        if let Some(users) = users {
            users.enter().or_failure(Stage::Build, "failed to enter the container's user namespace")?;
            // The copied mount namespace belongs to the container's user namespace: its users can add mounts, but not
            // remove existing ones.
            linux::create_namespaces(CloneFlags::CLONE_NEWNS).or_failure(
                Stage::Build,
                "failed to create a mount namespace in the container's user namespace",
            )?;
        }
        process.run(&spec)
    }
}

impl LastMounts {
    fn attach(
        self,
        spec: &ContainerSpec,
        users: Option<&UserNamespace>,
        console: Option<BorrowedFd<'_>>,
    ) -> Result<(), Failure> {
        bundle::restore(self.lifted).or_failure(Stage::Rootfs, "can't attach a mount of the host")?;
        self.init_files.attach(console);

        let dev = open_dir(Path::new("/dev")).or_failure(Stage::Rootfs, "can't open the container's /dev")?;
        userns::as_root(users, || {
            drivers::install_in_dev(spec, dev.as_fd(), self.drivers_in_dev)?;
            volumes::attach_in_dev(self.volumes_in_dev)
        })
    }
}
