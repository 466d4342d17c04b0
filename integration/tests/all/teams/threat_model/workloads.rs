//! What two teams run without any setting of their own, and what neither can do to the other's.

use std::process::Command;

use integration::process::check_output;
use integration::{OrFail, eventually, needs, postgres};
use serde_json::json;

use super::assert_refused;
use super::cluster::SharedCluster;
use crate::teams::{get, send};

const TEAMS: [(&str, &str); 2] = [("shop", "anna"), ("bank", "ben")];

/// Submits a database with a volume, a pod and an exposed web app.
fn deploy_stack(cluster: &SharedCluster, team: &str, member: &str, postgres: &str) {
    let database = json!({
        "id": format!("/{team}/db"), "cpus": 0.5, "mem": 256,
        "container": {"docker": {"image": postgres}, "volumes": [
            {"containerPath": "data", "mode": "RW", "persistent": {"size": 100}},
            {"containerPath": "/var/lib/postgresql/data", "hostPath": "data", "mode": "RW"},
        ]},
    });
    cluster.submit(member, &database).expect(201);
    let mut containers = [
        cluster.pod_container("server", &format!("echo pod of {team} >index.html; exec httpd -f -p 80")),
        cluster.pod_container(
            "sidecar",
            "until wget -qO /pages/copy 127.0.0.1; do sleep 0.1; done; exec sleep 1000",
        ),
    ];
    for container in &mut containers {
        container["volumeMounts"] = json!([{"name": "pages", "mountPath": "/pages"}]);
    }
    let pod = json!({"id": format!("/{team}/pod"), "volumes": [{"name": "pages"}], "containers": containers});
    cluster.submit(member, &pod).expect(201);
    let web = format!(
        "app create --id=/{team}/web --image={} --expose={team}.example --no-wait",
        cluster.busybox()
    );
    let script = format!("--command=echo web of {team} >index.html; exec httpd -f -p $PORT");
    cluster.cli_with(member, &web, &[&script]).expect(0);
}

fn query(cluster: &SharedCluster, team: &str, member: &str, sql: &str) -> String {
    eventually(format!("the database of {team} answers"), || {
        let psql = format!("psql -h db-{team}.marathon.mesos -U postgres -qtAc \"{sql}\"");
        Some(cluster.exec(member, &format!("{team}/db"), &psql)).filter(|output| output.code == 0)
    })
    .stdout
}

#[test]
#[ignore = "needs root"]
fn two_teams_each_run_a_database_a_pod_and_a_web_app() {
    needs!("setpriv");
    let mut cluster = SharedCluster::start();
    let postgres = cluster.add_image("postgres", &postgres::image());
    for (team, member) in TEAMS {
        deploy_stack(&cluster, team, member, &postgres);
    }
    for (team, member) in TEAMS {
        let page = eventually("the ingress serves the app", || cluster.page(&format!("{team}.example")));
        assert_eq!(page, format!("web of {team}"));
        eventually("the sidecar has reached the server, and they share a volume", || {
            let copy = cluster.exec(member, &server_of_pod(&cluster, member)?, "cat /pages/copy");
            (copy.stdout.trim() == format!("pod of {team}")).then_some(())
        });
        cluster.tasks_of(&format!("/{team}/db"));
        query(&cluster, team, member, &format!("create table owner as select '{team}'"));
    }
    // The teams and their policies are in the registry.
    cluster.master.kill_master();
    cluster.master.start_master();
    eventually("the agents are back", || {
        (cluster.cli("ops", "agents list").stdout.matches(" active").count() == 2).then_some(())
    });
    assert_refused(&cluster.run("anna", "--network=host", "true"), "host-network");
    cluster.cli("anna", "app restart /shop/db").expect(0);
    assert_eq!(query(&cluster, "shop", "anna", "table owner").trim(), "shop");

    let job = format!("job create --name=report --schedule=R1/2100-01-01T00:00:00Z/PT1H --image={postgres}");
    let report =
        "--command=! grep -q '^ *0 *0 ' /proc/self/uid_map && psql -h db.shop.marathon.mesos -U postgres -l";
    cluster.cli_with("anna", &job, &[report]).expect(0);
    cluster.cli("anna", "job run report").expect(0);

    // Root in the container is no user of the host, and neither are the owners of its files.
    let ids = cluster.exec("anna", "shop/db", "id -u; cat /proc/self/uid_map").expect(0).stdout;
    let ids: Vec<&str> = ids.split_whitespace().collect();
    assert!(ids[..2] == ["0", "0"] && ids[2] != "0", "{ids:?}");
    cluster.exec("anna", "shop/db", "cp /bin/busybox $PGDATA/shell; chmod 4755 $PGDATA/shell").expect(0);
    let mut find = Command::new("find");
    find.args(cluster.agents.iter().map(|agent| agent.work_dir()))
        .args(["-name", "shell", "-printf", "%U\n"]);
    let owners = check_output(&mut find);
    assert!(!owners.is_empty() && owners.lines().all(|owner| owner != "0"), "{owners}");

    assert_data_of_bank_is_private(&cluster);
}

fn server_of_pod(cluster: &SharedCluster, member: &str) -> Option<String> {
    let tasks = get(member, cluster.master.master(), "/tasks").json();
    let server = tasks["tasks"].as_array()?.iter().find(|task| task["name"] == "server")?;
    server["id"].as_str().map(str::to_owned)
}

fn assert_data_of_bank_is_private(cluster: &SharedCluster) {
    let task = cluster.tasks_of("/bank/db")[0]["id"].as_str().or_fail("an id").to_owned();
    assert_ne!(cluster.exec("anna", &task, "true").code, 0);
    assert_ne!(cluster.cli("anna", &format!("logs {task}")).code, 0);
    assert!(!cluster.cli("anna", "app list").expect(0).stdout.contains("bank"));
    assert_refused(&cluster.cli("anna", "app delete /bank/db --force"), "not allowed");

    cluster.cli("ben", "app delete /bank/db --force").expect(0);
    let trashed = eventually("the volume is in the trash", || {
        let list = cluster.cli("ben", "volume list").expect(0).stdout;
        Some(list.lines().find(|line| line.contains("trashed"))?.split_whitespace().next()?.to_owned())
    });
    assert!(!cluster.cli("anna", "volume list").expect(0).stdout.contains("bank"));
    for agent in &cluster.agents {
        for action in ["purge", "restore&role=shop&volume=mine"] {
            let path = format!("/api/trash?id={trashed}&action={action}");
            send("anna", agent.agent(), "POST", &path, &json!(null)).expect(404);
        }
    }
    cluster.cli("ben", &format!("volume purge {trashed}")).expect(0);
}

#[test]
#[ignore = "needs root"]
fn members_are_confined_to_their_teams_names_secrets_and_quota() {
    let cluster = SharedCluster::start();
    let exposed = |id: &str, host: &str| {
        let mut app = cluster.app(id, &format!("echo {id} >index.html; exec httpd -f -p $PORT0"));
        app["labels"] = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": host});
        app
    };
    cluster.submit("ben", &exposed("/bank/vault", "bank.example")).expect(201);
    let refusal = cluster.submit("anna", &exposed("/shop/fake", "BANK.example"));
    let text = refusal.text();
    assert!(refusal.status >= 400 && text.contains("bank.example") && !text.contains("vault"), "{text}");
    cluster.submit("anna", &exposed("/shop/web", "shop.example")).expect(201);
    assert_eq!(eventually("the ingress serves it", || cluster.page("bank.example")), "/bank/vault");

    std::fs::write(cluster.master.path("password"), "open sesame").or_fail("a file");
    cluster
        .cli(
            "ben",
            &format!("secret set /bank/key --from_file={}", cluster.master.path("password").display()),
        )
        .expect(0);
    assert_eq!(
        cluster.run("ben", "--secret_env=KEY=/bank/key", "echo $KEY").expect(0).stdout,
        "open sesame\n"
    );
    assert_refused(&cluster.run("anna", "--secret_env=KEY=/bank/key", "echo $KEY"), "/bank/key");

    assert_refused(&cluster.run("anna", "--role=bank", "true"), "not allowed");
    assert_refused(&cluster.run("anna", "--role=*", "true"), "not allowed");
    assert_refused(&cluster.run("anna", "--label=tepui.path=/bank", "true"), "not allowed");
    assert_refused(&cluster.run("anna", "--cpus=5", "true"), "quota");
    cluster.run("anna", "--cpus=3", "true").expect(0);
    for command in [
        "quota set shop --limit=cpus:100",
        "policy set /shop --allow=privileged",
        "team update shop --quota=cpus:100",
    ] {
        assert_refused(&cluster.cli("anna", command), "not allowed");
    }
}
