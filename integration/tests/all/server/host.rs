//! One host as root sees it: commands without a login, ingress, and `tepui uninstall` without systemd.

use serde_json::json;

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

    assert!(server.try_run("tepui uninstall --purge").expect(1).stderr.contains("still runs"));
    server.run("kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done");
    assert_ne!(server.network.container_leftovers(), "");
    assert!(server.run("tepui uninstall").contains("/var/lib/tepui/server"));
    assert_eq!(server.network.container_leftovers(), "");
    assert_eq!(server.try_run("find /sys/fs/cgroup -maxdepth 2 -name $TEPUI_CGROUPS_ROOT").stdout, "");
    server.run("! curl -s localhost:9000 && ! ls -R /run/tepui && test -e /var/lib/tepui/server/keys");
    server.run("tepui uninstall --purge && ! ls -R /var/lib/tepui/server");
}
