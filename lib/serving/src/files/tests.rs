//! Tests of http.md section 5 "Files": which files are served, and which are refused.

use std::os::unix::fs::symlink;

use super::*;

struct Shown {
    _dir: tempfile::TempDir,
    attached: AttachedPaths,
}

/// A directory under two virtual paths and a file under one.
fn shown() -> Shown {
    let directory = tempfile::tempdir().unwrap();
    let (sandbox, log) = (directory.path().join("sandbox"), directory.path().join("log"));
    std::fs::create_dir_all(sandbox.join("sub")).unwrap();
    std::fs::write(sandbox.join("stdout"), "hello\n").unwrap();
    std::fs::write(sandbox.join("sub/big"), vec![b'x'; 200_000]).unwrap();
    std::fs::write(&log, "first\nsecond\n").unwrap();
    symlink("/etc/passwd", sandbox.join("out")).unwrap();
    symlink("stdout", sandbox.join("in")).unwrap();
    let attached = [("/box/latest", &sandbox), ("/box", &sandbox), ("/master/log", &log)];
    let attached = attached.into_iter().map(|(path, real)| (path.to_owned(), real.clone().into())).collect();
    Shown { _dir: directory, attached }
}

fn query(text: &str) -> Query {
    Query::parse(text)
}

fn status<T: std::fmt::Debug>(result: Result<T, FilesError>) -> u16 {
    result.unwrap_err().status().as_u16()
}

#[test]
fn browse_output_matches_ls() {
    let shown = shown();
    let page = browse(&shown.attached, &query("path=/box/latest")).unwrap();
    let paths: Vec<&str> = page.as_array().unwrap().iter().map(|e| e["path"].as_str().unwrap()).collect();
    assert_eq!(paths, ["/box/latest/in", "/box/latest/out", "/box/latest/stdout", "/box/latest/sub"]);
    let file = &page[2];
    assert_eq!((&file["size"], &file["nlink"]), (&json!(6), &json!(1)));
    assert!(file["mode"].as_str().unwrap().starts_with("-rw") && file["mode"].as_str().unwrap().len() == 10);
    assert!(file["mtime"].is_i64() || file["mtime"].is_u64());
    assert!(file["uid"].is_string() && file["gid"].is_string());
    let kinds: Vec<&str> =
        page.as_array().unwrap().iter().map(|e| &e["mode"].as_str().unwrap()[..1]).collect();
    assert_eq!(kinds, ["-", "l", "-", "d"], "links are followed unless they lead out");
    let infos = list_files(&shown.attached, "/box").unwrap();
    assert_eq!((infos.len(), infos[2].size), (4, Some(6)));
}

#[test]
fn read_reports_the_size_and_is_capped_at_sixteen_pages() {
    let shown = shown();
    let read = |text: &str| read(&shown.attached, &query(text));
    assert_eq!(read("path=/box/stdout").unwrap(), json!({"offset": 6, "data": ""}));
    assert_eq!(read("path=/box/stdout&offset=-1").unwrap(), json!({"offset": 6, "data": ""}));
    assert_eq!(read("path=/box/stdout&offset=1&length=3").unwrap(), json!({"offset": 1, "data": "ell"}));
    assert_eq!(read("path=/box/stdout&offset=2&length=-1").unwrap(), json!({"offset": 2, "data": "llo\n"}));
    assert_eq!(read("path=/box/stdout&offset=99").unwrap(), json!({"offset": 99, "data": ""}));
    assert_eq!(read("path=/box/in&offset=0").unwrap()["data"], "hello\n");
    assert_eq!(read("path=/master/log&offset=6").unwrap()["data"], "second\n");
    let big = read("path=/box/sub/big&offset=0").unwrap();
    assert_eq!(big["data"].as_str().unwrap().len(), 65_536);
    let chunk = find(&shown.attached, "/box/sub/big").unwrap().chunk(Some(199_990), None).unwrap();
    assert_eq!((chunk.size, chunk.data.len()), (200_000, 10));
}

#[test]
fn invalid_requests_get_400_and_missing_files_404() {
    let shown = shown();
    for bad in [
        "",
        "path=",
        "path=/box/../etc/passwd",
        "path=/box/out",
        "path=/box/sub&offset=0",
        "path=/box/stdout&offset=-2",
        "path=/box/stdout&length=-2",
        "path=/box/stdout&offset=x",
        "path=/box/%00",
    ] {
        assert_eq!(status(read(&shown.attached, &query(bad))), 400, "{bad}");
    }
    for missing in ["path=/", "path=/other", "path=/box/none", "path=/box/stdout/x", "path=/master/log/x"] {
        assert_eq!(status(read(&shown.attached, &query(missing))), 404, "{missing}");
    }
    assert_eq!(status(browse(&shown.attached, &query(""))), 400);
    assert_eq!(status(browse(&shown.attached, &query("path=/none"))), 404);
    assert_eq!(status(list_files(&shown.attached, "/none")), 404);
}

#[tokio::test]
async fn download_returns_the_whole_file() {
    let shown = shown();
    let mut download = download(shown.attached.clone(), query("path=/box/sub/big"), || ()).await.unwrap();
    assert_eq!(download.content_type, "application/octet-stream");
    assert_eq!(download.disposition, "attachment; filename=\"big\"");
    let mut size = 0;
    while let Some(part) = download.parts.recv().await {
        size += part.unwrap().len();
    }
    assert_eq!(size, 200_000);
    assert_eq!(status(super::download(shown.attached.clone(), query("path=/box/sub"), || ()).await), 400);
    assert_eq!(debug(&shown.attached).as_object().unwrap().len(), 3);
}

#[tokio::test]
async fn stalled_download_is_aborted_without_a_clean_eof() {
    let shown = shown();
    let file = find(&shown.attached, "/box/sub/big").unwrap().into_kept().unwrap();
    let (sender, mut parts) = mpsc::channel(1);
    let (cut, notified) = tokio::sync::oneshot::channel();
    let sending = tokio::spawn(send(file, sender, Duration::from_millis(50), || cut.send(()).unwrap()));
    notified.await.unwrap();
    // The client has received a chunk, but no end of the body: its connection is closed instead.
    assert_eq!(parts.recv().await.unwrap().unwrap().len(), CHUNK_SIZE);
    assert!(parts.try_recv().is_err_and(|why| why == mpsc::error::TryRecvError::Empty));
    drop(parts);
    sending.await.unwrap();
}

#[test]
fn stalled_clients_hold_no_threads() {
    let shown = shown();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(2).build();
    runtime.unwrap().block_on(async {
        let mut stalled = Vec::new();
        for _ in 0..20 {
            stalled.push(download(shown.attached.clone(), query("path=/box/sub/big"), || ()).await.unwrap());
        }
        let mut last = download(shown.attached.clone(), query("path=/box/sub/big"), || ()).await.unwrap();
        let read = async {
            let mut size = 0;
            while let Some(part) = last.parts.recv().await {
                size += part.unwrap().len();
            }
            size
        };
        assert_eq!(tokio::time::timeout(testkit::timeout_secs(20), read).await, Ok(200_000));
    });
}

#[test]
fn rotated_output_is_read_at_its_original_offsets() {
    let dir = tempfile::tempdir().unwrap();
    let segments = dir.path().join("stdout.rotated");
    std::fs::create_dir(&segments).unwrap();
    for (name, text) in [("10-12", "ab"), ("20-22", "cd"), ("22-24", "ef"), ("notes", "x")] {
        std::fs::write(segments.join(name), text).unwrap();
    }
    let outside = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&outside, "secret").unwrap();
    std::os::unix::fs::symlink(outside.path(), segments.join("00-06")).unwrap();
    let attached = AttachedPaths::from([("/box".to_owned(), dir.path().to_owned().into())]);
    let get = |query: &str| super::read(&attached, &Query::parse(&format!("path=/box/stdout&{query}")));
    // In the middle of a rotation there is no current file.
    assert_eq!(get("offset=-1").unwrap()["offset"], 24);
    std::fs::write(dir.path().join("stdout"), "gh").unwrap();
    for (query, offset, data) in [
        ("offset=-1", 26, ""),
        ("offset=21", 21, "defgh"),
        ("offset=21&length=2", 21, "de"),
        ("offset=99", 99, ""),
        ("offset=0&skip_removed=true", 10, "ab"),
        ("offset=12&length=0&skip_removed=true", 20, ""),
    ] {
        assert_eq!(get(query).unwrap(), json!({"offset": offset, "data": data}), "{query}");
    }
    assert_eq!(get("offset=0").unwrap_err().status(), 410);
}

#[test]
fn search_covers_rotated_output_and_its_times() {
    let shown = shown();
    let sandbox = shown.attached["/box"].path();
    let write = |name: &str, start: usize, text: &str| {
        let directory = sandbox.join(format!("{name}.rotated"));
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join(format!("{start:020}-{:020}", start + text.len())), text).unwrap();
    };
    write("stdout", 100, "hello 1\nhel");
    write("stdout", 111, &format!("lo 2\n{}", "other\n".repeat(50_000)));
    // Rotation also removes segments from the middle of the index.
    write(".output_times", 0, "10 0 stdout\n");
    write(".output_times", 500, "20 108 stdout\n");
    std::fs::write(sandbox.join(".output_times"), "30 300116 stdout\n").unwrap();
    let wanted = model::log_search::LogSearch::parse(&query("text=hello")).unwrap();
    let search = |path: &str| find(&shown.attached, path)?.search(&wanted, std::time::Instant::now());
    let found = search("/box/stdout").unwrap();
    let lines: Vec<_> = found.lines.iter().map(|line| (line.offset, &*line.text, line.millis)).collect();
    assert_eq!(lines, [(100, "hello 1", Some(10)), (108, "hello 2", Some(20)), (300_116, "hello", Some(30))]);
    assert_eq!((found.end, found.stop), (300_122, None));
    assert_eq!(["/box/out", "/box/sub", "/box/none"].map(|path| status(search(path))), [400, 400, 404]);
}
