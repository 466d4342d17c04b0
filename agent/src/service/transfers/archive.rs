//! The tar stream of a volume: its files, and the records of a project directory under reserved names.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use images::{VolumeRules, unpack_volume};

use super::snapshot::program;
use super::{Result, refused};
use crate::service::named_volumes::{PROJECT_RECORDS, project_records};

pub(super) const RECORD_PREFIX: &str = ".tepui-";
/// A record is read into memory at each launch.
const MAX_RECORD_BYTES: u64 = 64 << 20;

/// The command that writes the archive. `records` is the directory with those of a project.
pub(super) fn pack(data: &Path, records: Option<&Path>) -> Result<Command> {
    let mut tar = program("tar")?;
    // ACLs are extended attributes as well.
    tar.args(["--format=pax", "--pax-option=delete=atime,delete=ctime", "--xattrs", "--xattrs-include=*"]);
    tar.args(["--numeric-owner", "--sparse", "--one-file-system", "--warning=no-file-ignored"]);
    // Adds the prefix to the records' names. The transform skips the data, whose names all begin with `.`.
    tar.arg(format!("--transform=s,^[^.],{RECORD_PREFIX}&,SH")).args(["-cf", "-", "."]).current_dir(data);
    if let Some(directory) = records {
        for name in project_records(directory) {
            tar.arg("-C").arg(directory).arg(name);
        }
    }
    Ok(tar)
}

/// Fills `staging/data`, and puts the records beside it. `check` gets the total size before it is written.
pub(super) fn unpack(
    mut input: impl Read,
    staging: &Path,
    is_privileged: bool,
    check: impl Fn(u64) -> Result<()>,
) -> Result<()> {
    let data = staging.join("data");
    // The unpacker's callback returns only a bool, so the reason of a refusal is kept here.
    let refusal = Cell::new(None);
    let admits = |bytes: u64| check(bytes).map_err(|why| refusal.set(Some(why))).is_ok();
    if let Err(error) = unpack_volume(&mut input, &data, VolumeRules { is_privileged, admits: &admits }) {
        return Err(refusal.take().unwrap_or_else(|| error.into()));
    }

    let root = File::open(&data)?;
    // Moving the records out changes the directory's modification time, which is restored afterwards.
    let modified = root.metadata()?.modified()?;
    for name in PROJECT_RECORDS {
        let member = data.join(format!("{RECORD_PREFIX}{name}"));
        let Ok(metadata) = member.symlink_metadata() else { continue };
        if !metadata.is_file() || metadata.nlink() > 1 || metadata.len() > MAX_RECORD_BYTES {
            return Err(refused(format!("the archive's entry {RECORD_PREFIX}{name} has a reserved name")));
        }
        fs::rename(member, staging.join(name))?;
    }
    Ok(root.set_modified(modified)?)
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use rustix::fs::{XattrFlags, getxattr, setxattr};
    use tar::EntryType::{self, Block, Link, Regular, Symlink};

    use super::*;

    /// Each entry has a name, and its content or link.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, name, text) in entries {
            let (content, link) = if *kind == Regular { (*text, "") } else { ("", *text) };
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
            header.set_entry_type(*kind);
            header.set_size(content.len() as u64);
            header.set_mode(0o4750);
            header.set_uid(rustix::process::getuid().as_raw().into());
            header.set_gid(rustix::process::getgid().as_raw().into());
            header.set_cksum();
            builder.append(&header, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    /// Unpacks beside a file that must stay as it is.
    fn try_unpack(bytes: &[u8]) -> Result<tempfile::TempDir> {
        let dir = tempfile::tempdir().unwrap();
        let (root, other) = (dir.path().join("data"), dir.path().join("other"));
        fs::create_dir(&root).unwrap();
        fs::write(&other, "kept").unwrap();
        let result =
            unpack(
                bytes,
                dir.path(),
                false,
                |size| if size > 1 << 20 { Err(refused("quota")) } else { Ok(()) },
            );
        assert_eq!(fs::read_to_string(&other).unwrap(), "kept");
        assert_eq!(fs::metadata(&other).unwrap().nlink(), 1);
        result.map(|()| dir)
    }

    fn shell(directory: &Path, script: &str) -> Vec<u8> {
        let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    #[test]
    fn an_export_is_imported_without_loss() {
        let source = tempfile::tempdir().unwrap();
        let data = source.path().join("data");
        shell(
            source.path(),
            "mkdir -p data/d; echo record >copied; cd data; echo own >copied; echo 1 >d/a; chmod 4750 d/a; ln d/a b; \
             ln -s copied link; mkfifo pipe; truncate -s 1G sparse; echo end >>sparse; touch -d @5.25 . d .wh.x",
        );
        // Version 2, then rwx for owner, group and others.
        let acl =
            b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x04\0\x07\0\xff\xff\xff\xff\x20\0\x07\0\xff\xff\xff\xff";
        let attributes = [("b", "user.a=%", &b"x\n\0y"[..]), (".", "system.posix_acl_default", &acl[..])];
        for (file, key, value) in attributes {
            // tmpfs has user attributes only from Linux 6.6 on.
            let set = setxattr(data.join(file), key, value, XattrFlags::empty());
            assert!(matches!(set, Ok(()) | Err(rustix::io::Errno::OPNOTSUPP)));
        }
        let packed = pack(&data, Some(source.path())).unwrap().stdout(Stdio::piped()).output().unwrap();
        let copy = try_unpack(&packed.stdout).unwrap();
        let describe = |root: &Path| {
            let script =
                "find data -printf '%p %M %n %T@ %l\\n' | sort; tail -c9 copied data/copied data/sparse";
            let read = |file: &str, key: &str| {
                let mut value = [0_u8; 32];
                getxattr(root.join(file), key, &mut value[..]).map(|_| value)
            };
            let values =
                ["data", "data/d", "data/b"].map(|file| attributes.map(|(_, key, _)| read(file, key)));
            (String::from_utf8(shell(root, script)).unwrap(), values)
        };
        assert_eq!(describe(copy.path()), describe(source.path()));
        assert!(fs::metadata(copy.path().join("data/sparse")).unwrap().blocks() < 10_000);
    }

    #[test]
    fn gzip_is_verified_and_may_be_padded() {
        let source = tempfile::tempdir().unwrap();
        let mut bytes = shell(source.path(), "seq 9999 >a; tar -cz a");
        let padded = try_unpack(&[bytes.clone(), vec![0; 999]].concat()).unwrap();
        assert!(fs::read(padded.path().join("data/a")).unwrap().ends_with(b"9999\n"));
        let checksum = bytes.len() - 8;
        for length in [checksum / 2, checksum] {
            assert!(try_unpack(&bytes[..length]).unwrap_err().to_string().contains("truncated"));
        }
        bytes[checksum] ^= 1;
        assert!(try_unpack(&bytes).unwrap_err().to_string().contains("damaged"));
    }

    #[test]
    fn entries_stay_within_the_volume_and_its_quota() {
        let large = "x".repeat(2 << 20);
        for (entries, cause) in [
            (vec![(Regular, "../other", "1")], "outside"),
            (vec![(Link, "a", "../other")], "outside"),
            (vec![(Symlink, "up", ".."), (Regular, "up/other", "1")], "symlink"),
            (vec![(Symlink, "up", ".."), (Link, "a", "up/other")], "hard link"),
            (vec![(Symlink, ".", "..")], "directory"),
            (vec![(Block, "disk", "")], "device"),
            (vec![(Symlink, ".tepui-copied", "other")], "reserved"),
            (vec![(Regular, "a", large.as_str())], "quota"),
        ] {
            let message = try_unpack(&archive(&entries)).unwrap_err().to_string();
            assert!(message.contains(cause), "{message}");
        }
    }

    #[test]
    fn a_cut_anywhere_is_noticed() {
        let whole = archive(&[(Regular, "a", "one"), (Regular, "b", "two")]);
        for length in [100, 512, 514, 1024, 2048] {
            assert!(try_unpack(&whole[..length]).unwrap_err().to_string().contains("truncated"));
        }
    }
}
