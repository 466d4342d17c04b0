//! `tepui dns`: names of real tasks, resolved with `dig`, over HTTP and from a container. No query leaves the loopback
//! interface.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use integration::certificates::Authority;
use integration::client::{Request, get};
use integration::cluster::binary;
use integration::eventually::assert_stays;
use integration::process::{Daemon, pdeathsig_command};
use integration::task::{program, shell, task};
use integration::test_env::TestEnv;
use integration::{Cluster, Masters, Network, Options, OrFail, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

/// A name server with its own addresses and directory. Ends when dropped.
pub(crate) struct NameServer {
    daemon: Daemon,
    env: TestEnv,
}

impl NameServer {
    /// Starts a name server for this master and waits until it knows the master.
    #[track_caller]
    pub(crate) fn start(env: TestEnv, master: &str, flags: &[&str]) -> NameServer {
        let (dns, http) = (env.socket(0), env.socket(1));
        let mut command = pdeathsig_command(binary());
        command.arg("dns").arg(format!("--master={master}")).args(flags);
        command.arg(format!("--listener={}", dns.ip())).arg(format!("--port={}", dns.port()));
        command.arg(format!("--http_listener={}", http.ip())).arg(format!("--http_port={}", http.port()));
        let mut daemon = Daemon::start("tepui dns", &mut command, &env.dir().join("log"));
        eventually("the name server knows the master", || {
            assert!(daemon.runs(), "{}", daemon.log());
            // With logins the test waits for that itself.
            let reply = Request::new("GET", "/v1/hosts/leader.mesos").send(http).ok();
            reply.filter(|reply| [200, 401].contains(&reply.status))
        });
        NameServer { daemon, env }
    }

    /// The address of its HTTP API.
    pub(crate) fn http(&self) -> SocketAddr {
        self.env.socket(1)
    }

    fn query(&self, options: &[&str], question: &str) -> String {
        let at = self.env.socket(0);
        let mut command = pdeathsig_command("dig");
        command.arg(format!("@{}", at.ip())).arg(format!("-p{}", at.port()));
        // Callers repeat a query that gets no answer, so this is less than the default timeout.
        command.arg(format!("+time={}", testkit::timeout_secs(10).as_secs())).arg("+tries=1");
        let output = command.args(options).args(question.split(' ')).output().or_fail("starting dig");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The records in the answer to a query, one on each line.
    pub(crate) fn dig(&self, question: &str) -> String {
        let text = self.query(&["+short"], question);
        let mut lines: Vec<&str> = text.lines().filter(|line| !line.starts_with(';')).collect();
        lines.sort_unstable();
        lines.join("\n")
    }

    /// The status code of an answer.
    fn status(&self, question: &str) -> String {
        let text = self.query(&["+noall", "+comments"], question);
        let code = text.split_once("status: ").and_then(|(_, rest)| rest.split(',').next());
        code.or_fail(text.clone()).to_owned()
    }

    /// Whether the answer is NXDOMAIN. An empty answer is something else.
    fn is_nxdomain(&self, name: &str) -> bool {
        self.query(&["+noall", "+comments"], name).contains("status: NXDOMAIN")
    }
}

/// A long-running task whose DiscoveryInfo has a name with a dot.
fn web(offer: &Value) -> Value {
    let mut web = task("web", offer, program(&["sleep", "1000"]));
    let ports = json!([{"number": 8080, "name": "http", "protocol": "tcp"}]);
    web["discovery"] = json!({"visibility": "FRAMEWORK", "name": "web.shop", "ports": {"ports": ports}});
    web
}

#[test]
#[ignore = "needs root"]
fn tasks_are_found_by_name_while_they_run() {
    needs!("dig");
    let cluster = Cluster::start();
    let (agent, master) = (cluster.agent().ip().to_string(), cluster.master());
    let mut names = NameServer::start(TestEnv::new(), &master.to_string(), &["--no-external_on", "--ttl=7"]);
    let mut scheduler = cluster.scheduler();
    scheduler.start(web);
    scheduler.wait_for_running("web");
    eventually("it has a name", || (names.dig("web.shop.integration.mesos") == agent).then_some(()));
    let leader = format!("0 1 {} leader.mesos.", master.port());
    let server_ip = names.env.socket(0).ip().to_string();
    for (question, expected) in [
        ("WEB-Shop.integration.mesos", agent.as_str()),
        ("+tcp web-shop.integration.slave.mesos", &agent),
        ("web-shop.integration.mesos AAAA", ""),
        ("slave.mesos", &agent),
        ("leader.mesos", &master.ip().to_string()),
        ("_leader._udp.mesos SRV", &leader),
        ("mesos NS", "ns1.mesos."),
        ("ns1.mesos", &server_ip),
    ] {
        assert_eq!(names.dig(question), expected, "{question}");
    }
    let service = names.dig("_http._web-shop._tcp.integration.mesos SRV");
    let is_own = service.starts_with("0 1 8080 web-shop-") && service.ends_with("-s0.integration.mesos.");
    assert!(is_own, "{service}");
    let soa = names.dig("mesos SOA");
    assert!(soa.starts_with("ns1.mesos. root.ns1.mesos. ") && soa.ends_with(" 60 600 86400 60"), "{soa}");
    let answer = names.query(&["+noall", "+answer"], "leader.mesos");
    assert_eq!(answer.split_whitespace().nth(1), Some("7"), "{answer}");
    for (question, code) in [
        ("web.integration.mesos", "NXDOMAIN"),
        ("_web._tcp.integration.mesos SRV", "NOERROR"),
        ("web.shop.integration.mesos TXT", "NOERROR"),
        ("nobody.example", "REFUSED"),
    ] {
        assert_eq!(names.status(question), code, "{question}");
    }

    let http = names.env.socket(1);
    let found = get(http, "/v1/services/_web-shop._tcp.integration.mesos").expect(200).json();
    assert_eq!((&found[0]["ip"], &found[0]["port"]), (&json!(agent), &json!("8080")));
    let unknown = get(http, "/v1/services/_no-such-app._tcp.marathon.mesos").expect(200).json();
    assert_eq!(unknown, json!([{"service": "", "host": "", "ip": "", "port": ""}]));
    let all = get(http, "/v1/enumerate").expect(200).json();
    assert_eq!(all["frameworks"][0]["tasks"][0]["id"], "web");
    let all = get(http, "/v1/axfr").expect(200).json();
    assert_eq!((&all["TTL"], &all["Records"]["As"]["slave.mesos."]), (&json!(7), &json!([agent])));
    get(http, "/v1/hosts/leader.mesos/ports").expect(501);
    assert_eq!(get(http, "/v1/config").expect(200).json()["Domain"], "mesos");

    scheduler.kill("web");
    scheduler.wait_for_end("web");
    eventually("its name is gone", || names.is_nxdomain("web.shop.integration.mesos").then_some(()));
    names.daemon.signal(Signal::TERM);
    assert!(names.daemon.wait().success(), "{}", names.daemon.log());
}

/// The TLS files for the connection to the master are reloaded, as by all servers. SIGHUP never ends a server.
#[test]
#[ignore = "needs root"]
fn replaced_ca_is_trusted() {
    needs!("dig", "openssl");
    let mut cluster = Cluster::empty(Options::default());
    let [old, new] = ["old", "new"].map(|name| Authority::new(&cluster.path(name), name));
    let address = format!("IP:{}", cluster.master().ip());
    let certificate = old.issue("master", &address);
    let flags =
        |authority| [certificate.flags(authority), vec!["--ssl_support_downgrade".to_owned()]].concat();
    cluster.options().master = flags(&old);
    cluster.start_master();
    let trusted = cluster.path("ca.pem");
    fs::copy(old.file(), &trusted).or_fail(trusted.display());
    let flag = format!("--ssl_ca_file={}", trusted.display());
    let mut names =
        NameServer::start(TestEnv::new(), &cluster.master().to_string(), &["--ssl_enabled", &flag]);
    let http = names.env.socket(1);
    get(http, "/health").expect(200);
    let is_connected = || get(http, "/metrics/snapshot").expect(200).json()["tepui/master/connected"] == 1.0;
    eventually("it follows the master", || is_connected().then_some(()));
    let page = get(http, "/metrics").expect(200).text();
    assert!(page.contains("\n# TYPE mesos_dns_names gauge\n"), "{page}");

    cluster.kill_master();
    eventually("the master is gone", || (!is_connected()).then_some(()));
    certificate.replace_with(&new.issue("master", &address));
    fs::copy(new.file(), &trusted).or_fail(trusted.display());
    names.daemon.signal(Signal::HUP);
    cluster.options().master = flags(&new);
    cluster.start_master();
    eventually("it follows the next master", || is_connected().then_some(()));
    assert!(names.daemon.runs(), "{}", names.daemon.log());
}

/// A new leader doesn't know the agents and tasks at first.
#[test]
#[ignore = "needs root"]
fn dns_records_survive_master_outage_and_failover() {
    needs!("dig", "java");
    let mut masters = Masters::start(2, &[]);
    let mut cluster = masters.agent(Options::default());
    let agent = cluster.agent().ip().to_string();
    let names = NameServer::start(TestEnv::new(), &masters.url(), &["--no-external_on"]);
    let mut scheduler = cluster.scheduler();
    scheduler.start(web);
    scheduler.wait_for_running("web");
    let has_name = || names.dig("web.shop.integration.mesos") == agent;
    eventually("it has a name", || has_name().then_some(()));

    let leader = masters.leader();
    masters.kill(leader);
    let next = masters.address(masters.successor(leader));
    let expected = format!("0 1 {} leader.mesos.", next.port());
    eventually("the next leader is known", || {
        assert!(has_name());
        (names.dig("_leader._tcp.mesos SRV") == expected).then_some(())
    });
    cluster.options().leader_address = Some(next);
    cluster.agent_id();
    assert_stays(Duration::from_secs(4), "the name of a task that runs", has_name);
    scheduler.move_to(next);
    scheduler.kill("web");
    eventually("its name is gone", || names.is_nxdomain("web.shop.integration.mesos").then_some(()));
}

/// A DNS server that answers every query with 10.9.8.7, over UDP and TCP.
fn serve_another_domain(at: SocketAddr) {
    let (udp, tcp) = (UdpSocket::bind(at).or_fail("a socket"), TcpListener::bind(at).or_fail("a socket"));
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = udp.recv_from(&mut query) {
            udp.send_to(&answer(&query[..length]), client).or_fail("an answer");
        }
    });
    let handle_connection = |mut stream: TcpStream| -> std::io::Result<()> {
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut query = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut query)?;
        let answer = answer(&query);
        let length = u16::try_from(answer.len()).or_fail("a short answer");
        stream.write_all(&[&length.to_be_bytes()[..], &answer].concat())
    };
    std::thread::spawn(move || {
        tcp.incoming().flatten().for_each(|stream| handle_connection(stream).or_fail("a query"));
    });
}

fn answer(query: &[u8]) -> Vec<u8> {
    // The name in the question, type A, class IN, 60 seconds, 4 bytes.
    const RECORD: &[u8] = &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 9, 8, 7];
    let mut answer = [query, RECORD].concat();
    // Sets the flags of a response and its number of records: one.
    (answer[2], answer[3], answer[7]) = (0x81, 0x80, 1);
    answer
}

#[test]
#[ignore = "needs root"]
fn queries_for_other_domains_are_forwarded() {
    needs!("dig");
    let (cluster, env) = (Cluster::start(), TestEnv::new());
    let (other, dead) = (env.socket(2), env.socket(3));
    serve_another_domain(other);
    let flags = [format!("--resolvers={dead},{other}"), format!("--zone_resolvers=dead.example={dead}")];
    let names = NameServer::start(env, &cluster.master().to_string(), &[&flags[0], &flags[1]]);
    for question in ["+noedns a.example", "+noedns +tcp a.example"] {
        assert_eq!(names.dig(question), "10.9.8.7", "{question}");
    }
    assert_eq!(names.status("+noedns a.dead.example"), "SERVFAIL");
}

#[test]
#[ignore = "needs root"]
fn containers_send_queries_to_their_gateway() {
    needs!("dig", "ip", "nft", "nsenter", "unshare");
    // Everything runs on the first host, whose loopback interface no container reaches.
    let _network = Network::with_hosts(1);
    let env = TestEnv::new();
    let mut cluster = Cluster::start_with(Options::default().agent(&format!("--dns={}", env.socket(0))));
    let master = cluster.master();
    let _names = NameServer::start(env, &master.to_string(), &["--no-external_on"]);
    let mut scheduler = cluster.scheduler();
    let mut start = |id: &str, script: &str| {
        scheduler.start(|offer| {
            let mut task = task(id, offer, shell(script));
            task["container"] = json!({"type": "MESOS", "network_infos": [{"name": "mesos-bridge"}]});
            task
        });
        scheduler.wait_for_running(id);
        cluster.sandbox(scheduler.id(), id).join("stdout")
    };
    let output = start(
        "once",
        "dig +short leader.mesos; dig +short +tcp leader.mesos; head -n 1 /etc/resolv.conf; echo end",
    );
    let ip = master.ip();
    let text = eventually("its output", || {
        std::fs::read_to_string(&output).ok().filter(|text| text.ends_with("end\n"))
    });
    assert_eq!(text, format!("{ip}\n{ip}\nnameserver 10.215.0.1\nend\n"));

    // Queries are forwarded without an agent, and after the next one has replaced the forwarder.
    let output = start("often", "while sleep 0.1; do dig +short +time=1 +tries=1 leader.mesos; done");
    let answers = || {
        let text = std::fs::read_to_string(&output).unwrap_or_default();
        text.lines().filter(|line| **line == ip.to_string()).count()
    };
    eventually("an answer", || (answers() > 0).then_some(()));
    cluster.kill_agent();
    let before = answers();
    eventually("an answer without an agent", || (answers() > before + 1).then_some(()));
    cluster.start_agent();
    let before = answers();
    eventually("an answer through the next agent", || (answers() > before + 1).then_some(()));
}
