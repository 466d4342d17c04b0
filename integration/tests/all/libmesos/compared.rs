//! Runs the same commands on the real scheduler driver against tepui and against Mesos, and compares the callbacks.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use integration::client::get;
use integration::libmesos::{Driver, RealMesos, executor};
use integration::{Cluster, Ensemble, Masters, Options, OrFail, eventually, needs};

use crate::authentication::file;

const LOGINS: &str = r#"{"credentials": [{"principal": "fw", "secret": "hush"}]}"#;

/// The value after `name: ` in protobuf's text format.
fn field<'a>(line: &'a str, name: &str) -> &'a str {
    let rest = line.split_once(&format!(" {name}: ")).unwrap_or_default().1;
    match rest.strip_prefix('"') {
        Some(text) => text.split_once('"').unwrap_or_default().0,
        None => rest.split([' ', '}']).next().unwrap_or_default(),
    }
}

/// The callbacks among a driver's lines, without ids and times. Offers come by time, so only the fields of the first
/// one count.
fn callbacks(lines: &[String]) -> Vec<String> {
    let mut all = Vec::new();
    let mut has_offer = false;
    for line in lines {
        let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
        match name {
            "statusUpdate" => {
                // Ids of tasks end with a time.
                let task = field(line, "value").split('-').next().unwrap_or_default();
                let fields = ["state", "source", "reason", "message", "data"].map(|name| field(line, name));
                let has = [" uuid: ", " slave_id {", " timestamp: "].map(|name| line.contains(name));
                all.push(format!("{task} {fields:?} {has:?}"));
            }
            "resourceOffers" if !std::mem::replace(&mut has_offer, true) => {
                let words: Vec<&str> = rest.split(' ').collect();
                let names = words.windows(2).filter(|pair| pair[0].ends_with(':') || pair[1] == "{");
                all.push(format!("offer {:?}", names.map(|pair| pair[0]).collect::<BTreeSet<_>>()));
            }
            "error" => {
                let is_own = |word: &&str| !word.starts_with("scheduler-");
                all.push(line.split(' ').filter(is_own).collect::<Vec<_>>().join(" "));
            }
            "frameworkMessage" | "executorLost" => {
                all.push(format!(
                    "{name} {} {}",
                    field(&line.replace('{', " "), "value"),
                    rest.rsplit(' ').next().unwrap_or_default()
                ));
            }
            "=>" if rest.starts_with("join") => all.push(line.clone()),
            "registered" | "reregistered" | "disconnected" | "offerRescinded" | "slaveLost" => {
                all.push(name.to_owned());
            }
            _ => {}
        }
    }
    all
}

/// Plays a scenario with both masters at the same time. It returns the lines of its drivers.
#[track_caller]
fn compare(tepui: SocketAddr, mesos: &RealMesos, scenario: fn(SocketAddr) -> Vec<Vec<String>>) {
    let play = |master| scenario(master).iter().map(|lines| callbacks(lines)).collect::<Vec<_>>();
    let (actual, real) = std::thread::scope(|scope| {
        let real = scope.spawn(|| play(mesos.master()));
        (play(tepui), real.join().or_fail("the scenario with Mesos"))
    });
    assert!(actual == real, "tepui: {actual:#?}\nMesos: {real:#?}");
    assert!(real.iter().all(|callbacks| !callbacks.is_empty()), "{real:?}");
}

/// Waits until a field of the master's first framework has a value; null if there is none.
#[track_caller]
fn wait_for_framework(master: SocketAddr, name: &str, value: impl Into<serde_json::Value>) {
    let value = value.into();
    eventually(format!("{name} of the framework at {master} is {value}"), || {
        (get(master, "/master/frameworks").json()["frameworks"][0][name] == value).then_some(())
    });
}

fn commands(master: SocketAddr) -> Vec<Vec<String>> {
    let mut driver = Driver::start(master, &["--decline=1000"]);
    driver.registered();
    driver.wait_for("resourceOffers");
    // After the next callback the driver has declined the offer, so only REVIVE brings another one.
    driver.expect_states("kill ghost", &["LOST"]);
    driver.send("request");
    driver.send("suppress");
    driver.send("revive");
    driver.wait_for("resourceOffers");
    let reviving = driver.end("stop");
    wait_for_framework(master, "id", ());

    let mut driver = Driver::start(master, &["--decline=0.1"]);
    driver.wait_for("resourceOffers");
    driver.expect_states("launch true", &["STARTING", "RUNNING", "FINISHED"]);
    driver.expect_states("launch exit 3", &["STARTING", "RUNNING", "FAILED"]);
    driver.expect_states("launch exec sleep 60", &["STARTING", "RUNNING"]);
    driver.expect_states("reconcile", &["RUNNING"]);
    driver.expect_states("reconcile ghost", &["LOST"]);
    driver.send("sleep 0");
    driver.expect_states("kill", &["KILLED"]);
    assert!(!driver.log().contains("unknown offer"), "{}", driver.log());
    let first = driver.end("stop");
    wait_for_framework(master, "id", ());

    let mut driver = Driver::start(master, &["--explicit", "--role=web", "--decline=0.1"]);
    driver.wait_for("resourceOffers");
    driver.expect_states("launch true", &["STARTING"]);
    driver.expect_states("ack", &["RUNNING"]);
    driver.expect_states("ack", &["FINISHED"]);
    driver.send("ack");
    driver.send("abort");
    wait_for_framework(master, "active", false);
    wait_for_framework(master, "connected", true);
    let second = driver.end("stop");
    wait_for_framework(master, "id", ());

    let mut driver = Driver::start(master, &["--role=a//b"]);
    driver.wait_for("error");
    vec![reviving, first, second, driver.end("stop")]
}

fn failover(master: SocketAddr) -> Vec<Vec<String>> {
    let options = ["--failover-timeout=600", "--decline=0.1"];
    let mut first = Driver::start(master, &options);
    let id = first.registered();
    first.expect_states("launch exec sleep 60", &["STARTING", "RUNNING"]);
    // The acknowledgement has arrived when a later call is answered.
    let task = first.expect_states("reconcile", &["RUNNING"]);
    first.expect_states("kill ghost", &["LOST"]);
    let first = first.end("failover");
    wait_for_framework(master, "connected", false);
    let with_id = format!("--id={id}");
    let again = || Driver::start(master, &[options[0], options[1], &with_id]);
    let mut second = again();
    assert_eq!(second.registered(), id);
    second.wait_for("resourceOffers");
    second.expect_states("reconcile", &["RUNNING"]);
    let mut third = again();
    assert_eq!(third.registered(), id);
    second.wait_for("error");
    third.wait_for("resourceOffers");
    third.expect_states(&format!("kill {}", field(&task, "value")), &["KILLED"]);
    let third = third.end("stop");
    wait_for_framework(master, "id", ());
    let mut late = again();
    late.wait_for("error");
    vec![first, second.end("stop"), third, late.end("stop")]
}

fn custom_executor(master: SocketAddr) -> Vec<Vec<String>> {
    let mut driver = Driver::start(master, &[&format!("--executor={}", executor()), "--decline=0.1"]);
    driver.wait_for("resourceOffers");
    driver.expect_states("launchx true", &["RUNNING", "FINISHED"]);
    driver.expect_states("launchx sleep 20", &["RUNNING"]);
    driver.send("msg hello");
    driver.wait_for("frameworkMessage");
    driver.expect_states("kill", &["KILLED"]);
    driver.send("msg exit 3");
    driver.wait_for("executorLost");
    let lines = driver.end("stop");
    wait_for_framework(master, "id", ());
    vec![lines]
}

#[test]
#[ignore = "needs root, libmesos"]
fn command_failover_and_executor_callbacks_match_mesos() {
    needs!("python3");
    let (cluster, mesos) = (Cluster::start(), RealMesos::start(&[]));
    for scenario in [failover, custom_executor, commands] {
        compare(cluster.master(), &mesos, scenario);
    }
}

fn logins(master: SocketAddr) -> Vec<Vec<String>> {
    let all: [(&[&str], &str); 4] = [
        (&[], "error"),
        (&["--principal=fw", "--secret=wrong"], "error"),
        (&["--principal=nobody", "--secret=hush"], "error"),
        (&["--principal=fw", "--secret=hush"], "resourceOffers"),
    ];
    let drivers = all.map(|(options, last)| (Driver::start(master, options), last));
    let end = |(mut driver, last): (Driver, &str)| {
        driver.wait_for(last);
        driver.end("stop")
    };
    drivers.map(end).into()
}

#[test]
#[ignore = "needs root, libmesos"]
fn authentication_callbacks_match_mesos() {
    needs!("python3");
    let mut cluster = Cluster::empty(Options::default());
    let credentials = format!("credentials={}", file(&cluster, "credentials", LOGINS).display());
    cluster.options().master = vec!["--authenticate_frameworks".to_owned(), format!("--{credentials}")];
    cluster.start_master();
    cluster.start_agent();
    compare(cluster.master(), &RealMesos::start(&["authenticate_frameworks=true", &credentials]), logins);
    eventually("the audit log has both wrong logins", || {
        (cluster.state("/audit?state=refused").to_string().matches("AUTHENTICATE").count() == 2).then_some(())
    });
}

/// Runs a task before and after the leader is killed.
fn across_leaders(url: &str, kill_leader: impl FnOnce()) -> Driver {
    let mut driver = Driver::start(url, &["--failover-timeout=600", "--checkpoint", "--decline=0.1"]);
    let id = driver.registered();
    driver.expect_states("launch true", &["STARTING", "RUNNING", "FINISHED"]);
    driver.expect_states("kill ghost", &["LOST"]);
    kill_leader();
    driver.wait_for("disconnected");
    assert_eq!(driver.registered(), id);
    driver.expect_states("launch true", &["STARTING", "RUNNING", "FINISHED"]);
    driver
}

#[test]
#[ignore = "needs root, libmesos"]
fn leader_failover_callbacks_match_mesos() {
    needs!("python3", "java");
    // Mesos in one process has no election, so the test publishes its masters.
    let (ensemble, first, second) = (Ensemble::shared(), RealMesos::start(&[]), RealMesos::start(&[]));
    let servers = ensemble.connect_string();
    let (servers, root) = servers.split_at(servers.find('/').unwrap_or(servers.len()));
    let path = ensemble.with_client(|client| client.create_sequential(&format!("{root}/real"))).or_fail(root);
    let (url, node) = (format!("zk://{servers}{path}"), format!("{path}/json.info_"));
    let publish = |mesos: &RealMesos| {
        ensemble
            .with_client(|client| client.create_sequential_with(&node, &mesos.master_info()))
            .or_fail(&node)
    };
    let (leader, _) = (publish(&first), publish(&second));
    let real = across_leaders(&url, || {
        drop(first);
        ensemble.with_client(|client| client.remove(&leader)).or_fail(&leader);
    });

    let mut masters = Masters::start(2, &[]);
    let _agent = masters.agent(Options::default());
    let actual = across_leaders(&masters.url(), || masters.kill(masters.leader()));
    // The driver repeats its subscription at random times until it has an answer, and a repeated one rescinds offers.
    let [actual, real] = [actual, real].map(|driver| {
        let mut all = callbacks(&driver.end("stop"));
        all.retain(|callback| callback != "offerRescinded");
        all
    });
    assert_eq!(actual, real);
}

#[test]
#[ignore = "needs root, libmesos"]
fn reservations_and_volumes_use_the_legacy_mesos_format() {
    needs!("python3");
    let resources = "cpus:2;mem:512;disk:1024;ports:[31000-31009];mem(web):64";
    let cluster =
        Cluster::start_with(Options { resources: Some(resources.to_owned()), ..Options::default() });
    let mesos = RealMesos::start(&[&format!("resources={resources}")]);
    let [actual, real] = [cluster.master(), mesos.master()].map(Driver::reserving).map(|mut driver| {
        driver.wait_for("done");
        std::mem::take(&mut driver.lines)
    });
    assert!(actual == real, "tepui: {actual:#?}\nMesos: {real:#?}");
}
