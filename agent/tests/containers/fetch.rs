//! Fetching of files (behaviour.md section 17), from a server that also breaks connections, and from this host.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use integration::files::{FileServer, Served, gzip, tar, zip};
use wire::v1;
use wire::v1::command_info::Uri;

use crate::canary::Canary;
use crate::common::{eventually, framework, get, lines, task};
use crate::lifecycle::with_image;
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("fetched_files_are_unpacked_and_belong_to_the_tasks_user", |world| Box::pin(kinds(world))),
    ("interrupted_fetch_resumes", |world| Box::pin(resumed(world))),
    ("failed_fetch_logs_its_reason_in_the_sandbox", |world| Box::pin(failures(world))),
    ("i14_archives_and_paths_cannot_escape_the_sandbox", |world| Box::pin(hostile(world))),
    ("files_of_the_host_are_fetched_where_the_operator_allows", |world| Box::pin(local(world))),
    ("kill_aborts_a_fetch", |world| Box::pin(killed(world))),
    ("fetch_dies_with_its_agent_and_is_reported_once", |world| Box::pin(restarted(world))),
    ("cached_files_are_downloaded_once_by_each_user", |world| Box::pin(cached(world))),
    ("fetched_files_count_against_the_disk_quota", |world| Box::pin(quota(world))),
];

fn uri(value: &str) -> Uri {
    Uri { value: value.to_owned(), ..Uri::default() }
}

fn fetching(id: &str, command: &str, uris: Vec<Uri>) -> v1::TaskInfo {
    let mut info = task(id, command);
    info.command.as_mut().unwrap().uris = uris;
    info
}

/// Runs a task to its end, and returns the last status as a line.
async fn end(world: &mut World, task: v1::TaskInfo) -> String {
    let id = task.task_id.clone();
    Box::pin(world.master.run(&framework("F", true), task)).await;
    loop {
        // The last status of an earlier task may be repeated.
        let last = world.master.until_end().await.pop().unwrap();
        if last.task_id == id {
            return lines(&[last]).remove(0);
        }
    }
}

/// Checks that no incomplete files are left.
async fn nothing_is_staged(world: &World) {
    eventually("nothing is staged", async || {
        fs::read_dir(world.path("work/fetcher/containers")).is_ok_and(|mut staged| staged.next().is_none())
    })
    .await;
}

async fn kinds(world: &mut World) {
    world.start().await;
    let server = FileServer::start();
    let tool = [("tools/say hello", "#!/bin/sh\necho hello from $(id -u)\n")];
    let zipped = zip(&[("zipped/ümläut", "of the zip")]);
    let uris = vec![
        uri(&server.put("app.tgz", gzip(&tar(&tool)))),
        uri(&server.put("files.zip", zipped)),
        uri(&server.put("data.gz", gzip(b"of gzip"))),
        Uri { executable: Some(true), ..uri(&server.put("run", "#!/bin/sh\necho ran\n")) },
        Uri { output_file: Some("a/new.tar".into()), extract: Some(false), ..uri(&server.put("x", "kept")) },
        uri(&server.put("app.war", "as it is")),
    ];
    let command = "cd $MESOS_SANDBOX && './tools/say hello' && ./run && cat zipped/* data a/new.tar app.war && \
                   touch tools/new a/new && ls";
    let mut info = with_image(fetching("t", command, uris), &world.image());
    info.command.as_mut().unwrap().user = Some("web".to_owned());
    let last = end(world, info).await;
    let log = world.output("t", "stderr");
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0", "{log}");
    let printed = world.output("t", "stdout");
    assert!(printed.starts_with("hello from 33\nran\nof the zipof gzipkeptas it is"), "{printed}");
    // Mesos: archives stay beside their unpacked files.
    let listed: Vec<&str> = printed.lines().skip(2).collect();
    for name in ["a", "app.tgz", "app.war", "data", "data.gz", "files.zip", "run", "tools", "zipped"] {
        assert!(listed.iter().any(|line| line.ends_with(name)), "{name}: {printed}");
    }
    for line in
        ["Fetching http://127.0.0.1:", "app.war", "not unpacked", "Successfully fetched all URIs into"]
    {
        assert!(log.contains(line), "{line}: {log}");
    }
    let sandbox = world.sandbox("t");
    for name in ["tools", "tools/say hello", "a/new.tar", "data", "run"] {
        assert_eq!(fs::metadata(sandbox.join(name)).unwrap().uid(), 33, "{name}");
    }
    let mode = |name: &str| fs::metadata(sandbox.join(name)).unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode("run"), mode("data"), mode("stderr")), (0o755, 0o644, 0o644));
    nothing_is_staged(world).await;
}

async fn resumed(world: &mut World) {
    world.start().await;
    let server = FileServer::start();
    let file = Served { content: vec![b'x'; 3 << 20], breaks_after: Some(1_100_000), ..Served::default() };
    let url = server.serve("large", file);
    // Mesos: duplicates are fetched once.
    let twice = vec![uri(&url), uri(&url)];
    let last = end(world, fetching("t", "[ $(wc -c < large) = 3145728 ]", twice)).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0", "{}", world.output("t", "stderr"));
    assert_eq!(server.requests("large"), 3);
    assert!(world.output("t", "stderr").contains("Trying again"));
}

async fn failures(world: &mut World) {
    world.start().await;
    let server = FileServer::start();
    let good = server.put("good", "good");
    for (id, url, why) in [
        ("missing", server.url("missing"), "returned 404 Not Found"),
        ("hdfs", "hdfs://store/x.tgz".to_owned(), "hdfs:// is not supported"),
        ("host", "file:///etc/hostname".to_owned(), "--fetcher_local_dirs"),
        ("broken", server.put("broken.zip", "PK\x03\x04 and no more"), "not a valid archive"),
    ] {
        let last = end(world, fetching(id, "true", vec![uri(&good), uri(&url)])).await;
        let beginning =
            "TASK_FAILED REASON_CONTAINER_LAUNCH_FAILED: Failed to fetch all URIs for container '";
        assert!(last.starts_with(beginning) && last.contains(why), "{last}");
        // The sandbox is kept after the end is acknowledged.
        let log = world.output(id, "stderr");
        assert!(log.contains("Failed to fetch") && log.contains(why), "{log}");
        nothing_is_staged(world).await;
    }
    let at = world.agent.as_ref().unwrap().address();
    let metrics = get(at, "/metrics/snapshot").await.json();
    assert_eq!(metrics["containerizer/fetcher/task_fetches_failed"], 4.0);
}

async fn hostile(world: &mut World) {
    world.start().await;
    let server = FileServer::start();
    let canary = Canary::new();
    let up = "../".repeat(12);
    let outside = canary.path().to_str().unwrap().trim_start_matches('/').to_owned();
    let climbing = format!("{up}{outside}/fetched");
    for (id, archive) in [
        ("tar", tar(&[("fine", "fine"), ("../../up", "up")])),
        ("tar-far", tar(&[(&climbing, "far")])),
        ("zip", zip(&[(&climbing, "far")])),
    ] {
        let name = if id == "zip" { "x.zip" } else { "x.tar" };
        let last = end(world, fetching(id, "true", vec![uri(&server.put(name, archive))])).await;
        assert!(last.contains("is refused: its name escapes the root"), "{last}");
    }
    for output in ["../up", "/tmp/up"] {
        let out = Uri { output_file: Some(output.to_owned()), ..uri(&server.put("f", "f")) };
        let last = end(world, fetching("out", "true", vec![out])).await;
        assert!(last.contains("not a path inside the sandbox"), "{last}");
    }
    let runs = world.sandbox("tar").parent().unwrap().parent().unwrap().to_owned();
    assert!(!runs.join("up").exists() && !runs.join("runs/up").exists());
    canary.assert_untouched();
}

async fn local(world: &mut World) {
    let dir = world.path("files");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("open"), "open").unwrap();
    fs::write(dir.join("closed"), "closed").unwrap();
    for name in ["left", "gone"] {
        fs::write(dir.join(format!("{name}.tar")), tar(&[(name, name)])).unwrap();
    }
    fs::set_permissions(dir.join("closed"), fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(dir.join("tool"), "#!/bin/sh\necho ran\n").unwrap();
    fs::set_permissions(dir.join("tool"), fs::Permissions::from_mode(0o755)).unwrap();
    // Flags need a static lifetime.
    let allowed: &'static str = dir.to_str().unwrap().to_owned().leak();
    world.flags = vec![("frameworks_home", allowed)];
    world.start().await;
    let path = |name: &str| format!("file://{}", dir.join(name).display());
    let open = vec![
        uri(&path("open")),
        Uri { output_file: Some("b".into()), ..uri("open") },
        uri(&path("left.tar")),
        Uri { cache: Some(true), ..uri(&path("gone.tar")) },
    ];
    let open = [open, vec![uri(&path("tool"))]].concat();
    let command = "cat open b left gone && [ -e left.tar ] && [ ! -e gone.tar ] && [ ! -x open ] && ./tool";
    let last = end(world, fetching("open", command, open)).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0");
    assert_eq!(world.output("open", "stdout"), "openopenleftgoneran\n");
    let last = end(world, fetching("root", "cat closed", vec![uri(&path("closed"))])).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0");
    let mut nobody = fetching("nobody", "cat closed", vec![uri(&path("closed"))]);
    nobody.command.as_mut().unwrap().user = Some("nobody".to_owned());
    let last = end(world, nobody).await;
    assert!(last.contains("the task's user may not read"), "{last}");
    let last = end(world, fetching("else", "true", vec![uri("/etc/hostname")])).await;
    assert!(last.contains("outside the directories that tasks may fetch"), "{last}");
}

/// Starts a task whose download stalls, and waits for its request.
async fn stalled(world: &mut World, server: &FileServer) {
    let file = Served { content: vec![b'x'; 1000], stalls_after: Some(10), ..Served::default() };
    let url = server.serve("never", file);
    world.master.run(&framework("F", true), fetching("t", "true", vec![uri(&url)])).await;
    eventually("the file is asked for", async || server.requests("never") > 0).await;
}

async fn killed(world: &mut World) {
    world.start().await;
    let server = FileServer::start();
    stalled(world, &server).await;
    world
        .master
        .send(wire::link::KillTask {
            framework_id: "F".to_owned(),
            task_id: "t".to_owned(),
            grace_period_seconds: None,
            ..Default::default()
        })
        .await;
    let updates = lines(&world.master.until_end().await);
    assert!(updates[0].starts_with("TASK_KILLED REASON_TASK_KILLED_DURING_LAUNCH"), "{updates:?}");
    nothing_is_staged(world).await;
}

async fn restarted(world: &mut World) {
    let mut agent = world.start_process().await;
    let server = FileServer::start();
    stalled(world, &server).await;
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert!(fs::read_dir(world.path("work/fetcher/containers")).unwrap().next().is_some());
    world.start().await;
    let updates = lines(&world.master.until_end().await);
    assert_eq!(
        updates,
        ["TASK_DROPPED REASON_AGENT_RESTARTED: The agent was restarted before it could start the task"]
    );
    nothing_is_staged(world).await;
    // The next status is that of the next task.
    let last = end(world, task("next", "true")).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0");
}

async fn cached(world: &mut World) {
    world.start().await;
    let server = FileServer::start();
    let cached = |uri: Uri| Uri { cache: Some(true), ..uri };
    let uris = vec![
        cached(uri(&server.put("app.tar", tar(&[("inner", "inner")])))),
        Uri { output_file: Some("sub/plain".into()), ..cached(uri(&server.put("plain", "plain"))) },
        uri(&server.put("fresh", "fresh")),
    ];
    let task_as = |id: &str, user: &str| {
        let mut info = fetching(id, "cat inner sub/plain fresh && [ ! -e app.tar ]", uris.clone());
        info.command.as_mut().unwrap().user = Some(user.to_owned());
        info
    };
    for (id, user, requests) in [("one", "root", 1), ("two", "root", 1), ("other", "nobody", 2)] {
        let last = end(world, task_as(id, user)).await;
        assert_eq!(last, "TASK_FINISHED: Command exited with status 0", "{}", world.output(id, "stderr"));
        assert_eq!(world.output(id, "stdout"), "innerplainfresh");
        assert_eq!([server.requests("app.tar"), server.requests("plain")], [requests; 2], "{id}");
    }
    assert_eq!(server.requests("fresh"), 3);
    let at = world.agent.as_ref().unwrap().address();
    let metrics = get(at, "/metrics/snapshot").await.json();
    assert!(metrics["containerizer/fetcher/cache_size_used_bytes"].as_f64().unwrap() > 1000.0);
    // Cached files have no names on the disk.
    let names = fs::read_dir(world.path("work/fetcher")).unwrap().flatten().map(|entry| entry.file_name());
    assert_eq!(names.collect::<Vec<_>>(), [Path::new("containers")]);
}

async fn quota(world: &mut World) {
    world.flags = vec![("enforce_container_disk_quota", "true")];
    world.start().await;
    let server = FileServer::start();
    let zeros = "0".repeat(3 << 20);
    let file = uri(&server.put("large", zeros.as_str()));
    let bomb = uri(&server.put("bomb.tgz", gzip(&tar(&[("zeros", &zeros)]))));
    for (id, uri, why) in [("file", file, "task's disk quota has left"), ("bomb", bomb, "more than")] {
        let mut info = fetching(id, "true", vec![uri]);
        info.resources.extend(model::resources::parse("disk:2", &model::Role::star()).unwrap().to_wire());
        let last = end(world, info).await;
        assert!(
            last.starts_with("TASK_FAILED REASON_CONTAINER_LAUNCH_FAILED") && last.contains(why),
            "{last}"
        );
    }
}
