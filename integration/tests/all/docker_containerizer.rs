//! Apps and jobs of type DOCKER behave as under Mesos' Docker containerizer, with a real registry.

use std::os::unix::fs::MetadataExt;

use integration::files::{FileServer, gzip, tar};
use integration::images::{Layer, busybox};
use integration::marathon::ids;
use integration::registry::{USER, basic};
use integration::{Chronos, Cluster, Marathon, Options, OrFail, Registry, eventually, needs};
use serde_json::{Value, json};

fn start_marathon(cluster: &Cluster) -> Marathon {
    Marathon::start(cluster, &["--ready_delay=0secs", "--drain_delay=0secs"].map(str::to_owned))
}

fn app(id: &str, cmd: &str, kind: &str, image: &str) -> Value {
    json!({"id": id, "cmd": cmd, "cpus": 0.1, "mem": 32, "container": {"type": kind, "docker": {"image": image}}})
}

fn wait_for_output(cluster: &Cluster, marathon: &Marathon, id: &str, expected: &str) {
    eventually(format!("{id} prints {expected:?}"), || {
        let task = ids(&json!(marathon.wait_running(id, 1))).remove(0);
        cluster.cli(&["task", "logs", &task]).wait().stdout.contains(expected).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn fetched_credentials_open_an_image_only_for_their_task() {
    needs!("docker-registry", "skopeo");
    let (registry, password) = Registry::with_password();
    let push = |name: &str| registry.push(name, &busybox().layer(Layer::new().file("build", name))).name;
    let [first, second] = ["first", "second"].map(push);
    let auths = json!({registry.address().to_string(): {"auth": basic(USER, &password)}});
    let config = json!({"auths": auths, "credsStore": "absent"}).to_string();
    let files = FileServer::start();
    let archive = files.put("docker.tar.gz", gzip(&tar(&[(".docker/config.json", &config)])));
    let older = files.put(".dockercfg", auths.to_string());
    let cluster = Cluster::start();
    let marathon = start_marathon(&cluster);
    let put = |id: &str, kind: &str, image: &str, uri: &str| {
        let mut app = app(id, "cat /build; echo; exec sleep 1000", kind, image);
        app["uris"] = json!([uri]);
        let reply = marathon.send("PUT", &format!("/v2/apps/{id}?force=true"), &app);
        assert!(reply.status < 300, "{}", reply.text());
    };
    put("web", "DOCKER", &first, &archive);
    wait_for_output(&cluster, &marathon, "web", "first");
    assert_eq!(files.requests("docker.tar.gz"), 1);

    put("other", "DOCKER", &first, &files.put("other.tar", tar(&[("a", "")])));
    put("mesos", "MESOS", &first, &archive);
    for id in ["other", "mesos"] {
        let failure = eventually(format!("{id} fails"), || {
            marathon.app(id)["lastTaskFailure"]["message"].as_str().map(str::to_owned)
        });
        assert!(failure.contains("401"), "{failure}");
    }

    // The pull ahead of the new task has no credentials.
    put("web", "DOCKER", &second, &older);
    wait_for_output(&cluster, &marathon, "web", "second");
}

#[test]
#[ignore = "needs root"]
fn jobs_use_the_entrypoint_and_an_init_in_cmd_is_pid_1() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let init = Layer::new().owned("sbin/init", 0o755, 0, "#!/bin/sh\necho pid $$.\nexec sleep 1000\n");
    let image = busybox().layer(init).config("Entrypoint", json!(["/bin/echo", "got:"]));
    let image = registry.push("tool", &image).name;
    let cluster = Cluster::start();
    let chronos = Chronos::start(&cluster, &[]);
    for (name, mut container, expected) in [
        ("docker", json!({"type": "DOCKER"}), "got: echo a\n"),
        ("untyped", json!({}), "a\n"),
        ("mesos", json!({"type": "MESOS"}), "a\n"),
        ("cleared", json!({"type": "DOCKER", "parameters": [{"key": "entrypoint", "value": ""}]}), "a\n"),
    ] {
        container["image"] = image.as_str().into();
        chronos.put(
            &json!({"name": name, "shell": false, "command": "echo", "arguments": ["a"], "mem": 32, "container": container}),
        );
        let run = chronos.wait_for_runs(name, 1, "succeeded").remove(0);
        let task = run["task"]["id"].as_str().or_fail(format!("a task in {run}"));
        assert_eq!(cluster.cli(&["task", "logs", task]).wait().expect(0).stdout, expected, "{name}");
    }
    let marathon = start_marathon(&cluster);
    for (id, cmd) in [("plain", "/sbin/init"), ("prepared", "cd / && exec /sbin/init")] {
        marathon.send("POST", "/v2/apps", &app(id, cmd, "DOCKER", &image)).expect(201);
        wait_for_output(&cluster, &marathon, id, "pid 1.");
    }
}

#[test]
#[ignore = "needs root"]
fn docker_tasks_are_confined_whatever_the_isolators() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("tool", &busybox().config("Env", json!(["PATH=/bin", "FROM=image"]))).name;
    let options = Options::default()
        .agent("--isolation=filesystem/linux,docker/runtime")
        .agent("--allow_privileged")
        .agent(r#"--executor_environment_variables={"FROM":"flag"}"#)
        .agent("--docker_stop_timeout=1mins");
    let cluster = Cluster::start_with(options);
    let marathon = start_marathon(&cluster);

    let mut look = "echo shares $(".to_owned();
    for kind in ["pid", "ipc", "uts"] {
        let namespace = std::fs::read_link(format!("/proc/self/ns/{kind}")).or_fail(kind);
        look += &format!("[ $(readlink /proc/self/ns/{kind}) = '{}' ] && echo {kind}; ", namespace.display());
    }
    // 1:11 is /dev/kmsg.
    look += r"); echo $(grep -E '^(NoNewPrivs|Seccomp):' /proc/self/status)
        mknod /dev/other c 1 11 && if (: >/dev/other); then echo opened; else echo denied; fi
        echo $(grep CapEff /proc/self/status); exec sleep 1000";
    let confined = "shares\nNoNewPrivs: 0 Seccomp: 2\ndenied\nCapEff: 00000000a804";
    let added = json!({"parameters": [{"key": "cap-add", "value": "NET_ADMIN"}]});
    for (id, kind, mut docker, expected) in [
        ("plain", "DOCKER", json!({}), format!("{confined}25fb")),
        ("added", "DOCKER", added, format!("{confined}35fb")),
        ("privileged", "DOCKER", json!({"privileged": true}), "Seccomp: 0\nopened".to_owned()),
        ("mesos", "MESOS", json!({}), "shares pid ipc uts\nNoNewPrivs: 0 Seccomp: 0".to_owned()),
    ] {
        let mut app = app(id, &look, kind, &image);
        docker["image"] = image.as_str().into();
        app["container"]["docker"] = docker;
        marathon.send("POST", "/v2/apps", &app).expect(201);
        wait_for_output(&cluster, &marathon, id, &expected);
    }

    let host_shm = std::fs::metadata("/dev/shm").or_fail("/dev/shm").dev();
    let look = format!(
        "trap 'sleep 6; echo stopped; exit' TERM; [ $(stat -c %d /dev/shm) = {host_shm} ] || \
         echo $FROM $(id -u) $PWD $(ls /.dockerenv) ${{MESOS_CONTAINER_NAME%$MESOS_CONTAINER_ID}}; sleep 1000 & wait"
    );
    for (id, kind, expected) in [
        ("as-docker", "DOCKER", "image 0 / /.dockerenv mesos-\n"),
        ("as-mesos", "MESOS", "flag 33 / /.dockerenv\n"),
    ] {
        let mut app = app(id, &look, kind, &image);
        app["user"] = json!("33");
        app["labels"] =
            json!({"tepui.image_user": "true", "tepui.root_workdir": "true", "tepui.dockerenv": "true"});
        marathon.send("POST", "/v2/apps", &app).expect(201);
        wait_for_output(&cluster, &marathon, id, expected);
    }

    let task = ids(&json!(marathon.wait_running("as-docker", 1))).remove(0);
    marathon.send("PUT", "/v2/apps/as-docker?force=true", &json!({"instances": 0})).expect(200);
    eventually("the task outlasts the default grace period", || {
        cluster.cli(&["task", "logs", &task]).wait().stdout.contains("stopped\n").then_some(())
    });

    let greedy =
        app("greedy", "dd if=/dev/zero of=/dev/null bs=200M count=1 && sleep 1000", "DOCKER", &image);
    marathon.send("POST", "/v2/apps", &greedy).expect(201);
    let failure = eventually("the task exceeds its memory", || {
        marathon.app("greedy")["lastTaskFailure"]["message"].as_str().map(str::to_lowercase)
    });
    assert!(failure.contains("memory"), "{failure}");
}
