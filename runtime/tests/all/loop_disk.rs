//! An ext4 file system in a file. The file has exactly what has reached the device, so a copy of it is the disk after a
//! power cut.
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A change of the host that is undone when this is dropped, and also if the test is killed.
pub struct Change(Child);

impl Change {
    /// Both shell commands get `paths` as their arguments.
    pub fn new(make: &str, undo: &str, paths: &[&Path]) -> Change {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{make} && echo && {{ read -r _; {undo}; }}"), "sh"]).args(paths);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);

        let mut change = Change(command.spawn().unwrap());
        change.0.stdout.take().unwrap().read_exact(&mut [0]).expect(make);
        change
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        // This closes the shell's input first.
        let _ = self.0.wait();
    }
}

pub fn create(file: &Path, megabytes: u64, directory: &Path) -> Change {
    testkit::require_programs(&["mkfs.ext4"]);
    File::create(file).unwrap().set_len(megabytes << 20).unwrap();
    assert!(Command::new("mkfs.ext4").args(["-q", "-b4096"]).arg(file).status().unwrap().success());
    mount(file, directory)
}

/// Mounts without periodic commits, which would hide a missing sync.
pub fn mount(file: &Path, directory: &Path) -> Change {
    fs::create_dir_all(directory).unwrap();
    let make = r#"mount -o loop,noatime,noinit_itable,commit=600 "$1" "$2""#;
    Change::new(make, r#"umount --lazy "$2""#, &[file, directory])
}
