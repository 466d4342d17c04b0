//! Compose projects whose host paths are missing, empty or renamed, against a cluster of `tepui dev`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use integration::images::{Layer, busybox};
use integration::{CommandOutput, OrFail, Registry, eventually, needs};

use crate::app_commands::{Dev, assert_contains};

const DEVICE: &str = "volumes: {data: {driver: local, driver_opts: {type: none, o: bind, device: ./data}}}";

/// A cluster, and an image with the directory `/state` of the user 33. Its `/clash` can't be copied into a volume, since
/// it has the name under which the agent collects the files there.
struct Host {
    dev: Dev,
    image: String,
    _registry: Registry,
}

impl Host {
    fn start() -> Host {
        Host::start_with(&[])
    }

    fn start_with(flags: &[&str]) -> Host {
        let registry = Registry::start();
        let state = Layer::new().owned_dir("state", 0o750, 33).owned("state/settings", 0o644, 33, "defaults");
        let clash = Layer::new().owned_dir("clash", 0o750, 33).file("clash/.tepui-filling", "");
        let image = registry.push("db", &busybox().layer(state).layer(clash)).name;
        Host { dev: Dev::start_with(flags), image, _registry: registry }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dev.env.dir().join(name)
    }

    /// Writes a project whose service `db` has these keys. `rest` follows the services.
    fn write(&self, project: &str, keys: &str, rest: &str) {
        let common = "command: sleep 999, init: true, network_mode: host, restart: always";
        let text = format!("services: {{db: {{image: '{}', {common}, {keys}}}}}\n{rest}", self.image);
        fs::create_dir_all(self.path(project)).or_fail(project);
        fs::write(self.path(project).join("compose.yaml"), text).or_fail("compose.yaml");
    }

    /// The number of files in a directory, and its owner.
    fn content(&self, name: &str) -> (usize, u32) {
        let path = self.path(name);
        (fs::read_dir(&path).or_fail(name).count(), path.metadata().or_fail(name).uid())
    }

    fn has_failed(&self, app: &str) -> bool {
        self.run(&format!("app show {app} --json")).expect(0).stdout.contains("lastTaskFailure")
    }

    /// Runs a command line, in which `@` stands for the flag with the master's address.
    fn run(&self, line: &str) -> CommandOutput {
        let line = line.replace('@', &format!("--master={}", self.dev.master));
        self.dev.start_stack_command(&line.split(' ').collect::<Vec<_>>()).wait()
    }

    #[track_caller]
    fn compose(&self, project: &str, line: &str, code: i32) -> CommandOutput {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        self.run(format!("compose -f {project}/compose.yaml {verb} @ {rest}").trim_end()).expect(code)
    }
}

#[test]
#[ignore = "needs root"]
fn a_missing_project_directory_is_awaited_and_a_path_in_it_is_created() {
    needs!("docker-registry", "skopeo");
    let host = Host::start();
    host.write("blog", "volumes: ['./data:/data']", "");
    host.compose("blog", "up -d --in_place", 0);

    fs::remove_dir(host.path("blog/data")).or_fail("data");
    host.compose("blog", "restart", 0);
    host.compose("blog", "exec -T db touch /data/rows", 0);

    fs::rename(host.path("blog"), host.path("away")).or_fail("blog");
    host.run("compose -p blog kill @").expect(0);
    let master = format!("--master={}", host.dev.master);
    let start = host.dev.start_stack_command(&["compose", "-p", "blog", "start", &master]);
    let status = eventually("the directory is reported", || {
        Some(host.run("status @ --json").stdout).filter(|status| status.contains("volume_missing"))
    });
    assert_contains(&status, &["/blog/db", "restore the directory"]);
    assert!(!host.path("blog").exists());

    fs::rename(host.path("away"), host.path("blog")).or_fail("away");
    start.wait();
    eventually("the service has its data, and the problem is gone", || {
        let has_data = host.run("compose -p blog exec @ -T db ls /data").stdout == "rows\n";
        (has_data && !host.run("status @ --json").stdout.contains("volume_missing")).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn a_nightly_job_waits_only_for_the_directory_of_its_project() {
    needs!("docker-registry", "skopeo");
    let host = Host::start();
    let keys = "command: touch /dumps/new, network_mode: host, volumes: ['./dumps:/dumps']";
    let text =
        format!("services: {{dump: {{image: '{}', {keys}, x-tepui-schedule: '0 3 29 2 *'}}}}", host.image);
    fs::create_dir_all(host.path("blog/dumps")).or_fail("dumps");
    fs::write(host.path("blog/compose.yaml"), text).or_fail("compose.yaml");
    host.compose("blog", "up -d --in_place", 0);

    fs::remove_dir_all(host.path("blog/dumps")).or_fail("dumps");
    host.run("job run blog-dump").expect(0);
    fs::remove_file(host.path("blog/dumps/new")).or_fail("the first dump");

    fs::rename(host.path("blog"), host.path("away")).or_fail("blog");
    let run = host.dev.start_job_command(&["run", "blog-dump"]);
    eventually("the directory is reported", || {
        host.run("status @ --json").stdout.contains("volume_missing").then_some(())
    });
    assert!(!host.path("blog").exists());

    fs::rename(host.path("away"), host.path("blog")).or_fail("away");
    run.wait().expect(0);
    assert!(host.path("blog/dumps/new").exists());
}

#[test]
#[ignore = "needs root"]
fn a_source_that_must_exist_is_never_created() {
    needs!("docker-registry", "skopeo");
    let host = Host::start();
    let disk = host.path("disk").display().to_string();
    let volumes = format!("volumes: {{data: {{driver_opts: {{type: none, o: bind, device: '{disk}'}}}}}}");
    let strict =
        format!("{{type: bind, source: '{disk}', target: /data, bind: {{create_host_path: false}}}}");
    for mount in ["'data:/data'", &strict] {
        host.write("store", &format!("volumes: [{mount}]"), &volumes);
        let refused = host.run("compose -f store/compose.yaml run @ -T db true");
        assert_contains(&refused.stderr, &["does not exist on the agent's host; mount its disk"]);
        assert!(!host.path("disk").exists(), "{mount}");
    }

    let plain = format!("'{disk}:/data:ro'");
    for (mount, effect) in [("'data:/data:ro'", "it can't start"), (&plain, "an empty directory is mounted")]
    {
        host.write("store", &format!("volumes: [{mount}]"), &volumes);
        let warned = host.compose("store", "up -d --dry_run", 0);
        assert_contains(&warned.stderr, &[&format!("has no {disk}, so {effect}")]);
    }

    host.write("store", "volumes: ['data:/data']", &volumes);
    host.compose("store", "up -d", 1);
    assert!(host.has_failed("/store/db") && !host.path("disk").exists());
}

#[test]
#[ignore = "needs root"]
fn a_renamed_directory_gets_no_second_writer() {
    needs!("docker-registry", "skopeo");
    let host = Host::start();
    for project in ["blog", "other"] {
        host.write(project, "volumes: ['./data:/data']", "");
        fs::create_dir(host.path(project).join("data")).or_fail("data");
        host.compose(project, "up -d --in_place", 0);
    }
    host.compose("blog", "exec -T db touch /data/rows", 0);

    fs::rename(host.path("blog"), host.path("journal")).or_fail("blog");
    for line in ["up -d --in_place", "up -d"] {
        let refused = host.compose("journal", line, 1);
        assert_contains(
            &refused.stderr,
            &["the stack blog still writes", "-p blog up -d --in_place --adopt"],
        );
    }

    host.run("compose -f journal/compose.yaml -p blog stop @").expect(0);
    host.run("compose -f journal/compose.yaml -p blog up @ -d --in_place --adopt").expect(0);
    assert_eq!(host.run("compose -p blog exec @ -T db ls /data").stdout, "rows\n");

    host.write("journal", "volumes: ['./data:/data']", "name: second");
    let flag = format!("--accept=share:{}", host.path("journal/data").display());
    let second = |line: &str| host.run(&format!("compose -f journal/compose.yaml -p second {line}"));
    assert_contains(&host.compose("journal", "up -d --in_place", 1).stderr, &["-p blog stop", &flag]);
    assert_contains(&second("up @ -d --in_place --force").expect(1).stderr, &[&flag]);

    // Marathon refuses the commands that make no plan.
    host.run("compose -p blog stop @").expect(0);
    second("up @ -d --in_place").expect(0);
    for line in ["compose -p blog start @", "compose -p blog restart @", "app scale /blog/db 1"] {
        assert_contains(&host.run(line).expect(1).stderr, &["the stack second still writes", &flag]);
    }

    second(&format!("up @ -d {flag}")).expect(0);
    host.run("compose -p blog start @").expect(0);
    second("down @").expect(0);
    second("up @ -d").expect(0);
    assert!(!host.run("status @ --json").stdout.contains("host_path_shared"));
}

#[test]
#[ignore = "needs root"]
fn the_former_stack_of_a_renamed_project_starts_only_by_its_name() {
    needs!("docker-registry", "skopeo");
    let host = Host::start();
    host.write("shop", "volumes: ['data:/state']", "volumes: {data: {}}");
    host.compose("shop", "up -d", 0);
    host.compose("shop", "down", 0);
    host.run("volume export @ /shop/data data.tar").expect(0);
    host.run("volume import @ /store/data data.tar").expect(0);
    host.run("compose -f shop/compose.yaml -p store up @ -d").expect(0);
    assert_contains(&host.compose("shop", "up -d", 1).stderr, &["now runs as store", "-p shop"]);

    // From here on, the two are known to run side by side.
    host.run("compose -f shop/compose.yaml -p shop up @ -d").expect(0);
    host.compose("shop", "down", 0);
    host.compose("shop", "up -d", 0);
}

#[test]
#[ignore = "needs root"]
fn an_empty_device_is_filled_only_when_its_service_is_created_or_changed() {
    needs!("docker-registry", "skopeo");
    let host = Host::start();
    let data = host.path("notes/data");
    let empty = || {
        fs::remove_dir_all(&data).or_fail("data");
        fs::create_dir(&data).or_fail("data");
    };
    let content = || host.content("notes/data");
    host.write("notes", "volumes: ['data:/state']", DEVICE);
    fs::create_dir(&data).or_fail("data");
    host.compose("notes", "up -d --in_place", 0);
    assert_eq!(host.compose("notes", "exec -T db cat /state/settings", 0).stdout, "defaults");
    assert_eq!(content(), (1, 33));
    host.run("diff @ -f notes/compose.yaml").expect(0);

    empty();
    for line in ["restart", "stop", "up -d"] {
        host.compose("notes", line, 0);
        assert_eq!(content(), (0, 0), "{line}");
    }

    host.write("notes", "volumes: ['data:/state'], environment: [A=1]", DEVICE);
    host.compose("notes", "up -d", 0);
    assert_eq!(content(), (1, 33));
}

#[test]
#[ignore = "needs root"]
fn a_service_starts_although_its_device_cannot_be_filled() {
    needs!("docker-registry", "skopeo");
    let host = Host::start();
    host.write("notes", "volumes: ['data:/clash']", DEVICE);
    fs::create_dir(host.path("notes/data")).or_fail("data");
    host.compose("notes", "up -d --in_place", 0);

    let log = fs::read_to_string(host.path("log")).or_fail("the log");
    assert_contains(&log, &["a volume doesn't get the image's files"]);
    assert_eq!(host.content("notes/data"), (0, 0));
    // A failed launch would be followed by one that doesn't fill.
    assert!(!host.has_failed("/notes/db"));
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn a_device_is_not_filled_in_a_user_namespace() {
    needs!("docker-registry", "skopeo");
    let host = Host::start_with(&["--isolation=cgroups,namespaces,namespaces/user"]);
    host.write("notes", "volumes: ['data:/state']", DEVICE);
    fs::create_dir(host.path("notes/data")).or_fail("data");
    host.compose("notes", "up -d --in_place", 0);
    assert_eq!(host.content("notes/data"), (0, 0));
}
