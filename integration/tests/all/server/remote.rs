//! Users and agents outside the servers' network, and users whose accounts the agents don't have.

use integration::images::busybox;
use integration::{FreshHost, OrFail, eventually};
use serde_json::json;

use super::downloads;
use super::site::{Site, Size, start_first_server};

/// Runs a command with the uid 1501. The user namespace keeps the test's files accessible.
const AS_ANNA: &str = "unshare --user --map-user=1501 --map-group=1501";
const ADD_ANNA: &str = "echo anna:x:1501:1501::/:/bin/sh >>/etc/passwd";

/// A router with the address 203.0.113.1, alias cluster.example, and a host that reaches nothing else.
struct Nat {
    router: FreshHost,
    outside: FreshHost,
}

impl Nat {
    fn new(site: &Site) -> Nat {
        let router = site.host(2);
        let outside = site.host(3);
        router.network.connect(&outside.network, [[203, 0, 113, 1].into(), [203, 0, 113, 2].into()]);
        outside.run("ip link delete eth0 && echo 203.0.113.1 cluster.example >>/etc/hosts");
        router.run(
            "echo 1 >/proc/sys/net/ipv4/ip_forward && nft 'add table ip edge; \
             add chain ip edge ports { type nat hook prerouting priority -100; }; \
             add chain ip edge source { type nat hook postrouting priority 100; }; add rule ip edge source masquerade'",
        );
        Nat { router, outside }
    }

    fn forward(&self, port: u16, server: &FreshHost, target: u16) {
        let target = server.network.socket(target);
        self.router.run(&format!("nft add rule ip edge ports tcp dport {port} dnat to {target}"));
    }
}

fn write_image(host: &FreshHost) -> String {
    busybox().write(&host.path("busybox"));
    format!("oci:{}", host.path("busybox").display())
}

#[track_caller]
fn assert_fails(host: &FreshHost, line: &str, part: &str) {
    let error = host.try_run(line).expect(1).stderr;
    assert!(error.contains(part), "expected {part:?}:\n{error}");
}

#[test]
#[ignore = "needs root"]
fn client_commands_work_through_one_forwarded_port() {
    let site = Site::new();
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server --agent --public_gateway");
    let image = write_image(&server);
    let mut nat = Nat::new(&site);
    nat.forward(18000, &server, 8000);
    nat.forward(18080, &server, 8080);
    let laptop = &mut nat.outside;

    assert_fails(laptop, &printed.login, "add --server=HOST[:PORT]");
    let at_marathon = format!("{} --server=cluster.example:18080", printed.login);
    assert_fails(laptop, &at_marathon, "the gateway, by default port 8000");
    laptop.run(&format!("{} --server=Cluster.Example:18000", printed.login));
    assert!(laptop.run("tepui context list").contains("cluster.example:18000"));
    assert_eq!(laptop.run(&format!("echo hello | tepui run -i {image} cat")), "hello");
    let compose = json!({"name": "shop", "services": {"web": {
        "image": image, "command": "sh -c 'echo started; exec httpd -f -h /tmp'",
    }}});
    std::fs::write(laptop.path("compose.yaml"), compose.to_string()).unwrap();
    laptop.run("tepui apply -f compose.yaml && echo tea >page && tepui cp page web.shop:/tmp/index.html");
    assert_eq!(laptop.run("tepui exec web.shop cat /tmp/index.html"), "tea");
    assert!(laptop.run("tepui logs web.shop").contains("started"));
    laptop.start("tepui port-forward /shop/web 9000:80");
    eventually("the port is forwarded", || {
        (laptop.try_run("curl -s 127.0.0.1:9000").stdout == "tea\n").then_some(())
    });
    laptop.run("umask 077; echo 'correct horse battery' >passphrase");
    laptop.run("tepui backup cluster.backup --passphrase_file=passphrase");
    for command in
        ["status", "ps", "app logs /shop/web", "job list", "servers list", "agents list", "volume list"]
    {
        laptop.run(&format!("tepui {command}"));
    }

    // The tunnel moves to another port, and another cluster takes the former one.
    let mut other = site.host(4);
    let other_login = start_first_server(&mut other, "tepui server").login;
    // Only the first cluster listens on further addresses of its host.
    server.run("curl -fsk https://127.0.0.1:8000/cluster/ca.pem");
    assert_fails(&other, &format!("{other_login} --server=127.0.0.1"), "--public_gateway");
    nat.router.run("nft flush chain ip edge ports");
    nat.forward(8000, &server, 8000);
    let laptop = &nat.outside;
    assert_fails(laptop, "tepui ps", "`tepui context use default --server=HOST[:PORT]`");
    nat.forward(18000, &other, 8000);
    laptop.run("tepui context use default --server=203.0.113.1");
    assert_fails(laptop, "tepui context use default --server=cluster.example:18000", "different CA");
    let token = laptop.run("tepui token create user --name=ben --role=view --server=cluster.example");
    laptop.run(&format!("tepui login --join={token} && tepui ps"));
}

#[test]
#[ignore = "needs root"]
fn an_agent_downloads_the_binary_joins_and_restarts_by_a_public_name() {
    let site = Site::new();
    let mut server = site.host(1);
    site.user.run(&start_first_server(&mut server, &downloads::replaced_server()).login);
    let printed = server.output();
    let printed_install = printed.lines().find(|line| line.contains("curl ")).or_fail("the install command");
    downloads::install_on_minimal_host(&site.host(4), printed_install);
    let mut nat = Nat::new(&site);
    nat.forward(15055, &server, 5055);
    nat.forward(443, &server, 443);
    nat.forward(5050, &server, 5050);
    let agent = &mut nat.outside;
    assert_fails(agent, &site.join_command("agent"), "write it into the token");
    let address = "cluster.example:15055";
    let create = format!("tepui token create agent --server={address}");
    let install = site.user.run(&format!("{create} --json | jq -r .install"));
    // On a terminal the command goes to standard error.
    let shown = site.user.run(&format!("script -qec '{create} >token' /dev/null"));
    assert!(shown.contains(&install), "{shown}");
    let token = site.user.run("cat token");
    assert!(token.starts_with("tepui-agent@") && !token.contains(char::is_whitespace), "{token}");
    downloads::assert_failures_install_nothing(agent, &install, address, "cluster.example:443");
    downloads::install(agent, &install, address);
    agent.start(&format!(
        "local/tepui agent --join={token} & echo $! >pid; wait; touch stopped; exec tepui agent"
    ));
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    site.user.run("tepui run -d --name=idle -- sleep 1000");
    assert_eq!(site.user.run("tepui exec idle hostname"), "h3");

    agent.run("kill $(cat pid)");
    eventually("the agent has stopped", || agent.path("stopped").exists().then_some(()));
    site.wait_for("tepui run --quiet -- hostname", |output| output.stdout == "h3\n");
    agent.run("tepui ca renew --ssl_dir=/var/lib/tepui/agent/tls");
}

#[test]
#[ignore = "needs root"]
fn an_image_runs_as_the_app_user_if_the_callers_account_is_unknown() {
    let site = Site::new();
    let mut server = site.host(1);
    let laptop = &site.user;
    laptop.run(&start_first_server(&mut server, "tepui server --agent").login);
    let image = write_image(&server);
    let run = format!("{AS_ANNA} tepui run");
    assert_eq!(laptop.run(&format!("USER= {run} {image} id -u")), "0", "a uid without a name");

    laptop.run(ADD_ANNA);
    assert_eq!(
        laptop.run(&format!("{run} -q -v data:/data {image} sh -c 'touch /data/x && id -u' 2>&1")),
        "0"
    );
    assert_eq!(laptop.run(&format!("echo id -u | {run} -i {image} sh")), "0");
    assert!(laptop.run(&format!("script -qec '{run} -it {image} id' /dev/null")).contains("uid=0"));
    laptop.run(&format!("{run} -d --name=idle {image} sleep 1000"));
    assert_eq!(laptop.run(&format!("{AS_ANNA} tepui exec idle id -u")), "0");
    assert_fails(laptop, &format!("{run} --user=anna {image} true"), "can't run as user \"anna\"");
    assert_fails(laptop, &format!("{run} -- true"), "choose a user with --user");
    busybox().config("User", json!("web")).write(&server.path("web"));
    assert_eq!(laptop.run(&format!("{run} oci:{} id -u", server.path("web").display())), "33");

    server.run(ADD_ANNA);
    assert_eq!(laptop.run(&format!("{run} {image} id -u")), "1501");
}

#[test]
#[ignore = "needs root"]
fn the_default_user_respects_root_restrictions() {
    let acls = json!({"run_tasks": [{"principals": {"type": "NONE"}, "users": {"values": ["root"]}}]});
    let site = Site::new();
    for (flag, refusal) in [
        ("--no-root_submissions".to_owned(), "without --root_submissions"),
        (format!("--acls='{acls}'"), "under user 'root'"),
    ] {
        let mut host =
            site.host_with(1, &format!("tepui master --ip=127.0.0.1 --work_dir=$HOME/master {flag}"));
        host.start("tepui agent --ip=127.0.0.1 --master=127.0.0.1:5050 --work_dir=/var/lib/tepui/agent");
        eventually("the master answers", || (host.try_run("tepui ps").code == 0).then_some(()));
        let image = write_image(&host);
        assert_fails(&host, &format!("USER=anna {AS_ANNA} tepui run {image} true"), refusal);
        assert_eq!(host.run(&format!("USER=web {AS_ANNA} tepui run {image} id -u")), "33");
    }
}
