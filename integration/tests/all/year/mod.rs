//! A compressed year of an unattended cluster. `tools/scripts/soak.sh year` runs it, and CI doesn't.
//!
//! A server and an agent have disks that the year's history would fill several times. Each round moves the wall clock,
//! deploys a new image and new files, and runs jobs. Nothing may be refused, and nothing may keep growing: memory,
//! descriptors, inodes and stored state may grow by at most 20 % in the second half.
//!
//! The year has 1,000 deploys and 10,000 job runs. `YEAR_DEPLOYS=100` runs a tenth of it.

mod usage;

use std::fs::{self, File};
use std::io::Read as _;
use std::time::Duration;

use integration::images::{Layer, busybox};
use integration::{FreshHost, HostClock, OrFail, eventually, needs, within};

use self::usage::Usage;
use crate::server::site::{Site, Size, start_first_server};

/// The deploys of a whole year. With fewer, the disks and the limits of history shrink, and less than a year passes.
const FULL_DEPLOYS: usize = 1000;
/// With fewer, the 25 stored versions of an app would still grow at half time.
const MIN_DEPLOYS: usize = 60;
const YEAR_SECONDS: usize = 365 * 86_400;
const JOBS: usize = 4;
/// The size of each image's new layer, and of each new asset. The latter is too large for the secret store.
const NEW_BYTES: u64 = 300 << 10;
/// The number of rounds between two checks of `tepui status`.
const STATUS_ROUNDS: usize = 20;
/// Hosts check only every few minutes whether a backup or a certificate is due, so the clock has to wait for them.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(400);
const COMPOSE_FILE: &str = "services:
  web:
    image: tepui.internal/shop/web@${DIGEST}
    command: httpd -f -h /www
    expose: [80]
    labels: {traefik.http.routers.web.rule: Host(`shop.example`)}
    volumes: ['./config:/www/config:ro', './assets:/www/assets:ro']
    deploy: {update_config: {monitor: 0s}}
  cache:
    image: tepui.internal/shop/web@${DIGEST}
    command: sh -c 'cp /program /copy; exec sleep 9999'
    stop_grace_period: 0s
";

struct Year {
    deploys: usize,
    runs: usize,
    clock: HostClock,
    server: FreshHost,
    agent: FreshHost,
    site: Site,
}

fn number_from_env(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().or_fail(name))
}

fn random_bytes() -> Vec<u8> {
    let mut bytes = Vec::new();
    let source = File::open("/dev/urandom").or_fail("/dev/urandom");
    source.take(NEW_BYTES).read_to_end(&mut bytes).or_fail("/dev/urandom");
    bytes
}

impl Year {
    fn start() -> Year {
        let deploys = number_from_env("YEAR_DEPLOYS", FULL_DEPLOYS);
        let runs = number_from_env("YEAR_RUNS", 10 * deploys);
        assert!(deploys >= MIN_DEPLOYS, "YEAR_DEPLOYS must be at least {MIN_DEPLOYS}");
        let site = Site::new();
        let clock = HostClock::new(site.user.path("clock"));
        let preload = site.user.path("clock/etc/ld.so.preload");
        site.user.run(&format!("cp {} /etc/", preload.display()));
        let boot = |number: usize, megabytes: usize, inodes: usize| {
            let host = site.host(number);
            host.run(&format!(
                "cp {} /etc/ && ip route replace default dev eth0 && \
                 mount -t tmpfs -o size={megabytes}m,nr_inodes={inodes},mode=755 disk /var/lib/tepui",
                preload.display()
            ));
            host
        };
        // A deploy brings 0.6 MB, and a task leaves about 20 inodes.
        let mut server = boot(1, 128 + deploys / 4, 2000 + 2 * deploys);
        let mut agent = boot(2, 32 + deploys / 8, 1500 + 3 * (runs + deploys));
        let scaled = |default: usize| default * deploys.min(FULL_DEPLOYS) / FULL_DEPLOYS;
        server.run("umask 077; echo 'correct horse battery' >passphrase");
        let printed = start_first_server(
            &mut server,
            &format!(
                "echo $$ >pid; exec tepui server --backup_dir=$PWD/backups --backup_passphrase_file=$PWD/passphrase \
                 --audit_log_max_size=4MB --max_completed_tasks_per_framework={}",
                scaled(1000)
            ),
        );
        agent.start(&format!(
            "echo $$ >pid; exec {} --resources='cpus:8;mem:4096;disk:4096' \
             --max_completed_executors_per_framework={}",
            printed.agent,
            scaled(150)
        ));
        site.user.run(&printed.login);
        site.wait_until_healthy(Size { servers: 1, agents: 1 });
        Year { deploys, runs, clock, server, agent, site }
    }

    /// From here on the commands are root's on the server, since a login would expire with the year.
    fn create_workloads(&self) {
        let server = &self.server;
        server.run("mkdir -p shop/assets");
        fs::write(server.path("shop/compose.yaml"), COMPOSE_FILE).or_fail("compose.yaml");
        server.run(&format!("tepui image quota /shop {}MB", 8 + self.deploys / 10));
        busybox().write(&server.path("image"));
        server.run("tepui image push oci:image tepui.internal/tools:1");
        let create = |name: &str, schedule: &str| {
            server.run(&format!(
                "tepui job create --name={name} --schedule={schedule} --retries=0 --cpus=0.1 --mem=32 \
                 --image=tepui.internal/tools:1 --command='date +%s'"
            ));
        };
        for job in 0..JOBS {
            create(&format!("job-{job}"), "R/2099-01-01T00:00:00Z/P1D");
        }
        create("daily", "R//P1D --epsilon=PT23H");
    }

    fn deploy(&self, round: usize) {
        let server = &self.server;
        let version = format!("{round}\n");
        server.run("rm -r image");
        let layer = Layer::new().dir("www").file("www/image", &version).file("program", random_bytes());
        busybox().layer(layer).write(&server.path("image"));
        for (name, content) in [
            ("shop/config", version.clone().into_bytes()),
            ("shop/assets/version", version.clone().into_bytes()),
            ("shop/assets/bundle", random_bytes()),
        ] {
            fs::write(server.path(name), content).or_fail(name);
        }
        let digest = server.run("tepui image push oci:image tepui.internal/shop/web:latest");
        server.run(&format!("DIGEST={digest} tepui apply -f shop"));
        let pages = format!("http://{}/{{image,config,assets/version}}", server.network.ip);
        self.site.wait_for(&format!("curl -sS --max-time 10 -H Host:shop.example '{pages}'"), |output| {
            output.stdout == version.repeat(3)
        });
    }

    fn run_round(&self, round: usize) {
        self.clock.jump(i64::try_from(round * YEAR_SECONDS / FULL_DEPLOYS).or_fail("the clock's offset"));
        let due = self.runs * (round - 1) / self.deploys..self.runs * round / self.deploys;
        let mut commands = Vec::new();
        for job in 0..JOBS {
            let count = due.clone().filter(|run| run % JOBS == job).count();
            commands.push(
                self.server
                    .spawn(&format!("for _ in $(seq {count}); do tepui job run job-{job} || exit; done")),
            );
        }
        self.deploy(round);
        for command in commands {
            command.wait().expect(0);
        }
    }

    fn wait_until_healthy(&self) {
        within(CATCH_UP_TIMEOUT, "nothing needs attention, and no certificate is about to expire", || {
            let output = self.server.try_run("tepui status");
            if output.code == 0 && !output.stdout.contains("certificate") {
                return Some(());
            }
            println!("{}{}", output.stdout, output.stderr);
            // Fewer polls keep the output short.
            #[allow(clippy::disallowed_methods)]
            std::thread::sleep(Duration::from_secs(5));
            None
        });
    }

    /// Waits until nothing is held, and the master and the agent have only so many records and kept roots.
    fn wait_for_replicas(&self, records: usize, roots: usize) {
        let count = format!(
            r#"curl -sSk --oauth2-bearer $(tepui context token) https://{}:8000/mesos/metrics/snapshot |
               jq -c '[."tepui/replicas/records", ."tepui/replicas/holds"] | map(floor)'"#,
            self.server.network.ip
        );
        eventually(format!("{records} records of replicas, and no hold"), || {
            (self.site.user.run(&count) == format!("[{records},0]")).then_some(())
        });

        // The agent's disk is mounted only on its host.
        eventually(format!("{roots} kept roots"), || {
            let listed = self.agent.run("ls -A /var/lib/tepui/agent/provisioner/roots");
            (listed.lines().count() == roots).then_some(())
        });
    }

    /// The schedule has followed the clock. Runs that the clock has passed are skipped, so only the last one is checked.
    fn assert_daily_job_has_run(&self) {
        let age = r#"$(date +%s) - $(date +%s -d "$(tepui job show daily --json | jq -r '.. | .lastSuccess? // empty')")"#;
        within(CATCH_UP_TIMEOUT, "the daily job has run in the last two days", || {
            (self.server.try_run(&format!("test $(({age})) -lt 172800")).code == 0).then_some(())
        });
    }
}

#[test]
#[ignore = "needs root"]
fn a_year_on_small_disks_refuses_nothing_and_stops_growing() {
    needs!("cc");
    let year = Year::start();
    year.create_workloads();
    let mut usage = Usage::default();
    for round in 1..=year.deploys {
        year.run_round(round);
        usage.measure(&year.server, &year.agent);
        if round % STATUS_ROUNDS == 0 || round == year.deploys {
            println!("after {round} deploys: {}", usage.describe_last());
            year.wait_until_healthy();
            year.server.run("tepui compose -p shop restart cache");
        }
    }
    year.assert_daily_job_has_run();
    usage.assert_growth_has_stopped();

    // The first login has expired.
    let token = year.server.run("tepui token create user --name=admin");
    year.site.user.run(&format!("tepui login --join={token}"));
    // `web` is written for Swarm, so only `cache` keeps a root.
    year.wait_for_replicas(2, 1);
    year.server.run("tepui delete -p shop");
    year.wait_for_replicas(0, 0);
}
