//! A Compose stack with Debian's PostgreSQL, Redis and nginx on three agents.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use integration::images::{Image, Layer, Packing, busybox};
use integration::{FreshHost, OrFail, needs, postgres, within};
use serde_json::{Value, json};

use crate::server::site::{CHANGE_TIMEOUT, Site, Size, start_first_server};
use crate::server::traffic::Https;

const COMPOSE_FILE: &str = r#"name: shop
services:
  db:
    image: oci:${IMAGES}/postgres
    container_name: shop_db
    volumes: [data:/var/lib/postgresql/data]
    healthcheck:
      test: [CMD, psql, -h, 127.0.0.1, -U, postgres, -c, select 1]
      interval: 1s
      start_period: 2m
    stop_signal: SIGINT
    deploy:
      placement:
        constraints: ["node.hostname != ${CACHE_HOST}", "node.hostname != ${WEB_HOST}"]
  migrate:
    image: oci:${IMAGES}/postgres
    entrypoint: [psql, -h, shop_db, -U, postgres, -v, ON_ERROR_STOP=1]
    command: -f /migrations/001.sql
    volumes: [./migrations:/migrations:ro]
    depends_on:
      db: {condition: service_healthy}
  cache:
    image: oci:${IMAGES}/redis
    command: redis-server --protected-mode no --appendonly yes
    volumes: [./cache:/data]
    cap_drop: [ALL]
    read_only: true
    healthcheck: {test: redis-cli ping, interval: 1s, start_period: 2m}
    deploy:
      placement:
        constraints: ["node.hostname == ${CACHE_HOST}"]
  web:
    image: oci:${IMAGES}/nginx
    ports: ["31080:80"]
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
    labels:
      traefik.http.routers.web.rule: Host(`shop.example`)
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, start_period: 2m}
    depends_on:
      cache: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    deploy:
      placement:
        constraints: ["node.hostname == ${WEB_HOST}"]
volumes:
  data:
"#;
/// The clients exit until the server, which has no health check, accepts connections.
const SLOW_DEPENDENCY: &str = r#"name: slow
services:
  server: {image: "oci:${IMAGES}/redis", command: sh -c 'sleep 10; exec redis-server --protected-mode no'}
  client: &client
    image: oci:${IMAGES}/redis
    command: sh -c 'redis-cli -h server ping && touch /ready && exec sleep 1000'
    depends_on: [server]
  checked:
    <<: *client
    healthcheck: {test: test -e /ready, interval: 1s}
"#;
const MIGRATION: &str = "create table if not exists runs (id serial); insert into runs default values;\n";
/// nginx starts only if the names of its upstreams resolve.
const NGINX_CONF: &str = "user web; events {} http {
    access_log off;
    upstream services { server db:5432; server cache:6379; }
    server { listen 80; return 200 GREETING; }
}
";

fn redis() -> Image {
    // Debian: redis-server is a link to this program.
    let layer =
        Layer::new().packed(Packing::Plain).host_programs("/usr/bin/redis-check-rdb /usr/bin/redis-cli");
    let layer = layer.link("usr/bin/redis-server", "redis-check-rdb").dir("data");
    busybox().layer(layer).config("WorkingDir", json!("/data"))
}

fn nginx() -> Image {
    let layer = Layer::new().packed(Packing::Plain).host_programs("/usr/sbin/nginx");
    let layer = ["run", "var/lib/nginx", "var/log/nginx"].into_iter().fold(layer, Layer::dir);
    busybox().layer(layer).config("Cmd", json!(["/usr/sbin/nginx", "-g", "daemon off;"]))
}

struct Shop<'a> {
    site: &'a Site,
    server: &'a FreshHost,
}

impl Shop<'_> {
    #[track_caller]
    fn write(&self, name: &str, content: &str) {
        fs::write(self.site.user.path(name), content).or_fail(name);
    }

    #[track_caller]
    fn set_greeting(&self, greeting: &str) {
        self.write("nginx.conf", &NGINX_CONF.replace("GREETING", greeting));
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        let response = self.site.api(self.server, path).send();
        serde_json::from_str(&response.text).or_fail(&response.text)
    }

    /// A field of each app's only task.
    #[track_caller]
    fn tasks(&self, field: &str) -> BTreeMap<String, String> {
        let tasks = self.get("/marathon/v2/tasks");
        let text = |value: &Value| value.as_str().or_fail(&tasks).to_owned();
        let list = tasks["tasks"].as_array().or_fail(&tasks);
        let fields: BTreeMap<_, _> =
            list.iter().map(|task| (text(&task["appId"]), text(&task[field]))).collect();
        assert_eq!(fields.len(), list.len(), "{tasks}");
        fields
    }

    #[track_caller]
    fn wait_for_page(&self, greeting: &str) {
        let request = Https::ingress(&self.site.user, "shop.example", self.server.network.ip);
        within(CHANGE_TIMEOUT, format!("the ingress serves {greeting}"), || {
            (request.send().text == greeting).then_some(())
        });
    }

    #[track_caller]
    fn migration_runs(&self) -> String {
        self.site.user.run("tepui exec /shop/db -- psql -h db -U postgres -Atc 'select count(*) from runs'")
    }
}

#[test]
#[ignore = "needs root"]
fn a_stack_is_applied_edited_reverted_and_deleted_without_losing_data() {
    needs!("nginx", "redis-cli");
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server");
    let agents = [2, 3, 4].map(|number| site.host_with(number, &printed.agent));
    for (name, image) in [("postgres", postgres::image()), ("redis", redis()), ("nginx", nginx())] {
        image.write(&user.path(&format!("images/{name}")));
    }
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 3 });

    let shop = Shop { site: &site, server: &server };
    let registered = shop.get("/mesos/slaves");
    let host = |index: usize| &registered["slaves"][index]["hostname"];
    let images = user.path("images");
    user.run("mkdir migrations");
    shop.write(
        ".env",
        &format!("IMAGES={}\nCACHE_HOST={}\nWEB_HOST={}\n", images.display(), host(0), host(1)),
    );
    shop.write("compose.yaml", COMPOSE_FILE);
    shop.write("migrations/001.sql", MIGRATION);
    shop.set_greeting("hello");

    user.run("tepui apply --strict");
    shop.wait_for_page("hello");
    assert_eq!(shop.tasks("host").into_values().collect::<BTreeSet<_>>().len(), 3);
    let published =
        |agent: &FreshHost| user.try_run(&format!("curl -s http://{}:31080", agent.network.ip)).stdout;
    assert_eq!(agents.iter().map(published).collect::<String>(), "hello");
    assert_eq!(shop.migration_runs(), "1");
    assert_eq!(user.run("tepui exec /shop/cache -- redis-cli -h cache set basket 7"), "OK");

    let first = shop.tasks("id");
    let apps = shop.get("/marathon/v2/apps");
    user.run("tepui diff");
    assert!(user.run("tepui apply").ends_with("shop: up to date"));
    assert_eq!(shop.get("/marathon/v2/apps"), apps);
    assert_eq!(shop.tasks("id"), first);

    let restarted = || {
        let tasks = shop.tasks("id");
        first.keys().filter(|app| tasks.get(*app) != first.get(*app)).cloned().collect::<Vec<_>>()
    };
    shop.set_greeting("welcome");
    user.try_run("tepui diff").expect(1);
    user.run("tepui apply");
    shop.wait_for_page("welcome");
    assert_eq!(restarted(), ["/shop/web"]);

    shop.set_greeting("too many arguments");
    user.try_run("tepui apply --timeout=15secs").expect(1);
    assert_ne!(shop.get("/marathon/v2/deployments"), json!([]));
    shop.set_greeting("welcome");
    user.run("tepui apply");
    assert_eq!(shop.get("/marathon/v2/deployments"), json!([]));
    shop.wait_for_page("welcome");
    assert_eq!(restarted(), ["/shop/web"]);
    assert_eq!(shop.migration_runs(), "1");

    user.run("tepui delete -f compose.yaml");
    assert_eq!(shop.tasks("id"), BTreeMap::new());
    user.run("tepui apply");
    shop.wait_for_page("welcome");
    assert_eq!(shop.migration_runs(), "2");
    assert_eq!(user.run("tepui exec /shop/cache -- redis-cli get basket"), "7");

    shop.write("slow.yaml", SLOW_DEPENDENCY);
    user.run("tepui apply -f slow.yaml");
}
