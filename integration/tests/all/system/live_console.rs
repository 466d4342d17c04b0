//! The console on a server with two agents, in a browser, while workloads change and a host dies.

use std::cell::RefCell;
use std::fs;

use integration::images::busybox;
use integration::process::pdeathsig_command;
use integration::third_party::{ThirdPartyClient, installed, script};
use integration::{OrFail, needs};

use crate::console::follow_with_shell;
use crate::server::site::{Site, Size, start_first_server};

/// `web` answers with `STATUS`, and `slow` ignores SIGTERM.
const COMPOSE: &str = r#"services:
  web:
    image: tepui.internal/shop/base:1
    restart: always
    init: true
    mem_limit: 32m
    environment: {RELEASE: "${RELEASE:-none}", STATUS: "${STATUS:-200}"}
    command:
      - sh
      - -c
      - |
        cd /data && mkdir -p cgi-bin
        printf '#!/bin/sh\nprintf "HTTP/1.0 %s X\\r\\n\\r\\n"' $$STATUS >cgi-bin/index.cgi
        chmod +x cgi-bin/index.cgi && exec httpd -f -p 8080
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.hostname == h2]}}
    labels:
      traefik.http.routers.web.rule: Host(`shop.example`)
      traefik.http.services.web.loadbalancer.server.port: "8080"
  slow:
    image: tepui.internal/shop/base:1
    restart: always
    mem_limit: 32m
    stop_grace_period: 8s
    command: [sh, -c, "trap '' TERM; sleep 1000"]
volumes:
  data:
"#;

#[test]
#[ignore = "needs root, chromium"]
fn pages_show_the_present_and_offer_the_right_action() {
    needs!("node", "chromium", "restic");
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    let flags = "--resources='cpus:3;mem:2048'";
    let line =
        format!("TEPUI_READY_DELAY=0secs TEPUI_DRAIN_DELAY=0secs tepui server --agent --hostname=h1 {flags}");
    let printed = start_first_server(&mut server, &line);
    user.run(&printed.login);
    let agent = RefCell::new(Some(site.host_with(2, &format!("{} --hostname=h2 {flags}", printed.agent))));
    site.wait_until_healthy(Size { servers: 1, agents: 2 });

    busybox().write(&user.path("image"));
    user.run("tepui team create shop && tepui image push oci:image tepui.internal/shop/base:1 && mkdir shop");
    fs::write(user.path("shop/compose.yaml"), COMPOSE).or_fail("compose.yaml");
    let token = |name: &str, role: &str| {
        let invitation = format!("tepui token create user --name={name} --role={role} --path=/shop");
        user.run(&format!(
            "tepui login --join=$({invitation}) --context={name} && tepui context use default"
        ));
        user.run(&format!("tepui context token --context={name}"))
    };

    let shell = |line: &str| {
        if line == "power off" {
            agent.take();
            String::new()
        } else if let Some(line) = line.strip_prefix("server: ") {
            server.run(line)
        } else {
            user.run(&format!("cd shop && ({line})"))
        }
    };
    let mut command = pdeathsig_command("node");
    command.arg(script("browser/present.js")).arg(installed().join("browser"));
    command.arg(format!("https://{}:8000", server.network.ip));
    command.args([user.run("tepui context token"), token("dana", "edit"), token("vera", "view")]);
    let mut browser = ThirdPartyClient::start_in(&mut command, &user.path(""));
    follow_with_shell(&mut browser, &shell);
    browser.end();
}
