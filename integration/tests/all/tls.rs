//! TLS on all connections: which certificates are accepted and refused, how they are renewed during use, and how
//! hostile peers are handled.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use integration::certificates::{Authority, Certificate, Validity, trust_flags};
use integration::client::{Request, get};
use integration::eventually::default_timeout;
use integration::health::memory;
use integration::{Cluster, Masters, Options, OrFail, eventually, needs};
use rustix::process::Signal;

/// The certificates of a cluster's master and agent.
pub(crate) struct Certificates {
    pub(crate) authority: Authority,
    master: Certificate,
    agent: Certificate,
}

impl Certificates {
    fn of(cluster: &Cluster) -> Certificates {
        let authority = Authority::new(&cluster.path("tls"), "authority");
        let [master, agent] = [("master", cluster.master()), ("agent", cluster.agent())]
            .map(|(name, at)| authority.issue(name, &ip_name(at)));
        Certificates { authority, master, agent }
    }

    /// A cluster with TLS that isn't started yet.
    fn cluster() -> (Cluster, Certificates) {
        let mut cluster = Cluster::empty(Options::default());
        let certificates = Certificates::of(&cluster);
        let options = cluster.options();
        options.master = certificates.master.flags(&certificates.authority);
        options.agent = certificates.agent.flags(&certificates.authority);
        (cluster, certificates)
    }

    /// The same cluster, which also accepts plain HTTP for the tests' own client.
    pub(crate) fn downgraded() -> (Cluster, Certificates) {
        let (mut cluster, certificates) = Certificates::cluster();
        let options = cluster.options();
        options.master.push("--ssl_support_downgrade".to_owned());
        options.agent.push("--ssl_support_downgrade".to_owned());
        (cluster, certificates)
    }
}

fn ip_name(at: SocketAddr) -> String {
    format!("IP:{}", at.ip())
}

/// The result of curl: exit code, output and error message.
struct CurlResult {
    code: i32,
    body: String,
    error: String,
}

fn curl(authority: &Authority, certificate: Option<&Certificate>, url: &str, more: &[&str]) -> CurlResult {
    let max_time = default_timeout().as_secs().to_string();
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--max-time", &max_time, "--cacert"]).arg(authority.file());
    if let Some(certificate) = certificate {
        command.arg("--cert").arg(&certificate.cert).arg("--key").arg(&certificate.key);
    }
    let output = command.args(more).arg(url).output().or_fail("starting curl");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let code = output.status.code().or_fail("curl's code");
    CurlResult { code, body: text(&output.stdout), error: text(&output.stderr) }
}

/// The refusal must arrive although the server doesn't read the body: HTTP/2 would reset the stream after the response,
/// and some versions of curl report that instead of the response.
#[test]
#[ignore = "needs root"]
fn refused_requests_are_answered_over_http2() {
    needs!("openssl", "curl");
    let (mut cluster, certificates) = Certificates::downgraded();
    let logins = cluster.path("logins");
    std::fs::write(&logins, "ops right\n").or_fail(logins.display());
    let flags = [format!("--credentials={}", logins.display()), "--authenticate_http_readwrite".to_owned()];
    cluster.options().master.extend(flags);
    cluster.start_master();
    let body = cluster.path("body");
    std::fs::write(&body, vec![b' '; 3 << 20]).or_fail(body.display());
    let (large, at) = (format!("@{}", body.display()), cluster.master());
    for (login, path, body, code) in [
        ("ops:wrong", "/api/v1", "{}", "401"),
        ("ops:wrong", "/api/v1", large.as_str(), "401"),
        ("ops:right", "/no/such/path", "{}", "404"),
        ("ops:right", "/no/such/path", large.as_str(), "404"),
        ("ops:right", "/api/v1", r#"{"type": "STOP_MAINTENANCE", "stop_maintenance": {}}"#, "400"),
    ] {
        for _ in 0..20 {
            let more = ["--user", login, "--data-binary", body, "--header", "Content-Type: application/json"];
            let more = [&more[..], &["--output", "/dev/null", "--write-out", "%{http_code}"]].concat();
            let result = curl(&certificates.authority, None, &format!("https://{at}{path}"), &more);
            assert_eq!((result.code, result.body.as_str()), (0, code), "{path}: {}", result.error);
        }
    }
}

/// The subject of a server's certificate.
fn subject_of(at: SocketAddr) -> String {
    let script = "openssl s_client -connect $0 </dev/null 2>/dev/null | openssl x509 -noout -subject";
    let output = Command::new("bash").args(["-c", script, &at.to_string()]).output().or_fail("bash");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[track_caller]
fn wait_for_log(log: impl Fn() -> String, what: &str) {
    eventually(format!("the log contains {what:?}"), || log().contains(what).then_some(()));
}

#[test]
#[ignore = "needs root"]
fn all_connections_are_encrypted_and_agents_need_certificates() {
    needs!("openssl", "curl");
    let (mut cluster, certificates) = Certificates::cluster();
    let authority = &certificates.authority;
    let url = format!("https://{}/slaves", cluster.master());
    cluster.launch_master();
    cluster.launch_agent();
    eventually("the agent is registered", || {
        let answer = curl(authority, None, &url, &[]);
        (answer.code == 0 && answer.body.contains(r#""active":true"#)).then_some(())
    });
    let log = cluster.path("master.log");
    assert!(!std::fs::read_to_string(&log).or_fail(log.display()).contains("WARN"), "nothing is strange");
    // A scheduler needs no certificate. Its task's output also comes from the agent over TLS.
    let mut arguments = vec!["run".to_owned()];
    arguments.extend(trust_flags(authority));
    arguments.extend(["--quiet", "--", "echo", "hello"].map(str::to_owned));
    assert_eq!(cluster.cli(&arguments).wait().expect(0).stdout, "hello\n");
    let answer = curl(authority, None, &url, &["--http2", "--write-out", "%{http_version}"]);
    assert!(answer.body.ends_with("}2"), "{}", answer.body);
    // Old versions of TLS are refused.
    let old = curl(authority, None, &url, &["--tls-max", "1.1", "--ciphers", "DEFAULT:@SECLEVEL=0"]);
    assert_ne!(old.code, 0, "{}", old.body);
    assert_eq!(curl(authority, None, &url, &["--tls-max", "1.2"]).code, 0);

    for plain in [cluster.master(), cluster.agent()] {
        assert!(Request::new("GET", "/health").send(plain).is_err(), "plain text is refused");
    }
    let error = cluster.cli(&["agents", "list"]).wait().expect(1).stderr;
    assert!(error.contains("does not answer"), "{error}");
    let stranger = Authority::new(&cluster.path("tls"), "stranger");
    let mut arguments = vec!["agents".to_owned(), "list".to_owned()];
    arguments.extend(trust_flags(&stranger));
    let error = cluster.cli(&arguments).wait().expect(1).stderr;
    assert!(error.contains("invalid peer certificate: UnknownIssuer"), "{error}");
    // The link without a certificate, opened as an agent would: UNAUTHENTICATED.
    let link = format!("https://{}/tepui.link.v1.AgentLink/Attach", cluster.master());
    let grpc = ["--http2", "--include", "--header", "content-type: application/grpc", "--data", ""];
    let refused = curl(authority, None, &link, &grpc);
    assert!(refused.body.contains("grpc-status: 16"), "{}{}", refused.body, refused.error);
    let accepted = curl(authority, Some(&certificates.agent), &link, &grpc);
    assert!(!accepted.body.contains("grpc-status: 16"), "{}", accepted.body);
}

#[test]
#[ignore = "needs root"]
fn agents_without_a_valid_certificate_are_refused() {
    needs!("openssl", "faketime");
    let (mut cluster, certificates) = Certificates::downgraded();
    let authority = &certificates.authority;
    cluster.start_master();
    let stranger = Authority::new(&cluster.path("tls"), "stranger");
    let at = ip_name(cluster.agent());
    let foreign = stranger.issue("foreign", &at).flags(authority);
    let expired = authority.sign("expired", &at, Validity::Expired).flags(authority);
    let plain = Vec::new();
    for (flags, agent_log) in [
        (foreign, "UnknownCA"),
        (expired, "CertificateExpired"),
        // Mesos: with downgrade support the master accepts plain HTTP. This doesn't apply to agents.
        (plain, "only agents with a certificate"),
    ] {
        cluster.options().agent = flags;
        cluster.launch_agent();
        let log = cluster.path("agent.log");
        wait_for_log(|| std::fs::read_to_string(&log).unwrap_or_default(), agent_log);
        assert_no_agents(&cluster);
        cluster.kill_agent();
    }
    cluster.options().agent = certificates.agent.flags(authority);
    cluster.launch_agent();
    cluster.agent_id();
}

/// Checks that no agent is registered. The master responds only once it leads.
fn assert_no_agents(cluster: &Cluster) {
    let slaves = eventually("the master leads", || {
        Some(get(cluster.master(), "/slaves")).filter(|answer| answer.status == 200)
    });
    assert_eq!(slaves.json()["slaves"].as_array().map(Vec::len), Some(0));
}

#[test]
#[ignore = "needs root"]
fn a_master_without_a_valid_certificate_gets_no_agents() {
    needs!("openssl", "faketime");
    let (mut cluster, certificates) = Certificates::downgraded();
    let authority = &certificates.authority;
    let stranger = Authority::new(&cluster.path("tls"), "stranger");
    let at = ip_name(cluster.master());
    cluster.launch_agent();
    for (shown, agent_log) in [
        (stranger.issue("foreign", &at), "UnknownIssuer"),
        (authority.sign("expired", &at, Validity::Expired), "certificate expired"),
        (authority.issue("elsewhere", "IP:10.9.8.7,DNS:localhost"), "certificate not valid for name"),
    ] {
        cluster.options().master = shown.flags(authority);
        cluster.options().master.push("--ssl_support_downgrade".to_owned());
        cluster.start_master();
        let log = cluster.path("agent.log");
        wait_for_log(|| std::fs::read_to_string(&log).unwrap_or_default(), agent_log);
        assert_no_agents(&cluster);
        cluster.kill_master();
    }
}

#[test]
#[ignore = "needs root"]
fn clients_without_a_certificate_are_refused_if_it_is_required() {
    needs!("openssl", "curl", "faketime");
    let (mut cluster, certificates) = Certificates::cluster();
    let authority = &certificates.authority;
    // A directory with the authority and files that are no certificates.
    let directory = cluster.path("authorities");
    std::fs::create_dir(&directory).or_fail(directory.display());
    std::fs::copy(authority.file(), directory.join("ours.pem")).or_fail("copying the authority");
    std::fs::write(directory.join("README"), "certificate authorities").or_fail("writing a file");
    let flags = &mut cluster.options().master;
    flags.retain(|flag| !flag.starts_with("--ssl_ca_file"));
    flags.push(format!("--ssl_ca_dir={}", directory.display()));
    flags.push("--ssl_require_client_cert".to_owned());
    cluster.launch_master();
    let url = format!("https://{}/health", cluster.master());
    let operator = authority.issue("operator", "DNS:operator");
    eventually("the master answers", || {
        (curl(authority, Some(&operator), &url, &[]).code == 0).then_some(())
    });
    let stranger = Authority::new(&cluster.path("tls"), "stranger");
    let foreign = stranger.issue("foreign", "DNS:operator");
    let expired = authority.sign("expired", "DNS:operator", Validity::Expired);
    for certificate in [None, Some(&foreign), Some(&expired)] {
        let answer = curl(authority, certificate, &url, &[]);
        assert_ne!(answer.code, 0, "{certificate:?}");
        assert_eq!(answer.body, "", "{certificate:?}");
    }
    let mut arguments = vec!["agents".to_owned(), "list".to_owned()];
    arguments.extend(operator.flags(authority));
    cluster.cli(&arguments).wait().expect(0);
}

#[test]
#[ignore = "needs root"]
fn renewed_certificates_are_used_at_once_and_connections_stay_open() {
    needs!("openssl");
    let (mut cluster, certificates) = Certificates::downgraded();
    let authority = &certificates.authority;
    cluster.start_master();
    cluster.start_agent();
    let agent = cluster.agent_id();
    assert_eq!(subject_of(cluster.master()), "subject=CN = master");
    let [second, third] = ["second", "third"].map(|name| authority.issue(name, &ip_name(cluster.master())));
    certificates.master.replace_with(&second);
    eventually("the new certificate is shown", || {
        (subject_of(cluster.master()) == "subject=CN = second").then_some(())
    });
    let refusals =
        || log_of(&cluster, "master").matches("can't load the new certificates; the old ones").count();
    let before = refusals();
    // The key doesn't belong to the certificate, so the previous pair stays in use.
    std::fs::copy(&third.key, &certificates.master.key).or_fail("copying a key");
    eventually("the master logs that", || (refusals() > before).then_some(()));
    assert_eq!(subject_of(cluster.master()), "subject=CN = second");
    std::fs::copy(&third.cert, &certificates.master.cert).or_fail("copying a certificate");
    eventually("the third is shown", || (subject_of(cluster.master()) == "subject=CN = third").then_some(()));
    // An expired certificate doesn't replace a valid one.
    certificates.master.replace_with(&authority.sign(
        "expired",
        &ip_name(cluster.master()),
        Validity::Expired,
    ));
    wait_for_log(|| log_of(&cluster, "master"), "this certificate expired 8 days ago");
    assert_eq!(subject_of(cluster.master()), "subject=CN = third");
    // The agent reloads its own certificate on SIGHUP.
    certificates.agent.replace_with(&authority.issue("later", &ip_name(cluster.agent())));
    cluster.agent_process().signal(Signal::HUP);
    eventually("the agent shows its new one", || {
        (subject_of(cluster.agent()) == "subject=CN = later").then_some(())
    });
    assert_eq!(cluster.agent_id(), agent);
    let log = log_of(&cluster, "agent");
    assert_eq!(log.matches("connected to the master").count(), 1, "one link all the time");
    assert!(!log.contains("lost the connection to the master"), "{log}");
    assert!(cluster.agent_process().runs());
}

fn log_of(cluster: &Cluster, name: &str) -> String {
    std::fs::read_to_string(cluster.path(&format!("{name}.log"))).unwrap_or_default()
}

/// The first bytes of a ClientHello that is never completed.
const INCOMPLETE_HELLO: &[u8] = &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 7, 7, 7];

#[test]
#[ignore = "needs root"]
fn incomplete_handshakes_use_little_memory_and_time_out() {
    needs!("openssl", "curl");
    let (mut cluster, certificates) = Certificates::cluster();
    let authority = &certificates.authority;
    cluster.launch_master();
    let (at, url) = (cluster.master(), format!("https://{}/health", cluster.master()));
    let answers = || curl(authority, None, &url, &[]).code == 0;
    eventually("the master answers", || answers().then_some(()));
    let pid = cluster.master_process().pid();
    let before = memory(pid);
    let open = |bytes: &[u8]| {
        let mut socket = TcpStream::connect_timeout(&at, default_timeout()).or_fail("connecting");
        // The server may close the connection before all bytes are sent.
        let _ = socket.write_all(bytes);
        socket
    };
    let mut incomplete: Vec<TcpStream> = (0..1500).map(|_| open(INCOMPLETE_HELLO)).collect();
    incomplete.extend((0..300).map(|_| open(b"")));
    assert!(answers(), "others are served meanwhile");
    let grown = memory(pid).saturating_sub(before);
    assert!(grown < 48, "{grown} MB for 1800 halves of a handshake");
    // Bytes that aren't TLS end the connection at once, with an alert or without.
    for noise in
        [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0x16, 3, 3, 0xff, 0xff, 1, 2, 3], &[0x16; 300], &[0x80; 70_000]]
    {
        let mut socket = open(noise);
        socket.set_read_timeout(Some(default_timeout())).or_fail("a limit");
        let mut rest = Vec::new();
        // A reset also counts as an end.
        let _ = socket.read_to_end(&mut rest);
        assert!(rest.len() < 100 && !rest.starts_with(b"HTTP"), "{rest:?}");
    }
    for socket in &mut incomplete {
        socket.set_read_timeout(Some(default_timeout())).or_fail("a limit");
        let got = socket.read(&mut [0; 64]);
        let cut = match &got {
            Ok(_) => true,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        };
        assert!(cut, "an incomplete handshake is cut: {got:?}");
    }
    assert!(answers());
}

#[test]
#[ignore = "needs root"]
fn unusable_tls_flags_prevent_the_start() {
    needs!("openssl");
    let cluster = Cluster::empty(Options::default());
    let certificates = Certificates::of(&cluster);
    let (authority, valid) = (&certificates.authority, &certificates.master);
    let other = Certificate { cert: valid.cert.clone(), key: certificates.agent.key.clone() };
    let nothing = Certificate { cert: cluster.path("nothing"), key: valid.key.clone() };
    let key_twice = Certificate { cert: valid.key.clone(), key: valid.key.clone() };
    let mut master = vec![
        (other.flags(authority), "--ssl_key_file="),
        (nothing.flags(authority), "--ssl_cert_file="),
        (key_twice.flags(authority), "there is no certificate in it"),
        (trust_flags(authority), "--ssl_enabled needs --ssl_cert_file and --ssl_key_file"),
    ];
    let mut without = valid.flags(authority);
    without.remove(1);
    without.push("--ssl_require_client_cert".to_owned());
    master.push((without, "--ssl_require_client_cert needs --ssl_ca_file"));
    for (flags, part) in master {
        let mut arguments =
            vec!["master".to_owned(), "--port=0".to_owned(), "--registry=in_memory".to_owned()];
        arguments.extend(flags);
        let error = cluster.tepui(&arguments).wait().expect(1).stderr;
        assert!(error.contains(part), "{part}: {error}");
    }
    let error = cluster.tepui(&["agents", "list", "--ssl_enabled"]).wait().expect(1).stderr;
    assert!(error.contains("needs --ssl_ca_file"), "{error}");
    // All peers have certificates, so --insecure isn't needed beyond the loopback interface.
    let mut arguments =
        vec!["master".to_owned(), "--ip=192.0.2.77".to_owned(), "--registry=in_memory".to_owned()];
    arguments.extend(valid.flags(authority));
    let error = cluster.tepui(&arguments).wait().expect(2).stderr;
    assert!(error.contains("turn authentication on"), "{error}");
    arguments.push("--ssl_require_client_cert".to_owned());
    let error = cluster.tepui(&arguments).wait().expect(1).stderr;
    assert!(error.contains("can't listen on 192.0.2.77"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn agents_and_schedulers_follow_several_masters_over_tls() {
    needs!("openssl", "java");
    let cluster = Cluster::empty(Options::default());
    let authority = Authority::new(&cluster.path("tls"), "authority");
    // All servers of this test process have the same IP address.
    let certificate = authority.issue("all", &format!("IP:{},DNS:localhost", cluster.master().ip()));
    let mut flags = certificate.flags(&authority);
    flags.push("--ssl_support_downgrade".to_owned());
    let texts: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut masters = Masters::start(3, &texts);
    let leader = masters.leader();
    let agent = masters.agent(Options { agent: flags.clone(), ..Options::default() });
    let id = agent.agent_id();
    let mut arguments = vec!["run".to_owned()];
    arguments.extend(trust_flags(&authority));
    arguments.extend(["--quiet", "--", "echo", "led"].map(str::to_owned));
    assert_eq!(agent.cli(&arguments).wait().expect(0).stdout, "led\n");
    // A master that doesn't lead redirects clients to the leader, over TLS.
    let other = (leader + 1) % 3;
    let url = format!("https://{}/slaves", masters.address(other));
    let answer = curl(&authority, None, &url, &["--location"]);
    assert!(answer.body.contains(&id), "{}{}", answer.body, answer.error);
    masters.kill(leader);
    let successor = masters.successor(leader);
    eventually("the agent is registered with the next", || {
        let reply = get(masters.address(successor), "/slaves");
        (reply.status == 200 && reply.text().contains(&id)).then_some(())
    });
    assert_eq!(agent.cli(&arguments).wait().expect(0).stdout, "led\n");
}
