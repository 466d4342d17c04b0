//! The old protocol opens nothing that is closed to the HTTP APIs.

use std::io::Read as _;
use std::net::{Shutdown, TcpListener};

use integration::certificates::Authority;
use integration::libmesos::Driver;
use integration::masters::leads;
use integration::process::{check_output, pdeathsig_command};
use integration::third_party::script;
use integration::{Cluster, Options, OrFail, eventually, needs};
use serde_json::{Value, json};

use super::executors::launch;
use super::raw::{CALL, RawDriver, call, contains};
use super::wait_for_frameworks;
use crate::authentication::{KEY, file};

fn master_with(flags: &[&str]) -> Cluster {
    let mut cluster =
        Cluster::empty(flags.iter().fold(Options::default(), |options, flag| options.master(flag)));
    cluster.start_master();
    eventually("the master leads", || leads(cluster.master()).then_some(()));
    cluster
}

#[test]
#[ignore = "needs root"]
fn only_the_frameworks_own_pid_and_address_are_accepted() {
    needs!();
    let mut cluster = master_with(&[]);
    let (mut driver, id) = RawDriver::subscribed(cluster.master());
    let teardown = call(&json!({"type": "TEARDOWN", "framework_id": {"value": id}}));
    let mut other = RawDriver::new("scheduler-other", cluster.master(), "master");
    other.send(CALL, &teardown).expect(202);
    other.pid = driver.pid.replace("hush", "guess");
    other.send(CALL, &teardown).expect(202);
    let mut from_elsewhere = driver.send_from([127, 0, 0, 2], &driver.request(CALL, &teardown));
    from_elsewhere.shutdown(Shutdown::Write).or_fail("closing");
    let mut response = String::new();
    from_elsewhere.read_to_string(&mut response).or_fail("the response");
    assert!(response.starts_with("HTTP/1.1 202"), "{response}");

    // Another framework can't name this one, either.
    let (second, _) = RawDriver::subscribed(cluster.master());
    second.send(CALL, &teardown).expect(202);
    driver.send(
        CALL,
        &call(&json!({"type": "KILL", "framework_id": {"value": id}, "kill": {"task_id": {"value": "t"}}})),
    );
    assert_eq!(driver.receive().0, "StatusUpdateMessage");
    let shown = format!("{}{}", cluster.state("/state"), cluster.master_process().log());
    assert!(!shown.contains("scheduler-hush"), "{shown}");
    driver.send(CALL, &teardown).expect(202);
    wait_for_frameworks(&cluster, 1);
}

#[test]
#[ignore = "needs root"]
fn unreachable_driver_is_not_registered() {
    needs!();
    let mut cluster = master_with(&[]);
    let mut driver = RawDriver::new("scheduler-1", cluster.master(), "master");
    // Bound, but not listening.
    let unused = rustix::net::socket(rustix::net::AddressFamily::INET, rustix::net::SocketType::STREAM, None);
    let unused = unused.or_fail("a socket");
    rustix::net::bind(&unused, &std::net::SocketAddr::from(([127, 0, 0, 1], 0))).or_fail("binding");
    let unused = TcpListener::from(unused);
    driver.pid = format!("scheduler-1@{}", unused.local_addr().or_fail("its address"));
    driver.subscribe().expect(202);
    assert_eq!(cluster.state("/frameworks")["frameworks"], json!([]));
    assert!(cluster.master_process().log().contains("check LIBPROCESS_IP"));
}

#[test]
#[ignore = "needs root"]
fn flag_or_firewall_rule_disables_the_protocol() {
    needs!();
    let rule = r#"--firewall_rules={"disabled_endpoints": {"paths": ["/api/v1/scheduler"]}}"#;
    for (flag, status) in [("--no-libmesos", 404), (rule, 403)] {
        let cluster = master_with(&[flag]);
        let driver = RawDriver::new("scheduler-1", cluster.master(), "master");
        driver.subscribe().expect(status);
        assert_eq!((driver.drop_connections(), &cluster.state("/frameworks")["frameworks"]), (0, &json!([])));
    }
}

#[test]
#[ignore = "needs root"]
fn libmesos_executors_are_rejected_if_disabled_or_tokens_are_required() {
    needs!("python3");
    let mut cluster = master_with(&[]);
    let key = format!("--jwt_secret_key={}", file(&cluster, "key", KEY).display());
    for (flags, logged) in [
        (vec!["--no-libmesos".to_owned()], "--no-libmesos"),
        (vec![key, "--authenticate_http_executors".to_owned()], "can't send the token"),
    ] {
        cluster.options().agent = flags;
        cluster.start_agent();
        let mut scheduler = launch(&cluster, "true", &Value::Null);
        eventually(logged, || cluster.agent_process().log().contains(logged).then_some(()));
        scheduler.kill("t");
        scheduler.wait_for_end("t");
        assert_eq!(scheduler.states("t"), ["TASK_KILLED"]);
        scheduler.send(json!({"type": "TEARDOWN"}));
        cluster.kill_agent();
    }
}

#[test]
#[ignore = "needs root, libmesos"]
fn http_scheduler_credentials_are_required_and_revocable() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    let credentials = format!("--credentials={}", file(&cluster, "credentials", "fw hush\n").display());
    cluster.options().master = vec!["--authenticate_http_frameworks".to_owned(), credentials];
    cluster.start_master();
    let mut anonymous = RawDriver::new("scheduler-1", cluster.master(), "master");
    anonymous.subscribe();
    let (name, body) = anonymous.receive();
    assert!(name == "FrameworkErrorMessage" && contains(&body, "is not authenticated"), "{name}");
    anonymous.send(CALL, &vec![0; 100_000]).expect(413);

    let mut driver = Driver::start(cluster.master(), &["--principal=fw", "--secret=hush"]);
    driver.registered();
    assert_eq!(cluster.state("/frameworks")["frameworks"][0]["principal"], "fw");
    file(&cluster, "credentials", "fw another\n");
    eventually("the file is read again", || {
        cluster.master_process().log().contains("credentials for libmesos were reloaded").then_some(())
    });
    driver.send("revive");
    assert!(driver.wait_for("error").contains("no longer in --credentials"));
    wait_for_frameworks(&cluster, 0);
}

#[test]
#[ignore = "needs root"]
fn with_tls_both_directions_have_verified_certificates() {
    needs!("python3", "openssl");
    let mut cluster = Cluster::empty(Options::default());
    let authority = Authority::new(&cluster.path(""), "ca");
    let certificate = authority.issue("master", &format!("IP:{}", cluster.master().ip()));
    cluster.options().master =
        [certificate.flags(&authority), vec!["--ssl_require_client_cert".to_owned()]].concat();
    cluster.launch_master();
    eventually("the master leads", || cluster.master_process().log().contains("leading").then_some(()));
    let master = cluster.master();
    let subscribe = |name: &str, hosts: &str| {
        let certificate = authority.issue(name, hosts);
        let files =
            [authority.file(), &certificate.cert, &certificate.key].map(|file| file.display().to_string());
        let mut command = pdeathsig_command("python3");
        command.arg(script("libmesos/executor.py")).args(["--subscribe", &master.to_string()]);
        command.env("SSL_FILES", files.join(","));
        command
    };
    let plain = RawDriver::new("scheduler-1", master, "master");
    let request = plain.request(
        CALL,
        &call(&json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": {"user": "root", "name": "x"}}})),
    );
    // The master closes the connection.
    let _ = plain.send_from([127, 0, 0, 1], &request).read_to_end(&mut Vec::new());
    let _misnamed = integration::Daemon::start(
        "a driver",
        &mut subscribe("misnamed", "DNS:elsewhere"),
        &cluster.path("log"),
    );
    eventually("a refusal", || {
        cluster.master_process().log().contains("certificate not valid for name").then_some(())
    });
    assert!(
        plain.drop_connections() == 0 && !cluster.master_process().log().contains("framework subscribed")
    );
    assert_eq!(check_output(&mut subscribe("driver", "IP:127.0.0.1")).trim(), "FrameworkRegisteredMessage");
}

#[test]
#[ignore = "needs root, libmesos"]
fn permissions_follow_the_authenticated_principal() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    let credentials = format!("--credentials={}", file(&cluster, "credentials", "fw hush\n").display());
    let (fw, web) = (json!({"values": ["fw"]}), json!({"values": ["web"]}));
    let acls = json!({
        "register_frameworks": [{"principals": fw, "roles": web}, {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
        "run_tasks": [{"principals": fw, "users": {"type": "NONE"}}],
    });
    cluster.options().master =
        vec!["--authenticate_frameworks".to_owned(), credentials, format!("--acls={acls}")];
    cluster.start_master();
    cluster.start_agent();
    let start = |role| Driver::start(cluster.master(), &["--principal=fw", "--secret=hush", role]);
    assert!(start("--role=db").wait_for("error").contains("Not authorized to register"));
    let mut driver = start("--role=web");
    driver.wait_for("resourceOffers");
    assert!(driver.expect_states("launch true", &["ERROR"]).contains("REASON_TASK_UNAUTHORIZED"));
}
