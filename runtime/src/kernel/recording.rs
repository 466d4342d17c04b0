//! A fake kernel that records the requested operations, and fails at a given step.
use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::mount::MountAttrFlags;

use super::{Mounts, NODEV, NOEXEC, NOSUID, Overlay, RDONLY};

/// The recorded steps as text; `fail_at` counts from 1.
#[derive(Default)]
pub(crate) struct Recording {
    pub steps: RefCell<Vec<String>>,
    pub fail_at: Option<usize>,
}

impl Recording {
    pub(crate) fn failing_at(step: usize) -> Self {
        Self { steps: RefCell::default(), fail_at: Some(step) }
    }

    fn note(&self, step: String) -> io::Result<()> {
        let mut steps = self.steps.borrow_mut();
        steps.push(step);
        if self.fail_at == Some(steps.len()) {
            Err(io::Error::from_raw_os_error(libc::EPERM))
        } else {
            Ok(())
        }
    }

    fn mount(&self, step: String) -> io::Result<OwnedFd> {
        self.note(step)?;
        File::open("/dev/null").map(Into::into)
    }
}

/// The restrictions as options of mount(8).
fn named(forbidden: MountAttrFlags) -> String {
    let names = [(RDONLY, " ro"), (NOSUID, " nosuid"), (NODEV, " nodev"), (NOEXEC, " noexec")];
    names.into_iter().filter(|(flag, _)| forbidden.contains(*flag)).map(|(_, name)| name).collect()
}

impl Mounts for Recording {
    fn enter_private_namespace(&self) -> io::Result<()> {
        self.note("private namespace".to_owned())
    }

    fn unmount_tree(&self, at: &Path) -> io::Result<()> {
        self.note(format!("unmount {}", at.display()))
    }

    fn tmpfs(&self, mode: u32) -> io::Result<OwnedFd> {
        self.mount(format!("tmpfs {mode:o}"))
    }

    fn overlay(&self, layers: &Overlay<'_>) -> io::Result<OwnedFd> {
        let lower: Vec<_> = layers.lower.iter().map(|path| path.display().to_string()).collect();
        self.mount(format!("overlay {} + {}", lower.join(":"), layers.upper.display()))
    }

    fn clone_mount(&self, at: &Path) -> io::Result<OwnedFd> {
        self.mount(format!("clone {}", at.display()))
    }

    fn clone_tree(&self, at: &Path) -> io::Result<OwnedFd> {
        self.mount(format!("clone tree {}", at.display()))
    }

    fn clone_found(&self, _: BorrowedFd<'_>) -> io::Result<OwnedFd> {
        self.mount("clone what was found".to_owned())
    }

    fn filesystem(
        &self,
        kind: &str,
        options: &[(&str, &str)],
        forbidden: MountAttrFlags,
    ) -> io::Result<OwnedFd> {
        let options: Vec<_> = options.iter().map(|(name, value)| format!(" {name}={value}")).collect();
        self.mount(format!("{kind}{}{}", options.concat(), named(forbidden)))
    }

    fn restrict(&self, _: BorrowedFd<'_>, forbidden: MountAttrFlags) -> io::Result<()> {
        self.note(format!("restrict{}", named(forbidden)))
    }

    fn make_read_only(&self, _: BorrowedFd<'_>) -> io::Result<()> {
        self.note("make read-only".to_owned())
    }

    fn make_private(&self, _: BorrowedFd<'_>) -> io::Result<()> {
        self.note("make private".to_owned())
    }

    fn map_ids(&self, _: BorrowedFd<'_>, _: BorrowedFd<'_>) -> io::Result<()> {
        self.note("map ids".to_owned())
    }

    fn attach(&self, _: BorrowedFd<'_>, _: BorrowedFd<'_>) -> io::Result<()> {
        self.note("attach".to_owned())
    }
}
