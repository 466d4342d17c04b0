//! The rules of the restricted policy, through every way to start a process.

use std::fs;

use integration::task::{executor, framework, shell, task_in};
use integration::{OrFail, Scheduler, eventually};
use serde_json::{Value, json};

use super::assert_refused;
use super::cluster::SharedCluster;
use crate::authentication::login;
use crate::teams::{SECRET, get, send};

/// One way to break a rule, as JSON merge patches of workloads that obey the policy.
struct Case {
    rule: &'static str,
    /// The rules that an admin has to relax.
    needs: &'static str,
    app: Value,
    /// Null if pods have no such field.
    pod: Value,
    job: Value,
    run: String,
    /// For the ContainerInfo of a task.
    container: Value,
    /// A script that succeeds only with the right in question.
    proof: String,
}

fn cases(cluster: &SharedCluster) -> Vec<Case> {
    let image = format!("--image={}", cluster.busybox());
    let directory = cluster.host_directory().display().to_string();
    let volumes = json!({"volumes": [{"hostPath": directory, "containerPath": "/host", "mode": "RO"}]});
    let ptrace = json!([{"key": "cap-add", "value": "SYS_PTRACE"}]);
    let on_network = |mode: Value| json!({"networks": [mode]});
    vec![
        Case {
            rule: "no-image",
            needs: "no-image,host-users",
            app: json!({"container": null}),
            pod: json!({"containers": [{
                "name": "main", "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": "true"}},
            }]}),
            job: json!({"container": null}),
            run: String::new(),
            container: json!({"mesos": null}),
            proof: format!("test -f {directory}/file"),
        },
        Case {
            rule: "host-network",
            needs: "host-network",
            app: on_network(json!({"mode": "host"})),
            pod: on_network(json!({"mode": "host"})),
            job: json!({"container": {"network": "HOST"}}),
            run: format!("{image} --network=host"),
            container: json!({"network_infos": null}),
            proof: "ip address | grep -q 10.213.0.".to_owned(),
        },
        Case {
            rule: "host-paths",
            needs: "host-paths",
            app: json!({"container": volumes}),
            pod: json!({"volumes": [{"name": "host", "host": directory}], "containers": [merged(
                &cluster.pod_container("main", "true"),
                &json!({"volumeMounts": [{"name": "host", "mountPath": "/host"}]}),
            )]}),
            job: json!({"container": volumes}),
            run: format!("{image} --volume={directory}:/host:ro"),
            container: json!({"volumes": [{"host_path": directory, "container_path": "/host", "mode": "RO"}]}),
            proof: "test -f /host/file".to_owned(),
        },
        Case {
            rule: "capabilities",
            needs: "capabilities",
            app: json!({"container": {"docker": {"parameters": ptrace}}}),
            pod: Value::Null,
            job: json!({"container": {"parameters": ptrace}}),
            run: format!("{image} --cap_add=SYS_PTRACE"),
            container: json!({"linux_info": {"effective_capabilities": {"capabilities": ["SYS_PTRACE"]}}}),
            proof: "test $((0x$(awk '/CapEff/ {print $2}' /proc/self/status) >> 19 & 1)) = 1".to_owned(),
        },
        Case {
            rule: "privileged",
            needs: "privileged,host-users",
            app: json!({"container": {"docker": {"privileged": true}}}),
            pod: Value::Null,
            job: Value::Null,
            run: format!("{image} --privileged"),
            container: json!({
                "type": "DOCKER", "mesos": null,
                "docker": {"image": cluster.busybox(), "network": "USER", "privileged": true},
            }),
            proof: "grep -q '^ *0 *0 ' /proc/self/uid_map && mount -t tmpfs none /var".to_owned(),
        },
        Case {
            rule: "other-networks",
            needs: "other-networks",
            app: on_network(json!({"mode": "container/bridge"})),
            pod: on_network(json!({"mode": "container/bridge"})),
            job: json!({"container": {"network": "BRIDGE"}}),
            run: format!("{image} --network=bridge"),
            container: json!({"network_infos": [{"name": "mesos-bridge"}]}),
            proof: "ip address | grep -q 10.215.".to_owned(),
        },
    ]
}

/// Applies a JSON merge patch.
fn merged(base: &Value, patch: &Value) -> Value {
    let Some(patch) = patch.as_object() else { return patch.clone() };
    let mut result = base.as_object().cloned().unwrap_or_default();
    for (key, value) in patch {
        let old = result.remove(key).unwrap_or_default();
        if !value.is_null() {
            result.insert(key.clone(), merged(&old, value));
        }
    }
    result.into()
}

/// Submits a case as an app, a pod and a job that start nothing. Returns the statuses and texts of the responses.
fn submit(cluster: &SharedCluster, case: &Case) -> Vec<(u16, String)> {
    let rule = case.rule;
    let app = merged(&cluster.app(&format!("/shop/app-{rule}"), "true"), &json!({"instances": 0}));
    let pod = json!({
        "id": format!("/shop/pod-{rule}"), "scaling": {"kind": "fixed", "instances": 0},
        "containers": [cluster.pod_container("main", "true")],
    });
    let job = json!({
        "name": rule, "group": "/shop", "command": "true", "schedule": "R1/2100-01-01T00:00:00Z/PT1H",
        "container": {"type": "DOCKER", "image": cluster.busybox()},
    });
    let marathon = cluster.marathon.address();
    let requests = [
        (marathon, "PUT", format!("/v2/apps/shop/app-{rule}?force=true"), app, &case.app),
        (marathon, "PUT", format!("/v2/pods/shop/pod-{rule}?force=true"), pod, &case.pod),
        (cluster.chronos.address(), "POST", "/v1/scheduler/iso8601".to_owned(), job, &case.job),
    ];
    let replies = requests
        .iter()
        .filter(|(.., patch)| !patch.is_null())
        .map(|(server, method, path, base, patch)| send("anna", *server, method, path, &merged(base, patch)));
    replies.map(|reply| (reply.status, reply.text())).collect()
}

fn subscribe(cluster: &SharedCluster) -> Scheduler {
    let info = merged(&framework(), &json!({"roles": ["shop"], "principal": "anna"}));
    let scheduler = Scheduler::subscribe_as(cluster.master.master(), info, login("anna", SECRET));
    scheduler.send(json!({"type": "SUPPRESS"}));
    scheduler
}

/// Launches a case by the scheduler API, and returns the task's last status. In a group the executor has the networks.
fn launch(cluster: &SharedCluster, id: &str, case: &Case, is_group: bool) -> Value {
    let mut scheduler = subscribe(cluster);
    scheduler.send(json!({"type": "REVIVE"}));
    let offer = scheduler.offer();
    let mut task = task_in(id, &offer, shell(&case.proof), &cluster.busybox());
    task["container"]["network_infos"] = json!([{"name": "shop"}]);
    task["container"] = merged(&task["container"], &case.container);
    if is_group {
        let mut executor = executor(id, scheduler.id(), None);
        let networks =
            task["container"].as_object_mut().and_then(|container| container.remove("network_infos"));
        executor["container"] = merged(&json!({"type": "MESOS"}), &json!({"network_infos": networks}));
        scheduler.launch_group(&offer, &executor, vec![task]);
    } else {
        scheduler.launch(&offer, vec![task]);
    }
    let status = scheduler.wait_for_end(id);
    scheduler.send(json!({"type": "TEARDOWN"}));
    status
}

#[test]
#[ignore = "needs root"]
fn each_rule_holds_for_every_scheduler_until_an_admin_relaxes_it() {
    let cluster = SharedCluster::start();
    let cases = cases(&cluster);
    let run =
        |case: &Case| cluster.cli_with("anna", &format!("run --quiet {} -- sh -c", case.run), &[&case.proof]);
    // Mesos: the tasks of a group can't have a container of the type DOCKER.
    let forms =
        |case: &Case| [false, true].into_iter().take(if case.container["docker"].is_null() { 2 } else { 1 });
    for case in &cases {
        let remedy = format!("tepui policy set /shop --allow={}", case.rule);
        for (status, text) in submit(&cluster, case) {
            assert!(status == 403 && text.contains(&remedy), "{}: {status} {text}", case.rule);
        }
        assert_refused(&run(case), &remedy);
        for is_group in forms(case) {
            let status = launch(&cluster, "refused", case, is_group);
            let message = status["message"].as_str().unwrap_or_default();
            assert!(status["state"] == "TASK_ERROR" && message.contains(&remedy), "{}: {status}", case.rule);
        }
    }
    for case in &cases {
        cluster.cli("ops", &format!("policy set /shop --yes --allow={}", case.needs)).expect(0);
        eventually(format!("the schedulers accept {}", case.rule), || {
            submit(&cluster, case).iter().all(|(status, _)| *status < 300).then_some(())
        });
        run(case).expect(0);
        for is_group in forms(case) {
            let status = launch(&cluster, "allowed", case, is_group);
            assert_eq!(status["state"], "TASK_FINISHED", "{}: {status}", case.rule);
        }
        cluster.cli("ops", &format!("policy set /shop --yes --deny={}", case.needs)).expect(0);
    }
    cluster.cli("ops", "policy set /shop --allow=other-networks").expect(0);
    assert_refused(&cluster.run("anna", "--network=bank", "true"), "bank");

    for (target, status, why) in [("//sys/", 403, "root on the host"), ("/proc/sys", 422, "can't be mounted")]
    {
        let tmpfs = json!({"container": {"docker": {"parameters": [{"key": "tmpfs", "value": target}]}}});
        let app = merged(&cluster.app("/shop/covering", "true"), &tmpfs);
        let reply = cluster.submit("anna", &app);
        assert!(reply.status == status && reply.text().contains(why), "{} {}", reply.status, reply.text());
        assert_refused(&cluster.run("anna", &format!("--tmpfs={target}"), "true"), why);
    }
}

#[test]
#[ignore = "needs root"]
fn exec_nested_containers_and_fetches_obey_the_policy() {
    let cluster = SharedCluster::start();
    cluster.submit("anna", &cluster.app("/shop/idle", "exec sleep 1000")).expect(201);
    let host = cluster.tasks_of("/shop/idle")[0]["host"].take();
    let agent =
        cluster.agents.iter().find(|agent| host == agent.agent().ip().to_string()).or_fail("its agent");
    let directory = cluster.host_directory().display().to_string();
    let is_confined = format!("! grep -q '^ *0 *0 ' /proc/self/uid_map && ! test -e {directory}");
    cluster.exec("anna", "shop/idle", &is_confined).expect(0);
    cluster.cli_with("anna", "exec --user=root shop/idle -- sh -c", &[&is_confined]).expect(0);

    let call = |body: Value| send("anna", agent.agent(), "POST", "/api/v1", &body);
    let containers = call(json!({"type": "GET_CONTAINERS"})).expect(200).json();
    let parent = &containers["get_containers"]["containers"][0]["container_id"];
    let nest = |name: &str, container: &Value| {
        let id = json!({"value": name, "parent": parent});
        let launch = json!({"container_id": id, "command": shell(&is_confined), "container": container});
        (id, call(json!({"type": "LAUNCH_NESTED_CONTAINER", "launch_nested_container": launch})))
    };
    let allowed = integration::task::container(&cluster.busybox());
    for case in cases(&cluster).iter().filter(|case| ["host-paths", "capabilities"].contains(&case.rule)) {
        let (_, reply) = nest(case.rule, &merged(&allowed, &case.container));
        assert!(reply.status == 400 && reply.text().contains(case.rule), "{} {}", reply.status, reply.text());
    }
    let (id, reply) = nest("allowed", &allowed);
    reply.expect(200);
    let exit = call(json!({"type": "WAIT_NESTED_CONTAINER", "wait_nested_container": {"container_id": id}}));
    assert_eq!(exit.expect(200).json()["wait_nested_container"]["exit_status"], 0);
    let standalone = json!({"container_id": {"value": "alone"}, "command": shell("true"), "resources": []});
    call(json!({"type": "LAUNCH_CONTAINER", "launch_container": standalone})).expect(403);

    let fetch = |url: &str| cluster.run("anna", &format!("--uri={url}"), "cat $MESOS_SANDBOX/file");
    let mut servers = Vec::new();
    let hosts = [cluster.network.host(1), cluster.network.host(2), cluster.outside()];
    for host in &hosts {
        let mut httpd = host.command("busybox");
        httpd.args(["httpd", "-f", "-p", "8000", "-h", &directory]);
        servers.push(integration::Daemon::start("httpd", &mut httpd, &cluster.master.path("httpd.log")));
        eventually("the server listens", || std::net::TcpStream::connect(host.socket(8000)).ok());
    }
    let content = fs::read_to_string(cluster.host_directory().join("file")).or_fail("the file");
    assert_eq!(fetch(&format!("http://{}/file", cluster.outside().socket(8000))).expect(0).stdout, content);
    for url in ["http://127.0.0.1:8000/file", "http://localhost:8000/file"] {
        assert_refused(&fetch(url), "agent-loopback");
    }
    // Otherwise the fetcher would lead around the isolation of the network.
    assert_ne!(fetch(&format!("http://{}/file", hosts[0].socket(8000))).code, 0);
    assert_ne!(fetch(&format!("http://{}/health", cluster.master.master())).code, 0);
    assert_health_checks_stay_in_the_container(&cluster);
    cluster.cli("ops", "policy set /shop --allow=agent-loopback").expect(0);
    assert_eq!(fetch("http://127.0.0.1:8000/file").expect(0).stdout, content);
}

/// The agents' hosts serve port 8000, which must not satisfy a check of that port.
fn assert_health_checks_stay_in_the_container(cluster: &SharedCluster) {
    let check = json!({"healthChecks": [{
        "protocol": "HTTP", "port": 8000, "path": "/file",
        "intervalSeconds": 1, "delaySeconds": 0, "gracePeriodSeconds": 0, "maxConsecutiveFailures": 0,
    }]});
    let apps = [
        ("/shop/silent", "exec sleep 1000", "tasksUnhealthy"),
        ("/shop/serving", "touch file; exec httpd -f -p 8000", "tasksHealthy"),
    ];
    for (id, script, _) in apps {
        cluster.submit("anna", &merged(&cluster.app(id, script), &check)).expect(201);
    }
    for (id, _, counter) in apps {
        eventually(format!("{id} counts among the {counter}"), || {
            let app = get("anna", cluster.marathon.address(), &format!("/v2/apps{id}")).json();
            (app["app"][counter] == 1).then_some(())
        });
    }
}
