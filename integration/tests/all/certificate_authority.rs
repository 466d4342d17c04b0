//! `tepui ca`: hosts join with tokens, and running servers renew their certificates.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt as _;

use integration::cluster::binary;
use integration::process::pdeathsig_command;
use integration::{Cluster, CommandOutput, Daemon, Options, OrFail, eventually, needs};

/// Starts an authority with the directories `NAME` and `NAME-tls`, at another address than master and agent.
fn start_authority(cluster: &Cluster, name: &str, lifetime: &str) -> Daemon {
    let IpAddr::V4(ip) = cluster.master().ip() else { panic!("tests use IPv4") };
    let [first, second, third, fourth] = ip.octets();
    let ip = Ipv4Addr::new(first, second ^ 0xc0, third, fourth);
    let mut command = pdeathsig_command(binary());
    command.args(["ca", &format!("--ip={ip}"), &format!("--port={}", cluster.master().port())]);
    command.args([
        format!("--work_dir={name}"),
        format!("--ssl_dir={name}-tls"),
        format!("--lifetime={lifetime}"),
    ]);
    let log = cluster.path(&format!("{name}.log"));
    fs::write(&log, "").or_fail(log.display());
    let daemon = Daemon::start(name, command.current_dir(cluster.path("")), &log);
    eventually("the authority listens", || daemon.log().contains("authority listens").then_some(()));
    daemon
}

fn token(cluster: &Cluster, name: &str) -> String {
    cluster.tepui(&["ca", "token", "--work_dir=ca", name]).wait().expect(0).stdout
}

fn join(cluster: &Cluster, dir: &str, token: &str) -> CommandOutput {
    cluster.tepui(&["ca", "join", &format!("--ssl_dir={dir}"), token]).wait()
}

fn read(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.path(name)).or_fail(name)
}

#[test]
fn a_token_is_sent_only_to_its_own_authority() {
    let cluster = Cluster::empty(Options::default());
    let authority = start_authority(&cluster, "ca", "90days");
    let token = token(&cluster, "a1");
    drop(authority);
    let error = join(&cluster, "a1", &token).expect(1).stderr;
    assert!(error.contains("check that `tepui ca` or `tepui server` is running"), "{error}");

    let other = start_authority(&cluster, "other", "90days");
    let error = join(&cluster, "a1", &token).expect(1).stderr;
    assert!(error.contains("is not the authority that made this token"), "{error}");
    assert!(!cluster.path("a1/ca.pem").exists() && !other.log().contains("join"));
    // The files of another authority stay.
    let before = read(&cluster, "other-tls/cert.pem");
    let error = join(&cluster, "other-tls", &token).expect(1).stderr;
    assert!(error.contains("certificate of another authority"), "{error}");
    assert_eq!(read(&cluster, "other-tls/cert.pem"), before);
    drop(other);

    let authority = start_authority(&cluster, "ca", "90days");
    join(&cluster, "a1", &token[..token.len() - 5]).expect(2);
    join(&cluster, "a1", &token).expect(0);
    let key = read(&cluster, "a1/key.pem");
    // A repeated command leaves the host as it is.
    assert!(join(&cluster, "a1", &token).expect(1).stderr.contains("works only once"));
    assert_eq!(read(&cluster, "a1/key.pem"), key);
    cluster.tepui(&["ca", "renew", "--ssl_dir=a1"]).wait().expect(0);
    for name in ["a1/key.pem", "ca/ca.key", "ca-tls/key.pem"] {
        assert_eq!(fs::metadata(cluster.path(name)).unwrap().permissions().mode() & 0o777, 0o600, "{name}");
    }
    let secret = token.trim().rsplit('.').next().unwrap();
    assert!(!authority.log().contains(secret));
}

#[test]
#[ignore = "needs root"]
fn servers_keep_working_after_their_first_certificates_expire() {
    needs!("openssl");
    let mut cluster = Cluster::empty(Options::default());
    let _authority = start_authority(&cluster, "ca", "12secs");
    join(&cluster, "host", &token(&cluster, &cluster.master().ip().to_string())).expect(0);
    // No process runs for this member while its certificate expires.
    join(&cluster, "idle", &token(&cluster, "idle")).expect(0);
    let flags =
        vec![format!("--ssl_dir={}", cluster.path("host").display()), "--ssl_require_client_cert".into()];
    (cluster.options().master, cluster.options().agent) = (flags.clone(), flags);
    cluster.launch_master();
    cluster.launch_agent();
    eventually("the latest of the first certificates has expired", || {
        let mut check = pdeathsig_command("openssl");
        check.args(["x509", "-noout", "-checkend", "0", "-in"]).arg(cluster.path("idle/cert.pem"));
        (!check.output().or_fail("openssl").status.success()).then_some(())
    });
    let run = cluster.cli(&["run", "--ssl_dir=idle", "--", "echo", "renewed"]).wait().expect(0);
    assert_eq!(run.stdout, "renewed\n");
    // The agent's new connection needs a renewed certificate, too.
    cluster.kill_master();
    cluster.launch_master();
    eventually("the agent has reregistered", || {
        cluster.cli(&["agents", "list", "--ssl_dir=idle"]).wait().stdout.contains(" active").then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn a_removed_host_loses_its_link_at_once() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    let _authority = start_authority(&cluster, "ca", "90days");
    let ip = cluster.master().ip();
    join(&cluster, "m1", &token(&cluster, &format!("m1,{ip}"))).expect(0);
    join(&cluster, "a1", &token(&cluster, &format!("a1,{}", cluster.agent().ip()))).expect(0);
    let flags =
        |dir| vec![format!("--ssl_dir={}", cluster.path(dir).display()), "--ssl_require_client_cert".into()];
    (cluster.options().master, cluster.options().agent) = (flags("m1"), flags("a1"));
    cluster.launch_master();
    cluster.launch_agent();
    let is_active = |cluster: &Cluster| {
        cluster.cli(&["agents", "list", "--ssl_dir=m1"]).wait().stdout.contains(" active")
    };
    eventually("the agent has registered", || is_active(&cluster).then_some(()));
    cluster.tepui(&["ca", "remove", "--work_dir=ca", "a1"]).wait().expect(0);
    eventually("the master refuses the host", || {
        cluster.master_process().log().contains("refused a host").then_some(())
    });
    eventually("the agent is disconnected", || (!is_active(&cluster)).then_some(()));
    assert_ne!(cluster.cli(&["agents", "list", "--ssl_dir=a1"]).wait().code, 0);
}
