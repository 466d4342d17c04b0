//! A project on two agents behaves as on one host: its files, its addresses and its home agent.

use std::fs;

use integration::{OrFail, needs};
use serde_json::json;

use super::Comparison;
use crate::app_commands::assert_contains;

const FILES: &str = "services:
  web:
    image: IMAGE
    command: sleep 1000
    environment: ['VERSION=${VERSION:-1}']
    volumes: [./uploads:/uploads, ./settings:/settings, './key:/key:ro', ./cookie:/cookie, ./cache:/cache, ./www:/www]
    secrets: [{source: token, uid: '70', gid: '71', mode: 0440}]
  worker:
    image: IMAGE
    command: sh -c 'trap \"[ ! -e /tmp/save ] || { rm /tmp/save; echo saved >/state; }; exit\" TERM; sleep 1000 & wait'
    user: '33'
    volumes: [./state:/state, './key:/key:ro']
    tmpfs: [/tmp]
  db: {image: IMAGE, command: sleep 1000, user: '70', volumes: [./db:/db]}
secrets: {token: {file: ./settings}}
";
const HOSTS: &str = "services:
  db:
    image: IMAGE
    command: httpd -f -h /etc
    hostname: node1
    ports: ['9000:80']
    volumes: ['DATA:/data']
    networks: {fixed: {ipv4_address: 172.28.0.254}, default: {}}
  hub: {image: IMAGE, command: httpd -f -p 8123, network_mode: host}
  peer: {image: IMAGE, command: httpd -f -h /etc}
  pool: {image: IMAGE, command: sleep 1000, scale: 2, labels: {TEPUI_DRAIN_DELAY: 0, TEPUI_READY_DELAY: 0}}
networks: {fixed: {ipam: {config: [{subnet: 172.28.0.0/24}]}}}
";

impl Comparison {
    pub(super) fn with_project(file: &str) -> Comparison {
        let cluster = Comparison::start(2, &[]);
        let user = &cluster.site.user;
        let image = format!("{}/busybox", cluster.registry);
        user.run(&format!(
            "mkdir shop; skopeo copy -q --dest-tls-verify=false oci:images/busybox docker://{image}"
        ));
        fs::write(user.path("shop/compose.yaml"), file.replace("IMAGE", &image)).or_fail("compose.yaml");
        cluster
    }

    /// Runs a line in the project's directory, and returns all its output.
    #[track_caller]
    pub(super) fn in_project(&self, line: &str) -> String {
        self.site.user.run(&format!("cd shop && {{ {line}; }} 2>&1 </dev/null"))
    }

    #[track_caller]
    pub(super) fn exec(&self, service: &str, line: &str) -> String {
        self.in_project(&format!("tepui compose exec -T {service} sh -c '{line}'"))
    }

    #[track_caller]
    fn host_of(&self, service: &str) -> String {
        self.in_project(&format!("tepui compose ps {service} | awk 'NR == 2 {{ print $4 }}'"))
    }
}

#[test]
#[ignore = "needs root"]
fn project_files_arrive_as_they_are_and_become_data_when_they_are_changed() {
    needs!();
    let cluster = Comparison::with_project(FILES);
    let run = |line: &str| cluster.in_project(line);
    run("mkdir uploads; touch uploads/.gitkeep; for n in $(seq 300); do echo $n >uploads/$n; done");
    run(
        "echo old | tee settings key cookie state; chown 999 key cookie uploads/1; chmod 600 key cookie uploads/1",
    );
    run(
        "mkdir -p cache www/tmp uploads/own.d; echo 0 >www/count; chmod a+w cache www/count; chown 33 www/tmp uploads/own.d",
    );
    run("mkdir -p db/base; (cd db/base; touch $(seq 300)); chmod -R go= db; chown -R 999 db");
    assert_contains(&run("tepui compose up -d"), &["no memory limit"]);
    assert_eq!(cluster.exec("db", "stat -c %u:%a /db /db/base /db/base/1"), "70:700\n70:700\n70:600");
    let chosen = cluster.exec("web", "stat -c %u:%a /cache /www/count /www/tmp /uploads/own.d");
    assert_eq!(chosen, "0:777\n0:666\n33:755\n33:755");
    assert_eq!(run("tepui apply"), "shop: up to date");
    let owners =
        cluster.exec("web", "stat -c %u:%a /key /cookie /uploads/1 /run/secrets/token; chown 5 /cookie");
    assert_eq!(owners, "999:600\n999:600\n999:600\n70:440");
    assert_eq!(cluster.exec("worker", "stat -c %u:%a /key /state"), "33:600\n33:644");

    assert_contains(
        &run("echo new >settings; VERSION=2 tepui compose restart web"),
        &["edited /run/secrets/token, /settings"],
    );
    assert_eq!(cluster.exec("web", "cat /settings; echo $VERSION"), "new\n1");
    assert_eq!(
        run(
            "tepui compose history --format=json | jq -c '[.[0].Result, .[0].Good, .[0].Release > .[1].Release]'"
        ),
        r#"["restarted with edited files",false,true]"#
    );
    run(
        "cp -a . ../copy; cd ../copy; echo other >settings; tepui compose -f compose.yaml -p shop restart web",
    );
    assert_eq!(cluster.exec("web", "cat /settings"), "new");

    // Only the directories are volumes so far. The worker changes its file as it stops.
    assert_eq!(
        run("tepui volume list | grep -o '/shop/[^ ]*' | sort | xargs"),
        "/shop/bind.cache /shop/bind.db /shop/bind.uploads /shop/bind.www"
    );
    let host = cluster.host_of("worker");
    cluster.exec("worker", "touch /tmp/save");
    run("tepui compose restart worker && tepui compose down && tepui compose up -d");
    assert_eq!((cluster.exec("worker", "cat /state"), cluster.host_of("worker")), ("saved".to_owned(), host));
    assert_contains(&run("echo 2 >state; tepui apply; echo old >state"), &["/state has changed both"]);

    let missing = run("mv key moved-key; tepui apply; mv moved-key key");
    assert_contains(&missing, &["'./key' doesn't exist here, but the deployed service has it"]);

    assert_contains(&run("rm uploads/300; tepui apply"), &["removes 1 file (300), to the trash"]);
    assert_contains(
        &run("mv uploads moved; mkdir uploads; touch uploads/.gitkeep; tepui apply"),
        &["keeps 299 files"],
    );
    assert_eq!(cluster.exec("web", "ls /uploads | grep -c ^[0-9]; touch /uploads/own"), "299");
    assert_contains(
        &run("rm -r uploads; mv moved uploads; rm uploads/299; tepui apply"),
        &["keeps 1 file (299)"],
    );
    assert_contains(&run("tepui apply --overwrite_files"), &["removes 1 file (299)"]);
    assert_eq!(cluster.exec("web", "ls /uploads | grep -c ^[0-9]; ls /uploads/own"), "298\n/uploads/own");
}

#[test]
#[ignore = "needs root"]
fn services_keep_their_addresses_and_find_their_host_again() {
    needs!();
    let cluster = Comparison::with_project(&HOSTS.replace("DATA", "/var/lib/shop"));
    let run = |line: &str| cluster.in_project(line);
    cluster.hosts[1].run("mkdir /var/lib/shop && echo rows >/var/lib/shop/table");
    cluster.hosts[1].run("ip address add 2001:db8::2/64 dev eth0 nodad");
    let notes = ["can't reach containers at their addresses in 172.28.0.0/24", "port 9000 by IPv6"];
    assert_contains(&run("tepui compose up -d"), &notes);
    cluster.site.wait_for("tepui status", |status| status.stdout.contains("no IPv4 default route"));

    let second = cluster.hosts[1].network.ip.to_string();
    assert_eq!(["db", "hub"].map(|service| cluster.host_of(service)), [second.as_str(); 2]);
    assert_eq!(cluster.exec("db", "hostname -i"), "172.28.0.254");
    assert_eq!(cluster.exec("db", "grep -cw node1 /etc/hosts"), "1");

    assert_contains(&run("tepui compose up -d --scale db=2; true"), &["can have only one replica"]);
    assert_contains(&run("! tepui compose up -d --scale hub=2 hub"), &["can't listen on the same port"]);
    run("! tepui compose up -d --scale hub=2 hub");
    run("tepui compose up -d --scale hub=1 hub");

    let look_up = |name: &str| {
        cluster.exec("db", &format!("nslookup -type=a {name}. | sed -n \"s/^Address: //p\" | sort"))
    };
    let addresses = || {
        cluster
            .site
            .wait_for("tepui exec shop/db nslookup -type=a tasks.pool. | grep -c '^Address: '", |seen| {
                seen.stdout == "2\n"
            });
        [cluster.exec("peer", "hostname -i"), look_up("tasks.pool")]
    };
    let before = addresses();
    assert_eq!(look_up("peer"), before[0]);
    assert!(!before[1].contains(&look_up("pool")), "several replicas have a service address");
    assert_contains(&cluster.exec("db", &format!("nslookup {}", before[0])), &["name = peer"]);
    run("tepui compose restart peer pool");
    assert_eq!(addresses(), before);

    // The other host now has the path too, and more free memory.
    run("tepui compose down");
    let image = format!("{}/busybox", cluster.registry);
    run(&format!(
        "echo 'services: {{a: {{image: {image}, scale: 0}}}}' >../other.yaml; tepui compose -f ../other.yaml -p other up -d"
    ));
    cluster.hosts[0].run("mkdir /var/lib/shop && echo stale >/var/lib/shop/table");
    let busy =
        json!({"id": "busy", "cmd": "sleep 1000", "mem": 2048, "constraints": [["hostname", "IS", second]]});
    run(&format!("echo '{busy}' >../busy.json; tepui app create ../busy.json"));
    run("tepui compose up -d");
    assert_eq!(cluster.exec("db", "cat /data/table"), "rows");
    assert_eq!(addresses(), before);

    // While another container has its address, the name and the cached address still lead to the service.
    run("tepui compose stop peer");
    run(&format!(
        "tepui run -d --network=shop --ip={} {image} sleep 1000 && tepui compose start peer",
        before[0]
    ));
    assert_ne!(cluster.exec("peer", "hostname -i"), before[0]);
    cluster.site.wait_for(&format!("tepui exec shop/db timeout 2 wget -qO- {}/passwd", before[0]), |seen| {
        seen.code == 0
    });
}

#[test]
#[ignore = "needs root"]
fn file_that_replicas_change_on_two_agents_shows_in_the_status() {
    needs!();
    let file = "services:
  web: {image: IMAGE, command: sleep 1000, volumes: [./log:/log], deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}}
";
    let cluster = Comparison::with_project(file);
    cluster.in_project("echo start >log; tepui compose up -d");
    for index in [1, 2] {
        cluster.exec(&format!("--index {index} web"), "echo line >>/log");
    }
    cluster.site.wait_for("tepui status", |seen| seen.stdout.contains("have changed separate copies"));
    check_restart_after_failed_edit(&cluster);
}

/// A restart with a broken file fails, and the one after the file is reverted replaces the instance that was left.
fn check_restart_after_failed_edit(cluster: &Comparison) {
    let service = json!({
        "image": format!("{}/busybox", cluster.registry), "command": "sh /run.sh", "volumes": ["./run.sh:/run.sh:ro"],
        "labels": {"TEPUI_DRAIN_DELAY": "0"}, "stop_grace_period": "0s",
        "deploy": {"update_config": {"order": "start-first", "monitor": "2s"}},
    });
    let run = |line: &str| cluster.in_project(&format!("mkdir -p ../edit; cd ../edit; {line}"));
    let file = json!({"services": {"web": service}});
    run(&format!("echo '{file}' >compose.yaml; echo 'exec sleep 1000' >run.sh; tepui compose up --wait"));
    let first = run("tepui compose ps -q");
    run("echo 'exit 1' >run.sh; ! tepui compose restart");
    run("echo 'exec sleep 1000' >run.sh; tepui compose restart");
    assert!(!run("tepui compose ps -q").contains(&first));
}

#[test]
#[ignore = "needs root"]
fn failing_health_check_holds_back_only_the_services_that_wait_for_it() {
    needs!();
    let file = "services:
  db: {image: IMAGE, command: sleep 1000, healthcheck: {test: 'false', interval: 1s, retries: 1}}
  web: {image: IMAGE, command: sleep 1000, depends_on: {db: {condition: service_healthy}}}
  seed: {image: IMAGE, command: 'true', depends_on: [db]}
  admin: {image: IMAGE, command: sleep 1000, depends_on: {seed: {condition: service_completed_successfully}}}
  proxy: {image: IMAGE, command: sleep 1000, depends_on: [db]}
";
    let cluster = Comparison::with_project(file);
    let compose = |command: &str| cluster.in_project(&format!("tepui compose {command}"));
    let running = || compose("ps --services --status=running");
    for command in ["up -d", "restart web", "run -T web true"] {
        let output = cluster.in_project(&format!("! tepui compose {command}"));
        assert_contains(&output, &["/shop/db: it is unhealthy"]);
    }

    // Whether a failed `up` gets as far as `admin` depends on how soon `db` fails.
    compose("up -d admin");
    compose("stop");
    // The second time, `db` runs already. Without the files, the conditions come from the deployed apps.
    for command in ["start", "-p shop start"] {
        let output = cluster.in_project(&format!("! tepui compose {command}"));
        assert_contains(&output, &["/shop/db: it is unhealthy", "/shop/web: left as it was"]);
        assert_eq!(running(), "admin\ndb\nproxy");
    }

    for command in ["down web", "up -d admin proxy", "stop", "start", "restart", "run -T proxy true"] {
        compose(command);
    }
    assert_eq!(running(), "admin\ndb\nproxy");
}
