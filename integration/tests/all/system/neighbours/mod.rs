//! PostgreSQL and a site run on a small host with default settings, beside one bad neighbour after another. No neighbour has
//! a limit or a team. Each would take more than the host has; the caps of `host.sh` protect the real machine.

mod full_disk;

use std::fs;

use integration::images::busybox;
use integration::{FreshHost, OrFail, eventually, needs, postgres, within};
use serde_json::{Value, json};

use crate::server::site::{CHANGE_TIMEOUT, Site, Size, start_first_server};
use crate::server::traffic::{Https, Traffic};

const DISK: &str = "/var/lib/tepui";
/// Takes 40 MB a second, and 4 MB on the last 64 MB, so that the guard is in time on a busy machine too.
const WRITER: &str = "for i in $(seq 500); do size=1; [ $(stat -fc %a .) -lt 16384 ] || size=10; \
     fallocate -l ${size}000000 debug.$i; sleep 0.25; done";
/// Slows down in the same way.
const INODE_EATER: &str = "for i in $(seq 500); do count=40; [ $(stat -fc %d .) -lt 2400 ] || count=800; \
     mkdir $i; (cd $i && touch $(seq $count)); sleep 0.25; done";
/// Twelve workers take 100 MB each, which is less than the database has. The first to die ends the container.
const MEMORY_LEAK: &str = "mkfifo full dead; exec 3<>full; for i in $(seq 12); do \
     (dd if=/dev/zero of=full bs=100M count=1; echo >dead) & sleep 0.5; done; read line <dead; exit 137";
/// Its workers of 10 MB would each rank below the database. It slows down at 500 MB, for a busy machine's sake.
const POOL_LEAK: &str = "mkfifo full dead; exec 3<>full; for i in $(seq 120); do \
     (dd if=/dev/zero of=full bs=10M count=1; echo >dead) & \
     [ $i -lt 50 ] || sleep 0.2; done; \
     read line <dead; exit 137";
/// Takes more than the host has, outside of any container.
const HOST_BUILD: &str = "sh -c 'echo $$ >/sys/fs/cgroup/memory/$TEPUI_CGROUPS_ROOT/server/cgroup.procs && \
     exec dd if=/dev/zero of=/dev/null bs=1500M count=1'; echo $?";
/// The subshell exits when it can't fork, and its children stay.
const PROCESS_LEAK: &str = "(for i in $(seq 2000); do sleep 999 & done)";
/// Logs 12 MB in each attempt.
const CRASH_LOOP: &str = "touch /tmp/go; yes \"$(seq -s , 300)\" | head -c 12000000; exit 1";
/// A session that keeps three copies of 50 MB, and so is the largest process of all containers.
const LARGE_SESSION: &str =
    "do 'declare kept text := repeat(repeat(''x'', 1000), 50000); begin perform pg_sleep(9999); end'";
/// PostgreSQL ends all sessions when one of its processes panics or is killed.
const SLEEPING_SESSIONS: &str = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";

struct Shop {
    server: FreshHost,
    site: Site,
}

impl Shop {
    fn start() -> Shop {
        let site = Site::new();
        let mut server = site.host(1);
        busybox().write(&server.path("busybox"));
        postgres::image().write(&server.path("postgres"));
        fs::write(server.path("host.sh"), include_str!("host.sh")).or_fail("host.sh");
        let start = "exec bash host.sh tepui server --agent --local_image_dirs=$PWD";
        site.user.run(&start_first_server(&mut server, start).login);
        site.wait_until_healthy(Size { servers: 1, agents: 1 });

        let shop = Shop { server, site };
        let db = json!({
            "image": shop.image("postgres"),
            "mem_reservation": "256m",
            "volumes": ["data:/var/lib/postgresql/data"],
        });
        let web = json!({
            "image": shop.image("busybox"),
            "command": "sh -c 'echo open >/tmp/index.html; exec httpd -f -h /tmp'",
            "expose": [80],
            "labels": {"traefik.http.routers.web.rule": "Host(`shop.example`)"},
        });
        shop.deploy("shop", &json!({"db": db, "web": web}));
        shop.site.wait_for(&psql("create table orders (note text)"), |output| output.code == 0);
        shop
    }

    fn image(&self, name: &str) -> String {
        format!("oci:{}", self.server.path(name).display())
    }

    fn deploy(&self, stack: &str, services: &Value) {
        let file = json!({"name": stack, "services": services, "volumes": {"data": {}}});
        fs::write(self.site.user.path(&format!("{stack}.yaml")), file.to_string()).or_fail(stack);
        self.compose(stack, "up -d");
    }

    #[track_caller]
    fn compose(&self, stack: &str, arguments: &str) {
        let command = self.site.user.spawn(&format!("tepui compose -f {stack}.yaml {arguments}"));
        command.wait_within(testkit::timeout(CHANGE_TIMEOUT)).expect(0);
    }

    #[track_caller]
    fn query(&self, sql: &str) -> String {
        self.site.user.run(&psql(sql))
    }

    /// Starts the service `/STACK/bad`. It runs the script once, when it is known to be beneath the host's caps.
    fn start_neighbour(&self, stack: &str, script: &str) {
        println!("--- {stack}");
        let script = format!(
            "until rm /tmp/go 2>/dev/null; do sleep 0.2; done; cd /tmp; {script}; exec /bin/sleep 999"
        );
        let service = json!({
            "image": self.image("busybox"),
            "command": ["sh", "-c", script.replace('$', "$$")],
            "restart": "always",
            "stop_grace_period": "0s",
        });
        self.deploy(stack, &json!({"bad": service}));
        self.server.run(
            "pid=$(pgrep -of '^sh -c until') && \
             [ $(grep -cE \":(memory|pids):/$TEPUI_CGROUPS_ROOT/\" /proc/$pid/cgroup) = 2 ] && \
             touch /proc/$pid/root/tmp/go",
        );
    }

    /// Waits for a problem of this kind that names the neighbour, and returns its remedy.
    #[track_caller]
    fn wait_until_named(&self, stack: &str, kind: &str) -> String {
        let filter = format!(
            r#".problems[] | select((.kind | test("^({kind})$")) and (.subject.name + .cause | contains("/{stack}/bad")))"#
        );
        // A timeout shows the problems.
        let line = format!(
            "sleep 0.5; tepui status --json >status; jq -c .problems status >&2; jq -r '{filter} | .remedy' status"
        );
        self.site.wait_for(&line, |output| !output.stdout.is_empty()).stdout
    }

    /// Writes to the database, whose large session must still be there.
    #[track_caller]
    fn order(&self, stack: &str) {
        self.query(&format!("insert into orders select '{stack}' from generate_series(1, 1000); checkpoint"));
        assert_eq!(self.query(SLEEPING_SESSIONS), "1", "the database has restarted beside /{stack}");
    }

    /// Lets a neighbour run until it is stopped, and returns the remedy.
    #[track_caller]
    fn fill_disk(&self, stack: &str, script: &str) -> String {
        self.start_neighbour(stack, script);
        let remedy = self.wait_until_named(stack, "disk_writer_stopped");
        self.order(stack);
        remedy
    }

    /// Waits until the agent has noticed that its disk has room again.
    #[track_caller]
    fn wait_for_room(&self) {
        self.site.wait_for("tepui status --json | jq -c '[.problems[].kind]'", |output| {
            output.stdout.starts_with('[') && !output.stdout.contains("disk_")
        });
    }
}

fn psql(sql: &str) -> String {
    format!("tepui compose -f shop.yaml exec -T db psql -U postgres -Atc \"{sql}\"")
}

#[test]
#[ignore = "needs root, hybrid cgroups, loop devices"]
fn a_database_and_a_site_outlive_neighbours_without_limits() {
    needs!("mkfs.ext4", "pgrep");
    let shop = Shop::start();
    let request = Https::ingress(&shop.site.user, "shop.example", shop.server.network.ip);
    eventually("the site is served", || (request.send().status == 200).then_some(()));
    let traffic = Traffic::start(request, "open");
    let _session = shop.site.user.spawn(&psql(LARGE_SESSION));
    shop.site.wait_for(&psql(SLEEPING_SESSIONS), |output| output.stdout.trim() == "1");

    assert_eq!(shop.server.run(HOST_BUILD), "137");
    assert_eq!(shop.query(SLEEPING_SESSIONS), "1", "the database was killed for a command on the host");

    for (stack, script, kind) in [
        ("processes", PROCESS_LEAK, "process_limit_near"),
        ("memory", MEMORY_LEAK, "host_oom_kill"),
        ("pool", POOL_LEAK, "host_oom_kill"),
    ] {
        shop.start_neighbour(stack, script);
        shop.wait_until_named(stack, kind);
        shop.order(stack);
        shop.compose(stack, "down");
    }
    roots_are_filled_and_discarded(&shop);
    a_crash_loop_pays_with_its_logs(&shop);

    assert_eq!(shop.query("select count(distinct note), count(*) from orders"), "6|6000");
    traffic.assert_none_failed();
}

fn roots_are_filled_and_discarded(shop: &Shop) {
    let remedy = shop.fill_disk("root", WRITER);
    assert!(remedy.contains("up -d --force_recreate"), "{remedy}");
    shop.compose("root", "up -d --force_recreate bad");
    shop.wait_for_room();
    shop.compose("root", "down");

    shop.fill_disk("inodes", INODE_EATER);
    shop.compose("inodes", "down");
    shop.wait_for_room();
}

fn a_crash_loop_pays_with_its_logs(shop: &Shop) {
    let (user, image) = (&shop.site.user, shop.image("busybox"));
    user.run(&format!(
        "tepui job create --name=night --mem=32 --schedule=R1//P1D --image={image} --command='echo saved'"
    ));
    shop.site.wait_for("tepui job logs night", |output| output.stdout.contains("saved"));
    // The third attempt leaves less than a tenth of the disk.
    shop.server
        .run(&format!("fallocate -l $(($(df -m --output=avail {DISK} | tail -n 1) - 84))M {DISK}/other"));

    shop.start_neighbour("crashes", CRASH_LOOP);
    let logs = format!("{DISK}/server/agent/slaves/*/frameworks/*/executors/crashes*/runs/*-*/stdout");
    let first_log = shop.server.run(&format!("ls -tr {logs} | head -n 1"));
    let first_log = shop.server.root().join(first_log.trim_start_matches('/'));
    // The first kind becomes the second while the loop goes on.
    shop.wait_until_named("crashes", "app_failing|app_down");
    within(CHANGE_TIMEOUT, "the oldest log of the crash loop is deleted", || {
        (!first_log.exists()).then_some(())
    });

    shop.order("crashes");
    assert!(user.run("tepui job logs night").contains("saved"));
}
