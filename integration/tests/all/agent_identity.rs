//! Agents that are allowed to register but claim to be another agent (threat M5).

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use integration::certificates::{Authority, Certificate};
use integration::client::get;
use integration::{Cluster, Network, Options, OrFail, eventually, needs};

fn secret(cluster: &Cluster, name: &str, content: &str) -> String {
    let path = cluster.path(name);
    fs::write(&path, content).or_fail(path.display());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).or_fail(path.display());
    path.display().to_string()
}

/// Starts the agent with these flags and waits until the master has refused it for this reason.
#[track_caller]
fn expect_refusal(cluster: &mut Cluster, flags: Vec<String>, why: &str) {
    cluster.options().agent = flags;
    let log = cluster.path("agent.log");
    let count = || fs::read_to_string(&log).unwrap_or_default().matches(why).count();
    let before = count();
    cluster.launch_agent();
    eventually(format!("the agent logs {why:?}"), || (count() > before).then_some(()));
    // A new master responds only once its agents have reregistered.
    let slaves = get(cluster.master(), "/slaves");
    if slaves.status != 503 {
        let agents = slaves.expect(200).json()["slaves"].as_array().cloned().or_fail("a list");
        assert!(agents.iter().all(|agent| agent["active"] != true), "{agents:?}");
    }
    cluster.kill_agent();
}

/// The agent's id, once it is on the agent's disk.
#[track_caller]
fn registered_id(cluster: &Cluster) -> String {
    let id = cluster.agent_id();
    let latest = cluster.work_dir().join("meta/slaves/latest");
    eventually("the agent writes its id down", || fs::read_link(&latest).ok().filter(|to| to.ends_with(&id)));
    id
}

#[track_caller]
fn expect_same_id(cluster: &mut Cluster, flags: Vec<String>, id: &str) {
    cluster.options().agent = flags;
    cluster.launch_agent();
    assert_eq!(registered_id(cluster), id);
    cluster.kill_agent();
}

#[test]
#[ignore = "needs root"]
fn agent_id_stays_bound_to_its_principal_after_a_master_restart() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    let logins = secret(&cluster, "logins", "agents hush-1\nweb hush-2\n");
    cluster.options().master = vec![format!("--credentials={logins}")];
    let [agents, web] = [("agents", "hush-1"), ("web", "hush-2")].map(|(name, key)| {
        vec![format!("--credential={}", secret(&cluster, name, &format!("{name} {key}")))]
    });
    cluster.start_master();
    cluster.options().agent = agents.clone();
    cluster.launch_agent();
    let id = registered_id(&cluster);
    cluster.kill_agent();
    expect_refusal(&mut cluster, web.clone(), "registered by principal 'agents', this link is 'web'");
    cluster.kill_master();
    cluster.start_master();
    expect_refusal(&mut cluster, web.clone(), "registered by principal 'agents', this link is 'web'");
    expect_refusal(
        &mut cluster,
        Vec::new(),
        "registered by principal 'agents', this link is unauthenticated",
    );
    expect_same_id(&mut cluster, agents, &id);
    // An agent without an id may not take another one's address either.
    let meta = cluster.work_dir().join("meta");
    fs::rename(&meta, cluster.path("meta-of-another")).or_fail(meta.display());
    expect_refusal(&mut cluster, web, "this address belongs to agent");
}

#[test]
#[ignore = "needs root"]
fn agent_id_is_bound_to_its_certificate_names() {
    needs!("openssl");
    let mut cluster = Cluster::empty(Options::default());
    let authority = Authority::new(&cluster.path("tls"), "authority");
    let (master, agent) = (cluster.master().ip(), cluster.agent().ip());
    let issue = |name: &str, hosts: &str| authority.issue(name, &format!("IP:{agent},DNS:localhost{hosts}"));
    let flags = |certificate: &Certificate| {
        [certificate.flags(&authority), vec!["--ssl_support_downgrade".to_owned()]].concat()
    };
    cluster.options().master = flags(&authority.issue("master", &format!("IP:{master}")));
    cluster.options().agent = flags(&issue("first", ",DNS:a.example"));
    cluster.start_master();
    cluster.launch_agent();
    let id = registered_id(&cluster);
    cluster.kill_agent();
    let other = issue("other", ",DNS:b.example");
    expect_refusal(
        &mut cluster,
        flags(&other),
        "a certificate for a.example, this link has one for b.example",
    );
    // Both certificates also contain names that don't identify an agent, such as the same address.
    expect_refusal(
        &mut cluster,
        flags(&issue("bare", "")),
        "a certificate for a.example, this link has one for subject:",
    );
    // Even with the right name, the certificate must be valid for the agent's address.
    let elsewhere = authority.issue("elsewhere", "IP:10.0.0.9,DNS:a.example");
    expect_refusal(&mut cluster, flags(&elsewhere), &format!("its certificate is not valid for {agent}"));
    expect_same_id(&mut cluster, flags(&issue("renewed", ",DNS:c.example,DNS:A.example")), &id);
    expect_same_id(&mut cluster, flags(&issue("moved", ",DNS:c.example")), &id);
    expect_refusal(&mut cluster, flags(&issue("late", ",DNS:a.example")), "this link has one for a.example");
}

#[test]
#[ignore = "needs root"]
fn readdressed_agent_needs_a_certificate_with_its_old_address() {
    needs!("openssl", "ip", "nft", "nsenter", "unshare");
    let network = Network::with_hosts(1);
    let mut host = network.host(0);
    host.shell("ip address add 10.213.0.9/24 dev eth0");
    let old = host.ip;
    let mut cluster = Cluster::empty(Options { host: Some(host.clone()), ..Options::default() });
    let authority = Authority::new(&cluster.path("tls"), "authority");
    let flags = |name: &str, addresses: String| {
        let more = ["--ssl_support_downgrade", "--hostname=a1", "--insecure"].map(str::to_owned);
        [authority.issue(name, &addresses).flags(&authority), more.into()].concat()
    };
    cluster.options().master = flags("master", format!("IP:{}", cluster.master().ip()));
    cluster.options().agent = flags("old", format!("IP:{old}"));
    cluster.start_master();
    cluster.launch_agent();
    let id = registered_id(&cluster);
    cluster.kill_agent();
    host.ip = [10, 213, 0, 9].into();
    cluster.options().host = Some(host.clone());
    expect_refusal(&mut cluster, flags("new", format!("IP:{}", host.ip)), "Its tasks keep running");
    expect_same_id(&mut cluster, flags("both", format!("IP:{old},IP:{}", host.ip)), &id);
}

#[test]
#[ignore = "needs root"]
fn a_master_needs_a_certificate_with_a_masters_name() {
    needs!("openssl");
    let mut cluster = Cluster::empty(Options::default());
    let authority = Authority::new(&cluster.path("tls"), "authority");
    let at = format!("IP:{}", cluster.master().ip());
    let flags = |certificate: Certificate, more: &str| {
        [certificate.flags(&authority), vec!["--ssl_support_downgrade".to_owned()], vec![more.to_owned()]]
            .concat()
    };
    let names = "--ssl_master_names=m1.example,m2.example";
    cluster.options().agent = flags(authority.issue("agent", &at), names);
    let master =
        |hosts: &str| flags(authority.issue("master", &format!("{at},{hosts}")), "--ssl_require_agent_cert");
    // The certificate is valid for the agent's address, as every agent's is.
    cluster.options().master = master("DNS:a1.example");
    cluster.start_master();
    cluster.launch_agent();
    let log = cluster.path("agent.log");
    eventually("the agent refuses it", || {
        let log = fs::read_to_string(&log).unwrap_or_default();
        log.contains(
            "the server's certificate has none of the names in --ssl_master_names: m1.example, m2.example",
        )
        .then_some(())
    });
    assert_eq!(cluster.state("/slaves")["slaves"].as_array().map(Vec::len), Some(0));
    cluster.kill_master();
    cluster.options().master = master("DNS:m2.example");
    cluster.start_master();
    cluster.agent_id();
}
