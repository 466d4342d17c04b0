//! One host with a directory as its target, which loses packs. Then the host returns to a snapshot.

use integration::{FreshHost, eventually, needs};

use crate::server::site::{Site, Size, start_first_server};
use crate::system::whole_system::{RECORD_PID, kill_service};

const BACKUP: &str = "tepui volume backup /shop/data";
const COUNT: &str = "tepui volume backups /shop/data --json | jq '.backups | length'";
const REVERTS: &str =
    "tepui status --json | jq -r '.problems[] | select(.kind == \"volume_reverted\").severity'";
/// Logs restic's calls. A check that finds the file `hold` renames it to `held`, waits until that is gone, and fails.
/// The host's shell expands this once.
const WRAPPER: &str = r#"#!/bin/sh
echo "\$*" >>$PWD/calls
if [ "\$1" = check ] && mv $PWD/hold $PWD/held 2>/dev/null; then
    while [ -e $PWD/held ]; do sleep 0.1; done
    touch $PWD/released
    exit 1
fi
exec $(which restic) "\$@""#;

#[test]
#[ignore = "needs root"]
fn lost_packs_fail_a_backup_and_a_revert_is_reported() {
    needs!("restic");
    let site = Site::new();
    let user = &site.user;
    let mut host = site.host(1);
    host.run(&format!("mkdir bin && cat >bin/restic <<END && chmod +x bin/restic\n{WRAPPER}\nEND"));
    let line = format!("PATH=$PWD/bin:$PATH; {RECORD_PID} tepui server --agent");
    user.run(&start_first_server(&mut host, &line).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });

    let target = host.path("target").display().to_string();
    host.run("mkdir target");
    user.run(&format!("echo a-passphrase >key && tepui volume target set {target} --passphrase_file=key"));
    user.run("mkdir seed && head -c 2M /dev/urandom >seed/table");
    user.run(&format!("tar -C seed -c . | tepui volume import /shop/data && {BACKUP}"));

    // Only the backup that needs the pack fails, and it isn't kept.
    let pack = host.run("find target/path-shop/data -type f -size +1M");
    let tree_pack = host.run("find target/path-shop/data -type f -size -100k");
    host.run(&format!("mv {pack} pack && touch {pack}"));
    assert!(user.try_run(BACKUP).expect(1).stderr.contains("missing or truncated"));
    assert_eq!(user.run(COUNT), "1");
    assert!(user.try_run("tepui status --json").expect(1).stdout.contains("volume_backups_damaged"));
    user.run("mkdir other && echo a >other/a && tar -C other -c . | tepui volume import /shop/other");
    user.run("tepui volume backup /shop/other");

    // Other backups don't wait for a check, and a backup counts if its check can't run.
    host.run("touch hold");
    let checked = user.spawn(BACKUP);
    eventually("the check has begun", || host.path("held").exists().then_some(()));
    user.run("tepui volume backup /shop/other");
    host.run("rm held");
    checked.wait().expect(0);
    assert_eq!(host.run("rm released && grep ^check calls | tail -n 1"), "check --no-lock --with-cache");
    host.run(&format!("mv pack {pack}"));

    // restic has the directories in its cache, so it doesn't miss their pack. The check does.
    host.run(&format!("mv {tree_pack} pack"));
    assert!(user.try_run(BACKUP).expect(1).stderr.contains("is damaged"));
    host.run("grep '^stats .*--no-cache' calls");
    assert_eq!(user.run(COUNT), "2");
    host.run(&format!("mv pack {tree_pack}"));
    user.run("tepui volume backups --verify");

    let restart = |host: &mut FreshHost, change: &str| {
        kill_service(host);
        host.run(change);
        host.start(&line);
        site.wait_for("tepui volume export /shop/data >/dev/null", |output| output.code == 0);
    };
    restart(&mut host, "cp -ax /var/lib/tepui snapshot");
    host.run("echo later >$(find /var/lib/tepui -path '*/volumes/named/*' -name table)");
    let newer = user.run(&format!("{BACKUP} --json | jq -r '.backups[]'"));
    assert_eq!(user.run(REVERTS), "");

    restart(&mut host, "find /var/lib/tepui -xdev -mindepth 1 -delete; cp -a snapshot/. /var/lib/tepui");
    user.run(BACKUP);
    site.wait_for(REVERTS, |output| output.stdout.trim() == "warning");

    user.run(&format!("tepui volume restore /shop/data --backup={newer} --yes"));
    assert_eq!(user.run("tepui volume export /shop/data | tar -xO ./table"), "later");
    site.wait_for(REVERTS, |output| output.stdout.is_empty());
}
