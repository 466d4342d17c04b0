//! Repairs in a host's own work directory. The shop's task keeps running through all of them.

use integration::{FreshHost, OrFail, within};
use serde_json::{Value, json};

use super::shop::Shop;
use super::site::{CHANGE_TIMEOUT, Site, Size, start_first_server};

const PASSPHRASE: &str = "--passphrase_file=passphrase";

/// A command that [`stop`] can stop.
fn daemon(line: &str) -> String {
    format!("echo $$ >>daemons; exec {line}")
}

#[track_caller]
fn stop(host: &FreshHost) {
    host.run("for pid in $(tac daemons); do kill $pid; while [ -e /proc/$pid/exe ]; do sleep 0.1; done; done; rm daemons");
}

/// Gives a host an address that no other host of the site has.
fn change_address(host: &mut FreshHost) {
    let [a, b, c, last] = host.network.ip.octets();
    host.network.ip = [a, b, c, last + 100].into();
    host.network.shell(&format!("ip address flush dev eth0; ip address add {}/24 dev eth0", host.network.ip));
}

#[track_caller]
fn assert_fails(host: &FreshHost, line: &str, remedy: &str) {
    let error = host.try_run(line).expect(1).stderr;
    assert!(error.contains(remedy), "expected {remedy:?}:\n{error}");
}

#[track_caller]
fn retry(host: &FreshHost, line: &str) {
    within(CHANGE_TIMEOUT, line, || (host.try_run(line).code == 0).then_some(()));
}

/// Removes the only agent by the master's API, which also takes that of a running server.
fn mark_agent_gone(site: &Site, server: &FreshHost) {
    let agents: Value =
        serde_json::from_str(&site.api(server, "/mesos/slaves").send().text).or_fail("the agents");
    let call = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": {"value": agents["slaves"][0]["id"]}}});
    let request = site.api(server, "/mesos/api/v1").with("--header", "Content-Type: application/json");
    let response = request.with("--data", &call.to_string()).send();
    assert_eq!(response.status, 200, "{response:?}");
}

/// A clone of the only server starts no second cluster, not even once it has lost sight of the original.
fn assert_clone_is_refused(site: &Site, server: &FreshHost) {
    let clone = site.host(3);
    let archive = clone.path("server.tar");
    // tar exits with 1 if a file changes meanwhile.
    server.run(&format!(
        "tar -C /var/lib/tepui --exclude=reserve -cf {} server || [ $? = 1 ]",
        archive.display()
    ));
    clone.run("tar -C /var/lib/tepui -xf server.tar");

    let line = format!("tepui server --ip={}", clone.network.ip);
    assert_fails(&clone, &line, "which was found running");
    clone.network.shell(&format!("ip route add unreachable {}", server.network.ip));
    assert_fails(&clone, &line, "which was found running");
}

#[test]
#[ignore = "needs root"]
fn one_server_survives_a_full_disk_damaged_stores_and_new_addresses() {
    let site = Site::new();
    let mut server = site.host(1);
    server.run(
        "mount -t tmpfs -o size=48M disk /var/lib/tepui; umask 077; echo correct horse battery >passphrase",
    );
    let printed = start_first_server(&mut server, &daemon("tepui server"));
    let mut agent = site.host_with(2, &daemon(&printed.agent));
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let shop = Shop::deploy(&site, &server);
    site.user.run("tepui app create --id=/spare --instances=2 --cpus=0.1 --mem=32 -- sleep 1000");
    site.user.run("tepui job create --name=tidy --schedule=@yearly --command=true");

    let fill = "cat /dev/zero >>/var/lib/tepui/fill";
    assert_fails(&server, fill, "No space left");
    assert_fails(&site.user, "echo value | tepui secret set /new", "is full");
    assert_fails(&site.user, "tepui app scale /spare 3", "is full");
    assert_fails(&site.user, "tepui job create --name=new --schedule=@yearly --command=true", "is full");
    let disabled = r#"{"name": "tidy", "schedule": "@yearly", "command": "true", "disabled": true}"#;
    site.user.run(&format!("echo '{disabled}' | tepui job create - && tepui job delete tidy"));
    site.user.run("tepui app scale /spare 1 && tepui app scale /spare 0");
    stop(&server);
    assert_fails(&server, fill, "No space left");
    server.start(&daemon("tepui server"));
    shop.assert_undisturbed(&server);
    site.user.run("tepui app delete /spare");
    site.wait_for("tepui status", |output| output.code == 1 && output.stdout.contains("is full"));
    server.run("rm /var/lib/tepui/fill");
    site.user.run("echo value | tepui secret set /new");

    stop(&server);
    server.run(&format!("tepui backup saved {PASSPHRASE}"));
    for damage in ["truncate -s 0 stores/marathon/*.redb", "rm stores/master/*.redb", "rm keys/secrets.key"] {
        server.run(&format!("cd /var/lib/tepui/server && {damage}"));
        assert_fails(&server, "tepui server", "`tepui restore BACKUP --replace`");
    }
    assert_fails(&server, &format!("tepui restore saved {PASSPHRASE}"), "give --replace");
    server.run(&format!("tepui restore saved {PASSPHRASE} --replace"));
    server.run("grep -q /shop/password /var/lib/tepui/server/stores/master/audit.log");

    stop(&agent);
    change_address(&mut server);
    let old_address = agent.network.ip;
    change_address(&mut agent);
    assert_fails(&server, "tepui server", "--ip=ADDRESS");
    assert_fails(&agent, "tepui agent", "with a new token");
    let moved = format!("tepui server --ip={}", server.network.ip);
    let printed = start_first_server(&mut server, &moved);
    assert_clone_is_refused(&site, &server);
    // Another machine gets the agent's old address.
    site.user.network.shell(&format!("ip address add {old_address}/32 dev lo"));
    agent.start(&printed.agent);
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    shop.assert_undisturbed(&server);
    shop.assert_restarts_with_its_data(&server);
}

#[test]
#[ignore = "needs root"]
fn a_server_adopts_separate_daemons_with_their_tasks() {
    let site = Site::new();
    let mut host = site.host(1);
    host.start(&daemon("tepui master --work_dir=/var/lib/tepui/master"));
    for name in ["agent", "marathon", "chronos"] {
        host.start(&daemon(&format!(
            "tepui {name} --master=127.0.0.1:5050 --work_dir=/var/lib/tepui/{name}"
        )));
    }
    retry(&host, "tepui app list && tepui job create --name=nightly --schedule=@yearly --command=true");
    Shop::create(&host);
    let task = "pgrep -f '^busybox httpd'";
    retry(&host, task);
    let before = host.run(task);

    let adopt = "cd /var/lib/tepui && tepui adopt --master_state=master --marathon_state=marathon \
                 --chronos_state=chronos";
    assert_fails(&host, adopt, "stop it");
    stop(&host);
    assert!(host.run(adopt).starts_with("adopted 1 app, 1 job"));
    site.user.run(&start_first_server(&mut host, &daemon("tepui server --agent")).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let shop = Shop::find(&site, &host);
    shop.assert_undisturbed(&host);
    assert_eq!(host.run(task), before);
    assert!(!site.user.run("tepui access list").contains("everyone"));
    shop.assert_restarts_with_its_data(&host);

    // Even without its store and without a backup, Marathon recognizes its task.
    stop(&host);
    host.run("truncate -s 0 /var/lib/tepui/server/stores/marathon/marathon.redb");
    assert_fails(&host, "tepui recover", "--skip_damaged");
    host.run("tepui recover --skip_damaged");
    host.start("tepui server --agent");
    site.wait_for("tepui status --json", |output| output.stdout.contains("unknown_tasks"));
}

#[test]
#[ignore = "needs root"]
fn a_restore_holds_workloads_whose_volume_was_taken_over_or_deleted() {
    let site = Site::new();
    let mut host = site.host(1);
    let printed = start_first_server(&mut host, &daemon("tepui server --agent"));
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let writer = "--cpus=0.1 --mem=32 -v data:/mnt";
    site.user.run(&format!("tepui app create --id=db {writer} --command='exec sleep 1000'"));
    site.user.run(
        "tepui app create --id=notes --cpus=0.1 --mem=32 -v notes:/mnt -v own:/srv,10MiB --command='exec sleep 1002'",
    );
    site.user.run(&format!("tepui job create --name=tidy --schedule=@yearly {writer} --command=true"));
    host.run(&format!("umask 077; echo correct horse battery >passphrase; tepui backup saved {PASSPHRASE}"));
    site.user.run("tepui app delete db && tepui job delete tidy");
    site.user.run("tepui app scale notes 0 && tepui volume delete notes");
    site.user.run(&format!("tepui run -d {writer} --command='exec sleep 1001'"));
    retry(&host, "pgrep -fx 'sleep 1001'");

    stop(&host);
    assert_fails(&host, &printed.agent, "has the volumes of a server");
    host.run(&format!("tepui restore saved {PASSPHRASE} --replace"));
    host.start("tepui server --agent");
    let wait_for_holds = |expected: [bool; 2]| {
        site.wait_for("tepui status --json", |output| {
            ["app_held", "job_held"].map(|kind| output.stdout.contains(kind)) == expected
        });
    };
    wait_for_holds([true, true]);
    assert_fails(&host, "tepui app update db -e B=1", "is held");
    site.user.run(&format!("tepui job create --name=tidy --schedule=@yearly {writer} --command=date"));
    wait_for_holds([true, true]);
    site.user.run("tepui job run tidy");
    wait_for_holds([true, false]);

    let wait_for_loss = |is_expected: bool| {
        site.wait_for("tepui status --json", |output| {
            output.stdout.contains("volume_missing") == is_expected
        });
    };
    wait_for_loss(true);
    site.user.run("tepui volume restore notes");
    wait_for_loss(false);
    host.run("cd /var/lib/tepui/server/agent/volumes && mv roles unmounted");
    wait_for_loss(true);
}

#[test]
#[ignore = "needs root"]
fn a_server_outlives_its_removed_agent_which_returns_once_for_a_new_token() {
    let site = Site::new();
    let mut host = site.host(1);
    site.user.run(&start_first_server(&mut host, &daemon("tepui server --agent")).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    mark_agent_gone(&site, &host);

    let join = site.join_command("server");
    stop(&host);
    host.start(&daemon(&format!("{join} --agent 2>joined.log")));
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    mark_agent_gone(&site, &host);
    retry(&host, "grep 'without its agent: it was removed' joined.log");

    stop(&host);
    host.start(&format!("{join} --agent 2>restarted.log"));
    retry(&host, "grep 'without its agent: it was removed' restarted.log && tepui app list");
}

#[test]
#[ignore = "needs root"]
fn a_restore_fences_only_a_server_that_was_off() {
    let site = Site::new();
    let mut production = site.host(1);
    site.user.run(&start_first_server(&mut production, &daemon("tepui server")).login);
    site.wait_for("tepui app list && tepui job list", |output| output.code == 0);
    site.back_up();

    let mut spare = site.host(2);
    let files = site.user.path("");
    let restore =
        format!("tepui restore {0}/cluster.backup --passphrase_file={0}/passphrase", files.display());
    assert_fails(&spare, &restore, "give --rehearsal");
    spare.run("test ! -e /var/lib/tepui/server/cluster.json");

    spare.run(&format!("{restore} --force"));
    stop(&production);
    production.start(&daemon("tepui server"));
    spare.start(&daemon("tepui server"));
    retry(&spare, "tepui status | grep 'from before the restore'");
    retry(&production, "tepui status | grep 'a restored copy'");

    stop(&production);
    stop(&spare);
    spare.run(&format!("{restore} --replace"));
    spare.start(&daemon("tepui server"));
    production.try_run("tepui server").expect(3);
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn one_of_three_servers_becomes_the_cluster_and_the_others_join_again() {
        let site = Site::new();
        let mut first = site.host(1);
        let printed = start_first_server(&mut first, &daemon("tepui server --agent"));
        let [mut survivor, mut third] = [2, 3].map(|number| site.host_with(number, &daemon(&printed.server)));
        site.user.run(&printed.login);
        site.wait_until_healthy(Size { servers: 3, agents: 1 });
        let shop = Shop::deploy(&site, &first);

        stop(&survivor);
        assert_fails(&survivor, "tepui recover", "other servers are running");
        survivor.run("umask 077; echo correct horse battery >passphrase");
        assert_fails(
            &survivor,
            &format!("tepui backup saved {PASSPHRASE}"),
            "take the backup on a running one",
        );
        stop(&first);
        stop(&third);
        let recovered = survivor.try_run("tepui recover").expect(0);
        assert!(recovered.stdout.starts_with("recovered 1 app"), "{}", recovered.stdout);
        assert!(!recovered.stderr.contains("zookeeper"), "{}", recovered.stderr);
        start_first_server(&mut survivor, &printed.server);
        third.try_run("tepui server").expect(3);

        // This host gets a new key and a new address at once.
        change_address(&mut first);
        first.start(&format!("{} --agent", site.join_command("server")));
        third.start(&site.join_command("server"));
        site.wait_until_healthy(Size { servers: 3, agents: 1 });
        shop.assert_undisturbed(&survivor);
        shop.assert_restarts_with_its_data(&survivor);
    }
}
