//! `tepui marathon`: apps from their definition to their end, through the API that Marathon's clients use.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use integration::client::{Request, get, post};
use integration::ensemble::session_timeout_flag;
use integration::files::{gzip, tar};
use integration::images::busybox;
use integration::marathon::{ids, web};
use integration::{
    Cluster, Ensemble, FileServer, Marathon, Options, OrFail, Registry, TestCommand, eventually, needs,
};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::authentication::file;

#[test]
#[ignore = "needs root"]
fn an_app_is_created_scaled_restarted_and_deleted() {
    needs!("docker-registry", "skopeo", "curl");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let cluster = Cluster::start();
    let mut marathon = Marathon::start(&cluster, &[]);
    let at = marathon.address();
    let follow_events = || {
        let mut curl = Command::new("curl");
        let events =
            TestCommand::start(curl.arg("-sN").arg(format!("http://{at}/v2/events")), marathon.dir());
        eventually("the stream of events", || {
            events.stdout().contains("event_stream_attached").then_some(())
        });
        events
    };
    let events = follow_events();

    let created = post(at, "/v2/apps", &web("/shop/web", &image)).expect(201);
    let deployment = created.json()["deployments"][0]["id"].as_str().or_fail("a deployment").to_owned();
    assert_eq!(created.header("marathon-deployment-id"), Some(deployment.as_str()));
    assert_eq!(post(at, "/v2/apps", &web("/shop/web", &image)).status, 409);
    let first = marathon.wait_healthy("shop/web", 1);
    eventually("the event for the end of the deployment", || {
        let text = events.stdout();
        (text.contains("event: deployment_success") && text.contains(&deployment)).then_some(())
    });

    let inner = json!({"id": "/shop/web/part", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16});
    post(at, "/v2/apps", &inner).expect(422);
    // Another client of the event stream connects and disconnects.
    drop(follow_events());
    for name in ["group_change_failed", "event_stream_detached"] {
        eventually(name, || events.stdout().contains(&format!("event: {name}")).then_some(()));
    }

    let tasks = get(at, "/v2/apps//shop/web/tasks").expect(200).json();
    let (host, port) = (&tasks["tasks"][0]["host"], &tasks["tasks"][0]["ports"][0]);
    let server: SocketAddr =
        format!("{}:{port}", host.as_str().or_fail("a host")).parse().or_fail("an address");
    assert_eq!(get(server, "/").expect(200).text(), "ok\n");
    assert_eq!(ids(&get(at, "/v2/tasks?status=running").json()["tasks"]), first);
    for (query, count) in
        [("", 1), ("?label=tier==front", 1), ("?label=tier==back", 0), ("?id=web&cmd=HTTPD", 1)]
    {
        let apps = get(at, &format!("/v2/apps{query}")).expect(200).json();
        assert_eq!(apps["apps"].as_array().map(Vec::len), Some(count), "{query}");
    }

    marathon.send("PUT", "/v2/apps/shop/web", &json!({"instances": 2})).expect(200);
    let both = marathon.wait_healthy("shop/web", 2);
    assert!(both.contains(&first[0]), "scaling keeps what runs");

    // A new process finds the same apps and tasks.
    marathon.kill();
    marathon.resume();
    assert_eq!(marathon.wait_healthy("shop/web", 2), both);

    let killed = marathon.send("DELETE", &format!("/v2/apps/shop/web/tasks/{}", both[0]), &Value::Null);
    assert_eq!(killed.expect(200).json()["task"]["id"], json!(both[0]));
    eventually("the task is replaced", || {
        (!marathon.wait_healthy("shop/web", 2).contains(&both[0])).then_some(())
    });
    marathon.send("POST", "/v2/apps/shop/web/restart", &Value::Null).expect(200);
    let restarted = marathon.wait_healthy("shop/web", 2);
    assert!(restarted.iter().all(|task| !both.contains(task)), "{restarted:?} {both:?}");
    let chosen = json!({"ids": [restarted[0]]});
    marathon.send("POST", "/v2/tasks/delete?scale=true", &chosen).expect(200);
    assert_eq!(marathon.wait_healthy("shop/web", 1), restarted[1..]);
    assert_eq!(marathon.app("shop/web")["instances"], json!(1));

    marathon.send("DELETE", "/v2/apps/shop/web", &Value::Null).expect(200);
    assert_eq!(get(at, "/v2/apps").json(), json!({"apps": []}));
    eventually("its tasks have ended", || {
        let tasks = cluster.state("/tasks")["tasks"].clone();
        tasks.as_array()?.iter().all(|task| task["state"] != "TASK_RUNNING").then_some(())
    });
    let daemon = marathon.process();
    daemon.signal(Signal::TERM);
    assert!(daemon.wait().success(), "{}", daemon.log());
}

#[test]
#[ignore = "needs root"]
fn an_app_with_an_archive_a_volume_and_a_check_is_repaired_and_upgraded() {
    needs!();
    let shared = tempfile::tempdir().or_fail("a directory");
    let dir = shared.path().display().to_string();
    let cluster = Cluster::start_with(Options::default().agent(&format!("--host_path_volume_dirs={dir}")));
    let (server, marathon) = (FileServer::start(), Marathon::start(&cluster, &[]));
    let app = |version: &str| {
        let run = format!("#!/bin/sh\ntouch healthy; echo {version} >>data/begun; exec sleep 1000\n");
        let archive = server.put(&format!("{version}.tgz"), gzip(&tar(&[("kit/run", &run)])));
        json!({
            "id": "/shop", "cmd": "kit/run", "cpus": 0.1, "mem": 32, "instances": 2,
            "fetch": [{"uri": archive}],
            "container": {"type": "MESOS", "volumes": [
                {"containerPath": "data", "hostPath": dir, "mode": "RW"},
            ]},
            "healthChecks": [{
                "protocol": "COMMAND", "command": {"value": "[ -e healthy ] && [ -e data/begun ]"},
                "delaySeconds": 0, "intervalSeconds": 1, "gracePeriodSeconds": 30, "maxConsecutiveFailures": 2,
            }],
        })
    };
    marathon.send("POST", "/v2/apps", &app("one")).expect(201);
    let first = marathon.wait_healthy("shop", 2);

    cluster.cli(&["task", "exec", &first[0], "--", "rm", "healthy"]).wait().expect(0);
    let repaired = eventually("another instance replaces the unhealthy one", || {
        Some(marathon.wait_healthy("shop", 2)).filter(|now| !now.contains(&first[0]))
    });
    assert!(repaired.contains(&first[1]), "{first:?} {repaired:?}");

    marathon.send("PUT", "/v2/apps/shop", &app("two")).expect(200);
    let upgraded = marathon.wait_healthy("shop", 2);
    assert!(upgraded.iter().all(|task| !repaired.contains(task)), "{repaired:?} {upgraded:?}");
    let starts = fs::read_to_string(shared.path().join("begun")).or_fail("what has begun");
    assert_eq!(starts, "one\none\none\ntwo\ntwo\n");
    marathon.send("DELETE", "/v2/apps/shop", &Value::Null).expect(200);
}

#[test]
#[ignore = "needs root"]
fn waiting_apps_and_invalid_requests_are_explained() {
    needs!();
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let at = marathon.address();
    let app = json!({"id": "/huge", "cmd": "sleep 1000", "cpus": 1000, "mem": 16});
    post(at, "/v2/apps", &app).expect(201);
    let queued = eventually("an offer that is too small", || {
        let queued = get(at, "/v2/queue?embed=lastUnusedOffers").expect(200).json()["queue"][0].clone();
        let offers = queued["lastUnusedOffers"].as_array().map_or(0, Vec::len);
        (offers > 0).then_some(queued)
    });
    assert_eq!((&queued["app"]["id"], &queued["count"]), (&json!("/huge"), &json!(1)));
    assert_eq!(queued["lastUnusedOffers"][0]["reason"], json!(["InsufficientCpus"]));
    assert_eq!(queued.get("explanation"), None, "some clients fail on keys that they don't know");
    let explained =
        get(at, "/v2/queue?embed=explanation").expect(200).json()["queue"][0]["explanation"].clone();
    assert_eq!(explained["headline"], json!("1 instance waits for an agent that fits"));
    let locked = marathon.send("PUT", "/v2/apps/huge", &json!({"cpus": 999})).expect(409).json();
    let deployments = get(at, "/v2/deployments").expect(200).json();
    assert_eq!(locked["deployments"][0]["id"], deployments[0]["id"]);
    let path = format!("/v2/deployments/{}", deployments[0]["id"].as_str().or_fail("an id"));
    marathon.send("DELETE", &path, &Value::Null).expect(200);
    eventually("nothing is deployed", || (get(at, "/v2/deployments").json() == json!([])).then_some(()));
    assert_eq!(get(at, "/v2/apps/huge").expect(404).json()["message"], json!("App '/huge' does not exist"));

    let wrong = post(at, "/v2/apps", &json!({"id": "/web", "cmd": "sleep 1", "instances": -1})).expect(422);
    assert_eq!(wrong.json()["details"][0]["path"], json!("/instances"));
    marathon.send("POST", "/v2/apps", &Value::Null).expect(400);
    let group = json!({"id": "/g", "apps": [{"id": "a", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16}]});
    let planned =
        marathon.send("PUT", "/v2/groups?dryRun=true", &json!({"groups": [group]})).expect(200).json();
    assert_eq!(planned["steps"][0]["actions"], json!([{"action": "StartApplication", "app": "/g/a"}]));
    post(at, "/v2/groups", &group).expect(201);
    eventually("the app of the group runs", || (marathon.app("g/a")["tasksRunning"] == 1).then_some(()));
    assert_eq!(get(at, "/v2/groups").json()["groups"][0]["apps"][0]["id"], json!("/g/a"));
    marathon.send("DELETE", "/v2/groups/g", &Value::Null).expect(200);
    let info = get(at, "/v2/info").expect(200).json();
    assert_eq!((&info["elected"], &info["leader"]), (&json!(true), &json!(at.to_string())));
    assert_eq!(get(at, "/metrics").json()["gauges"]["marathon.apps.active.gauge"]["value"], json!(0.0));
    let unfit =
        marathon.send("PUT", "/v2/apps/unfit", &json!({"cmd": "sleep 1000", "cpus": 1000})).expect(201);
    let warning = unfit.header("warning").or_fail("a warning").to_owned();
    assert_eq!(warning, "299 - \"No known agent can run it: too few cpus on 1\"");
    let misspelled =
        json!({"id": "/m", "apps": [{"id": "a", "cmd": "sleep 1000", "instances": 0, "instnaces": 2}]});
    let created = post(at, "/v2/groups", &misspelled).expect(201);
    let warning = created.header("warning").or_fail("a warning").to_owned();
    assert_eq!(warning, "299 - \"unknown field /apps(0)/instnaces: did you mean instances?\"");
    assert_eq!(get(at, "/v2/nothing").expect(404).json(), json!({"message": "URI not found"}));
}

/// Starts two processes that keep their apps in ZooKeeper, and returns the leader first.
fn leader_and_standby(cluster: &Cluster, ensemble: &Ensemble) -> [Marathon; 2] {
    let flags = [format!("--zk={}", ensemble.url("/marathon")), session_timeout_flag()];
    let [first, second] = [(); 2].map(|()| Marathon::start(cluster, &flags));
    let known = eventually("both know the same leader", || {
        let known = first.leader()?;
        (second.leader()? == known).then_some(known)
    });
    if known == first.address().to_string() { [first, second] } else { [second, first] }
}

#[test]
#[ignore = "needs root"]
fn a_standby_process_forwards_requests_to_the_leader() {
    needs!("java");
    let (ensemble, cluster) = (Ensemble::shared(), Cluster::start());
    let [mut first, mut second] = leader_and_standby(&cluster, &ensemble);
    let (at, standby) = (first.address(), second.address());
    let labels = json!({"about": "a".repeat(5000)});
    let app = json!({"id": "/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16, "labels": labels});
    let created = post(standby, "/v2/apps", &app).expect(201);
    let (via, leads) = (format!("1.1 {standby}"), format!("http://{at}"));
    assert_eq!(created.header("x-marathon-via"), Some(via.as_str()));
    assert_eq!(created.header("x-marathon-leader"), Some(leads.as_str()));
    post(standby, "/v2/apps", &app).expect(409);
    // The standby passes on a long response as the leader has compressed it.
    let versions = get(standby, "/v2/apps/web/versions").expect(200).json();
    let path = format!("/v2/apps/web/versions/{}", versions["versions"][0].as_str().or_fail("a version"));
    let zipped = Request::new("GET", &path).header("Accept-Encoding", "gzip");
    let [direct, passed_on] = [at, standby].map(|to| zipped.send(to).or_fail("an answer").expect(200));
    assert_eq!(passed_on.header("content-encoding"), Some("gzip"));
    assert_eq!(passed_on.header("content-length"), direct.header("content-length"));
    assert_eq!(passed_on.body, direct.body);
    let looping = Request::new("GET", "/v2/apps").header("X-Marathon-Via", via).send(standby);
    let refused = looping.or_fail("an answer").expect(502).json();
    assert_eq!(refused["message"], json!("Detected proxying loop."));
    let events = get(standby, "/v2/events?event_type=x").expect(302);
    assert_eq!(events.header("location"), Some(format!("{leads}/v2/events?event_type=x").as_str()));
    let proxied = Request::new("GET", "/v2/events").header("X-Forwarded-For", "192.0.2.1");
    drop(proxied.events(standby).or_fail("the leader's events"));

    for query in ["backup=file:///backup.tar", "restore=s3://bucket/100%"] {
        let refused = second.send("DELETE", &format!("/v2/leader?{query}"), &Value::Null).expect(422).text();
        assert!(refused.contains("tepui backup"), "{refused}");
    }

    // The leader gives up its leadership, is stopped, is killed: each time the other process continues with the same
    // task.
    let task = ids(&second.wait_running("web", 1).into());
    second.send("DELETE", "/v2/leader", &Value::Null).expect(200);
    second.wait_until_it_leads();
    assert_eq!(ids(&first.wait_running("web", 1).into()), task);
    second.process().signal(Signal::TERM);
    assert!(second.process().wait().success(), "{}", second.log());
    first.wait_until_it_leads();
    assert_eq!(ids(&first.wait_running("web", 1).into()), task);
    second.resume();
    first.kill();
    second.wait_until_it_leads();
    assert_eq!(ids(&second.wait_running("web", 1).into()), task);
}

#[test]
#[ignore = "needs root"]
fn marathon_authenticates_to_the_master_with_its_own_flags() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    let logins = file(&cluster, "logins", r#"{"credentials": [{"principal": "keeper", "secret": "hush"}]}"#);
    let secret = file(&cluster, "secret", "hush\n");
    cluster.options().master =
        vec![format!("--credentials={}", logins.display()), "--authenticate_http_frameworks".to_owned()];
    cluster.start_master();
    cluster.start_agent();
    let flags = [
        "--mesos_authentication".to_owned(),
        "--mesos_authentication_principal=keeper".to_owned(),
        format!("--mesos_authentication_secret_file={}", secret.display()),
    ];
    let marathon = Marathon::start(&cluster, &flags);
    post(marathon.address(), "/v2/apps", &json!({"id": "/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16}))
        .expect(201);
    marathon.wait_running("web", 1);
    assert_eq!(cluster.state("/frameworks")["frameworks"][0]["principal"], json!("keeper"));
}

#[test]
#[ignore = "needs root"]
fn apps_of_another_marathon_are_imported() {
    needs!();
    let cluster = Cluster::start();
    let [old, new] = [(); 2].map(|()| Marathon::start(&cluster, &[]));
    let app = |id: &str| json!({"id": id, "cmd": "sleep 1000", "cpus": 0.1, "mem": 16, "labels": {"a": "b"}});
    post(
        old.address(),
        "/v2/groups",
        &json!({"id": "/shop", "dependencies": ["/base"], "apps": [app("web")]}),
    )
    .expect(201);
    post(old.address(), "/v2/apps", &app("/base/db")).expect(201);
    let import = |arguments: &[&str]| {
        let to = format!("--marathon={}", new.address());
        cluster.tepui(&[&["marathon", "import", &to], arguments].concat()).wait()
    };
    let url = format!("http://{}", old.address());
    let checked = import(&[&url, "--dry_run"]).expect(0).stdout;
    assert_eq!(checked.matches("accepted").count(), 3, "{checked}");
    assert_eq!(get(new.address(), "/v2/apps").json(), json!({"apps": []}));
    let created = import(&[&url]).expect(0).stdout;
    assert_eq!(created.matches("created").count(), 3, "{created}");
    new.wait_running("shop/web", 1);
    assert_eq!(new.app("base/db")["labels"], json!({"a": "b"}));
    assert_eq!(get(new.address(), "/v2/groups/shop").json()["dependencies"], json!(["/base"]));
    let again = import(&[&url]).expect(0).stdout;
    assert_eq!(again.matches("exists").count(), 3, "{again}");

    let bad = new.dir().join("old.json");
    fs::write(&bad, r#"{"apps": [{"id": "/bad", "cmd": "sleep 1000", "cpus": "many"}, {"id": "/good", "cmd": "sleep 1"}]}"#)
        .or_fail("writing a file");
    let path = bad.to_string_lossy();
    let partly = import(&[&path]).expect(1);
    assert!(
        partly.stdout.contains("/cpus: expected a number") && partly.stderr.contains("1 of 2"),
        "{partly:?}"
    );
    new.app("good");
    import(&["/nowhere.json"]).expect(2);
}

#[test]
#[ignore = "needs root"]
fn options_of_docker_run_reach_the_container() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let usual = "CHOWN,DAC_OVERRIDE,FOWNER,FSETID,KILL,SETGID,SETUID,SETPCAP,NET_BIND_SERVICE,SYS_CHROOT,AUDIT_WRITE,SETFCAP";
    let allowed = format!("--bounding_capabilities={usual},IPC_LOCK");
    let cluster = Cluster::start_with(integration::Options::default().agent(&allowed));
    let marathon = Marathon::start(&cluster, &[]);
    let parameters = json!([
        {"key": "env", "value": "COLOUR=red"}, {"key": "hostname", "value": "web-1"},
        {"key": "ulimit", "value": "nofile=100:200"}, {"key": "cap-add", "value": "IPC_LOCK"}
    ]);
    let app = |id: &str, docker: Value| {
        let mut app = json!({
            "id": id, "cpus": 0.1, "mem": 32, "container": {"type": "DOCKER", "docker": docker},
            "cmd": "echo $COLOUR; cat /proc/sys/kernel/hostname; ulimit -n; grep CapEff /proc/self/status; sleep 1000",
        });
        app["container"]["docker"]["image"] = json!(image);
        app
    };
    post(marathon.address(), "/v2/apps", &app("/options", json!({"parameters": parameters}))).expect(201);
    eventually("what the container was given", || {
        let output = cluster.cli(&["task", "logs", "options"]).wait().stdout;
        // IPC_LOCK is bit 14.
        (output == "red\nweb-1\n100\nCapEff:\t00000000a00445fb\n").then_some(())
    });
    post(marathon.address(), "/v2/apps", &app("/all", json!({"privileged": true}))).expect(201);
    let why = eventually("the refusal", || {
        let failure = marathon.app("all")["lastTaskFailure"].clone();
        failure["message"].as_str().map(str::to_owned)
    });
    assert!(why.contains("--allow_privileged"), "{why}");
}

/// The TLS library doesn't support RSA key exchange, so Marathon checks such servers with curl.
#[test]
#[ignore = "needs root"]
fn health_check_passes_with_legacy_tls_ciphers() {
    needs!("openssl", "curl");
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let line = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=a && \
                exec openssl s_server -www -tls1_2 -cipher AES128-GCM-SHA256 -key key -cert cert -accept $PORT0";
    let check = json!({"protocol": "HTTPS", "intervalSeconds": 1});
    let app = json!({"id": "/old", "cmd": line, "cpus": 0.1, "mem": 64, "healthChecks": [check]});
    post(marathon.address(), "/v2/apps", &app).expect(201);
    eventually("it is healthy", || (marathon.app("old")["tasksHealthy"] == 1).then_some(()));
}
