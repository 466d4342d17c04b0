//! Copies of whole trees, and malformed streams.
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use super::*;

fn sent(path: &Path) -> (Vec<u8>, Vec<String>) {
    let (mut stream, mut notes) = (Vec::new(), Vec::new());
    send(path, &mut stream, &mut |text| notes.push(text.to_owned())).unwrap();
    (stream, notes)
}

fn received(mut stream: &[u8], at: &Path) -> Result<(), String> {
    receive(&mut stream, at, CopyScope::Whole(None), &mut |text| panic!("{text}"))
        .map_err(|error| error.to_string())
}

/// All entries below a directory: names, kinds, contents.
fn tree(directory: &Path) -> Vec<String> {
    let (mut found, mut todo) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(at) = todo.pop() {
        for entry in fs::read_dir(&at).unwrap() {
            let path = entry.unwrap().path();
            let metadata = fs::symlink_metadata(&path).unwrap();
            let name =
                path.strip_prefix(directory).unwrap().as_os_str().as_bytes().escape_ascii().to_string();
            if metadata.is_dir() {
                found.push(format!("{name}/"));
                todo.push(path);
            } else if metadata.is_symlink() {
                found.push(format!("{name} -> {}", fs::read_link(&path).unwrap().display()));
            } else {
                let (mode, size) = (metadata.permissions().mode() & 0o7777, fs::read(&path).unwrap().len());
                found.push(format!("{name} {mode:o} {size}"));
            }
        }
    }
    found.sort();
    found
}

#[test]
fn only_the_side_of_the_container_accepts_owners() {
    let dir = tempfile::tempdir().unwrap();
    let from = dir.path().join("from");
    fs::create_dir(&from).unwrap();
    fs::write(from.join("file"), "content").unwrap();
    symlink("file", from.join("link")).unwrap();
    let mut stream = Vec::new();
    send_with_owners(&from, &mut stream, &mut |text| panic!("{text}")).unwrap();

    let to = dir.path().join("to");
    assert!(received(&stream, &to).unwrap_err().contains("unknown type"));
    let scope = CopyScope::Whole(None);
    receive::receive_with_owners(&mut stream.as_slice(), &to, scope, &mut |text| panic!("{text}")).unwrap();

    assert_eq!(tree(&to), tree(&from));
}

#[test]
fn a_tree_with_unusual_names_is_copied() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    fs::create_dir_all(from.join("a b/-rf")).unwrap();
    fs::create_dir(&to).unwrap();
    let odd: [&[u8]; 6] = [b"-x", b"new\nline", b"\xff\xfe", "ü\u{200b}".as_bytes(), b" ", b"\"$(id)'"];
    for (size, name) in odd.iter().enumerate() {
        fs::write(from.join("a b").join(OsStr::from_bytes(name)), vec![b'x'; size * 50_000]).unwrap();
    }
    fs::set_permissions(from.join("a b/-x"), fs::Permissions::from_mode(0o4755)).unwrap();
    symlink("../nowhere", from.join("link")).unwrap();
    let (stream, notes) = sent(&from);
    assert_eq!(notes, Vec::<String>::new());
    received(&stream, &to).unwrap();
    let expected: Vec<String> = tree(&from).iter().map(|line| line.replace(" 4755 ", " 755 ")).collect();
    assert_eq!(tree(&to.join("from")), expected);
    // Under another name, replacing existing files.
    received(&stream, &to.join("renamed")).unwrap();
    received(&stream, &to).unwrap();
    assert_eq!(tree(&to.join("renamed")), tree(&to.join("from")));
    let time = |path: PathBuf| fs::metadata(path).unwrap().modified().unwrap();
    let passed = time(from.join("a b/ ")).duration_since(time(to.join("from/a b/ "))).unwrap();
    assert!(passed.as_secs() < 1, "{passed:?}");
}

#[test]
fn directory_contents_are_copied_into_another_directory() {
    for (path, is_its_content) in [
        (".", true),
        ("./", true),
        ("..", true),
        ("/", true),
        ("site/.", true),
        ("/srv/site/./", true),
        ("site/..", true),
        ("site", false),
        ("site/", false),
        ("./site", false),
        ("/srv/.git", false),
        ("a.", false),
        ("", false),
    ] {
        assert_eq!(is_content(Path::new(path)), is_its_content, "{path}");
    }
    let dir = tempfile::tempdir().unwrap();
    let (from, there) = (dir.path().join("site"), dir.path().join("there"));
    fs::create_dir_all(from.join("css")).unwrap();
    fs::write(from.join("css/a"), "x").unwrap();
    fs::create_dir(&there).unwrap();
    fs::write(there.join("own"), "").unwrap();
    fs::set_permissions(&there, fs::Permissions::from_mode(0o1777)).unwrap();
    let (stream, _) = sent(&from.join("."));
    for to in [there.clone(), dir.path().join("new"), dir.path().join("with-slash/")] {
        receive(&mut stream.as_slice(), &to, CopyScope::Content, &mut |text| panic!("{text}")).unwrap();
    }
    assert_eq!(tree(&there), ["css/", "css/a 644 1", "own 644 0"]);
    assert_eq!(fs::metadata(&there).unwrap().permissions().mode() & 0o7777, 0o1777);
    assert_eq!(
        [tree(&dir.path().join("new")), tree(&dir.path().join("with-slash"))],
        [tree(&from), tree(&from)]
    );
    received(&stream, &dir.path().join("whole/")).unwrap();
    assert_eq!(tree(&dir.path().join("whole")), tree(&from));
}

#[test]
fn a_file_is_copied_to_its_destination() {
    let dir = tempfile::tempdir().unwrap();
    let (file, canary) = (dir.path().join("file"), dir.path().join("canary"));
    fs::write(&file, "content").unwrap();
    fs::write(&canary, "kept").unwrap();
    let link = dir.path().join("link");
    symlink(&canary, &link).unwrap();
    let (stream, _) = sent(&file);
    // An existing link is replaced, not followed.
    received(&stream, &link).unwrap();
    assert_eq!(
        (fs::read_to_string(&link).unwrap(), fs::read_to_string(&canary).unwrap()),
        ("content".into(), "kept".into())
    );
    for nowhere in ["none/", "none/file"] {
        let why = received(&stream, &dir.path().join(nowhere)).unwrap_err();
        assert!(why.contains("none"), "{why}");
    }
    let missing = send(&dir.path().join("missing"), &mut Vec::new(), &mut |_| {}).unwrap_err();
    assert!(missing.to_string().contains("missing"), "{missing}");
}

#[test]
fn only_files_can_be_printed() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    let printed = |mut stream: &[u8]| {
        let mut content = Vec::new();
        receive_content(&mut stream, &mut content).map(|()| content).map_err(|error| error.to_string())
    };
    for length in [0, 1, 200_000] {
        let content = vec![b'x'; length];
        fs::write(&file, &content).unwrap();
        let (stream, _) = sent(&file);
        assert!(printed(&stream).unwrap() == content, "{length}");
        assert!(printed(&stream[..stream.len() - 1]).unwrap_err().contains("is truncated"));
    }
    assert!(printed(&sent(dir.path()).0).unwrap_err().contains("directory"));
    assert!(printed(b"").unwrap_err().contains("is truncated"));
}

#[test]
fn standard_input_becomes_a_file() {
    let dir = tempfile::tempdir().unwrap();
    for length in [0, 1, 200_000] {
        let (content, mut stream) = (vec![b'x'; length], Vec::new());
        send_content(&mut content.as_slice(), "stdin", &mut stream).unwrap();
        received(&stream, &dir.path().join("new")).unwrap();
        received(&stream, dir.path()).unwrap();
        assert_eq!(tree(dir.path()), [format!("new 644 {length}"), format!("stdin 644 {length}")]);
    }
}

#[test]
fn copy_with_an_unexpected_name_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let stream = [entry(FILE, b".profile", &[0; 4]), vec![END]].concat();
    let asking = |name: &str| {
        let what = CopyScope::Whole(Some(OsStr::new(name)));
        receive(&mut stream.as_slice(), dir.path(), what, &mut |text| panic!("{text}"))
    };
    assert!(asking("log").unwrap_err().to_string().contains("not the requested one"));
    assert_eq!(tree(dir.path()), Vec::<String>::new());
    asking(".profile").unwrap();
    assert_eq!(tree(dir.path()), [".profile 644 0"]);
}

#[test]
fn special_files_are_skipped_with_a_note() {
    let dir = tempfile::tempdir().unwrap();
    let fifo = dir.path().join("fifo");
    rustix::fs::mknodat(rustix::fs::CWD, &fifo, rustix::fs::FileType::Fifo, rustix::fs::Mode::RWXU, 0)
        .unwrap();
    let (_, notes) = sent(dir.path());
    assert!(matches!(&notes[..], [note] if note.contains("fifo")), "{notes:?}");
    assert!(send(&fifo, &mut Vec::new(), &mut |_| {}).is_err());
}

fn entry(kind: u8, name: &[u8], rest: &[u8]) -> Vec<u8> {
    let length = u16::try_from(name.len()).unwrap().to_be_bytes();
    [&[kind][..], &length, name, &0o644u32.to_be_bytes(), &0i64.to_be_bytes(), rest].concat()
}

#[test]
fn k24_hostile_copy_streams_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (to, outside) = (dir.path().join("to"), dir.path().join("outside"));
    fs::create_dir(&to).unwrap();
    fs::create_dir(&outside).unwrap();
    let file = |name: &[u8]| entry(FILE, name, &[0, 0, 0, 1, b'x', 0, 0, 0, 0]);
    let mut target = u16::try_from(outside.as_os_str().len()).unwrap().to_be_bytes().to_vec();
    target.extend_from_slice(outside.as_os_str().as_bytes());
    let link = entry(LINK, b"l", &target);
    let streams = [
        [file(b"../outside/x"), vec![END]].concat(),
        [file(b".."), vec![END]].concat(),
        [file(b""), vec![END]].concat(),
        [file(b"a\0b"), vec![END]].concat(),
        [file(&[b'n'; 300]), vec![END]].concat(),
        // A directory that was replaced by a link meanwhile is not entered.
        [entry(DIRECTORY, b"d", &[]), link, entry(DIRECTORY, b"l", &[]), file(b"x"), vec![UP, UP, END]]
            .concat(),
        [file(b"x"), vec![UP]].concat(),
        vec![UP, END],
        entry(FILE, b"x", &[0xff; 4]),
        file(b"x"),
        Vec::new(),
        vec![b'?'],
    ];
    for stream in streams {
        assert!(received(&stream, &to).is_err(), "{}", stream.escape_ascii());
    }
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    let deep = entry(DIRECTORY, b"d", &[]).repeat(MAX_DEPTH + 2);
    assert!(received(&deep, &to).unwrap_err().contains("too deep"));
}
