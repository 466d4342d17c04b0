//! Tests of the status report and of Prometheus' targets.

use std::net::IpAddr;

use client::status::DAY;
use cluster::{Backup, ClusterView, Ensemble, EnsembleMember, HostInfo, HostKind, Server, Storage};
use commands::status::screen;
use ensemble::{EnsembleStatus, ServerStatus};
use model::overview::{Agent, Registration};
use model::problems::{Problem, ProblemKind, Subject};
use serving::metrics::Snapshot;

use super::api;
use super::components::Component;
use super::probe::{Facts, Listing, Probe, parse};
use super::report::{Reader, status};

pub(super) const NOW: u64 = 1000 * DAY;
const LEADING: &str =
    "mesos_master_elected 1\nmarathon_master_connected_gauge 1\nchronos_master_connected 1\n";

pub(super) fn ip(number: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, number])
}

pub(super) fn agent(number: u8) -> Agent {
    Agent {
        id: format!("S{number}"),
        hostname: format!("a{number}"),
        address: format!("10.0.0.{number}:5051"),
        state: "active".to_owned(),
        ..Agent::default()
    }
}

fn host(number: u8, kind: HostKind) -> HostInfo {
    let name = format!("h{number}");
    HostInfo { address: ip(number), name, kind, joined: NOW - 3600, certificate_until: NOW + 80 * DAY }
}

/// A healthy cluster with one agent, whose first server leads. From three servers on it uses ZooKeeper.
pub(super) fn healthy(count: u8) -> Facts {
    let server =
        |n: u8| Server { address: ip(n), name: format!("m{n}"), number: n.into(), has_started: true };
    let members = (1..=3).map(|id| EnsembleMember { id, address: ip(id), server: id.into() }).collect();
    let view = ClusterView {
        id: "c".to_owned(),
        generation: 0,
        version: 1,
        servers: (1..=count).map(server).collect(),
        storage: match count {
            ..3 => Storage::Embedded { server: ip(1) },
            _ => Storage::ZooKeeper { ensemble: Ensemble::Own { members } },
        },
        last_backup: None,
        former_servers: Vec::new(),
        keys: Default::default(),
        rehearsal: None,
        encryption: Default::default(),
        settings: cluster::Settings::default(),
    };
    let mut probes = Vec::new();
    for server in &view.servers {
        let metrics = parse(if server.number == 1 { LEADING } else { "" });
        for component in Component::on(server, &view) {
            probes.push(Probe {
                server: server.address,
                component,
                metrics: Ok(metrics.clone()),
                listing: Listing::Listed(Vec::new()),
                version: (component == Component::Cluster).then(|| "0.2.0".to_owned()),
            });
        }
    }
    let hosts = vec![host(1, HostKind::Server), host(9, HostKind::Agent)];
    let ensemble = EnsembleStatus { servers: (1..=3).map(member).collect(), has_quorum: true, problem: None };
    Facts {
        view,
        probes,
        hosts: Some(hosts),
        agents: Some(vec![agent(9)]),
        ensemble: Some(ensemble),
        secret_problems: Vec::new(),
    }
}

fn member(id: u8) -> ServerStatus {
    ServerStatus {
        id,
        address: format!("{}:2181", ip(id)),
        state: if id == 1 { "leader" } else { "follower" },
        latency_ms: None,
        connections: None,
        data_bytes: None,
        version: None,
        problem: None,
    }
}

pub(super) fn probe(facts: &mut Facts, server: u8, component: Component) -> &mut Probe {
    facts.probes.iter_mut().find(|probe| probe.server == ip(server) && probe.component == component).unwrap()
}

pub(super) fn stop(facts: &mut Facts, server: u8) {
    facts.ensemble.as_mut().unwrap().servers[usize::from(server) - 1].state = "down";
    for probe in facts.probes.iter_mut().filter(|probe| probe.server == ip(server)) {
        probe.metrics = Err("refused".to_owned());
        probe.version = None;
    }
}

#[track_caller]
fn assert_attention(facts: &Facts, now: u64, expected: &[&str]) {
    let found = status(facts, &Reader::Operator, now).attention;
    let is_match = found.iter().zip(expected).all(|(line, part)| line.contains(part));
    assert!(is_match && found.len() == expected.len(), "{found:#?}");
}

#[test]
fn healthy_clusters_need_no_attention() {
    for count in 1..=4 {
        assert_attention(&healthy(count), NOW, &[]);
    }
}

#[test]
fn a_rehearsal_is_named_and_needs_no_backup() {
    let mut facts = healthy(1);
    facts.view.last_backup = Some(Backup { time: NOW - 30 * DAY, server: ip(1), interval: None });
    assert_attention(&facts, NOW, &["the last backup is 30 days old"]);
    facts.view.rehearsal = Some(cluster::Rehearsal::default());
    let found = status(&facts, &Reader::Operator, NOW);
    assert!(found.problems.is_empty() && screen(&found).starts_with("REHEARSAL"));
    assert!(matches!(&found.advice[..], [advice] if advice.kind == ProblemKind::Rehearsal));
}

#[test]
fn lost_server_is_shown_as_one_problem() {
    let mut facts = healthy(3);
    facts.view.last_backup = Some(Backup { time: NOW - 600, server: ip(1), interval: Some(DAY) });
    stop(&mut facts, 3);
    assert_eq!(
        screen(&status(&facts, &Reader::Operator, NOW)),
        "SERVER    NAME  STATE        ZOOKEEPER\n\
         10.0.0.1  m1    leader       leader\n\
         10.0.0.2  m2    standby      follower\n\
         10.0.0.3  m3    unreachable  down\n\n\
         Leader:       10.0.0.1\n\
         Storage:      ZooKeeper, 2 of 3 members serving\n\
         Agents:       1 of 1 ready\n\
         Certificates: valid for at least 80 days (10.0.0.1)\n\
         Last backup:  10 minutes ago on 10.0.0.1, every 24 hours\n\
         Version:      0.2.0 on m1, m2\n\
         Version:      unknown on m3, a9\n\n\
         Needs attention:\n\
         - server m3 (10.0.0.3): it is unreachable; start it, or if it is lost, run `tepui servers remove 10.0.0.3` and \
         join a new one"
    );
    facts.view.servers.pop();
    assert_attention(&facts, NOW, &["the ensemble is degraded: its member 10.0.0.3 was removed"]);
}

#[test]
fn hosts_are_grouped_by_version() {
    let running = |number, release: &str| Agent {
        registration: Some(Registration { release: release.to_owned(), ..Registration::default() }),
        ..agent(number)
    };
    let mut agents = vec![running(1, "0.2.0"), running(8, ""), running(9, "0.2.0")];
    agents.extend((10..22).map(|number| running(number, "0.1.0")));
    let facts = Facts { agents: Some(agents), ..healthy(1) };
    let shown = screen(&status(&facts, &Reader::Operator, NOW));
    let expected = "Version:      0.2.0 on m1, a9\n\
        Version:      0.1.0 on a10, a11, a12, a13, a14, a15, a16, a17, a18, a19 and 2 more\n\
        Version:      unknown on a8\n";
    assert!(shown.contains(expected), "{shown}");
}

#[test]
fn missing_master_suppresses_dependent_problems() {
    let mut facts = Facts { hosts: None, agents: None, ..healthy(2) };
    stop(&mut facts, 1);
    assert_attention(&facts, NOW, &["there is no leading master", "run `tepui restore`"]);
}

#[test]
fn components_report_their_problems() {
    for (server, component, metrics, expected) in [
        (2, Component::Master, "mesos_tepui_secrets_unreadable 2", "m2 (10.0.0.2): unreadable secrets: 2;"),
        (1, Component::Marathon, "marathon_master_connected_gauge 0", "marathon has no leader"),
        (1, Component::Chronos, "", "chronos has no leader"),
    ] {
        let mut facts = healthy(3);
        probe(&mut facts, server, component).metrics = Ok(parse(metrics));
        assert_attention(&facts, NOW, &[expected]);
    }
    let mut facts = healthy(3);
    facts.ensemble.as_mut().unwrap().servers[1] =
        ServerStatus { state: "waits", problem: Some("the disk is full".to_owned()), ..member(2) };
    assert_attention(&facts, NOW, &["m2 (10.0.0.2): ZooKeeper is not serving: the disk is full"]);
    probe(&mut facts, 2, Component::Gateway).metrics = Err("refused".to_owned());
    facts.view.storage = Storage::Embedded { server: ip(1) };
    assert_attention(&facts, NOW, &["gateway doesn't answer (refused)", "has not moved from 10.0.0.1"]);
}

#[test]
fn a_cluster_without_agents_gets_advice_but_does_not_fail() {
    let mut facts = Facts { agents: Some(Vec::new()), ..healthy(1) };
    let check = |facts: &Facts, remedy: &str| {
        let status = status(facts, &Reader::Operator, NOW - 3590);
        let shown = screen(&status);
        assert!(shown.contains("no agent yet") && shown.contains(remedy), "{shown}");
        assert!(status.problems.is_empty() && !shown.contains("Nothing needs attention"), "{shown}");
    };
    check(&facts, "to register");
    assert_eq!(status(&facts, &Reader::Operator, NOW).advice, [], "the host is reported as down");
    facts.hosts = Some(vec![host(1, HostKind::Server)]);
    check(&facts, "`tepui token create agent`");
}

#[test]
fn agent_problems_fit_one_screen() {
    let mut facts = Facts { agents: Some(Vec::new()), ..healthy(1) };
    assert_attention(&facts, NOW - 3590, &[]);
    assert_attention(&facts, NOW, &["h9: it has joined from 10.0.0.9 but is not registered"]);
    let lost = |n| Agent { state: "unreachable".to_owned(), problem: Some("lost".to_owned()), ..agent(n) };
    facts.agents = Some((9..109).map(lost).collect());
    let down = |n| {
        let subject = Subject::new("agent", format!("a{n}"));
        Problem::critical(ProblemKind::AgentNotReady, subject, "lost", "see its log")
    };
    probe(&mut facts, 1, Component::Master).listing = Listing::Listed((9..109).map(down).collect());
    let shown = screen(&status(&facts, &Reader::Operator, NOW));
    assert!(shown.lines().count() < 30 && shown.contains("- 90 more of this kind"), "{shown}");
}

#[test]
fn the_old_address_of_a_moved_agent_is_not_reported_as_down() {
    let mut facts = Facts { agents: Some(vec![agent(12)]), ..healthy(1) };
    assert_attention(&facts, NOW, &[]);

    // It was another host.
    facts.hosts.as_mut().unwrap().push(host(12, HostKind::Agent));
    assert_attention(&facts, NOW, &["h9: it has joined from 10.0.0.9 but is not registered"]);
}

#[test]
fn lost_majority_advises_recovery_instead_of_removal() {
    let mut facts = Facts { hosts: None, agents: None, ..healthy(3) };
    stop(&mut facts, 1);
    stop(&mut facts, 2);
    probe(&mut facts, 3, Component::Master).metrics = Err("refused".to_owned());
    assert_attention(&facts, NOW, &["`tepui recover`", "m1", "m2"]);
    assert!(!screen(&status(&facts, &Reader::Unverified, NOW)).contains("servers remove"));
}

#[test]
fn shortage_of_a_servers_agent_is_listed_once_and_only_for_operators() {
    let mut facts = Facts { agents: Some(vec![agent(1), agent(9)]), ..healthy(1) };
    let full = |cause: &str| Problem::warning(ProblemKind::DiskNearlyFull, Subject::this_host(), cause, "");
    let lines = |facts: &Facts, reader: &Reader| -> Vec<String> {
        status(facts, reader, NOW).problems.iter().map(Problem::to_string).collect()
    };

    probe(&mut facts, 1, Component::Cluster).listing = Listing::Listed(vec![full("/blog holds 2GB")]);
    assert_eq!(lines(&facts, &Reader::Operator), ["host a1: /blog holds 2GB"]);
    assert!(lines(&facts, &Reader::Unverified).is_empty());

    let relayed = full("/blog holds 1GB").seen_on("a1").on_agent("S1");
    probe(&mut facts, 1, Component::Master).listing = Listing::Listed(vec![relayed]);
    assert_eq!(lines(&facts, &Reader::Operator), ["host a1: /blog holds 1GB"]);
}

#[test]
fn app_that_is_down_is_an_outage_only_without_a_ready_agent() {
    let mut facts = healthy(1);
    let down =
        Problem::warning(ProblemKind::AppDown, Subject::new("app", "/web"), "down", "look").owned_by("/web");
    probe(&mut facts, 1, Component::Marathon).listing = Listing::Listed(vec![down]);
    assert_attention(&facts, NOW, &[]);
    assert_eq!(status(&facts, &Reader::Unverified, NOW).problems, []);
    let mut metrics = Snapshot::default();
    api::add_problems(&mut metrics, &status(&facts, &Reader::Operator, NOW).problems);
    assert!(
        metrics.prometheus(&[]).contains(r#"mesos_tepui_problems{kind="app_down",severity="warning"} 1"#)
    );
    facts.agents = Some(vec![Agent { maintenance: Some("drained".to_owned()), ..agent(9) }]);
    assert_attention(&facts, NOW, &["no agent is ready"]);
    probe(&mut facts, 1, Component::Marathon).listing = Listing::Failed("timeout".to_owned());
    assert_attention(&facts, NOW, &["marathon doesn't list its problems (timeout)"]);
}

#[test]
fn problem_of_a_server_with_an_agent_is_listed_once() {
    let mut facts = Facts { agents: Some(vec![agent(1), agent(9)]), ..healthy(1) };
    let failed = Problem::critical(ProblemKind::BackupFailed, Subject::this_host(), "failed", "retry");
    probe(&mut facts, 1, Component::Master).listing = Listing::Listed(vec![failed.clone().seen_on("a1")]);
    probe(&mut facts, 1, Component::Cluster).listing = Listing::Listed(vec![failed]);
    assert_attention(&facts, NOW, &["host a1: failed; retry"]);
}

#[test]
fn old_backups_and_expiring_certificates_are_reported() {
    let mut facts = healthy(1);
    assert_attention(&facts, NOW + DAY, &["there is no backup"]);
    facts.view.last_backup = Some(Backup { time: NOW, server: ip(1), interval: None });
    assert_attention(&facts, NOW + 7 * DAY, &[]);
    assert_attention(&facts, NOW + 8 * DAY, &["8 days old; run `tepui backup FILE`"]);
    assert_attention(&facts, NOW + 51 * DAY, &["backup", "10.0.0.1 expires in 29 days", "h9"]);
    assert_attention(&facts, NOW + 81 * DAY, &["backup", "has expired", "has expired"]);
    facts.view.last_backup = Some(Backup { time: NOW, server: ip(1), interval: Some(3600) });
    assert_attention(&facts, NOW - DAY, &[]);
    assert_attention(&facts, NOW + 7200, &[]);
    assert_attention(&facts, NOW + 7201, &["its schedule is failing"]);
    for (rotated, is_reported) in [(NOW, false), (NOW + 1, true)] {
        for [ca, token] in [[rotated, 0], [0, rotated]] {
            facts.view.keys.ca_since = ca;
            facts.view.keys.token_since = token;
            let all = super::problems::list(&facts, NOW + 1);
            assert_eq!(all.iter().any(|problem| problem.kind.as_str() == "backup_outdated"), is_reported);
        }
    }
}

#[test]
fn scrape_targets_depend_on_the_storage_phase() {
    assert_eq!([1, 2, 3, 4].map(|count| api::server_targets(&healthy(count).view).len()), [6, 9, 18, 24]);
    let target = api::agent_target(&agent(9), &"10.0.0.1:5050".parse().unwrap());
    assert_eq!(target["targets"][0], "10.0.0.1:5050");
    assert_eq!(target["labels"]["__metrics_path__"], "/agent/S9/metrics");
}

#[test]
fn comments_and_labelled_samples_are_skipped() {
    let metrics = parse("# HELP a 1\na 1.5\nb{x=\"y\"} 2\nc{x=\"y 3\"} 2\n\n");
    assert_eq!(metrics.into_iter().collect::<Vec<_>>(), [("a".to_owned(), 1.5)]);
}

#[test]
fn encryption_is_advised_for_public_addresses_until_it_is_on() {
    use authority::encryption::Stage;
    for (address, stage, is_advised) in [
        ("10.0.0.9", Stage::Off, false),
        ("100.100.0.9", Stage::Off, false),
        ("203.0.113.9", Stage::Off, true),
        ("203.0.113.9", Stage::On, false),
    ] {
        let mut facts = healthy(1);
        facts.hosts.as_mut().unwrap()[1].address = address.parse().unwrap();
        facts.view.encryption.stage = stage;
        let advice = status(&facts, &Reader::Operator, NOW).advice;
        assert_eq!(
            advice.iter().any(|advice| advice.kind == ProblemKind::EncryptionOff),
            is_advised,
            "{address}"
        );
    }
}
