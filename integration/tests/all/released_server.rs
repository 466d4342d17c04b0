//! Upgrades of `tepui server`: the work directory, backups, contexts and tokens of each release still work.
//! `integration/released/README.md` describes the archives.

use std::fs;
use std::path::{Path, PathBuf};

use integration::images::{Image, Layer};
use integration::{FreshHost, HostClock, OrFail, Registry, eventually, needs};
use serde_json::Value;

use crate::released::{archives_in, compile, sample};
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
/// The same for the histories of a stack that is down, and of an app.
const HISTORIES: [(&str, &str); 2] = [
    ("blog", "tepui compose -p shop/blog history --format=json"),
    ("versions", "tepui app history /notes/db --json"),
];
/// The same for a stack with two releases.
const RELEASES: (&str, &str) = ("releases", "tepui compose -p news history --format=json");
/// The same for the jobs, which include a scheduled service.
const JOBS: (&str, &str) = ("jobs", "tepui job list --json");
/// Prints the ids of the backups of the cluster's state in the target.
const LIST_CLUSTER_BACKUPS: &str = "ls /var/lib/tepui/target/cluster/snapshots";
/// The directory of the stack `diary`, which runs in place.
const DIARY: &str = "/var/lib/tepui/diary";
/// The replicas of that stack. Each has its name in the file `/mark` of its root.
const REPLICAS: [(&str, usize); 3] = [("web", 1), ("web", 2), ("idle", 1)];
/// An image in the servers' registry. The agent has never pulled it.
const TOOL_IMAGE: &str = "tepui.internal/tool:1";

/// Whether an archive is from before stack records, revocable logins, the servers' registry and volume backups.
fn is_oldest(archive: &Path) -> bool {
    archive.ends_with("ecad3002.tar.gz")
}

/// Whether an archive has volume operations, histories, a stack's host names and the cluster's state in the target.
fn has_operations(archive: &Path) -> bool {
    !is_oldest(archive) && !archive.ends_with("d35e3099.tar.gz")
}

/// Whether an archive has releases of a stack, backups with a line, and encryption between hosts.
fn has_releases(archive: &Path) -> bool {
    has_operations(archive) && !archive.ends_with("644b0bac.tar.gz")
}

/// Whether an archive has replicas with kept roots, a scheduled service and a stack that runs in place.
fn has_replicas(archive: &Path) -> bool {
    has_releases(archive) && !archive.ends_with("95cf2696.tar.gz")
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released/servers")
}

fn archives() -> Vec<PathBuf> {
    archives_in(&directory())
}

/// Puts the user's files on the user's machine, and returns a host with the server's work directory and backup target.
fn unpack(site: &Site, archive: &Path) -> FreshHost {
    let file = archive.display();
    site.user.run(&format!("{TAR} -xzf {file} --strip-components=1 home"));
    // Certificates, logins and tokens expire, so the hosts live an hour after the backup was made.
    let age: i64 =
        site.user.run("echo $(($(date +%s) - $(stat -c %Y cluster.backup)))").parse().or_fail("an age");
    HostClock::new(site.user.path("clock")).jump(3600 - age);
    set_clock(site, &site.user);

    let server = boot_host(site, 1, archive);
    server.run(&format!("{TAR} -xzf {file} -C /var/lib/tepui --anchored --exclude=home"));

    // The releases have deployed their services with this policy, although the files have none.
    site.user.run("sed -i 's/^  db:/&\\n    restart: on-failure/' notes/compose.yaml");
    if has_replicas(archive) {
        server
            .run(&format!("sed -i -E 's/^  (web|idle): [{{]/&restart: on-failure, /' {DIARY}/compose.yaml"));
    }
    server
}

fn boot_host(site: &Site, number: usize, archive: &Path) -> FreshHost {
    let mut host = site.host(number);
    if has_releases(archive) {
        host.start_wireguard();
    }
    set_clock(site, &host);
    host
}

fn set_clock(site: &Site, host: &FreshHost) {
    host.run(&format!("cp {} /etc/", site.user.path("clock/etc/ld.so.preload").display()));
}

fn wait_for_starts(server: &FreshHost, file: &str, count: usize) {
    eventually(format!("{file} has {count} starts, each with the secret"), || {
        (server.try_run(&format!("cat {file}")).stdout == "example-value\n".repeat(count)).then_some(())
    });
}

/// Runs a command of the user in the directory of the stack `diary`.
#[track_caller]
fn run_in_diary(site: &Site, server: &FreshHost, line: &str) -> String {
    server.run(&format!("cd {DIARY} && export HOME={} && {line}", site.user.path("").display()))
}

/// Leaves out the last use of each credential, and the volume that the unfinished operation changes.
fn without_changing_parts(mut output: Value) -> Value {
    if let Some(volumes) = output.get_mut("volumes").and_then(Value::as_array_mut) {
        volumes.retain(|row| row["volume"] != "/wiki/pages" && row["volume"]["name"] != "/wiki/pages");
    }
    for row in output.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        row.remove("last_use");
    }
    output
}

/// Waits until a command prints what the release has saved in `NAME.json`, apart from additional keys.
#[track_caller]
fn wait_for_same_output(site: &Site, name: &str, command: &str) {
    let saved = site.user.run(&format!("cat {name}.json"));
    println!("the release's `{command}`: {saved}");
    let parse = |text: &str| serde_json::from_str(text).ok().map(without_changing_parts);
    let then = parse(&saved).or_fail(name);
    site.wait_for(command, |output| parse(&output.stdout).is_some_and(|now| contains(&now, &then)));
}

/// Starts the server, and checks that it has everything that the release had.
fn assert_complete(site: &Site, server: &mut FreshHost, archive: &Path) {
    server.start(SERVER);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    wait_for_starts(server, STARTS, 2);
    for command in LISTS {
        wait_for_same_output(site, command, &format!("tepui {command} list --json"));
    }
    // The memory limit of the service comes from the stack's record.
    let diff = site.wait_for("tepui diff -f notes", |output| {
        if has_replicas(archive) { output.code == 0 } else { output.stdout.starts_with("~ app /notes/db") }
    });
    assert!(!diff.stdout.contains("mem"), "{}", diff.stdout);
    site.user.run("tepui job show nightly");
    if !is_oldest(archive) {
        assert_records_continue(site, server, archive);
    }

    if !has_replicas(archive) {
        site.user.run("tepui apply -f notes");
        wait_for_starts(server, STARTS, 3);
        site.user.run("tepui diff -f notes");
    }
}

fn assert_records_continue(site: &Site, server: &FreshHost, archive: &Path) {
    for (name, command) in RECORDS {
        wait_for_same_output(site, name, command);
    }
    assert_logins_keep_their_rights(site);
    assert_volumes_are_restored(site);
    // After a restore of the cluster, the layers first have to come from the backup target.
    site.wait_for(&format!("tepui run --quiet --image={TOOL_IMAGE} -- /program"), |output| {
        output.stdout == "released\n"
    });
    if has_operations(archive) {
        assert_histories_continue(site);
        let released = site.user.run("cat cluster_backups");
        eventually("the release's repository takes a new backup of the cluster", || {
            server.run(LIST_CLUSTER_BACKUPS).lines().any(|id| !released.contains(id)).then_some(())
        });
    }
    if has_releases(archive) {
        assert_stack_rolls_back(site);
        site.wait_for("tepui network encryption", |output| output.stdout.starts_with("encryption is on"));
    }
    if has_replicas(archive) {
        assert_replicas_continue(site, server);
    }
}

fn assert_replicas_continue(site: &Site, server: &FreshHost) {
    let run = |line: &str| run_in_diary(site, server, line);
    wait_for_starts(server, &format!("{DIARY}/data/starts"), 4);
    assert_eq!(run("tepui compose ps --quiet idle"), "");

    run("tepui compose start");
    for (service, index) in REPLICAS {
        let mark = run(&format!("tepui compose cp --index={index} {service}:/mark ../mark && cat ../mark"));
        assert_eq!(mark, format!("{service}-{index}"));
    }

    assert_eq!(run("tepui apply"), "diary: up to date");
    let refusal = run("! tepui apply --no-in_place 2>&1");
    assert!(refusal.contains("never switches to a copy"), "{refusal}");

    wait_for_same_output(site, JOBS.0, JOBS.1);
    run("tepui job run diary-report");
    assert_eq!(run("tepui job logs diary-report"), "released");
}

fn assert_stack_rolls_back(site: &Site) {
    wait_for_same_output(site, RELEASES.0, RELEASES.1);
    // The archive may have an older translation, so other fields can differ.
    let is_edition = |edition: &str| {
        let diff = site.user.try_run(&format!("EDITION={edition} tepui diff -f news"));
        diff.code == 0 || (diff.stdout.starts_with("~ app") && !diff.stdout.contains("EDITION"))
    };
    assert!(is_edition("second") && !is_edition("first"));
    site.user.run("tepui rollback -p news");
    assert!(is_edition("first"));
}

/// The number of lines among the release's backup of a volume and this version's.
fn count_backup_lines(site: &Site) -> String {
    site.user.run("tepui volume backups /notes/files --json | jq '[.backups[].line | select(length > 0)] | unique | length'")
}

/// The stack `shop/blog` is down. It still owns its host name, and its next apply extends its history.
fn assert_histories_continue(site: &Site) {
    let user = &site.user;
    for (name, command) in HISTORIES {
        wait_for_same_output(site, name, command);
    }
    let create = "TEPUI_TOKEN=$(cat staging.token) tepui app create --id=/shop/staging/web \
                  --image=tepui.internal/shop/blog:1 --instances=0 --ports=0:80 --expose=blog.example";
    let refusal = user.try_run(create).expect(1).stderr;
    assert!(refusal.contains("belongs to the stack /shop/blog"), "{refusal}");

    user.run("tepui apply -f blog -p shop/blog --context=anna");
    let history: Vec<Value> = serde_json::from_str(&user.run(HISTORIES[0].1)).or_fail("the history");
    let released: Value = serde_json::from_str(&user.run("cat blog.json")).or_fail("blog.json");
    assert!(history[0]["Author"] == "anna" && history[0]["Success"] == true, "{history:#?}");
    assert!(contains(&history[1..].into(), &released), "{history:#?}");
}

fn read_volume(site: &Site, volume: &str) -> String {
    site.user.run(&format!("tepui volume export {volume} | tar -xO ./file"))
}

/// The release was stopped while it restored `/wiki/pages`.
fn assert_restore_finishes(site: &Site) {
    let replaced = r#"[.volumes[] | select(.volume == "/wiki/pages" and .is_kept)] | length"#;
    site.wait_for(&format!("tepui volume list --json | jq '{replaced}'"), |output| output.stdout == "2\n");
    assert_eq!(read_volume(site, "/wiki/pages"), "first");
}

/// A restore of the cluster drops that operation, so the volume is unchanged and free for another one.
fn assert_restore_is_dropped(site: &Site) {
    assert_eq!(read_volume(site, "/wiki/pages"), "second");
    site.user.run("tepui volume restore /wiki/pages --backup=latest --yes");
    assert_eq!(read_volume(site, "/wiki/pages"), "first");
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
    let read = |volume: &str| read_volume(site, volume);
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
    for archive in sample(archives(), 1) {
        let site = Site::new();
        let mut server = unpack(&site, &archive);
        assert_complete(&site, &mut server, &archive);
        if !is_oldest(&archive) {
            for (name, command) in LOGINS {
                wait_for_same_output(&site, name, command);
            }
        }
        if has_operations(&archive) {
            assert_restore_finishes(&site);
        }
        if has_releases(&archive) {
            assert_eq!(count_backup_lines(&site), "1", "an upgrade continues the line");
            assert_eq!(server.run("wg show wg-tepui public-key"), site.user.run("cat tunnel.key"));
        }
        let tasks =
            || site.user.run("tepui app show notes/db --json | grep -o 'notes_db[.][0-9a-f-]*' | sort -u");
        let before = tasks();
        assert_eq!(site.user.run("tepui apply -f notes"), "notes: up to date");
        assert_eq!(tasks(), before);
        site.user.run("sed -i 's/restart: on-failure/&:3/' notes/compose.yaml");
        assert!(site.user.try_run("tepui diff -f notes").expect(1).stdout.contains("on-failure:3"));
        let mut agent = boot_host(&site, 2, &archive);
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

/// That release ignored the option, so its replicas are the same with and without it in the file.
#[test]
#[ignore = "needs root, x86-64"]
fn replicas_of_4c2d514bd_keep_their_files_when_apparmor_unconfined_takes_effect() {
    needs!("restic");
    let site = Site::new();
    let mut server = unpack(&site, &directory().join("4c2d514bd.tar.gz"));
    server.start(SERVER);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let starts = format!("{DIARY}/data/starts");
    wait_for_starts(&server, &starts, 4);

    let run = |line: &str| run_in_diary(&site, &server, line);
    let read_mark = |(service, index): (&str, usize)| {
        run(&format!(
            "tepui compose cp --index={index} {service}:/mark ../mark 2>/dev/null && cat ../mark || echo lost"
        ))
    };
    let assert_restart = |command: &str, reason: &str| {
        let plan = run(&format!("{command} 2>&1"));
        assert!(plan.contains(reason), "{plan}");
        assert_eq!(REPLICAS.map(read_mark), ["web-1", "web-2", "idle-1"], "{plan}");
    };

    // No service has a hash yet, and `idle` is stopped.
    run("sed -i -E 's/^  (web|idle): [{]/&security_opt: [apparmor=unconfined], /' compose.yaml");
    assert_restart("tepui compose up -d --wait", "may be only a new version of tepui");
    assert!(run("tepui app show /diary/web --json").contains("apparmor=unconfined"));
    assert_eq!(run("tepui apply"), "diary: up to date");

    // The hashes outlast a restart, and tell a change of the translation from an edit.
    run("tepui compose restart");
    assert_restart("tepui apply --default_memory_limit=64", "no edit, but a new version of tepui");
    assert_restart("tepui rollback -p diary", "no edit, but a new version of tepui");
    run("sed -i 's/^  idle: [{]/&environment: [EDITED=1], /' compose.yaml && tepui apply");
    assert_eq!(REPLICAS.map(read_mark), ["web-1", "web-2", "lost"]);
}

/// Moves the work directory to `/var/lib/tepui/lost`, and restores the cluster's state in its place.
fn lose_and_restore(site: &Site, server: &FreshHost, archive: &Path) {
    // The target holds a backup file of the same format.
    let source = if has_operations(archive) {
        "/var/lib/tepui/target --target_passphrase_file=passphrase --passphrase_file=cluster.pass"
    } else {
        "cluster.backup --passphrase_file=passphrase"
    };
    server.run(&format!(
        "cd {} && mv /var/lib/tepui/state /var/lib/tepui/lost && \
         tepui restore {source} --work_dir=/var/lib/tepui/state",
        site.user.path("").display()
    ));
}

#[test]
#[ignore = "needs root, x86-64"]
fn a_server_restores_the_backup_of_each_release() {
    needs!("restic");
    for archive in archives() {
        let site = Site::new();
        let mut server = unpack(&site, &archive);
        lose_and_restore(&site, &server, &archive);
        // A backup has no volumes or images, so the agent's directory is kept.
        server.run("mv /var/lib/tepui/lost/agent /var/lib/tepui/state/");
        assert_complete(&site, &mut server, &archive);
        if has_operations(&archive) {
            assert_restore_is_dropped(&site);
        }
        if has_releases(&archive) {
            assert_eq!(count_backup_lines(&site), "2", "a restore begins a line");
        }
    }
}

#[test]
#[ignore = "needs root, x86-64"]
fn the_target_of_each_release_brings_back_the_volumes_of_a_lost_agent() {
    needs!("restic");
    for archive in archives().into_iter().filter(|archive| !is_oldest(archive)) {
        let site = Site::new();
        let mut server = unpack(&site, &archive);
        lose_and_restore(&site, &server, &archive);
        server.start(SERVER);
        site.wait_for("tepui status --json | jq -e '.agents.ready == 1' && tepui app list", |output| {
            output.code == 0
        });
        site.user.run("tepui agents remove --all_down --force --powered_off");
        let notes = site.user.try_run("tepui volume restore / --missing --yes").expect(0).stderr;
        assert!(notes.contains("/notes/data has no backups, and stays missing"), "{notes}");
        assert_eq!(read_volume(&site, "/notes/files"), "first");
        if has_operations(&archive) {
            assert_eq!(read_volume(&site, "/wiki/pages"), "first");
        }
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
    const BLOG_FILE: &str = "services:
  web:
    image: tepui.internal/shop/blog:1
    command: [/program]
    scale: 0
    expose: [80]
    labels: {traefik.http.routers.blog.rule: Host(`blog.example`)}
";
    const NEWS_FILE: &str = "services:
  web: {image: 'IMAGE', command: [/program], scale: 0, environment: [EDITION], volumes: ['/srv:/srv:ro']}
";
    const DIARY_FILE: &str = "services:
  web: {image: 'IMAGE', command: [/program], scale: 2, volumes: ['./data:/data'], secrets: [password]}
  idle: {image: 'IMAGE', command: [/program]}
  report: {image: 'IMAGE', command: [/report], x-tepui-schedule: {cron: '30 2 29 2 *', time_zone: Europe/Berlin}}
secrets:
  password: {file: password.txt}
";
    const REPORT: &str = r#"call(1, 1, (long)"released\n", 9);"#;
    const SET_TARGET: &str = "tepui volume target set /var/lib/tepui/target --passphrase_file=passphrase";
    /// Runs in place of restic, and never finishes a restore.
    const STALLING_RESTIC: &str = r#"#!/bin/sh
case " $* " in *" restore "*) touch "$0.stalled"; exec sleep infinity ;; esac
exec /usr/bin/restic "$@"
"#;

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

    /// Adds a backup target, volumes that were replaced after their backups, and a volume in the trash.
    fn add_volumes(user: &FreshHost) {
        let import = |volume: &str, content: &str| {
            user.run(&format!(
                "mkdir in && echo {content} >in/file && tar -C in -c . | tepui volume import {volume} --yes && rm -r in"
            ));
        };
        user.run(SET_TARGET);
        for volume in ["/notes/files", "/wiki/pages"] {
            import(volume, "first");
            user.run(&format!("tepui volume backup {volume}"));
            import(volume, "second");
        }
        import("/notes/deleted", "deleted");
        user.run("tepui volume delete /notes/deleted");
        // The path has no volume, so no backup starts by itself.
        user.run("tepui volume schedule /shop --every=6h --keep=3 --keep_daily=7");
    }

    /// Applies two commits of a stack with a host name, and takes it down.
    fn add_history(user: &FreshHost) {
        user.run("git init --quiet --template= blog");
        fs::write(user.path("blog/compose.yaml"), BLOG_FILE).or_fail("compose.yaml");
        for version in 1..=2 {
            user.run(&format!(
                "cd blog && echo '# {version}' >>compose.yaml && git add . && \
                 git -c user.name=Anna -c user.email=anna@example.org commit --quiet --message={version} && \
                 tepui apply -p shop/blog"
            ));
        }
        user.run("tepui compose -f blog -p shop/blog down");
        user.run("tepui token create ci --name=staging --role=edit --path=/shop/staging >staging.token");
    }

    fn add_releases(user: &FreshHost) {
        user.run("mkdir news");
        fs::write(user.path("news/compose.yaml"), NEWS_FILE.replace("IMAGE", TOOL_IMAGE))
            .or_fail("compose.yaml");
        user.run("EDITION=first tepui apply -f news && EDITION=second tepui apply -f news");
    }

    /// Deploys a stack in place, writes to the root of each replica, and stops one of them.
    fn add_replicas(site: &Site, server: &FreshHost, image: &str) {
        let run = |line: &str| run_in_diary(site, server, line);
        server.run(&format!("mkdir -p {DIARY}/data && echo example-value >{DIARY}/password.txt"));
        fs::write(server.state_dir().join("diary/compose.yaml"), DIARY_FILE.replace("IMAGE", image))
            .or_fail("compose.yaml");
        run("tepui apply --in_place");
        wait_for_starts(server, &format!("{DIARY}/data/starts"), 2);

        for (service, index) in REPLICAS {
            run(&format!(
                "echo {service}-{index} >../mark && tepui compose cp --index={index} ../mark {service}:/mark"
            ));
        }
        run("tepui compose stop idle");
    }

    fn add_encryption(user: &FreshHost, server: &FreshHost) {
        user.run("tepui network encryption on");
        fs::write(user.path("tunnel.key"), server.run("wg show wg-tepui public-key")).or_fail("tunnel.key");
    }

    /// Begins a restore that doesn't finish, and then has the cluster's state saved in the target.
    fn add_unfinished_restore(site: &Site, server: &FreshHost) {
        let _command = site.user.spawn("exec tepui volume restore /wiki/pages --backup=latest --yes");
        eventually("restic has begun to restore", || {
            server.path("bin/restic.stalled").exists().then_some(())
        });
        site.user.run("umask 077; echo 'staple battery horse' >cluster.pass");
        site.user.run(&format!("{SET_TARGET} --cluster_passphrase_file=cluster.pass"));
        let saved = format!(
            "{LIST_CLUSTER_BACKUPS} | grep . && test -z \"$(ls /var/lib/tepui/target/cluster/locks)\""
        );
        let ids = eventually("the target has the cluster's state", || {
            let output = server.try_run(&saved);
            (output.code == 0).then_some(output.stdout)
        });
        fs::write(site.user.path("cluster_backups"), ids).or_fail("cluster_backups");
    }

    /// Pushes images to the servers' registry, and waits until the backup target has them.
    fn add_images(site: &Site, server: &FreshHost) {
        let program = compile(REPORT, &server.path("tool"));
        let layout = server.path("image");
        Image::of(Layer::new().owned("program", 0o755, 0, program)).write(&layout);
        site.user.run("tepui image quota /shop 20GB");
        site.user.run(&format!("tepui image push oci:{} {TOOL_IMAGE}", layout.display()));
        let layout = server.path("blog");
        Image::of(Layer::new().file("index.html", "blog")).write(&layout);
        site.user.run(&format!("tepui image push oci:{} tepui.internal/shop/blog:1", layout.display()));
        site.wait_for("tepui image list --cluster --json | jq '.images | all(.is_backed_up)'", |output| {
            output.stdout == "true\n"
        });
    }

    /// With `RELEASE` set, the archive is kept as that release's.
    #[test]
    #[ignore = "needs root, x86-64"]
    fn a_server_is_archived_for_upgrade_tests() {
        needs!("gcc", "docker-registry", "skopeo", "restic", "git");
        let site = Site::new();
        let user = &site.user;
        let mut server = site.host(1);
        server.start_wireguard();
        let program = compile(SERVICE, &server.path("program"));
        server.network.enter();
        let registry = Registry::start();
        let report = compile(REPORT, &server.path("report"));
        let layer = Layer::new().owned("program", 0o755, 0, program).owned("report", 0o755, 0, report);
        let image = registry.push("notes", &Image::of(layer)).name;
        fs::write(server.path("restic"), STALLING_RESTIC).or_fail("restic");
        server.run("install -D restic bin/restic");
        let printed =
            start_first_server(&mut server, &format!("echo $$ >pid; PATH=$PWD/bin:$PATH exec {SERVER}"));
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
        add_images(&site, &server);
        add_history(user);
        add_releases(user);
        add_replicas(&site, &server, &image);
        add_encryption(user, &server);
        add_unfinished_restore(&site, &server);
        user.run("tepui backup cluster.backup --passphrase_file=passphrase");
        wait_for_starts(&server, STARTS, 1);
        for command in LISTS {
            user.run(&format!("tepui {command} list --json >{command}.json"));
        }
        for (name, command) in RECORDS.into_iter().chain(LOGINS).chain(HISTORIES).chain([RELEASES, JOBS]) {
            user.run(&format!("{command} >{name}.json"));
        }

        server.run("kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done");
        // With another boot id, the containers count as gone on every host.
        server.run("printf 00000000-0000-4000-8000-000000000000 >/var/lib/tepui/state/agent/meta/boot_id");
        let archive = match std::env::var("RELEASE") {
            Ok(release) => directory().join(format!("{release}.tar.gz")),
            Err(_) => server.path("release.tar.gz"),
        };
        let files = format!("-C /var/lib/tepui state target diary -C {} home", user.path("..").display());
        // The ballast files hold no data, and a server creates them again.
        server.run(&format!("{TAR} --sparse --exclude=state/reserve -czf {} {files}", archive.display()));
    }
}
