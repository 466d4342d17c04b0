//! The host of a site with one replica and no volume is silent, paused and dead, while clients read and write.

use std::fs;

use integration::{FreshHost, OrFail, Registry, eventually, needs};

use super::guest_book::{
    PROJECT, assert_each_post_is_stored_once, assert_none_failed, entries, guest_book_image, start_guests,
    wait_for_entries, wait_for_run,
};
use crate::server::site::{Site, Size, start_first_server};

const APP: &str = "pgrep -f '^/usr/bin/python3 /app/guest_book.py'";

fn runs_app(host: &FreshHost) -> bool {
    host.try_run(APP).code == 0
}

#[test]
#[ignore = "needs root"]
fn a_stand_in_serves_reads_and_leaves_the_original_its_writes() {
    needs!("docker-registry", "skopeo", "node", "python3", "pgrep");
    let site = Site::new();
    let user = &site.user;
    let registry = Registry::start_at(user.network.socket(5000));
    let image = registry.push("guests", &guest_book_image()).name;
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server");
    let line =
        format!("{} --insecure_registries={} & echo $! >agent.pid; wait", printed.agent, registry.address());
    let mut agents = vec![site.host_with(2, &line), site.host_with(3, &line)];
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 2 });

    let project =
        PROJECT.replace("IMAGE", &image).replace("    volumes: [data:/data]\n", "").replace("/data/", "/");
    fs::write(user.path("compose.yaml"), project).or_fail("compose.yaml");
    user.run(&format!("tepui image pull --agents=all {image} && tepui compose up -d"));
    let list = wait_for_entries(user, server.network.ip);
    let home = agents.remove(agents.iter().position(runs_app).or_fail("the app's host"));
    let other = &agents[0];
    let original = home.run(APP);
    let mut guests = start_guests(user, server.network.ip, Some("/"));
    wait_for_run(&mut guests, 1);

    // The kernel answers for a stopped agent, for longer than a verdict would take.
    home.run("kill -STOP $(cat agent.pid)");
    site.wait_for("tepui status", |output| output.stdout.contains(&home.network.ip.to_string()));
    assert!(!runs_app(other));
    home.run("kill -CONT $(cat agent.pid)");
    site.wait_until_healthy(Size { servers: 1, agents: 2 });

    let rest = [&server, other].map(|host| host.network.clone());
    site.network.partition(std::slice::from_ref(&home.network), &rest);
    let page = list.send();
    assert_eq!((page.status, page.text.trim()), (200, "1"), "the stand-in has no entries");
    assert!(user.run("tepui compose ps").contains("Stand-in that serves GET and HEAD"));
    site.wait_for("tepui app explain web", |output| output.stdout.contains("stand-in on"));

    site.network.heal();
    eventually("the stand-in has stopped", || (!runs_app(other)).then_some(()));
    let count = entries(&list).len();
    eventually("the original stores more", || (entries(&list).len() > count + 4).then_some(()));
    guests.wait_for("a late POST", |result| {
        let number: usize = result["id"].as_str()?.strip_prefix("post-1.")?.parse().ok()?;
        (number > count).then_some(())
    });
    assert_eq!(home.run(APP), original);
    assert_none_failed(&guests.events);
    assert_each_post_is_stored_once(&guests.events, &entries(&list));

    home.network.shell("ip link set eth0 down");
    drop(home);
    assert_eq!(list.send().status, 200);
}
