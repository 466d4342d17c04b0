//! Upgrades of `tepui server`: the work directory, backups, contexts and tokens of each release still work.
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
/// Further commands that must print what the release printed, each with the name of its file.
const RECORDS: [(&str, &str); 6] = [
    ("backups", "tepui volume backups --json"),
    ("images", "tepui image list --cluster --json"),
    ("schedules", "tepui volume schedule --json"),
    ("snapshots", "tepui volume backups /notes/files --json"),
    ("stacks", "tepui compose ls --format=json"),
    ("target", "tepui volume target show --json"),
];
/// The same for the logins, which a restore of the cluster changes.
const LOGINS: [(&str, &str); 2] =
    [("tokens", "tepui token list --json"), ("users", "tepui user list --json")];
/// An image in the servers' registry. The agent has never pulled it.
const TOOL_IMAGE: &str = "tepui.internal/tool:1";

/// Whether an archive is from before stack records, revocable logins, the servers' registry and volume backups.
fn is_oldest(archive: &Path) -> bool {
    archive.ends_with("ecad3002.tar.gz")
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released/servers")
}

fn archives() -> Vec<PathBuf> {
    let entries = fs::read_dir(directory()).or_fail(directory().display());
    let found: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    assert!(!found.is_empty(), "no archives in {}", directory().display());
    found
}

/// Puts the user's files on the user's machine, and returns a host with the server's work directory and backup target.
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
    server.run(&format!("{TAR} -xzf {archive} -C /var/lib/tepui --anchored --exclude=home"));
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

/// Waits until a command prints what the release has saved in `NAME.json`, apart from additional keys.
#[track_caller]
fn wait_for_same_output(site: &Site, name: &str, command: &str) {
    let saved = site.user.run(&format!("cat {name}.json"));
    println!("the release's `{command}`: {saved}");
    let then: Value = serde_json::from_str(&saved).or_fail(name);
    site.wait_for(command, |output| {
        contains(&serde_json::from_str(&output.stdout).unwrap_or_default(), &then)
    });
}

/// Starts the server, and checks that it has everything that the release had.
fn assert_complete(site: &Site, server: &mut FreshHost, archive: &Path) {
    server.start(SERVER);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    wait_for_starts(server, 2);
    for command in LISTS {
        wait_for_same_output(site, command, &format!("tepui {command} list --json"));
    }
    // The memory limit of the service comes from the stack's record.
    site.wait_for("tepui diff -f notes", |output| output.code == 0);
    site.user.run("tepui job show nightly");
    if is_oldest(archive) {
        return;
    }
    for (name, command) in RECORDS {
        wait_for_same_output(site, name, command);
    }
    assert_logins_keep_their_rights(site);
    assert_volumes_are_restored(site);
    // After a restore of the cluster, the layers first have to come from the backup target.
    site.wait_for(&format!("tepui run --quiet --image={TOOL_IMAGE} -- /program"), |output| {
        output.stdout == "released\n"
    });
}

fn assert_logins_keep_their_rights(site: &Site) {
    for client in ["TEPUI_CONTEXT=anna tepui", "TEPUI_TOKEN=$(cat ci.token) tepui"] {
        site.user.run(&format!("{client} app show /shop/web"));
        let refusal =
            site.user.try_run(&format!("echo value | {client} secret set /notes/new")).expect(1).stderr;
        assert!(refusal.contains("not allowed"), "{refusal}");
    }
    let refusal = site.user.try_run("tepui ps --context=stolen").expect(1).stderr;
    assert!(refusal.contains("revoked"), "{refusal}");
}

/// Reads a volume, and restores the release's backup and the volume in its trash.
fn assert_volumes_are_restored(site: &Site) {
    let read = |volume: &str| site.user.run(&format!("tepui volume export {volume} | tar -xO ./file"));
    assert_eq!(read("/notes/files"), "second");
    site.user.run("tepui volume restore /notes/files --backup=latest --yes");
    assert_eq!(read("/notes/files"), "first");
    site.user.run("tepui volume restore /notes/deleted");
    assert_eq!(read("/notes/deleted"), "deleted");
    // The release's repository also takes new backups.
    site.user.run("tepui volume backup /notes/files");
    assert_eq!(site.user.run("tepui volume backups /notes/files --json | jq '.backups | length'"), "2");
}

#[test]
#[ignore = "needs root, x86-64"]
fn a_server_opens_the_work_directory_of_each_release() {
    needs!("restic");
    for archive in archives() {
        let site = Site::new();
        let mut server = unpack(&site, &archive);
        assert_complete(&site, &mut server, &archive);
        if !is_oldest(&archive) {
            for (name, command) in LOGINS {
                wait_for_same_output(&site, name, command);
            }
        }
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
        if is_oldest(&archive) {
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
        // The oldest release's login has no id, so it is revoked by its user.
        server.run("tepui token revoke --user=admin --work_dir=/var/lib/tepui/state");
        site.wait_for("tepui ps --context=default", |output| output.stderr.contains("revoked"));
        site.user.run("tepui ps --context=member");
    }
}

#[test]
#[ignore = "needs root, x86-64"]
fn a_server_restores_the_backup_of_each_release() {
    needs!("restic");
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
        assert_complete(&site, &mut server, &archive);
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
    volumes: [data:/data]
    secrets: [password]
volumes:
  data:
secrets:
  password: {file: password.txt}
";

    /// Adds a member's login, a revoked one and a CI token.
    fn add_logins(user: &FreshHost) {
        let log_in = |context: &str| {
            user.run(&format!(
                "tepui login --join=$(tepui token create user --name=anna) --context={context}"
            ));
            let token = user.run("tepui context token");
            user.run("tepui context use default");
            token
        };
        log_in("anna");
        user.run(&format!("tepui token revoke {}", log_in("stolen")));
        user.run("tepui token create ci --name=deploy --role=edit --path=/shop >ci.token");
    }

    /// Adds a backup target, a volume that was replaced after its backup, and a volume in the trash.
    fn add_volumes(user: &FreshHost) {
        let import = |volume: &str, content: &str| {
            user.run(&format!(
                "mkdir in && echo {content} >in/file && tar -C in -c . | tepui volume import {volume} --yes && rm -r in"
            ));
        };
        user.run("tepui volume target set /var/lib/tepui/target --passphrase_file=passphrase");
        import("/notes/files", "first");
        user.run("tepui volume backup /notes/files");
        import("/notes/files", "second");
        import("/notes/deleted", "deleted");
        user.run("tepui volume delete /notes/deleted");
        // The path has no volume, so no backup starts by itself.
        user.run("tepui volume schedule /shop --every=6h --keep=3 --keep_daily=7");
    }

    /// Pushes an image to the servers' registry, and waits until the backup target has it.
    fn add_image(site: &Site, server: &FreshHost) {
        let program = compile(r#"call(1, 1, (long)"released\n", 9);"#, &server.path("tool"));
        let layout = server.path("image");
        Image::of(Layer::new().owned("program", 0o755, 0, program)).write(&layout);
        site.user.run("tepui image quota /shop 20GB");
        site.user.run(&format!("tepui image push oci:{} {TOOL_IMAGE}", layout.display()));
        site.wait_for("tepui image list --cluster --json | jq '.images[0].is_backed_up'", |output| {
            output.stdout == "true\n"
        });
    }

    /// With `RELEASE` set, the archive is kept as that release's.
    #[test]
    #[ignore = "needs root, x86-64"]
    fn a_server_is_archived_for_upgrade_tests() {
        needs!("gcc", "docker-registry", "skopeo", "restic");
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
            "tepui apply -f notes --default_memory_limit=64",
            "tepui team create shop --members=member,anna --quota=cpus:1,mem:1GiB",
            &format!(
                "tepui app create --id=/shop/web --image={image} --instances=0 --ports=0:80 --expose=shop.example"
            ),
            "tepui job create --name=nightly --schedule=R/2099-01-01T02:30:00Z/P1D --command=true",
            "tepui token create agent >agent.token",
            "tepui token create user --name=member --role=edit --path=/shop >user.token",
            "umask 077; echo 'correct horse battery' >passphrase",
        ] {
            user.run(line);
        }
        server.run("mkdir /var/lib/tepui/target");
        add_logins(user);
        add_volumes(user);
        add_image(&site, &server);
        user.run("tepui backup cluster.backup --passphrase_file=passphrase");
        wait_for_starts(&server, 1);
        for command in LISTS {
            user.run(&format!("tepui {command} list --json >{command}.json"));
        }
        for (name, command) in RECORDS.into_iter().chain(LOGINS) {
            user.run(&format!("{command} >{name}.json"));
        }

        server.run("kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done");
        // With another boot id, the containers count as gone on every host.
        server.run("printf 00000000-0000-4000-8000-000000000000 >/var/lib/tepui/state/agent/meta/boot_id");
        let archive = match std::env::var("RELEASE") {
            Ok(release) => directory().join(format!("{release}.tar.gz")),
            Err(_) => server.path("release.tar.gz"),
        };
        let files = format!("-C /var/lib/tepui state target -C {} home", user.path("..").display());
        // The ballast files hold no data, and a server creates them again.
        server.run(&format!("{TAR} --sparse --exclude=state/reserve -czf {} {files}", archive.display()));
    }
}
