//! Revocation and key rotation with three servers, through a failover and a restore.

use integration::{FreshHost, OrFail, eventually};

use crate::server::site::{Site, Size, start_first_server};
use crate::server::traffic::Https;

/// Gateway, master, cluster service, Marathon and Chronos.
const PAGES: [&str; 5] =
    ["8000/mesos/state", "5050/flags", "5055/cluster/view", "8080/v2/apps", "4400/v1/scheduler/jobs"];

/// Logs Anna in on another machine, and returns her JWT.
fn log_in(site: &Site, machine: &str) -> String {
    site.user.run(&format!(
        "mkdir {machine}; token=$(tepui token create user --name=anna --role=edit); export HOME=$PWD/{machine}; \
         tepui login --join=$token >&2 && tepui context token"
    ))
}

#[track_caller]
fn wait_for_status(site: &Site, servers: &[FreshHost], jwt: &str, status: u16) {
    for url in servers.iter().flat_map(|host| PAGES.map(|page| format!("https://{}:{page}", host.network.ip)))
    {
        let request = Https::get(&site.user, &url).with("--oauth2-bearer", jwt);
        eventually(format!("{url} answers {status}"), || (request.send().status == status).then_some(()));
    }
}

fn assert_revocation_closes_streams(site: &Site, servers: &[FreshHost], jwt: &str) {
    let mut streams = vec![site.user.spawn("HOME=$PWD/lost tepui exec /web -- sh -c 'echo in; sleep 1000'")];
    streams.push(site.user.spawn("HOME=$PWD/lost tepui logs -f /web"));
    for server in servers {
        streams.push(site.user.spawn(&format!(
            "curl -fsN --cacert ~/.config/tepui/contexts/default/ca.pem --oauth2-bearer {jwt} \
             -H 'Accept: text/event-stream' https://{}:8000/marathon/v2/events",
            server.network.ip
        )));
    }
    eventually("all streams are open", || {
        streams.iter().all(|stream| !stream.stdout().is_empty()).then_some(())
    });
    site.user.run(&format!("tepui token revoke {jwt}"));
    for stream in streams {
        assert_ne!(stream.wait().code, 0);
    }
}

/// Rotates both keys, and returns the renewed JWT of the machine `kept`.
fn rotate_keys(site: &Site, servers: &[FreshHost], agent: &FreshHost, old_jwt: &str) -> String {
    let old_ci = site.user.run("tepui token create ci --name=ci --role=view");
    agent.run("cp -r /var/lib/tepui/agent/tls old");
    let with_old_certificate = format!(
        "curl -fs --cacert old/ca.pem --cert old/cert.pem --key old/key.pem https://{}:5055/view",
        servers[0].network.ip
    );
    site.user.run("tepui key rotate token && tepui key rotate ca");
    let new_ci = site.user.run("tepui token create ci --name=ci --role=view");
    site.user.run(&format!("TEPUI_TOKEN={old_ci} tepui ps && TEPUI_TOKEN={new_ci} tepui ps"));
    agent.run(&with_old_certificate);
    wait_for_status(site, servers, old_jwt, 200);
    let renewed = site.user.run("export HOME=$PWD/kept; tepui ps >&2 && tepui context token");

    site.user.run("tepui key finish token && tepui key finish ca");
    wait_for_status(site, servers, old_jwt, 401);
    site.user.run(&format!("! TEPUI_TOKEN={old_ci} tepui ps && TEPUI_TOKEN={new_ci} tepui ps"));
    eventually("the old CA is refused", || (agent.try_run(&with_old_certificate).code != 0).then_some(()));
    renewed
}

#[test]
#[ignore = "needs root"]
fn revoked_logins_and_retired_keys_stay_invalid_on_all_servers() {
    let site = Site::new();
    let mut first = site.host(1);
    let printed = start_first_server(&mut first, "tepui server");
    let mut servers = vec![first, site.host_with(2, &printed.server), site.host_with(3, &printed.server)];
    let agent = site.host_with(4, &printed.agent);
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 3, agents: 1 });
    site.user.run("tepui app create --id=/web --cpus=0.1 --mem=32 -- sh -c 'echo up; exec sleep 10000'");
    let task_id =
        || site.wait_for("tepui exec /web -- printenv MESOS_TASK_ID", |output| output.code == 0).stdout;
    let task = task_id();

    let [lost, kept] = ["lost", "kept"].map(|machine| log_in(&site, machine));
    wait_for_status(&site, &servers, &lost, 200);
    assert_revocation_closes_streams(&site, &servers, &lost);
    wait_for_status(&site, &servers, &lost, 401);
    let kept = rotate_keys(&site, &servers, &agent, &kept);

    let [before, after] = ["before", "after"].map(|machine| log_in(&site, machine));
    site.user.run("tepui access grant erik view /lab && tepui access team lab erik");
    site.back_up();
    site.user.run("tepui user remove erik");
    site.user.run(&format!("tepui token revoke {before}"));
    let leader = site.user.run("tepui status --json | jq -er .leader");
    let leader = servers.iter().position(|server| server.network.ip.to_string() == leader);
    drop(servers.remove(leader.or_fail("the leader among the servers")));
    assert_eq!(task_id(), task);
    wait_for_status(&site, &servers, &after, 200);
    wait_for_status(&site, &servers, &before, 401);
    site.user.run(&format!("tepui token revoke {after}"));
    wait_for_status(&site, &servers, &after, 401);

    // The backup has all three logins, and the agent knows that two were revoked.
    drop(servers);
    let mut servers = [site.restore()];
    start_first_server(&mut servers[0], "tepui server");
    assert_eq!(task_id(), task);
    for (jwt, status) in [(&before, 401), (&after, 401), (&kept, 200)] {
        wait_for_status(&site, &servers, jwt, status);
    }
    site.wait_for("tepui status", |output| {
        output.stdout.contains("anna (") && output.stdout.contains("--restored")
    });
    assert!(!site.user.run("tepui user list").contains("erik"));
    site.user.run("tepui token revoke --restored");
    wait_for_status(&site, &servers, &kept, 401);
    site.wait_for("tepui status", |output| output.code == 0 && !output.stdout.contains("--restored"));
}
