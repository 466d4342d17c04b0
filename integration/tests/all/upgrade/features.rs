//! What must work at every step of an upgrade. The user has the release's CLI in all steps but the last.
//!
//! To add a feature, give it a row in [`FEATURES`]. Commands run once, without retries, while the clients send requests.
//! A feature that the release lacks can wait for the last step with [`Cluster::step`] and [`LAST_STEP`].

use integration::cluster::binary;

use super::cluster::{AGENTS, Cluster, SERVERS, released_binary};
use super::workloads::{IMAGE, VOLUME, apply_stack, write_project};

/// One step for the release, one for each host, and one for the CLI.
const LAST_STEP: usize = 1 + SERVERS + AGENTS + 1;

/// A volume without an app, which the agents back up in turn.
const MIXED: &str = "/mixed/data";
/// Prints the ids of the tasks of the stack `diary`.
const DIARY_TASKS: &str = "tepui ps --quiet | grep ^diary_";

struct Feature {
    /// Runs once, on the release.
    set_up: fn(&Cluster<'_>),
    /// Runs at each step.
    check: fn(&Cluster<'_>),
}

const FEATURES: &[Feature] = &[
    Feature { set_up: |_| {}, check: check_encryption },
    Feature { set_up: |_| {}, check: check_status },
    Feature { set_up: |_| {}, check: check_apply },
    Feature { set_up: write_relay, check: check_deploys },
    Feature { set_up: deploy_gallery, check: check_mounted_directory },
    Feature { set_up: |_| {}, check: check_jobs },
    Feature { set_up: set_backup_target, check: check_volume_backup },
    Feature { set_up: deploy_moving_stack, check: check_volume_move },
    Feature { set_up: |_| {}, check: check_operations },
    Feature { set_up: create_mixed_volume, check: check_backup_order },
    Feature { set_up: |_| {}, check: check_history },
    Feature { set_up: deploy_and_delete_blog, check: check_host_names },
    Feature { set_up: deploy_first_edition, check: check_rollback },
    Feature { set_up: |_| {}, check: check_traffic },
    Feature { set_up: deploy_replicas, check: check_replicas },
    Feature { set_up: deploy_older_translation, check: check_translation },
];

pub fn set_up_all(cluster: &Cluster<'_>) {
    FEATURES.iter().for_each(|feature| (feature.set_up)(cluster));
}

pub fn check_all(cluster: &Cluster<'_>) {
    FEATURES.iter().for_each(|feature| (feature.check)(cluster));
}

/// Each step switches it, so that hosts are upgraded and all other checks run both with and without tunnels.
fn check_encryption(cluster: &Cluster<'_>) {
    let wanted = if cluster.step.is_multiple_of(2) { "on" } else { "off" };
    cluster.run(&format!("tepui network encryption {wanted}"));
    let state = cluster.run("tepui network encryption");
    assert!(state.starts_with(&format!("encryption is {wanted}")), "{state}");
}

fn check_status(cluster: &Cluster<'_>) {
    println!("{}", cluster.run("tepui status"));
}

/// Unchanged stacks show no diff with either CLI, whichever versions the hosts run.
fn check_apply(cluster: &Cluster<'_>) {
    cluster.run(&format!("{} diff -f earlier", binary().display()));
    cluster.run("tepui diff -f ledger");
    assert_eq!(cluster.run("tepui apply -f ledger"), "ledger: up to date");
}

fn write_relay(cluster: &Cluster<'_>) {
    let compose_file = "services:
  app:
    image: IMAGE
    command: sh -c 'echo $EDITION >>/data/starts; exec sleep 9999'
    volumes: [data:/data]
    stop_grace_period: 1s
volumes:
  data:";
    write_project(cluster, "relay", compose_file);
}

/// One CLI creates a stack and removes it, and the other updates it in between. They swap at each step, so this version's
/// creates one on the release's hosts, and the release's on hosts that are all upgraded.
fn check_deploys(cluster: &Cluster<'_>) {
    let mut clis = [released_binary(), binary()].map(|path| path.display().to_string());
    clis.rotate_left(cluster.step % 2);
    let [creator, updater] = &clis;
    let name = format!("relay-{}", cluster.step);
    let project = format!("-f relay -p {name}");

    cluster.run(&format!("EDITION=first {creator} apply {project}"));
    cluster.run(&format!("EDITION=second {updater} apply {project}"));
    cluster.site.wait_for(&format!("{creator} exec /{name}/app cat /data/starts"), |output| {
        output.stdout == "first\nsecond\n"
    });

    cluster.run(&format!("EDITION=second {creator} compose {project} down --volumes"));
    assert!(!cluster.run("tepui app list").contains(&name), "{name} is still deployed");
}

/// It mounts so many files that they become an image.
fn deploy_gallery(cluster: &Cluster<'_>) {
    let compose_file = "services:
  app:
    image: IMAGE
    command: sleep 9999
    restart: always
    stop_grace_period: 1s
    volumes: [./pictures:/pictures:ro]";
    write_project(cluster, "gallery", compose_file);
    cluster
        .run("mkdir gallery/pictures && for name in $(seq 300); do echo $name >gallery/pictures/$name; done");
    cluster.run("tepui apply -f gallery");
}

/// One CLI deploys an edit of a directory, and the other finds nothing to do. They swap at each step.
fn check_mounted_directory(cluster: &Cluster<'_>) {
    let mut clis = [released_binary(), binary()].map(|path| path.display().to_string());
    clis.rotate_left(cluster.step % 2);
    let [editor, follower] = &clis;

    cluster.run(&format!("echo step {} >gallery/pictures/1 && {editor} apply -f gallery", cluster.step));
    assert_eq!(cluster.run(&format!("{follower} apply -f gallery")), "gallery: up to date");
    assert_eq!(cluster.run("tepui exec /gallery/app cat /pictures/1"), format!("step {}", cluster.step));
}

/// The history and the audit search include what both versions have recorded: the first apply, and one for each step.
fn check_history(cluster: &Cluster<'_>) {
    let results = cluster
        .run("tepui compose -p ledger history --format=json | jq -r '.[] | .Author + \" \" + .Result'");
    assert_eq!(results, "admin up to date\n".repeat(cluster.step) + "admin applied");
    assert_eq!(cluster.run("tepui app history /ledger/db --json | jq -r '.versions[].result'"), "deployed");
    let found =
        cluster.run("tepui audit --user=admin --path=/ledger/db --json | jq -c '[.entries != [], .missing]'");
    assert_eq!(found, "[true,[]]");
}

/// This version's CLI explains a routed app with any master, and shows its requests.
fn check_traffic(cluster: &Cluster<'_>) {
    let explain = format!("{} app explain /shop/web", binary().display());
    cluster.site.wait_for(&explain, |output| output.stdout.contains(" succeeded"));
}

/// Creates and runs a job. Those of the earlier steps are still there.
fn check_jobs(cluster: &Cluster<'_>) {
    let name = format!("step-{}", cluster.step);
    cluster.run(&format!(
        "tepui job create --name={name} --schedule=R/2099-01-01T02:30:00Z/P1D --retries=0 --image={IMAGE} \
         --command='echo {name}'"
    ));
    cluster.run(&format!("tepui job run {name}"));
    assert_eq!(cluster.run(&format!("tepui job logs {name}")), name);
    let count = r#"tepui job list --json | jq 'map(select(.name | startswith("step-"))) | length'"#;
    assert_eq!(cluster.run(count), cluster.step.to_string());
}

fn set_backup_target(cluster: &Cluster<'_>) {
    // All hosts see the user's directory.
    cluster.run("mkdir target && echo passphrase-of-volumes >volumes.pass && echo passphrase-of-cluster >cluster.pass");
    cluster.run("tepui volume target set $PWD/target --passphrase_file=volumes.pass --cluster_passphrase_file=cluster.pass");
}

/// Backs up the volume under its writer, and restores that on the other agent. The cluster's state follows it into
/// the target.
fn check_volume_backup(cluster: &Cluster<'_>) {
    let count_lines = |command: &str| cluster.run(command).lines().count();
    let before = count_lines("tepui exec /ledger/db cat /data/lines");
    let list_states = "ls target/cluster/snapshots";
    let states = cluster.site.user.try_run(list_states).stdout;
    cluster.run(&format!("tepui volume backup {VOLUME}"));
    cluster.site.wait_for(list_states, |output| output.stdout.lines().any(|id| !states.contains(id)));
    let copy = format!("/copies/step-{}", cluster.step);
    cluster.run(&format!("tepui volume restore {VOLUME} --as={copy} --to=a1"));
    let restored = count_lines(&format!("tepui volume export {copy} | tar -xO ./lines"));
    assert!(before > 0 && restored >= before, "the backup has {restored} of {before} lines");
    if cluster.step == LAST_STEP {
        let backups = cluster.run(&format!("tepui volume backups {VOLUME} --json | jq '.backups | length'"));
        assert_eq!(backups, LAST_STEP.to_string(), "the backups of both versions");
        // The states that both versions have saved are one line, so this asks for none.
        cluster.run("tepui restore $PWD/target --target_passphrase_file=volumes.pass --passphrase_file=cluster.pass --dry_run");
    }
}

/// A move stops the volume's app, so it has a stack of its own.
fn deploy_moving_stack(cluster: &Cluster<'_>) {
    cluster.run("mkdir empty && tar -C empty -c . | tepui volume import /moving/data --to=a0");
    let compose_file = "services: {app: {image: 'IMAGE', command: sleep 9999, restart: always, volumes: [data:/data]}}\n\
                        volumes: {data: }";
    apply_stack(cluster, "moving", compose_file);
}

/// Moves a volume there and back. Its app adds a line before each move.
fn check_volume_move(cluster: &Cluster<'_>) {
    for (number, agent) in ["a1", "a0"].into_iter().enumerate() {
        cluster.run("tepui exec /moving/app sh -c 'echo line >>/data/lines'");
        cluster.run(&format!("tepui volume move /moving/data {agent}"));
        let in_use = r#".volumes[] | select(.volume == "/moving/data" and .state == "in use") | .host"#;
        cluster.site.wait_for(&format!("tepui volume list --json | jq -r '{in_use}'"), |output| {
            output.stdout.trim() == agent
        });
        let lines = cluster.run("tepui exec /moving/app cat /data/lines").lines().count();
        assert_eq!(lines, 2 * (cluster.step - 1) + number + 1);
    }
    assert_eq!(cluster.run("tepui apply -f moving"), "moving: up to date");
}

/// This version's CLI moves a volume and the user's CLI restores it, whichever versions the hosts run.
fn check_operations(cluster: &Cluster<'_>) {
    let tepui = binary().display().to_string();
    let read = || cluster.run("tepui exec /moving/app cat /data/lines");
    let lines = read();
    cluster.run(&format!("{tepui} volume move /moving/data a1 && {tepui} volume backup /moving/data"));
    assert_eq!(read(), lines);
    cluster.run("tepui exec /moving/app sh -c 'echo lost >>/data/lines'");
    cluster.run("tepui volume restore /moving/data --to=a0 --yes");
    assert_eq!(read(), lines);
    cluster.site.wait_for(&format!("{tepui} status --strict"), |output| output.code == 0);
}

fn create_mixed_volume(cluster: &Cluster<'_>) {
    cluster.run(&format!("mkdir mixed && tar -C mixed -c . | tepui volume import {MIXED} --to=a1"));
}

/// Once all servers are upgraded, each agent in turn gets the volume and backs up new content. While only `a0` is upgraded,
/// the backups of each version follow those of the other. Both CLIs list all of them in the order in which they were made,
/// and restore the last one through either agent.
fn check_backup_order(cluster: &Cluster<'_>) {
    if cluster.step <= SERVERS {
        return;
    }
    let current_cli = binary().display().to_string();
    for writer in ["a0", "a1"] {
        let content = format!("step-{}-by-{writer}", cluster.step);
        cluster.run(&format!("tepui volume move {MIXED} {writer}"));
        cluster.run(&format!(
            "echo {content} >mixed/file && tar -C mixed -c . | tepui volume import {MIXED} --yes"
        ));
        let made = cluster.run(&format!(
            "tepui volume backup {MIXED} --json >made.json && jq -r '.backups[][:8]' made.json >>made && cat made"
        ));
        for (number, tepui) in ["tepui", current_cli.as_str()].into_iter().enumerate() {
            // The volume's agent reads this list, and the destination that of a restore.
            assert_eq!(
                cluster.run(&format!("{tepui} volume backups {MIXED} --json | jq -r '.backups[].id[:8]'")),
                made
            );
            for reader in ["a0", "a1"] {
                let copy = format!("/copies/{content}-to-{reader}-{number}");
                cluster.run(&format!("{tepui} volume restore {MIXED} --as={copy} --to={reader}"));
                assert_eq!(cluster.run(&format!("tepui volume export {copy} | tar -xO ./file")), content);
            }
        }
    }
}

fn deploy_and_delete_blog(cluster: &Cluster<'_>) {
    let compose_file = "services: {web: {image: 'IMAGE', scale: 0, expose: [80],\n  \
                        labels: {traefik.http.routers.blog.rule: Host(`blog.example`)}}}";
    cluster.run("tepui team create blog --quota=cpus:1,mem:1GiB");
    cluster.run("tepui token create ci --name=staging --role=edit --path=/blog/staging >staging.token");
    apply_stack(cluster, "blog", compose_file);
    cluster.run("tepui compose -f blog down");
}

/// A stack that is down keeps its host name.
fn check_host_names(cluster: &Cluster<'_>) {
    let refusal = cluster.run(
        "! TEPUI_TOKEN=$(cat staging.token) tepui app create --id=/blog/staging/web --image=busybox \
         --instances=0 --ports=0:80 --expose=blog.example 2>&1",
    );
    assert!(refusal.contains("belongs to the stack /blog"), "{refusal}");
}

fn deploy_first_edition(cluster: &Cluster<'_>) {
    let compose_file = "services: {app: {image: 'IMAGE', command: sleep 9999, stop_grace_period: 1s,\n  \
                        environment: {EDITION: '${EDITION:-first}'}, deploy: {update_config: {monitor: 1s}}}}";
    apply_stack(cluster, "news", compose_file);
}

/// The user's CLI returns from a release of this version's CLI to the first one.
fn check_rollback(cluster: &Cluster<'_>) {
    let edition = || cluster.run("tepui exec /news/app -- sh -c 'echo $EDITION'");
    cluster.run(&format!("EDITION=second {} apply -f news", binary().display()));
    assert_eq!(edition(), "second");
    cluster.run("tepui rollback -p news");
    assert_eq!(edition(), "first");
    cluster.run("tepui diff -f news");
}

fn deploy_replicas(cluster: &Cluster<'_>) {
    let compose_file = "services:
  app: {image: 'IMAGE', command: sleep 9999, stop_grace_period: 1s, restart: always, scale: 2}
  report: {image: 'IMAGE', command: echo report, x-tepui-schedule: '30 2 29 2 *'}";
    apply_stack(cluster, "drafts", compose_file);
}

/// Each replica keeps its own files through a stop and a start, which the two CLIs share. The scheduled service runs.
fn check_replicas(cluster: &Cluster<'_>) {
    let exec = |index: usize, line: &str| {
        cluster.run(&format!("tepui compose -f drafts exec -T --index={index} app sh -c '{line}'"))
    };
    for index in [1, 2] {
        exec(index, &format!("echo {index} >>/lines"));
    }

    cluster.run(&format!("{} compose -f drafts stop", binary().display()));
    cluster.run("tepui compose -f drafts start");

    for index in [1, 2] {
        assert_eq!(exec(index, "cat /lines"), vec![index.to_string(); cluster.step].join("\n"));
    }
    cluster.run("tepui job run drafts-report && tepui diff -f drafts");
}

/// Both versions translate a new service alike. So this one gets a request of CPUs that the release takes for an earlier
/// translation and leaves alone, and that this version replaces.
fn deploy_older_translation(cluster: &Cluster<'_>) {
    let compose_file = "services: {app: {image: 'IMAGE', command: sleep 9999, stop_grace_period: 1s}}";
    apply_stack(cluster, "diary", compose_file);
    cluster.run("tepui app update /diary/app --cpus=0.1");
    cluster.site.wait_for(DIARY_TASKS, |output| output.stdout.lines().count() == 1);

    cluster.run(&format!("{DIARY_TASKS} >diary.task"));
    cluster.run("tepui exec /diary/app sh -c 'echo kept >/file'");
}

/// The service runs on until this version's CLI applies it on upgraded servers. It then restarts, and keeps the file that it
/// has written outside any volume.
fn check_translation(cluster: &Cluster<'_>) {
    if cluster.step == 1 {
        let output = cluster.run(&format!("{} apply -f diary 2>&1", binary().display()));
        assert!(output.contains("stays as it is until the servers are upgraded"), "{output}");
    }

    let first_task = cluster.run("cat diary.task");
    assert_eq!(cluster.run(DIARY_TASKS), first_task, "the upgrade has restarted the service");
    if cluster.step == LAST_STEP {
        let plan = cluster.run("tepui apply -f diary 2>&1");
        assert!(plan.contains("new version of tepui"), "{plan}");
        assert!(!cluster.run(DIARY_TASKS).contains(&first_task), "the service has not restarted");
    }

    assert_eq!(cluster.run("tepui apply -f diary"), "diary: up to date");
    assert_eq!(cluster.run("tepui exec /diary/app cat /file"), "kept");
}
