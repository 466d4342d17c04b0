//! ACME certificates as a part of the cluster.

use integration::{FreshHost, require_root_and};

use super::site::{Site, Size, start_first_server};
use crate::gateway::acme::Pebble;

#[test]
#[ignore = "needs root"]
fn certificates_are_ordered_once_and_survive_a_restore() {
    require_root_and(&["openssl", "pebble"]);
    let site = Site::new();
    let user = &site.user;
    let dir = user.path("acme");
    let pebble = Pebble::start(site.network.host(7), &site.network.host(1), &dir);
    let root = pebble.save_root(&dir);
    let flags = format!("--tls_names=Console.example,localhost {}", pebble.flags(&dir).join(" "));
    let assert_trusted = |server: &FreshHost| {
        for (place, path) in [("shop.example:443", "/"), ("console.example:8000", "/health")] {
            let ip = server.network.ip;
            let curl =
                format!("curl -sSf --cacert {} --resolve {place}:{ip} https://{place}{path}", root.display());
            site.wait_for(&curl, |output| output.code == 0);
        }
    };
    let mut first = site.host(1);
    let printed = start_first_server(&mut first, &format!("tepui server {flags}"));
    let second = site.host_with(2, &format!("{} {flags}", printed.server));
    let _agent = site.host_with(3, &printed.agent);
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 2, agents: 1 });
    for name in ["shop", "blocked"] {
        user.run(&format!(
            "tepui app create --id={name} --cpus=0.1 --mem=32 --expose={name}.example \
             --command='echo hello >index.html; exec busybox httpd -f -p $PORT'"
        ));
    }
    assert_trusted(&first);
    assert_trusted(&second);
    assert_eq!(pebble.count_issued(), 2);
    // Each server has served one request.
    site.wait_for("tepui app explain shop", |output| output.stdout.contains(": 2 succeeded"));

    for command in ["tepui status", "tepui app explain blocked"] {
        site.wait_for(command, |output| {
            output.code == 0 && output.stdout.contains("certificate blocked.example: no")
        });
    }
    user.run("tepui app delete blocked");
    site.wait_for("tepui status --strict", |output| output.code == 0);

    // The CLI trusts only the cluster's CA, also under the console's name.
    user.run(&format!("echo '{} console.example' >hosts", first.network.ip));
    user.run(
        "cp -r ~/.config/tepui saved; unshare --mount sh -ec 'mount --bind hosts /etc/hosts; \
         tepui context use default --server=console.example; tepui app list' && cp -r saved/. ~/.config/tepui",
    );

    site.back_up();
    drop((first, second, pebble));
    let mut restored = site.restore();
    start_first_server(&mut restored, &format!("tepui server {flags}"));
    assert_trusted(&restored);
}
