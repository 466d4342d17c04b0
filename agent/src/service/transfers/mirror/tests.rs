//! Tests of the passes, on real directories and through the encoding of a move.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::*;

fn shell(directory: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

struct Mirror {
    source: tempfile::TempDir,
    staging: tempfile::TempDir,
    sender: Sender,
    receiver: Receiver,
    spool: Spool,
}

impl Mirror {
    fn of(script: &str) -> Mirror {
        let [source, staging] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        shell(source.path(), script);
        let receiver = Receiver::new(staging.path()).unwrap();
        let spool = Spool::new(staging.path()).unwrap();
        Mirror { source, staging, sender: Sender::default(), receiver, spool }
    }

    /// Returns the bytes of file content that were sent.
    fn pass(&mut self, writers: Writers) -> usize {
        let mut sent = 0;
        let mut sink = |change: Change| {
            let mut stream = Vec::new();
            change.write_to(&mut stream)?;
            let change = Change::read_from(&mut stream.as_slice())?;
            sent += if let Change::Write(block) = &change { block.data.len() } else { 0 };
            self.spool.apply(change.clone())?;
            Ok(self.receiver.apply(change)?)
        };
        self.sender.pass(self.source.path(), writers, &mut sink, &|| Ok(())).unwrap();
        sent
    }

    /// The spool's archive as GNU tar and an import unpack it, each in `data`.
    fn unpack(&self) -> [tempfile::TempDir; 2] {
        let mut archive = Vec::new();
        self.spool.pack(&mut archive, &|| Ok(())).unwrap();

        let [by_tar, imported] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::fs::write(by_tar.path().join("archive"), &archive).unwrap();
        shell(by_tar.path(), "mkdir data; tar -C data --xattrs --xattrs-include='*' -xpf archive");
        std::fs::create_dir(imported.path().join("data")).unwrap();
        super::super::archive::unpack(archive.as_slice(), imported.path(), true, |_| Ok(())).unwrap();
        [by_tar, imported]
    }

    #[track_caller]
    fn assert_same(&self) {
        let script = "find . -printf '%p %M %U %n %T@ %l\\n' | sort; find . -type f -exec cksum {} + | sort";
        let expected = shell(self.source.path(), script);
        for copy in self.unpack().iter().chain([&self.staging]) {
            assert_eq!(shell(&copy.path().join("data"), script), expected);
        }
    }
}

#[test]
fn an_archive_has_long_names_odd_times_holes_and_attributes() {
    let mut mirror = Mirror::of(
        "d=$(printf %0120d 0); mkdir $d; echo 1 >$d/$d; ln $d/$d z; ln -s $d/$d link; touch -d @-1.25 old; \
         touch -d @7 whole; head -c 9000 /dev/zero >zeros; \
         for page in 1 31 32 33 70; do echo x | dd of=$d/holes bs=4k seek=$page conv=notrunc; done; truncate -s 9M $d/holes",
    );
    let key = "user.a=%";
    setxattr(mirror.source.path().join("old"), key, b"x\n\0y", XattrFlags::empty()).unwrap();
    mirror.pass(Writers::Stopped);

    mirror.assert_same();
    for copy in mirror.unpack() {
        assert_eq!(getxattr(copy.path().join("data/old"), key, &mut [0_u8; 9][..]), Ok(4));
        assert!(copy.path().join(format!("data/{:0120}/holes", 0)).metadata().unwrap().blocks() < 100);
    }
}

#[test]
fn the_last_pass_makes_up_for_every_kind_of_change() {
    let mut mirror = Mirror::of(
        "mkdir -p d/e was_dir; seq 99999 >d/a; ln d/a b; ln d/a d/e/c; ln -s /etc link; mkfifo pipe; echo 1 >was_file; \
         seq 99999 >shrinks; seq 99 >grows; seq 99999 >cleared; echo 2 >was_dir/x; chmod 4750 grows; \
         truncate -s 100M sparse; echo end >>sparse; touch \"$(printf '\\377')\"",
    );
    mirror.pass(Writers::Running);
    mirror.assert_same();
    for script in [
        "mv d renamed; rm b; echo own >b; rm -r was_dir was_file link; echo 3 >was_dir; mkdir was_file; ln -s b link",
        "truncate -s 200000 shrinks; seq 99999 >>grows; dd if=/dev/zero of=cleared bs=128k seek=1 count=2 conv=notrunc",
        "ln grows a_first; rm renamed/a; echo more >>renamed/e/c; chmod 700 renamed; truncate -s 600000 shrinks",
    ] {
        shell(mirror.source.path(), script);
        mirror.pass(Writers::Stopped);
        mirror.assert_same();
    }
    assert!(mirror.staging.path().join("data/sparse").metadata().unwrap().blocks() < 100);
}

#[test]
fn only_changed_blocks_are_sent_again() {
    let mut mirror = Mirror::of("head -c 4M /dev/urandom >a; head -c 4M /dev/urandom >b");
    assert_eq!(mirror.pass(Writers::Running), 8 << 20);
    // The modification time proves nothing.
    shell(
        mirror.source.path(),
        "touch -r a b; echo x | dd of=a bs=1 seek=3000000 conv=notrunc; touch -r b a",
    );
    assert_eq!(mirror.pass(Writers::Stopped), BLOCK);
    mirror.assert_same();
}

/// Such a write changes no time if its page is already dirty.
#[test]
#[ignore = "needs python3"]
fn a_write_through_mmap_after_a_pass_is_copied() {
    integration::needs!("python3");
    let mut mirror = Mirror::of("head -c 1M /dev/urandom >map");
    let map = mirror.source.path().join("map");
    let script = "import mmap, sys; f = open(sys.argv[1], 'r+b'); m = mmap.mmap(f.fileno(), 0); m[:3] = b'one'; \
        sys.stdin.read(); m[:3] = b'two'";
    let mut writer =
        Command::new("python3").args(["-c", script]).arg(&map).stdin(Stdio::piped()).spawn().unwrap();
    integration::eventually("the first write is old enough to be trusted", || {
        let is_written = std::fs::read(&map).unwrap().starts_with(b"one");
        (is_written && map.metadata().unwrap().modified().unwrap().elapsed().ok()?.as_secs() > 3)
            .then_some(())
    });
    mirror.pass(Writers::Running);
    // This closes its input.
    assert!(writer.wait().unwrap().success());
    assert_eq!(mirror.pass(Writers::Stopped), BLOCK);
    mirror.assert_same();
}

#[test]
fn extended_attributes_follow_and_none_is_inherited() {
    let mut mirror = Mirror::of("touch old");
    // Version 2, then rwx for the owner, the user 7, the group, the mask and others.
    let acl: Vec<u8> = [(1_u8, u32::MAX), (2, 7), (4, u32::MAX), (0x10, u32::MAX), (0x20, u32::MAX)]
        .into_iter()
        .flat_map(|(tag, id)| [[tag, 0, 7, 0], id.to_le_bytes()].concat())
        .collect();
    let source = mirror.source.path().to_owned();
    setxattr(
        &source,
        "system.posix_acl_default",
        &[&[2, 0, 0, 0], acl.as_slice()].concat(),
        XattrFlags::empty(),
    )
    .unwrap();
    let long = ["a", "b"].map(|letter| format!("user.{}", letter.repeat(200)));
    for name in &long {
        setxattr(source.join("old"), name, b"1", XattrFlags::empty()).unwrap();
    }
    mirror.pass(Writers::Running);
    shell(&source, "mv old new; touch inherits");
    mirror.pass(Writers::Stopped);
    let has =
        |file: &str, key: &str| getxattr(mirror.staging.path().join(file), key, &mut [0_u8; 99][..]).is_ok();
    assert!(has("data", "system.posix_acl_default") && has("data/inherits", "system.posix_acl_access"));
    assert!(!has("data/new", "system.posix_acl_access") && long.iter().all(|name| has("data/new", name)));
}

#[test]
fn passes_survive_a_writer_and_never_leave_the_volume() {
    let outside = tempfile::tempdir().unwrap();
    std::fs::write(outside.path().join("secret"), "secret").unwrap();
    let mut mirror = Mirror::of("true");
    let source = mirror.source.path().to_owned();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let script = format!(
                "rm -rf d f; mkdir d; seq 50000 >d/a; ln d/a f; mv d/a d/b; rm -r d; ln -s {} d; : >f",
                outside.path().display()
            );
            while !is_done.load(Ordering::Relaxed) {
                shell(&source, &script);
            }
        });
        let passes = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for _ in 0..10 {
                mirror.pass(Writers::Running);
                assert_eq!(shell(mirror.staging.path(), "find . -name secret"), "");
            }
        }));
        is_done.store(true, Ordering::Relaxed);
        passes.unwrap();
    });
    mirror.pass(Writers::Stopped);
    mirror.assert_same();
}

#[test]
fn a_stream_stays_inside_the_staging_directory() {
    let outside = tempfile::tempdir().unwrap();
    let mut mirror = Mirror::of(&format!("ln -s {} up; ln -s {0}/new file", outside.path().display()));
    mirror.pass(Writers::Stopped);
    mirror.receiver.apply(Change::Enter(b"data".to_vec())).unwrap();
    for change in [
        Change::Enter(b"..".to_vec()),
        Change::Enter(b"up".to_vec()),
        Change::Open(b"up/new".to_vec()),
        Change::Open(b"file".to_vec()),
        Change::Remove(b"..".to_vec()),
        Change::Link(HardLink { name: b"a".to_vec(), first: vec![b"..".to_vec(), b"a".to_vec()] }),
        Change::Clear(0),
    ] {
        assert!(mirror.receiver.apply(change).is_err());
    }
    assert_eq!(shell(outside.path(), "ls"), "");
    assert!(Change::read_from(&mut &[0xff_u8; 8][..]).is_err());
}
