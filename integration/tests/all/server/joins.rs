//! Joins that fail. Each ends with one message that names the cause.

use integration::{FreshHost, WallClock, eventually};

use super::site::{Site, Size, start_first_server};

#[track_caller]
fn assert_fails(host: &FreshHost, line: &str, cause: &str) {
    let error = host.try_run(line).expect(1).stderr;
    assert!(
        error.lines().count() == 1 && error.contains(cause),
        "expected one line with {cause:?}:\n{error}"
    );
}

#[test]
#[ignore = "needs root"]
fn each_failed_join_gives_one_message_with_the_cause() {
    let site = Site::new();
    let former = start_first_server(&mut site.host(1), "tepui server");
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server --agent");
    let host = site.host(2);
    let short_lived = server.run("tepui token create agent --valid=1secs");
    let revoked = server.run("tepui token create agent");
    server.run(&format!("tepui token revoke {revoked}"));

    let all_but_the_secret = printed.agent.trim_end_matches(|c| c != '.');
    assert_fails(&host, &format!("{all_but_the_secret}{}", "A".repeat(43)), "is unknown");
    assert_fails(&host, &format!("tepui agent --join={revoked}"), "was revoked");
    assert_fails(&host, &former.agent, "has a different CA");
    assert_fails(&site.user, &former.login, "has a different CA");

    // An unset variable must not create a second cluster.
    assert_fails(&host, "tepui server --agent --join=", "invalid or incomplete");

    let clock = WallClock::new(host.path("clock"));
    clock.jump("+1h");
    let variables: String =
        clock.environment().iter().map(|(name, value)| format!("{name}={value} ")).collect();
    assert_fails(&host, &format!("{variables}{}", printed.agent), "s ahead of that of the server");

    // A firewall that drops packets would give the same message, after a timeout.
    server
        .network
        .shell(&format!("nft add rule ip faults input ip saddr {} tcp dport 5055 reject", host.network.ip));
    assert_fails(&host, &printed.agent, "no firewall blocks TCP port 5055");
    server.network.shell("nft flush chain ip faults input");

    // The list has only the tokens that can be used, which leaves the three that the server has printed.
    eventually("the token has expired", || {
        (server.run("tepui token list").lines().count() == 4).then_some(())
    });
    assert_fails(&host, &format!("tepui agent --join={short_lived}"), "expired");

    // The failures have left nothing behind, and a server with --agent is a complete cluster.
    site.user.run(&printed.login);
    assert_eq!(site.user.run("tepui run --quiet -- hostname"), "h1");
    let agent = host.spawn(&printed.agent);
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    server.run("tepui image list");
    assert_fails(&site.user, "tepui image pull busybox", "each agent has its own");
    assert_fails(&site.user, "tepui image pull --agents=all oci:/missing", "2 of 2 agents could not pull");
    assert_fails(&site.user, "tepui login", "has no single sign-on");

    // systemd doesn't restart a service after this exit code.
    site.user.run(&format!("tepui agents remove {}", host.network.ip));
    agent.wait().expect(3);
    host.try_run("tepui agent").expect(3);
}
