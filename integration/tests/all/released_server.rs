//! Upgrades of `tepui server`: the work directory, backup file, context and join tokens of each release still work.
//! `integration/released/README.md` describes the archives.

use std::fs;
use std::path::{Path, PathBuf};

use integration::images::{Image, Layer};
use integration::{FreshHost, HostClock, OrFail, Registry, eventually, needs};
use serde_json::Value;

use crate::released::compile;
use crate::released_cluster::contains;
use crate::server::settings::agent_flags;
use crate::server::site::{Site, Size, start_first_server};

const SERVER: &str =
    "tepui server --agent --work_dir=/var/lib/tepui/state --resources='cpus:4;mem:4096;disk:8192'";
const TAR: &str = "tar --xattrs --xattrs-include='*' --numeric-owner";
/// The service of the stack appends its secret to this file at each start.
const STARTS: &str = "/var/lib/tepui/state/agent/volumes/named/notes%2Fdata/data/starts";
/// The commands whose `list --json` must print what the release printed.
const LISTS: [&str; 6] = ["access", "claim", "policy", "secret", "team", "volume"];

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released/servers")
}

fn archives() -> Vec<PathBuf> {
    let entries = fs::read_dir(directory()).or_fail(directory().display());
    let found: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    assert!(!found.is_empty(), "no archives in {}", directory().display());
    found
}

/// Puts the user's files on the user's machine, and returns a host with the server's work directory.
fn unpack(site: &Site, archive: &Path) -> FreshHost {
    let archive = archive.display();
    site.user.run(&format!("{TAR} -xzf {archive} --strip-components=1 home"));
    // Certificates, logins and tokens expire, so the hosts live an hour after the backup was made.
    let age: i64 =
        site.user.run("echo $(($(date +%s) - $(stat -c %Y cluster.backup)))").parse().or_fail("an age");
    HostClock::new(site.user.path("clock")).jump(3600 - age);
    let server = site.host(1);
    set_clock(site, &site.user);
    set_clock(site, &server);
    server.run(&format!("{TAR} -xzf {archive} -C /var/lib/tepui state"));
    server
}

fn set_clock(site: &Site, host: &FreshHost) {
    host.run(&format!("cp {} /etc/", site.user.path("clock/etc/ld.so.preload").display()));
}

fn wait_for_starts(server: &FreshHost, count: usize) {
    eventually(format!("the service has started {count} times, on its volume and with its secret"), || {
        (server.try_run(&format!("cat {STARTS}")).stdout == "example-value\n".repeat(count)).then_some(())
    });
}

/// Starts the server, and checks that it has everything that the release had.
fn assert_complete(site: &Site, server: &mut FreshHost) {
    server.start(SERVER);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    wait_for_starts(server, 2);
    for command in LISTS {
        let then: Value =
            serde_json::from_str(&site.user.run(&format!("cat {command}.json"))).or_fail(command);
        site.wait_for(&format!("tepui {command} list --json"), |output| {
            contains(&serde_json::from_str(&output.stdout).unwrap_or_default(), &then)
        });
    }
    site.wait_for("tepui diff -f notes", |output| output.code == 0);
    site.user.run("tepui job show nightly");
}

#[test]
#[ignore = "needs root, x86-64"]
fn a_server_opens_the_work_directory_of_each_release() {
    for archive in archives() {
        let site = Site::new();
        let mut server = unpack(&site, &archive);
        assert_complete(&site, &mut server);
        let tasks =
            || site.user.run("tepui app show notes/db --json | grep -o 'notes_db[.][0-9a-f-]*' | sort -u");
        let before = tasks();
        assert_eq!(site.user.run("tepui apply -f notes"), "notes: up to date");
        assert_eq!(tasks(), before);
        site.user.run("sed -i 's/^  db:/&\\n    restart: on-failure:3/' notes/compose.yaml");
        assert!(site.user.try_run("tepui diff -f notes").expect(1).stdout.contains("on-failure:3"));
        let mut agent = site.host(2);
        set_clock(&site, &agent);
        agent.start(&format!("tepui agent --join={}", site.user.run("cat agent.token")));
        site.wait_until_healthy(Size { servers: 1, agents: 2 });
        if archive.to_string_lossy().contains("/servers/ecad3002") {
            for host in [&server, &agent] {
                assert_eq!(
                    agent_flags(&site, &server, host)["container_logger"],
                    "sandbox",
                    "legacy defaults"
                );
            }
        }
        site.user.run("tepui login --join=$(cat user.token) --context=member");
        site.wait_for("echo value | tepui secret set /shop/new --context=member", |output| output.code == 0);
        site.user.try_run("echo value | tepui secret set /notes/new --context=member").expect(1);
        // The release's login has no id, so it is revoked by its user.
        server.run("tepui token revoke --user=admin --work_dir=/var/lib/tepui/state");
        site.wait_for("tepui ps --context=default", |output| output.stderr.contains("revoked"));
        site.user.run("tepui ps --context=member");
    }
}

#[test]
#[ignore = "needs root, x86-64"]
fn a_server_restores_the_backup_of_each_release() {
    for archive in archives() {
        let site = Site::new();
        let mut server = unpack(&site, &archive);
        // A backup has no volumes or images, so the agent's directory is kept.
        server.run(&format!(
            "cd /var/lib/tepui && mv state lost && tepui restore {} --passphrase_file={} \
             --work_dir=/var/lib/tepui/state && mv lost/agent state/",
            site.user.path("cluster.backup").display(),
            site.user.path("passphrase").display()
        ));
        assert_complete(&site, &mut server);
    }
}

mod system {
    use super::*;

    /// Appends the secret to `/data/starts`, and sleeps.
    const SERVICE: &str = r#"static char text[64];
        long size = call(0, call(2, (long)"/run/secrets/password", 0, 0), (long)text, 64);
        call(1, call(2, (long)"/data/starts", 02101, 0644), (long)text, size);
        call(34, 0, 0, 0);"#;
    const COMPOSE_FILE: &str = "services:
  db:
    image: IMAGE
    command: [/program]
    mem_limit: 64m
    volumes: [data:/data]
    secrets: [password]
volumes:
  data:
secrets:
  password: {file: password.txt}
";

    /// With `RELEASE` set, the archive is kept as that release's.
    #[test]
    #[ignore = "needs root, x86-64"]
    fn a_server_is_archived_for_upgrade_tests() {
        needs!("gcc", "docker-registry", "skopeo");
        let site = Site::new();
        let user = &site.user;
        let mut server = site.host(1);
        let program = compile(SERVICE, &server.path("program"));
        server.network.enter();
        let registry = Registry::start();
        let image = registry.push("notes", &Image::of(Layer::new().owned("program", 0o755, 0, program))).name;
        let printed = start_first_server(&mut server, &format!("echo $$ >pid; exec {SERVER}"));
        user.run(&printed.login);
        site.wait_until_healthy(Size { servers: 1, agents: 1 });

        user.run("mkdir notes && echo example-value >notes/password.txt");
        fs::write(user.path("notes/compose.yaml"), COMPOSE_FILE.replace("IMAGE", &image))
            .or_fail("compose.yaml");
        for line in [
            "tepui apply -f notes",
            "tepui team create shop --members=member --quota=cpus:1,mem:1GiB",
            &format!(
                "tepui app create --id=/shop/web --image={image} --instances=0 --ports=0:80 --expose=shop.example"
            ),
            "tepui job create --name=nightly --schedule=R/2099-01-01T02:30:00Z/P1D --command=true",
            "tepui token create agent >agent.token",
            "tepui token create user --name=member --role=edit --path=/shop >user.token",
            "umask 077; echo 'correct horse battery' >passphrase",
            "tepui backup cluster.backup --passphrase_file=passphrase",
        ] {
            user.run(line);
        }
        wait_for_starts(&server, 1);
        for command in LISTS {
            user.run(&format!("tepui {command} list --json >{command}.json"));
        }

        server.run("kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done");
        // With another boot id, the containers count as gone on every host.
        server.run("printf 00000000-0000-4000-8000-000000000000 >/var/lib/tepui/state/agent/meta/boot_id");
        let archive = match std::env::var("RELEASE") {
            Ok(release) => directory().join(format!("{release}.tar.gz")),
            Err(_) => server.path("release.tar.gz"),
        };
        let files = format!("-C /var/lib/tepui state -C {} home", user.path("..").display());
        server.run(&format!("{TAR} --sparse -czf {} {files}", archive.display()));
    }
}
