//! The host of a site with one replica and no volume is silent, paused and dead, while clients read and write.

use std::fs;

use integration::images::Layer;
use integration::{FreshHost, OrFail, Registry, eventually, needs};

use super::guest_book::{
    assert_each_post_is_stored_once, assert_none_failed, entries, guest_book_image, runs_guest_book,
    start_guests, stateless_project, wait_for_entries, wait_for_run,
};
use crate::server::settings::stop;
use crate::server::site::{Site, Size, start_first_server};
use crate::server::traffic::Https;

const APP: &str = "pgrep -f '^/usr/bin/python3 /app/guest_book.py'";
/// What would be announced about agents.
const AGENT_PROBLEMS: &str =
    r#"tepui status --json | jq -r '.problems[] | select(.subject.type == "agent").kind'"#;
const NGINX: &str = "daemon off; master_process off; user root root; pid /tmp/pid; events {}
http {
    access_log off;
    client_body_temp_path /tmp/1; proxy_temp_path /tmp/2; fastcgi_temp_path /tmp/3; uwsgi_temp_path /tmp/4; scgi_temp_path /tmp/5;
    server { listen 80; location / { proxy_pass http://web:8080; } }
}
";
const OWN_DISK: &str = "truncate -s 4G disk && mkfs.ext4 -q disk && mount -o loop disk /var/lib/tepui";

/// A server and two agents, of which `home` runs the site.
struct Cluster {
    home: FreshHost,
    other: FreshHost,
    server: FreshHost,
    _registry: Registry,
    site: Site,
    image: String,
    agent_line: String,
    list: Https,
}

impl Cluster {
    /// `preparation` runs on `home` before its agent, and `labels` are more lines for the service's labels.
    fn start(preparation: &str, labels: &str) -> Cluster {
        needs!("docker-registry", "skopeo", "node", "python3", "pgrep", "nginx");
        let site = Site::new();
        let user = &site.user;
        let registry = Registry::start_at(user.network.socket(5000));
        let nginx = Layer::new().host_programs("/usr/sbin/nginx").file("nginx.conf", NGINX).dir("tmp");
        let nginx = nginx.file("etc/passwd", "root:x:0:0::/:/bin/sh\n").file("etc/group", "root:x:0:\n");
        let image = registry.push("guests", &guest_book_image().layer(nginx)).name;

        let mut server = site.host(1);
        // Linux's default, with which an open POST outlasts a pause.
        server.network.shell("echo 15 >/proc/sys/net/ipv4/tcp_retries2");
        let printed = start_first_server(&mut server, "tepui server");
        // Not with `exec`: `nsenter` would stop with a stopped agent, and never go on.
        let agent_line =
            format!("{} --insecure_registries={} & echo $! >pid; wait", printed.agent, registry.address());
        let home = site.host_with(2, &format!("{preparation}; {agent_line}"));
        user.run(&printed.login);
        site.wait_until_healthy(Size { servers: 1, agents: 1 });

        let project = stateless_project(&image).replace("    labels:\n", &format!("    labels:\n{labels}"));
        fs::write(user.path("compose.yaml"), project).or_fail("compose.yaml");
        user.run("tepui compose up -d");
        let other = site.host_with(3, &agent_line);
        site.wait_until_healthy(Size { servers: 1, agents: 2 });
        user.run(&format!("tepui image pull --agents=all {image}"));

        let list = wait_for_entries(user, server.network.ip);
        Cluster { home, other, server, _registry: registry, site, image, agent_line, list }
    }

    fn cut_off_home(&self) {
        let rest = [&self.server, &self.other].map(|host| host.network.clone());
        self.site.network.partition(std::slice::from_ref(&self.home.network), &rest);
    }

    fn wait_for_handover(&self) {
        eventually("the stand-in has stopped", || (!runs_guest_book(&self.other)).then_some(()));
    }

    /// Waits until the site has started for this often on the same files.
    fn wait_for_run(&self, run: &str) {
        eventually(format!("run {run} answers"), || (self.list.send().text.trim() == run).then_some(()));
    }

    fn count_launches(&self) -> usize {
        self.server.log().matches("task launched").count()
    }
}

/// Thaws the disk when it is dropped, since nothing can end a process that waits for it.
struct FrozenDisk<'a>(&'a FreshHost);

impl Drop for FrozenDisk<'_> {
    fn drop(&mut self) {
        self.0.try_run("fsfreeze --unfreeze /var/lib/tepui");
    }
}

#[test]
#[ignore = "needs root"]
fn a_stand_in_serves_reads_and_leaves_the_original_its_writes() {
    let cluster = Cluster::start("true", "");
    let Cluster { home, other, server, site, list, .. } = &cluster;
    let user = &site.user;
    let original = home.run(APP);
    let mut guests = start_guests(user, server.network.ip, Some("/"));
    wait_for_run(&mut guests, 1);

    // The kernel answers for a stopped agent, for longer than a verdict would take.
    home.run("kill -STOP $(cat pid)");
    site.wait_for(AGENT_PROBLEMS, |output| !output.stdout.is_empty());
    assert!(!runs_guest_book(other));
    home.run("kill -CONT $(cat pid)");
    site.wait_until_healthy(Size { servers: 1, agents: 2 });

    cluster.cut_off_home();
    let page = list.send();
    assert_eq!((page.status, page.text.trim()), (200, "1"), "the stand-in has no entries");
    assert!(user.run("tepui compose ps").contains("Stand-in that serves GET and HEAD"));
    site.wait_for("tepui app explain web", |output| output.stdout.contains("stand-in on"));

    site.network.heal();
    cluster.wait_for_handover();
    let count = entries(list).len();
    eventually("the original stores more", || (entries(list).len() > count + 4).then_some(()));
    guests.wait_for("a late POST", |result| {
        let number: usize = result["id"].as_str()?.strip_prefix("post-1.")?.parse().ok()?;
        (number > count).then_some(())
    });
    assert_eq!(home.run(APP), original);
    assert_none_failed(&guests.events);
    assert_each_post_is_stored_once(&guests.events, &entries(list));

    home.network.shell("ip link set eth0 down");
    drop(cluster.home);
    assert_eq!(cluster.list.send().status, 200);
}

#[test]
#[ignore = "needs root"]
fn a_site_keeps_its_files_over_a_reboot_and_a_power_cut() {
    let mut cluster = Cluster::start("true", "");

    stop(&cluster.home);
    cluster.home.reboot();
    cluster.home.start(&cluster.agent_line);
    cluster.wait_for_run("2");
    assert_eq!(cluster.count_launches(), 2, "an orderly reboot needs no stand-in");

    cluster.site.wait_until_healthy(Size { servers: 1, agents: 2 });
    cluster.cut_off_home();
    cluster.home.reboot();
    cluster.wait_for_run("1");

    // Frameworks and alerts see the same as with any silent agent.
    let states = cluster.site.user.run("tepui task list --json | jq -r '.. | .state? // empty' | sort -u");
    assert!(states.contains("TASK_RUNNING"), "{states}");
    assert!(!states.contains("TASK_LOST") && !states.contains("TASK_UNREACHABLE"), "{states}");
    let problems = cluster.site.wait_for(AGENT_PROBLEMS, |output| !output.stdout.is_empty());
    assert_eq!(problems.stdout.trim(), "agent_down");

    cluster.site.network.heal();
    cluster.home.start(&cluster.agent_line);
    cluster.wait_for_run("3");
    cluster.wait_for_handover();
}

#[test]
#[ignore = "needs root"]
fn a_hung_disk_starts_no_stand_in() {
    needs!("mkfs.ext4", "fsfreeze");
    let cluster = Cluster::start(OWN_DISK, "");
    cluster.home.run("findmnt --noheadings --output=SOURCE /var/lib/tepui | grep ^/dev/loop");

    let frozen = FrozenDisk(&cluster.home);
    cluster.home.run("fsfreeze --freeze /var/lib/tepui");
    // The agent writes a checkpoint for this task. The loop outlasts two verdicts.
    let address = cluster.home.network.ip;
    let create = format!(
        "tepui app create --id=/writer --cpus=0.1 --mem=32 --constraint=hostname:IS:{address} --command='sleep 1000'"
    );
    let _creation = cluster.site.user.spawn(&create);
    for _ in 0..15 {
        cluster.site.user.run("sleep 1");
        assert!(!runs_guest_book(&cluster.other));
    }
    drop(frozen);

    assert_eq!(cluster.count_launches(), 2);
    cluster.wait_for_run("1");
}

#[test]
#[ignore = "needs root"]
fn nginx_with_a_cached_address_reaches_the_stand_in_the_original_and_the_replacement() {
    let cluster = Cluster::start("true", "      TEPUI_STAND_IN: 'true'\n");
    let Cluster { home, site, image, .. } = &cluster;
    let proxy = format!("services: {{proxy: {{image: '{image}', command: sleep 1000, restart: always}}}}");
    fs::write(site.user.path("compose.override.yaml"), proxy).or_fail("the override");
    site.user.run(&format!("tepui agents deactivate {} && tepui compose up -d", home.network.ip));
    site.user.run("tepui compose exec -T web wget -qO- --post-data=original http://127.0.0.1:8080/");

    cluster.cut_off_home();
    assert_eq!(cluster.list.send().text.trim(), "1", "the stand-in has no entries");
    site.user.run("tepui compose exec -d proxy /usr/sbin/nginx -e stderr -c /nginx.conf");
    let request = "tepui compose exec -T proxy timeout 3 wget -qO- http://127.0.0.1/entries";
    site.wait_for(request, |output| output.stdout.trim() == "1");
    site.wait_for("timeout 5 tepui compose logs web", |output| output.stdout.contains("web-stand-in"));

    site.network.heal();
    cluster.wait_for_handover();
    site.wait_for(request, |output| output.stdout.contains("original"));

    cluster.cut_off_home();
    site.wait_for("tepui compose ps web", |output| {
        output.stdout.contains(&cluster.other.network.ip.to_string()) && !output.stdout.contains("Stand-in")
    });
    site.wait_for(request, |output| output.stdout.trim() == "1");
}
