//! An ordinary team's month on `tepui server`, in which no command may be refused.

use std::cell::Cell;
use std::fs;

use integration::images::busybox;
use integration::{FreshHost, OrFail};

use crate::server::site::{Site, Size, start_first_server};

const COMPOSE: &str = r#"x-server: &server
  image: tepui.internal/shop/base:1
  restart: always
  mem_limit: 32m
  stop_grace_period: 0s
  command: [sh, -c, 'echo $$PAGE >/tmp/index.html; exec httpd -f -p 8080 -h /tmp']
  expose: [8080]
services:
  web:
    <<: *server
    environment: {PAGE: "${PAGE:-shop}", DB_PASSWORD: "${DB_PASSWORD}", COMMIT: "${GIT_COMMIT:-unknown}"}
    labels: &route
      traefik.http.routers.web.rule: Host(`${SITE}`)
      HAPROXY_DEPLOYMENT_GROUP: ${SITE}
  canary:
    <<: *server
    profiles: [canary]
    environment: {PAGE: canary}
    labels: *route
  maintenance:
    <<: *server
    profiles: [maintenance]
    environment: {PAGE: closed}
    labels:
      traefik.http.routers.maintenance.rule: Host(`${SITE}`)
  db:
    <<: *server
    environment: {PAGE: rows, DB_PASSWORD: "${DB_PASSWORD}"}
    ports: ['3000:8080']
    volumes: [data:/data]
    logging: {driver: json-file}
volumes:
  data: {name: shop-data}
"#;
const REMOTE: &str = "git init --quiet && git remote add origin https://git.example/shop.git";

struct Team<'a> {
    site: &'a Site,
    server: &'a FreshHost,
    /// The Compose file in the team's repository.
    compose: String,
    password: &'static str,
    pipelines: Cell<u32>,
}

impl Team<'_> {
    /// Runs a command in a checkout of the current file.
    fn run_in(&self, directory: &str, line: &str) -> String {
        let user = &self.site.user;
        user.run(&format!("mkdir -p {directory} && cd {directory} && {{ [ -d .git ] || {{ {REMOTE}; }}; }}"));
        fs::write(user.path(directory).join("compose.yaml"), &self.compose).or_fail("compose.yaml");
        user.run(&format!("cd {directory} && ({line})"))
    }

    /// A laptop has its own login, and its variables in `.env`.
    fn laptop(&self, name: &str, line: &str) -> String {
        let password = self.password;
        let env = format!("COMPOSE_PROJECT_NAME=shop/prod\\nSITE=shop.example\\nDB_PASSWORD={password}\\n");
        self.run_in(
            &format!("{name}/shop"),
            &format!("printf '{env}' >.env && export TEPUI_CONTEXT={name} && {line}"),
        )
    }

    /// A pipeline has a new checkout each time, a token, and its variables in the shell.
    fn pipeline(&self, host: &str, line: &str) {
        let number = self.pipelines.replace(self.pipelines.get() + 1);
        let variables = format!("SITE={host} DB_PASSWORD={} GIT_COMMIT=c{number}", self.password);
        let token = "TEPUI_TOKEN=$(jq -r .token ../../ci.json)";
        self.run_in(&format!("builds/{number}"), &format!("export {token} {variables} && {line}"));
    }

    fn expect_page(&self, host: &str, page: &str) {
        let request = format!("curl -sm 3 -H 'Host: {host}' http://{}/", self.server.network.ip);
        self.site.wait_for(&request, |output| output.stdout.trim() == page);
    }

    fn edit(&mut self, old: &str, new: &str) {
        assert!(self.compose.contains(old), "{old}");
        self.compose = self.compose.replace(old, new);
    }
}

#[test]
#[ignore = "needs root"]
fn an_ordinary_month_meets_no_refusal() {
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    let line = "TEPUI_READY_DELAY=0secs TEPUI_DRAIN_DELAY=0secs tepui server --agent";
    user.run(&start_first_server(&mut server, line).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });

    busybox().write(&user.path("image"));
    user.run("tepui team create shop && tepui image push oci:image tepui.internal/shop/base:1");
    user.run("tepui token create ci --name=ci --role=edit --path=/shop --json >ci.json");
    for name in ["ana", "ben"] {
        let invitation = format!("tepui token create user --name={name} --role=edit --path=/shop");
        user.run(&format!(
            "tepui login --join=$({invitation}) --context={name} && tepui context use default"
        ));
    }
    let mut team = Team {
        site: &site,
        server: &server,
        compose: COMPOSE.to_owned(),
        password: "tangerine",
        pipelines: Cell::new(0),
    };
    let release = "tepui apply -p shop/prod --rollback";

    // Laptops and the pipeline take turns.
    team.laptop("ana", "tepui compose up -d --wait");
    team.pipeline("shop.example", release);
    team.laptop("ben", "tepui apply --rollback && tepui compose run --rm -T db true");
    team.expect_page("shop.example", "shop");

    // Each branch has a preview, which may be deployed again after its removal.
    for branch in ["pr-1", "pr-2"] {
        let host = format!("{branch}.preview.example");
        team.pipeline(&host, &format!("PAGE={branch} tepui apply -p shop/{branch}"));
        team.expect_page(&host, branch);
    }
    team.pipeline("pr-1.preview.example", "tepui compose -p shop/pr-1 down && tepui apply -p shop/pr-1");
    team.pipeline(
        "none",
        "tepui delete -p shop/pr-1 --volumes --yes && tepui delete -p shop/pr-2 --volumes --yes",
    );

    team.laptop("ana", "tepui compose up -d --wait --no_deps canary");
    team.expect_page("shop.example", "canary");
    team.laptop("ana", "tepui compose stop canary");

    team.laptop("ben", "tepui compose up -d maintenance && tepui compose stop web");
    team.expect_page("shop.example", "closed");
    team.laptop("ben", "tepui compose start web && tepui compose stop maintenance");
    team.expect_page("shop.example", "shop");

    // The renamed service has the volume and the port.
    team.laptop("ana", "tepui compose exec -T db touch /data/orders");
    team.edit("\n  db:", "\n  postgres:");
    team.pipeline("shop.example", &format!("{release} --prune"));
    assert_eq!(team.laptop("ben", "tepui compose exec -T postgres ls /data"), "orders");

    // A new variable is optional: at first no checkout sets it, and then only the pipeline does.
    team.edit("COMMIT: ", "BANNER: \"${BANNER:-}\", COMMIT: ");
    team.laptop("ana", "tepui apply");
    team.pipeline("shop.example", &format!("BANNER=sale {release}"));
    team.laptop("ben", "tepui apply");

    team.password = "clementine";
    team.pipeline("shop.example", release);
    assert_eq!(team.laptop("ana", "tepui compose exec -T web sh -c 'echo $DB_PASSWORD'"), "clementine");

    team.laptop("ben", "tepui rollback && tepui compose down && tepui compose up -d --wait");
    team.expect_page("shop.example", "shop");
    site.wait_for(&format!("curl -sm 3 http://{}:3000/", server.network.ip), |output| {
        output.stdout == "rows\n"
    });
}
