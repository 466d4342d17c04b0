//! What a client with a public address reaches, and the address with which it appears to a service.

use integration::{FreshHost, OrFail};
use serde_json::{Value, json};

use super::site::{Site, Size, start_first_server};

/// An address of the user's machine.
const OUTSIDER: &str = "203.0.113.7";

/// Answers with the sender's address, and then `X-Forwarded-For`.
const SCRIPT: &str = r#"mkdir cgi-bin; printf '#!/bin/sh\necho; echo $REMOTE_ADDR $HTTP_X_FORWARDED_FOR' >cgi-bin/index.cgi
    chmod +x cgi-bin/index.cgi; exec busybox httpd -f -p"#;

/// A server with an agent, and another agent. Both reach the outsider, and have IPv6.
fn start_cluster(site: &Site) -> [FreshHost; 2] {
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server --agent");
    site.user.run(&printed.login);
    let hosts = [server, site.host_with(2, &printed.agent)];

    site.user
        .run(&format!("ip address add {OUTSIDER}/32 dev eth0; ip address add 2001:db8::7/64 dev eth0 nodad"));
    for (number, host) in (1..).zip(&hosts) {
        host.run(&format!(
            "ip route add {OUTSIDER} dev eth0; ip address add 2001:db8::{number}/64 dev eth0 nodad"
        ));
    }
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    hosts
}

/// An app with one chosen port, in a network of this mode.
fn app(host: &FreshHost, mode: &str, labels: &Value) -> Value {
    let mut app = json!({
        "id": "web", "cmd": format!("{SCRIPT} $PORT0"), "cpus": 0.1, "mem": 32, "labels": labels,
        "networks": [{"mode": mode}], "constraints": [["hostname", "IS", host.network.ip]], "taskKillGracePeriodSeconds": 1,
    });
    if mode != "host" {
        app["container"] = json!({"type": "MESOS", "portMappings": [{"containerPort": 0, "hostPort": 0}]});
    }
    app
}

fn create(site: &Site, definition: &Value) {
    std::fs::write(site.user.path("definition.json"), definition.to_string()).or_fail("definition.json");
    site.user.run("tepui app create definition.json --timeout=2mins");
}

/// Waits until a request with these arguments of curl gets a page, and returns its addresses in their IPv4 form.
#[track_caller]
fn page(site: &Site, arguments: &str) -> String {
    let output = site.wait_for(&format!("curl -gsf -m 2 {arguments}"), |output| output.code == 0);
    output.stdout.replace("[::ffff:", "").replace(']', "").trim().to_owned()
}

#[test]
#[ignore = "needs root"]
fn public_clients_never_appear_with_a_private_address() {
    let site = Site::new();
    let [server, agent] = start_cluster(&site);
    let ingress = server.network.ip;
    let labels = json!({
        "tepui.default_route.80": "0", "tepui.default_route.443": "0",
        "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "routed.example",
    });
    site.user.run("tepui network create blue --subnet=10.7.0.0/24");

    for (host, mode) in [(&server, "container"), (&agent, "container"), (&server, "host"), (&agent, "host")] {
        let mut app = app(host, mode, &labels);
        if mode == "container" {
            app["networks"][0]["name"] = json!("blue");
            app["container"]["portMappings"][0]["labels"] = json!({model::services::PUBLISH_LABEL: "3000"});
        }
        create(&site, &app);

        let is_local = host.network.ip == ingress;
        let [request, connection] = if is_local { [OUTSIDER; 2] } else { ["192.88.99.80", "192.88.99.4"] };
        let get = |options: &str, port: u16| {
            page(&site, &format!("{options} -H Host:own.example http://{ingress}:{port}/"))
        };
        let outside = format!("--interface {OUTSIDER}");
        assert_eq!(get(&outside, 80), format!("{request} {OUTSIDER}"), "{mode}");
        assert_eq!(get(&outside, 443), connection, "{mode}");
        assert_eq!(
            page(&site, "-H Host:own.example 'http://[2001:db8::1]/'"),
            "192.88.99.80 2001:db8::7",
            "{mode}"
        );
        assert_eq!(page(&site, "'http://[2001:db8::1]:443/'"), "192.88.99.4", "{mode}");

        // Private clients, and all clients of other routes, appear as the gateway.
        let neighbour = site.user.network.ip;
        assert_eq!(get("", 80), format!("{ingress} {neighbour}"), "{mode}");
        assert_eq!(get("", 443), ingress.to_string(), "{mode}");
        assert_eq!(
            page(&site, &format!("{outside} -H Host:routed.example {ingress}")),
            format!("{ingress} {OUTSIDER}")
        );

        if mode == "container" {
            assert_eq!(get(&outside, 3000), connection);
            assert_eq!(get("", 3000), if is_local { neighbour } else { ingress }.to_string());
        }
        // Operators save and load their rulesets.
        host.run("(echo flush ruleset; nft list ruleset) | nft --check --file -");
        site.user.run("tepui app delete web");
    }
}

#[test]
#[ignore = "needs root"]
fn chosen_ports_behind_a_restricted_route_admit_only_the_cluster() {
    let site = Site::new();
    let [server, agent] = start_cluster(&site);
    let labels = json!({
        "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "web.example", "HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL": "10.0.0.0/8",
    });
    let pod = json!({"id": "web", "containers": [{
        "name": "web", "exec": {"command": {"shell": format!("{SCRIPT} $ENDPOINT_WEB")}}, "labels": labels,
        "resources": {"cpus": 0.1, "mem": 32}, "endpoints": [{"name": "web", "hostPort": 0}],
        "lifecycle": {"killGracePeriodSeconds": 1},
    }], "scheduling": {"placement": {"constraints": [{"fieldName": "hostname", "operator": "IS", "value": agent.network.ip}]}}});

    for definition in [app(&agent, "container/bridge", &labels), app(&agent, "host", &labels), pod] {
        let is_pod = definition["containers"].is_array();
        if is_pod {
            let request = site.api(&server, "/marathon/v2/pods").with("--data", &definition.to_string());
            assert_eq!(request.with("--header", "Content-Type: application/json").send().status, 201);
        } else {
            create(&site, &definition);
        }
        page(&site, &format!("-H Host:web.example {}", server.network.ip));

        let listeners = agent.run("ss -Htln; nft list ruleset | grep -A3 'set internal'");
        let mut numbers =
            listeners.split(|c: char| !c.is_ascii_digit()).filter_map(|word| word.parse::<u16>().ok());
        let port = numbers.find(|number| (31_000..=32_000).contains(number)).or_fail(&listeners);
        let get = |address: &str| format!("curl -gsf -m 1 'http://{address}:{port}/'");
        let address = agent.network.ip.to_string();
        for member in [&server, &agent] {
            member.run(&get(&address));
        }
        site.user.run(&format!(
            "tepui run --cpus=0.1 --mem=32 --network=bridge -- busybox wget -qO- {address}:{port}"
        ));
        for address in [address.as_str(), "[2001:db8::2]"] {
            assert_ne!(site.user.try_run(&get(address)).code, 0, "{address} {definition}");
        }
        if !is_pod {
            site.user.run("tepui app delete web");
        }
    }
}
