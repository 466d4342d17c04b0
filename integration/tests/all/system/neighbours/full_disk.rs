//! Services fill a small ext4 disk: through their own files, for which they are stopped, and through a volume.

use std::fs;

use integration::images::busybox;
use integration::{FreshHost, OrFail, needs};
use serde_json::{Value, json};

use crate::server::site::{Site, Size, start_first_server};

const DISK: &str = "/var/lib/tepui";
/// Writes 8 MB a second to its directory, after a file `/tmp/go` has appeared and until 8 MB are left.
const WRITER: &str = "until rm /tmp/go 2>/dev/null; do sleep 0.2; done; \
     while [ $(stat -fc %a .) -gt 2000 ]; do fallocate -l 2000000 debug.$((i += 1)); sleep 0.25; done; \
     echo finished; while :; do sleep 0.2; done";

struct Host {
    server: FreshHost,
    site: Site,
    image: String,
}

impl Host {
    fn start() -> Host {
        let site = Site::new();
        let mut server = site.host(1);
        busybox().write(&server.path("busybox"));
        server.run(&format!(
            "truncate --size=400M disk.img && mkfs.ext4 -q -b 4096 disk.img && mount -o loop,nobarrier disk.img {DISK}"
        ));
        let start = "tepui server --agent --min_free_disk=40MB --local_image_dirs=$PWD";
        site.user.run(&start_first_server(&mut server, start).login);
        site.wait_until_healthy(Size { servers: 1, agents: 1 });

        let image = format!("oci:{}", server.path("busybox").display());
        Host { server, site, image }
    }

    /// Writes `compose.yaml` with one service, which runs the script.
    fn define(&self, name: &str, script: &str, mut service: Value) {
        service["image"] = json!(self.image);
        service["command"] = json!(["sh", "-c", script.replace('$', "$$")]);
        service["mem_limit"] = json!("32m");
        let file = json!({"name": "store", "services": {name: service}, "volumes": {"data": {}}});
        fs::write(self.site.user.path("compose.yaml"), file.to_string()).or_fail("compose.yaml");
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.site.user.run(line)
    }

    /// Takes all but this many MB of what users other than root can write.
    fn leave(&self, file: &str, megabytes: i32) {
        self.server.run(&format!(
            "fallocate -l $(($(df -m --output=avail {DISK} | tail -n 1) - {megabytes}))M {DISK}/{file}"
        ));
    }

    /// Waits for a problem of this kind and subject, and returns its cause and remedy.
    #[track_caller]
    fn wait_for_problem(&self, kind: &str, subject: &str) -> String {
        let filter = format!(r#".problems[] | select(.kind == "{kind}" and .subject.name == "{subject}")"#);
        let line = format!(
            "tepui status --json >status; jq -c .problems status >&2; jq -r '{filter} | .cause + .remedy' status"
        );
        self.site.wait_for(&line, |output| !output.stdout.is_empty()).stdout
    }
}

#[test]
#[ignore = "needs root, loop devices"]
fn only_a_service_without_a_volume_is_stopped_for_filling_the_disk() {
    needs!("mkfs.ext4");
    let host = Host::start();

    kept_files_are_named_at_a_teams_quota(&host);
    host.leave("other", 75);
    staging_is_stopped_and_discarded(&host);
    a_volume_is_filled_and_cleaned(&host);
}

fn kept_files_are_named_at_a_teams_quota(host: &Host) {
    host.run("tepui team create blog --quota=disk:6MiB");
    host.define("Thumbs", WRITER, json!({"stop_grace_period": "0s"}));
    host.run("tepui compose -p blog/site up -d && tepui compose -p blog/site exec -T Thumbs touch /tmp/go");

    let problem = host.wait_for_problem("team_disk", "/blog");

    assert!(problem.contains("the files of /blog/site/thumbs"), "{problem}");
    host.run(problem.split('`').nth(1).or_fail(&problem));
    host.site.wait_for("tepui status", |status| !status.stdout.contains("Disk usage of /blog"));
    host.run("tepui compose -p blog/site down");
}

/// The service ignores its stop signal, and would fill the disk long before its grace period ends.
fn staging_is_stopped_and_discarded(host: &Host) {
    let script = format!("trap 'echo signalled' USR1; {WRITER}");
    host.define("debug_log", &script, json!({"stop_signal": "SIGUSR1", "stop_grace_period": "10m"}));
    host.run("tepui compose up -d && tepui compose exec -T debug_log touch /orders");
    host.run("tepui compose -p staging up -d && tepui compose -p staging exec -T debug_log touch /tmp/go");

    let problem = host.wait_for_problem("disk_writer_stopped", "/staging/debug-log");
    host.site.wait_for("tepui compose -p staging exec -T debug_log true", |output| {
        output.stderr.contains("not running")
    });

    let logs = host.run("tepui compose -p staging logs");
    assert!(logs.contains("signalled") && !logs.contains("finished"), "{logs}");
    let advice = problem.split('`').nth(1).or_fail(&problem);
    assert_eq!(advice, "tepui compose -p staging up -d --force_recreate debug_log");
    host.run(advice);
    host.run("tepui compose exec -T debug_log test -e /orders");
    host.site.wait_for("tepui status --json", |status| !status.stdout.contains("disk_writer_stopped"));
}

fn a_volume_is_filled_and_cleaned(host: &Host) {
    let service = json!({"volumes": ["data:/data"], "working_dir": "/data", "stop_grace_period": "0s"});
    host.define("db", WRITER, service);
    host.run("tepui compose -p shop up -d && tepui compose -p shop exec -T db touch /tmp/go");

    let problem = host.wait_for_problem("disk_nearly_full", "/shop/db");
    assert!(problem.contains("the volume /shop/data"), "{problem}");
    host.site.wait_for("tepui compose -p shop logs", |logs| logs.stdout.contains("finished"));
    host.leave("rest", -1);

    let image = &host.image;
    host.run(&format!(
        "tepui app create --id=/new --image={image} --mem=32 --volume=new:/data --command=true --wait=false"
    ));
    host.site.wait_for("tepui app explain /new", |app| app.stdout.contains("disk is full"));

    host.run("tepui compose -p shop exec -T db test -e debug.1");
    assert!(host.run("tepui compose -p shop logs").contains("finished"));
    host.run("tepui compose -p shop stop");
    host.run(&format!(
        "tepui run --image={image} --mem=32 --ulimit=fsize=0 -v shop/data:/data -- sh -c 'rm /data/debug.*'"
    ));
    host.run("tepui compose -p shop start");
    host.site.wait_for("tepui status --json", |status| !status.stdout.contains("is filling the disk"));
}
