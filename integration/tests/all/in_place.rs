//! Compose projects whose host paths are missing, empty or renamed, against a cluster of `tepui dev`.

use std::fs;
use std::path::PathBuf;

use integration::images::{Layer, busybox};
use integration::{CommandOutput, OrFail, Registry, eventually, needs};

use crate::app_commands::{Dev, assert_contains};

/// A cluster, and an image with the directory `/state` of the user 33.
struct Host {
    dev: Dev,
    image: String,
    _registry: Registry,
}

impl Host {
    fn start() -> Host {
        let registry = Registry::start();
        let state = Layer::new().owned_dir("state", 0o750, 33).owned("state/settings", 0o644, 33, "defaults");
        let image = registry.push("db", &busybox().layer(state)).name;
        Host { dev: Dev::start(), image, _registry: registry }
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
    let refused = host.compose("journal", "up -d --in_place", 1);
    assert_contains(&refused.stderr, &["the stack blog still writes", "-p blog up -d --in_place --adopt"]);

    host.run("compose -f journal/compose.yaml -p blog stop @").expect(0);
    host.run("compose -f journal/compose.yaml -p blog up @ -d --in_place --adopt").expect(0);
    assert_eq!(host.run("compose -p blog exec @ -T db ls /data").stdout, "rows\n");
    host.run("compose -f journal/compose.yaml -p second up @ -d --in_place").expect(0);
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
    use std::os::unix::fs::MetadataExt as _;

    needs!("docker-registry", "skopeo");
    let host = Host::start();
    let data = host.path("notes/data");
    let volumes = "volumes: {data: {driver: local, driver_opts: {type: none, o: bind, device: ./data}}}";
    let empty = || {
        fs::remove_dir_all(&data).or_fail("data");
        fs::create_dir(&data).or_fail("data");
    };
    let content = || (fs::read_dir(&data).or_fail("data").count(), data.metadata().or_fail("data").uid());
    host.write("notes", "volumes: ['data:/state']", volumes);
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

    host.write("notes", "volumes: ['data:/state'], environment: [A=1]", volumes);
    host.compose("notes", "up -d", 0);
    assert_eq!(content(), (1, 33));
}
