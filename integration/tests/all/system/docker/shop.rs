//! Debian's PostgreSQL, Redis and nginx on three agents: first compared with Docker, then through what only a cluster does.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use integration::{CommandOutput, OrFail, needs, within};
use serde_json::{Value, json};

use super::{Comparison, images};
use crate::server::site::CHANGE_TIMEOUT;
use crate::server::traffic::{Https, Traffic};

/// The clients exit until the server, which has no health check, accepts connections.
const SLOW_DEPENDENCY: &str = r"name: slow
services:
  server: {image: $REGISTRY/redis, command: sh -c 'sleep 10; exec redis-server --protected-mode no'}
  client: &client
    image: $REGISTRY/redis
    command: sh -c 'redis-cli -h server ping && touch /ready && exec sleep 1000'
    depends_on: [server]
    restart: on-failure
  checked:
    <<: *client
    healthcheck: {test: test -e /ready, interval: 1s}
";

struct Shop(Comparison);

impl Shop {
    /// Runs a line in the project's directory.
    #[track_caller]
    fn run(&self, line: &str) -> CommandOutput {
        self.0.site.user.spawn(&format!("cd tepui/shop && {line}")).wait_within(CHANGE_TIMEOUT)
    }

    #[track_caller]
    fn set_greeting(&self, greeting: &str) {
        self.run(&format!("sed -i '/location . /s/200 .*;/200 {greeting};/' nginx.conf")).expect(0);
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        let response = self.0.site.api(&self.0.hosts[0], path).send();
        serde_json::from_str(&response.text).or_fail(&response.text)
    }

    /// A field of the tasks of each app.
    #[track_caller]
    fn tasks(&self, field: &str) -> BTreeMap<String, BTreeSet<String>> {
        let tasks = self.get("/marathon/v2/tasks");
        let text = |value: &Value| value.as_str().or_fail(&tasks).to_owned();
        let mut fields = BTreeMap::<String, BTreeSet<String>>::new();
        for task in tasks["tasks"].as_array().or_fail(&tasks) {
            fields.entry(text(&task["appId"])).or_default().insert(text(&task[field]));
        }
        fields
    }

    #[track_caller]
    fn wait_for_page(&self, greeting: &str) {
        let request = Https::ingress(&self.0.site.user, "shop.example", self.0.hosts[0].network.ip);
        within(CHANGE_TIMEOUT, format!("the ingress serves {greeting}"), || {
            (request.send().text == greeting).then_some(())
        });
    }

    /// Updates the backend under requests to the published port of each agent.
    fn update_backend(&self) {
        let urls = self.0.hosts.iter().map(|host| format!("http://{}:3000/api", host.network.ip));
        let requests: Vec<Https> = urls.map(|url| Https::get(&self.0.site.user, &url)).collect();
        let traffic: Vec<Traffic> =
            requests.iter().map(|request| Traffic::start(request.clone(), "2")).collect();
        self.run("echo VERSION=2.1 >>.env && tepui apply --strict").expect(0);
        traffic.into_iter().for_each(Traffic::assert_none_failed);
        for request in requests {
            assert_eq!(request.send().text, "2.1");
        }
    }

    /// Only the service whose file has changed is restarted, and a failed edit can be reverted.
    fn edit_and_revert(&self) {
        let first = self.tasks("id");
        let migrations = self.run("tepui job history shop-migrate --json").expect(0).stdout;
        self.run("tepui diff").expect(0);
        assert!(self.run("tepui apply").expect(0).stdout.ends_with("shop: up to date\n"));
        assert_eq!(self.tasks("id"), first);

        self.set_greeting("too many arguments");
        self.run("tepui diff").expect(1);
        self.run("tepui apply --timeout=15secs").expect(1);
        self.set_greeting("welcome");
        self.run("tepui apply").expect(0);
        self.wait_for_page("welcome");
        assert_eq!(self.get("/marathon/v2/deployments"), json!([]));
        let tasks = self.tasks("id");
        let restarted: Vec<_> = first.keys().filter(|app| tasks.get(*app) != first.get(*app)).collect();
        assert_eq!(restarted, ["/shop/web"]);
        assert_eq!(self.run("tepui job history shop-migrate --json").stdout, migrations);
    }
}

#[test]
#[ignore = "needs root, Docker"]
fn postgres_redis_and_nginx_on_three_agents_behave_as_under_docker() {
    needs!("nginx", "redis-cli");
    let images = [("postgres", images::postgres()), ("redis", images::redis()), ("nginx", images::nginx())];
    let shop = Shop(Comparison::start(3, &images));
    let agents = shop.get("/mesos/slaves");
    let hostname = |index: usize| {
        let address = format!("@{}:", shop.0.hosts[index].network.ip);
        let mut all = agents["slaves"].as_array().or_fail(&agents).iter();
        all.find(|agent| agent["pid"].to_string().contains(&address)).or_fail(&agents)["hostname"].clone()
    };
    shop.0.run("shop", &format!("WEB_HOST={} CACHE_HOST={}", hostname(0), hostname(1)));

    shop.wait_for_page("hello");
    assert_eq!(shop.tasks("host").into_values().flatten().collect::<BTreeSet<_>>().len(), 3);
    // In the project's directory, other commands accept the names of services too.
    assert_eq!(shop.run("tepui exec cache redis-cli get basket").expect(0).stdout, "7\n");
    assert!(shop.run("tepui logs shop").expect(0).stdout.contains("cache"));
    shop.run("tepui logs db && tepui app show api").expect(0);
    shop.update_backend();
    shop.edit_and_revert();

    fs::write(shop.0.site.user.path("tepui/shop/slow.yaml"), SLOW_DEPENDENCY).or_fail("slow.yaml");
    shop.run("tepui apply -f slow.yaml").expect(0);
}
