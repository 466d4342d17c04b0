//! What the containers of a team reach.

use std::net::TcpStream;

use integration::{Daemon, OrFail, eventually};
use serde_json::{Value, json};

use super::cluster::SharedCluster;

/// A web server on each agent, with an ingress route, a mapped port and a VIP.
fn server(cluster: &SharedCluster, id: &str, labels: &Value) -> Value {
    let mut app = cluster.app(id, "echo ok >index.html; exec httpd -f -p 80");
    app["instances"] = json!(2);
    app["constraints"] = json!([["hostname", "UNIQUE"]]);
    app["networks"] = json!([{"mode": "container"}]);
    app["container"]["portMappings"] = json!([{"containerPort": 80, "hostPort": 0, "labels": labels}]);
    app
}

/// The addresses of an app's containers, and its mapped ports.
fn addresses(cluster: &SharedCluster, app: &str) -> (Vec<String>, Vec<String>) {
    let text = |value: &Value| value.as_str().or_fail("an address").to_owned();
    let both = |task: &Value| {
        (text(&task["ipAddresses"][0]["ipAddress"]), format!("{}:{}", text(&task["host"]), task["ports"][0]))
    };
    cluster.tasks_of(app).iter().map(both).unzip()
}

/// The URLs for which a container of shop gets an HTTP response. It tries all in parallel.
fn reached(cluster: &SharedCluster, urls: &[String]) -> Vec<String> {
    let script = format!(
        "for url in {}; do (timeout 2 wget -SO /dev/null http://$url 2>&1 | grep -q HTTP/ && echo $url) & done; wait",
        urls.join(" ")
    );
    cluster.exec("anna", &task_of_shop(cluster), &script).stdout.lines().map(str::to_owned).collect()
}

fn task_of_shop(cluster: &SharedCluster) -> String {
    cluster.tasks_of("/shop/web")[0]["id"].as_str().or_fail("an id").to_owned()
}

#[track_caller]
fn wait_until_reached(cluster: &SharedCluster, urls: &[String]) {
    eventually(format!("shop reaches {urls:?}"), || {
        (reached(cluster, urls).len() == urls.len()).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn containers_reach_their_team_the_internet_and_exposed_ports() {
    let cluster = SharedCluster::start();
    let mut httpd = cluster.outside().command("busybox");
    let _outside = Daemon::start("httpd", httpd.args(["httpd", "-f"]), &cluster.master.path("httpd.log"));
    eventually("the server listens", || TcpStream::connect(cluster.outside().socket(80)).ok());
    cluster.submit("anna", &server(&cluster, "/shop/web", &json!({"VIP_0": "/shop-web:80"}))).expect(201);
    cluster.submit("ben", &server(&cluster, "/bank/vault", &json!({"VIP_0": "/bank-vault:80"}))).expect(201);
    let mut rates =
        server(&cluster, "/bank/rates", &json!({"VIP_0": "/bank-rates:80", "VIP_SHARED": "true"}));
    rates["labels"] = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "bank.example"});
    cluster.submit("ben", &rates).expect(201);
    let vip = |name: &str| format!("{name}.marathon.l4lb.thisdcos.directory");

    let (shop_web, _) = addresses(&cluster, "/shop/web");
    let (vault, vault_ports) = addresses(&cluster, "/bank/vault");
    let ingress = cluster.gateway.ingress_addresses()[0].to_string();
    let others = [vip("shop-web"), vip("bank-rates"), "web-shop.marathon.mesos".to_owned(), ingress.clone()];
    wait_until_reached(&cluster, &[&shop_web[..], &others, &[cluster.outside().ip.to_string()]].concat());
    let through_ingress = format!("wget -qO- --header 'Host: bank.example' http://{ingress}");
    eventually("shop reaches the exposed app", || {
        (cluster.exec("anna", &task_of_shop(&cluster), &through_ingress).stdout == "ok\n").then_some(())
    });

    let servers = [cluster.master.master(), cluster.gateway.address()];
    let servers = servers.into_iter().chain(cluster.agents.iter().map(|agent| agent.agent()));
    let closed: Vec<String> =
        servers.map(|server| server.to_string()).chain(vault_ports).chain([vip("bank-vault")]).collect();
    assert_eq!(reached(&cluster, &[&closed[..], &vault].concat()), [""; 0]);
    // These servers do answer, so it was the policy that blocked them.
    cluster.cli("ops", "policy set /shop --allow=cluster-access").expect(0);
    wait_until_reached(&cluster, &closed);
}
