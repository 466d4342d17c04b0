//! Volumes of tasks (behaviour.md sections 15 to 18), and which files of the host they may mount (threat K28).

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use integration::canary::{environment, leaks_in, secret};
use model::named_volumes::NamedVolume;
use model::volumes::IDS_LABEL;
use serde_json::json;
use wire::link::KillTask;
use wire::v1;
use wire::v1::container_info::DockerInfo;
use wire::v1::volume::{Mode, Source, source};

use crate::canary::Canary;
use crate::common::{eventually, framework, get, lines, post, task};
use crate::image;
use crate::lifecycle::with_image;
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("host_sandbox_and_tmpfs_volumes_are_mounted", |world| Box::pin(sources(world))),
    ("k28_only_allowed_host_paths_are_mounted", |world| Box::pin(forbidden(world))),
    ("missing_host_directories_are_created_where_allowed", |world| Box::pin(missing(world))),
    ("secret_volumes_exist_only_in_the_container", |world| Box::pin(secrets(world))),
    ("image_volumes_are_removed_with_the_container", |world| Box::pin(of_images(world))),
    ("named_volumes_are_seeded_shared_and_kept_while_in_use", |world| Box::pin(named(world))),
    ("empty_volumes_are_filled_by_a_later_container", |world| Box::pin(filled_later(world))),
    ("subpaths_of_named_volumes_are_mounted", |world| Box::pin(subpaths(world))),
];

fn of_host(container_path: &str, path: &Path, mode: Mode) -> v1::Volume {
    v1::Volume {
        mode: mode.into(),
        container_path: container_path.to_owned(),
        host_path: Some(path.display().to_string()),
        ..Default::default()
    }
}

fn mounting(id: &str, command: &str, image: &str, volumes: Vec<v1::Volume>) -> v1::TaskInfo {
    let mut info = with_image(task(id, command), image);
    info.container.as_mut().unwrap().volumes = volumes;
    info
}

fn parameters(parameters: &[(&str, &str)]) -> DockerInfo {
    let parameter =
        |(key, value): &(&str, &str)| v1::Parameter { key: (*key).to_owned(), value: (*value).to_owned() };
    DockerInfo { parameters: parameters.iter().map(parameter).collect(), ..Default::default() }
}

/// Converts a path to the value of a flag, which needs a static lifetime.
fn flag(path: &Path) -> &'static str {
    path.display().to_string().leak()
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

async fn sources(world: &mut World) {
    let dir = world.path("host");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("file"), "file\n").unwrap();
    world.flags = vec![("host_path_volume_dirs", flag(&dir))];
    world.start().await;
    let read = |text: &str| -> v1::Volume { wire::json::from_slice(text.as_bytes()).unwrap() };
    let state = r#"{"mode":"RW","container_path":"/state","source":{
        "type":"SANDBOX_PATH","sandbox_path":{"type":"SELF","path":"kept"}}}"#;
    let token = r#"{"mode":"RO","container_path":"/run/token","source":{
        "type":"SECRET","secret":{"type":"VALUE","value":{"data":"aHVzaAo="}}}}"#;
    let volumes = vec![
        of_host("/data", &dir, Mode::Rw),
        of_host("conf/app", &dir.join("file"), Mode::Ro),
        read(state),
        read(token),
    ];
    let command = "cat /data/file $MESOS_SANDBOX/conf/app /run/token && touch /data/made /state/made && \
                   touch /run/scratch/made && ! touch $MESOS_SANDBOX/conf/app";
    let mut info = mounting("t", command, &world.image(), volumes);
    info.container.as_mut().unwrap().docker = Some(parameters(&[("tmpfs", "/run/scratch:size=1m")]));
    let last = end(world, info).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0", "{}", world.output("t", "stderr"));
    assert_eq!(world.output("t", "stdout"), "file\nfile\nhush\n");
    assert!(dir.join("made").exists() && world.sandbox("t").join("kept/made").exists());
}

async fn forbidden(world: &mut World) {
    let (canary, dir) = (Canary::new(), world.path("allowed"));
    fs::create_dir(&dir).unwrap();
    symlink(canary.path(), dir.join("out")).unwrap();
    let paths: Vec<PathBuf> = vec![
        "/".into(),
        "/etc/passwd".into(),
        "/no/such/file".into(),
        canary.path().to_owned(),
        dir.join("out"),
        dir.join("out/pts"),
        dir.join(".."),
    ];
    let image = world.image();
    for flags in [Vec::new(), vec![("host_path_volume_dirs", flag(&dir))]] {
        let round = flags.len();
        world.flags = flags;
        world.start().await;
        let volumes = paths.iter().map(|path| vec![of_host("/data", path, Mode::Rw)]);
        let mut tasks: Vec<v1::TaskInfo> = volumes
            .enumerate()
            .map(|(number, volumes)| {
                mounting(&format!("t{round}-{number}"), "touch /data/x", &image, volumes)
            })
            .collect();
        let mut docker = mounting(&format!("docker{round}"), "touch /data/x", &image, Vec::new());
        docker.container.as_mut().unwrap().docker = Some(parameters(&[("volume", "/:/data")]));
        tasks.push(docker);
        for info in tasks {
            let last = end(world, info).await;
            assert!(last.starts_with("TASK_ERROR REASON_TASK_INVALID: "), "{last}");
            assert!(last.ends_with("add its directory to --host_path_volume_dirs"), "{last}");
        }
        world.stop().await;
    }
    canary.assert_untouched();
}

async fn missing(world: &mut World) {
    let (allowed, made) = (world.path("allowed"), world.path("made"));
    fs::create_dir(&allowed).unwrap();
    world.flags =
        vec![("host_path_volume_dirs", flag(&allowed)), ("host_path_volume_force_creation", flag(&made))];
    world.start().await;
    let image = world.image();
    let volume = |path: &Path| vec![of_host("/data", path, Mode::Rw)];
    let last = end(world, mounting("made", "touch /data/x", &image, volume(&made.join("a/b")))).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0");
    assert!(made.join("a/b/x").exists());
    let last = end(world, mounting("none", "true", &image, volume(&allowed.join("none")))).await;
    assert!(last.starts_with("TASK_FAILED REASON_CONTAINER_LAUNCH_FAILED: Can't mount "), "{last}");
    assert!(last.contains("/allowed/none: it does not exist on the agent's host"), "{last}");
    assert_eq!(fs::read_dir(&allowed).unwrap().count(), 0);
    // `docker run -v` creates missing directories.
    let mut docker = mounting("docker", "touch /data/x", "", volume(&allowed.join("new")));
    let container = docker.container.as_mut().unwrap();
    container.set_type(v1::container_info::Type::Docker);
    (container.mesos, container.docker) = (None, Some(DockerInfo { image, ..Default::default() }));
    let last = end(world, docker).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0");
    assert!(allowed.join("new/x").exists());
}

async fn secrets(world: &mut World) {
    world.start().await;
    let source =
        Source { r#type: Some(source::Type::Secret.into()), secret: Some(secret()), ..Default::default() };
    let volume = v1::Volume {
        mode: Mode::Ro.into(),
        container_path: "/run/token".to_owned(),
        source: Some(source),
        ..Default::default()
    };
    let command = "/bin/busybox wc -c </run/token && sleep 1000";
    let mut info = mounting("t", command, &world.image(), vec![volume]);
    info.command.as_mut().unwrap().environment = Some(environment());
    Box::pin(world.master.run(&framework("F", true), info)).await;
    while world.master.status().await.state() != v1::TaskState::TaskRunning {}
    eventually("it has read the secret", async || world.output("t", "stdout") == "18\n").await;
    let (mut waiting, mut files) = (vec![world.path("work"), world.path("run")], 0);
    while let Some(path) = waiting.pop() {
        // Files may be deleted meanwhile.
        let Ok(found) = fs::symlink_metadata(&path) else { continue };
        if found.is_dir() {
            waiting.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        } else if found.is_file() {
            files += 1;
            assert!(!leaks_in(&fs::read(&path).unwrap_or_default()), "{}", path.display());
        }
    }
    assert!(files > 10, "{files} files");
    let at = world.agent.as_ref().unwrap().address();
    for page in ["/state", "/containers"] {
        assert!(!leaks_in(&get(at, page).await.body), "{page}");
    }
    let kill = KillTask {
        framework_id: "F".to_owned(),
        task_id: "t".to_owned(),
        grace_period_seconds: Some(0.0),
        ..Default::default()
    };
    world.master.send(kill).await;
    world.master.until_end().await;
}

async fn of_images(world: &mut World) {
    let (dir, layout) = (world.path("host"), world.path("with-volume"));
    fs::create_dir(&dir).unwrap();
    let configure =
        |config: &mut serde_json::Value| config["config"]["Volumes"] = json!({ "/var/lib/data": {} });
    image::configured(&layout, |_| {}, &[], &BTreeMap::new(), configure);
    let image = format!("oci:{}", layout.display());
    world.flags = vec![("host_path_volume_dirs", flag(&dir))];
    world.start().await;
    let command = "ls /var/lib/data && touch /var/lib/data/made && ls /var/lib/data";
    for id in ["first", "second"] {
        let last = end(world, mounting(id, command, &image, Vec::new())).await;
        assert_eq!(last, "TASK_FINISHED: Command exited with status 0");
        assert_eq!(world.output(id, "stdout"), "made\n");
    }
    let host_volumes = vec![of_host("/var/lib/data", &dir, Mode::Rw)];
    let last = end(world, mounting("own", command, &image, host_volumes)).await;
    assert_eq!(last, "TASK_FINISHED: Command exited with status 0");
    assert!(dir.join("made").exists());
}

async fn named(world: &mut World) {
    let layout = world.path("with-data");
    let fill = |root: &Path| {
        let data = root.join("srv/data");
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("seed"), "seed\n").unwrap();
        symlink("/srv/data", root.join("linked")).unwrap();
    };
    image::altered(&layout, fill, &BTreeMap::new());
    let image = format!("oci:{}", layout.display());
    let with = |id: &str, command: &str, name: &str| {
        mounting(id, command, &image, vec![NamedVolume::new(name).unwrap().to_wire("/linked", Mode::Rw)])
    };
    world.start().await;
    let holder = with("holder", "cd /linked && cat seed >copy && busybox rm seed && exec sleep 1000", "db");
    world.master.run(&framework("F", true), holder).await;
    while world.master.status().await.state() != v1::TaskState::TaskRunning {}
    world.stop().await;
    world.start().await;
    let reader = with("reader", "cd /linked; while [ -e seed ]; do sleep 0.01; done; cat *", "db");
    assert_eq!(end(world, reader).await, "TASK_FINISHED: Command exited with status 0");
    assert_eq!(world.output("reader", "stdout"), "seed\n");
    let last = end(world, with("foreign", "true", "shop/db")).await;
    assert!(last.starts_with("TASK_ERROR") && last.contains("is for /shop and all below it"), "{last}");

    let address = world.agent.as_ref().unwrap().address();
    let delete =
        async || post(address, "/api/volumes?action=delete&volume=db", "application/json", b"").await;
    assert!(delete().await.text().contains("is in use"));
    let kill = KillTask {
        framework_id: "F".to_owned(),
        task_id: "holder".to_owned(),
        grace_period_seconds: Some(0.0),
        ..Default::default()
    };
    world.master.send(kill).await;
    while world.master.until_end().await.pop().unwrap().task_id.value != "holder" {}
    eventually("the volume is deleted", async || delete().await.status == 200).await;
    assert_eq!(get(address, "/volumes").await.json()["volumes"], json!([]));
}

const FINISHED: &str = "TASK_FINISHED: Command exited with status 0";

/// A mount of the volume `/files`, with driver options.
fn files_at(target: &str, mode: Mode, options: &[(&str, &str)]) -> v1::Volume {
    let mut volume = NamedVolume::new("files").unwrap();
    for (key, value) in options {
        volume.set_option(key, value).unwrap();
    }
    volume.to_wire(target, mode)
}

async fn filled_later(world: &mut World) {
    let layout = world.path("with-conf");
    let fill = |root: &Path| {
        let conf = root.join("srv/conf");
        fs::create_dir_all(&conf).unwrap();
        fs::write(conf.join("site"), "site\n").unwrap();
        fs::set_permissions(&conf, fs::Permissions::from_mode(0o750)).unwrap();
    };
    image::altered(&layout, fill, &BTreeMap::new());
    let image = format!("oci:{}", layout.display());
    world.start().await;
    let script = "while [ ! -e /mine/site ]; do sleep 0.01; done; cat /mine/site; busybox stat -c %a /mine";
    let sidecar = mounting("sidecar", script, &image, vec![files_at("/mine", Mode::Rw, &[])]);
    world.master.run(&framework("F", true), sidecar).await;
    while world.master.status().await.state() != v1::TaskState::TaskRunning {}
    let no_copy = vec![files_at("/srv/conf", Mode::Rw, &[("copy", "false")])];
    assert_eq!(end(world, mounting("nocopy", "[ ! -e /srv/conf/site ]", &image, no_copy)).await, FINISHED);
    let web = mounting("web", "exec sleep 1000", &image, vec![files_at("/srv/conf", Mode::Ro, &[])]);
    world.master.run(&framework("F", true), web).await;
    while world.master.until_end().await.pop().unwrap().task_id.value != "sidecar" {}
    assert_eq!(world.output("sidecar", "stdout"), "site\n750\n");
    let kill = KillTask {
        framework_id: "F".to_owned(),
        task_id: "web".to_owned(),
        grace_period_seconds: Some(0.0),
        ..Default::default()
    };
    world.master.send(kill).await;
    while world.master.until_end().await.pop().unwrap().task_id.value != "web" {}
}

async fn subpaths(world: &mut World) {
    let image = world.image();
    let part = |target: &str, mode: Mode, subpath: &str| files_at(target, mode, &[("subpath", subpath)]);
    // A task with the label by which the master confirms its volume.
    let confirmed = |id: &str, command: &str, volumes: Vec<v1::Volume>| {
        let value = Some(json!({"/files": {"is_new": true}}).to_string());
        let labels = vec![v1::Label { key: IDS_LABEL.to_owned(), value }];
        v1::TaskInfo { labels: Some(v1::Labels { labels }), ..mounting(id, command, &image, volumes) }
    };
    world.start().await;
    let last = end(world, mounting("old-master", "true", &image, vec![part("/in", Mode::Rw, "a")])).await;
    assert!(last.starts_with("TASK_FAILED") && last.contains("has not confirmed"), "{last}");

    let volumes = vec![part("/in", Mode::Rw, "a/b"), files_at("/all", Mode::Rw, &[])];
    let script = "echo film >/in/one && cat /all/a/b/one && busybox ln -s a /all/link";
    assert_eq!(end(world, confirmed("both", script, volumes)).await, FINISHED);
    assert_eq!(world.output("both", "stdout"), "film\n");

    let volumes =
        vec![part("/one", Mode::Ro, "a/b/one"), part("/a", Mode::Ro, "a"), part("/new", Mode::Rw, "new")];
    let script = "cat /one && ls /a && touch /new/made && ! touch /a/made && ! touch /one";
    let mut reader = confirmed("reader", script, volumes);
    reader.command.as_mut().unwrap().user = Some("web".to_owned());
    assert_eq!(end(world, reader).await, FINISHED);
    assert_eq!(world.output("reader", "stdout"), "film\nb\n");
    assert_eq!(world.output("reader", "stderr").matches("Read-only file system").count(), 2);

    let last = end(world, confirmed("linked", "true", vec![part("/in", Mode::Rw, "link/b")])).await;
    assert!(last.starts_with("TASK_FAILED") && last.contains("'link/b' of the volume /files"), "{last}");
}
