//! Runs one command in one Linux container, supervised by a small process, the keeper.
//!
//! The crate knows nothing of Mesos, tasks or schedulers. It has two halves:
//!
//! * the **caller's half** ([`Runtime`]): check the host ([`Runtime::probe`]), start a container
//!   ([`Runtime::launch`]), change its limits ([`Runtime::resize`]), find containers again after a restart
//!   ([`Runtime::recover`], [`Runtime::connect`]) and remove their leftovers ([`Runtime::cleanup`]);
//! * the **keeper's half** ([`supervise_main`]): one single-threaded process per container, which
//!   prepares, starts, supervises and kills it, and writes the exit record. It outlives the caller.
//!
//! They communicate through a Unix socket in the container's runtime directory, with the messages of [`protocol`]. That
//! module does no I/O itself, so it suits blocking and asynchronous callers.
//!
//! # Use
//!
//! ```no_run
//! use runtime::{ContainerId, ContainerSpec, Isolation, Rootfs, Runtime, RuntimeConfig};
//!
//! // First thing in `main`, before any thread exists:
//! if std::env::args().nth(1).as_deref() == Some("supervise") {
//!     runtime::supervise_main(None);
//! }
//! let config = RuntimeConfig::new("/run/tepui");
//! let host = Runtime::probe(&Isolation::default())?;
//! for missing in &host.missing {
//!     eprintln!("{missing}");
//! }
//! let runtime = Runtime::new(config, host)?;
//! let mut spec = ContainerSpec::new(ContainerId::new("c1")?, vec!["/bin/true".into()]);
//! spec.rootfs = Rootfs::Directory("/srv/rootfs".into());
//! let mut keeper = runtime.launch(&spec)?;
//! let started = keeper.wait_started()?;
//! let record = keeper.wait_exit()?;
//! println!("{} exited: {:?}", started.pid, record.status);
//! runtime.cleanup(&spec.id)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Files
//!
//! ```text
//! <runtime_dir>/containers/<id>/      0700
//!     keeper.sock   the keeper's socket (0600); peers are checked by uid and pid namespace
//!     keeper.log    the keeper's warnings; locked while it runs
//!     exit.json     the exit record, written by rename before the exit is reported
//! <cgroups_root>/<id>                 the container's cgroup, in each hierarchy that is used
//! <cgroups_root>/keepers              the keepers' cgroup
//! ```

pub mod cgroups;
mod checks;
mod config;
mod descriptors;
#[doc(hidden)]
pub mod fuzzing;
mod host;
mod host_user;
#[allow(unsafe_code)]
pub mod init;
mod isolators;
mod keeper;
mod kernel;
mod launch;
mod launch_request;
mod lifecycle;
mod liveness;
mod network;
mod oom;
mod outcome;
mod plan;
pub mod protocol;
mod recover;
mod requests;
mod setup;
mod spec;
mod trial;
mod zygote;

pub use cgroups::{DeviceIo, IoCounts, Pressure, PressureLine, Statistics};
pub use checks::{Check, CheckResults, Finding, Health, HealthCheck, Probe};
pub use config::RuntimeConfig;
pub use descriptors::receive as receive_with_descriptors;
pub use file_copy as copy;
pub use host::{Host, Missing, ProbeError};
pub use host_user::HostUser;
pub use isolators::rlimits::check_rlimits;
pub use isolators::seccomp::{Filter as SeccompFilter, Profile as SeccompProfile, ProfileError};
pub use keeper::output_times::OUTPUT_TIMES;
pub use keeper::supervise_main;
#[doc(hidden)]
pub use kernel::bpf::load_seccomp_filter;
pub use kernel::heap::disable_delayed_purge;
pub use kernel::linux::restore_sigchld;
pub use kernel::priority::set_realtime_priority;
pub use kernel::resolver::reverse_lookup;
pub use launch::{KeeperHandle, LaunchError, Runtime, Started};
#[doc(hidden)]
pub use liveness::mark_starting as announce_start;
pub use liveness::wait_until;
pub use network::{NetworkHooks, NetworkNamespace, NetworkPlugin};
pub use outcome::{ContainerOutcome, Exit, ExitRecord, Failure, FailureKind, KillReason, Shortage, Stage};
pub use recover::{CleanupError, ContainerState, RecoveredContainer};
pub use requests::ResizeError;
pub use spec::{
    AttachedNetwork, Capability, ContainerId, ContainerKind, ContainerSpec, Controller, Device, DeviceAccess,
    DeviceEdits, DriverLink, DriverMount, HostEntry, HugetlbLimit, IdRange, Inode, InvalidId, InvalidLimits,
    IoMax, Isolation, Limits, MemoryDir, NameResolution, Network, Rlimit, Rootfs, RotateBy, Rotation,
    SandboxMount, Secret, SecretOwner, Stdin, UnknownCapability, Volume, VolumeSource, WindowSize,
};
