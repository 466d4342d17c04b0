//! One host as root sees it: commands without a login, ingress, and `tepui uninstall` without systemd.

use integration::FreshHost;
use serde_json::json;

use super::settings::{stop, stoppable};
use super::site::{Site, Size, start_first_server};

#[test]
#[ignore = "needs root"]
fn root_runs_apps_without_a_login_and_uninstalls_them() {
    let site = Site::new();
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "echo $$ >pid; exec tepui server --agent");
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let create = |name: &str, port: u16, flags: &str| {
        let app = json!({
            "id": name, "cpus": 0.1, "mem": 32, "cmd": format!("echo {name} >index.html; exec busybox httpd -f -p {port}"),
            "labels": {
                "traefik.http.routers.a.rule": "Host(`a.example`)",
                "traefik.http.services.a.loadbalancer.server.port": port.to_string(),
            },
        });
        server.run(&format!("echo '{app}' | tepui app create {flags} -"))
    };
    create("first", 9000, "");
    create("second", 80, "--ports=0:80");
    site.wait_for(&format!("curl -H Host:a.example {}", server.network.ip), |output| {
        output.stdout == "first\n"
    });
    assert_eq!(server.run("curl -gsS -H Host:a.example '[::1]'"), "first");
    assert!(server.run("tepui app show second").contains("a.example is routed to /first"));
    assert!(!server.run("tepui app show first").contains("routed to"));
    server.run(&format!("curl -sSkI --http2 https://{}:8000/", server.network.ip));
    server.run("tepui job list");

    assert_damaged_checkpoint_stops_only_the_agent(&site, &mut server);

    assert!(server.try_run("tepui uninstall --purge").expect(1).stderr.contains("still runs"));
    server.run("kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done");
    assert_ne!(server.network.container_leftovers(), "");
    assert!(server.run("tepui uninstall").contains("/var/lib/tepui/server"));
    assert_eq!(server.network.container_leftovers(), "");
    assert_eq!(server.try_run("find /sys/fs/cgroup -maxdepth 2 -name $TEPUI_CGROUPS_ROOT").stdout, "");
    server.run("! curl -s localhost:9000 && ! ls -R /run/tepui && test -e /var/lib/tepui/server/keys");
    server.run("tepui uninstall --purge && ! ls -R /var/lib/tepui/server");
}

fn assert_damaged_checkpoint_stops_only_the_agent(site: &Site, server: &mut FreshHost) {
    let line = stoppable("tepui server --agent");
    let find_task = "pgrep -ofx 'busybox httpd -f -p 9000'";
    let pid = server.run(find_task);
    let file = server.run("find /var/lib/tepui/server/agent/meta -path '*/first*' -name task.info");

    stop(server);
    server.run(&format!("cp {file} intact && truncate -s 0 {file}"));
    server.start(&line);
    site.wait_for("tepui status --json", |output| {
        output.code == 1 && output.stdout.contains("checkpoint_damaged")
    });

    stop(server);
    server.run(&format!("cp intact {file}"));
    server.start(&line);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    assert_eq!(server.run(find_task), pid);
}
