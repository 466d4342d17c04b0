//! Single cases of the rule, on a disk of 1,000 with a minimum of 50.

mod simulation;

use model::{ContainerId, ExecutorId};

use super::*;

fn writer_at(path: &str, executor: &str) -> Writer {
    let run = RunId {
        framework: FrameworkId::new("F"),
        executor: ExecutorId::new(executor),
        ..RunId::of_client(ContainerId::new("c"))
    };
    Writer::new(access::Path::of(path), &run)
}

fn writer(name: &str) -> Writer {
    writer_at("/", name)
}

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

fn level(free: u64) -> Level {
    Level { size: 1000, free, minimum: 50, is_nearly_full: free <= 80 }
}

fn root() -> Purpose {
    Purpose::KeptRoot(String::new())
}

/// A kept root. The writer `db` also has a volume.
fn reading(name: &str, amount: u64, now: Instant) -> Reading {
    Reading {
        purpose: root(),
        holder: String::new(),
        amount,
        writers: vec![writer(name)],
        has_data: name == "db",
        begun: now,
        ended: now,
    }
}

/// Polls, records kept roots that are named `WRITER` or `WRITER/NAME`, and returns who is stopped.
fn step(ledger: &mut Ledger, seconds: u64, free: u64, amounts: &[(&str, u64)]) -> Vec<String> {
    let now = at(seconds);
    ledger.observe(now, level(free), Duration::ZERO);
    for &(path, amount) in amounts {
        ledger.record(Path::new(path), reading(path.split('/').next().unwrap(), amount, now));
    }

    ledger.rank(now);
    ledger.judge(now, &|writer| writer.name == "exempt").into_iter().map(|(writer, _)| writer.name).collect()
}

#[test]
fn nothing_is_walked_while_a_fifth_is_free() {
    let mut ledger = Ledger::default();
    for (hour, free) in (0..).zip([1000, 500, 200, 900, 200, 200]) {
        assert!(!ledger.observe(at(hour * 3600), level(free), Duration::ZERO));
    }
    assert!(ledger.observe(at(30_000), level(199), Duration::ZERO));
}

#[test]
fn a_disk_far_from_its_minimum_is_walked_only_when_an_eighth_goes() {
    let mut ledger = Ledger::default();
    let mut is_due =
        |seconds, free| ledger.observe(at(seconds), Level { minimum: 4, ..level(free) }, Duration::ZERO);
    assert!(is_due(0, 160));
    assert!(!is_due(100_000, 140));
    assert!(is_due(100_001, 139));
}

#[test]
fn writes_to_the_reserved_blocks_start_a_walk() {
    let mut ledger = Ledger::default();
    let mut is_due = |size| ledger.observe(at(0), Level { size, ..level(0) }, Duration::ZERO);
    assert_eq!([is_due(1000), is_due(1000), is_due(1010)], [true, false, true]);
}

#[test]
fn growth_must_exceed_the_free_space_and_half_the_minimum() {
    for (free, growth, is_stopped) in
        [(50, 90, false), (49, 49, false), (49, 50, true), (0, 25, false), (0, 26, true)]
    {
        let mut ledger = Ledger::default();
        step(&mut ledger, 0, 99, &[("a", 500), ("exempt", 0)]);
        let stopped = step(&mut ledger, 9000, free, &[("a", 500 + growth), ("exempt", growth)]);
        assert_eq!(stopped.len(), usize::from(is_stopped), "{free} free, grown by {growth}");
    }
}

#[test]
fn growth_above_twice_the_minimum_counts_for_a_minute() {
    for (seconds, is_stopped) in [(60, true), (61, false)] {
        let mut ledger = Ledger::default();
        step(&mut ledger, 0, 190, &[("a", 0)]);
        step(&mut ledger, 1, 110, &[("a", 80)]);
        assert_eq!(step(&mut ledger, seconds, 10, &[("a", 80)]).len(), usize::from(is_stopped));
    }
}

#[test]
fn growth_between_distant_walks_is_spread_evenly() {
    let mut ledger = Ledger::default();
    step(&mut ledger, 0, 190, &[("a", 0)]);
    step(&mut ledger, 300, 170, &[("a", 20)]);
    assert_eq!(ledger.ranking().fastest, Some(("a".to_owned(), 4)));
    assert_eq!(step(&mut ledger, 420, 40, &[("a", 150)]), ["a"]);
}

#[test]
fn moved_data_and_outdated_readings_stop_nobody() {
    let mut ledger = Ledger::default();
    step(&mut ledger, 0, 99, &[("a/old", 40), ("a/new", 0), ("b", 0)]);
    step(&mut ledger, 1, 59, &[("b", 40)]);
    assert!(step(&mut ledger, 9, 1, &[("a/old", 0), ("a/new", 40)]).is_empty());
    assert_eq!(step(&mut ledger, 10, 1, &[("b", 40)]), ["b"]);
}

#[test]
fn a_refusal_lasts_until_twice_the_minimum_is_free_or_the_root_is_discarded() {
    let stopped = || {
        let mut ledger = Ledger::default();
        step(&mut ledger, 0, 99, &[("a", 0)]);
        assert_eq!(step(&mut ledger, 1, 39, &[("a", 60)]), ["a"]);
        ledger
    };
    let is_refused = |ledger: &Ledger, name| ledger.refusal(&writer(name), false).is_some();

    let mut ledger = stopped();
    assert!(step(&mut ledger, 2, 39, &[("a", 60)]).is_empty(), "a cleanup task is killed");
    step(&mut ledger, 900, 99, &[]);
    assert!(is_refused(&ledger, "a") && !is_refused(&ledger, "b"));
    step(&mut ledger, 901, 100, &[]);
    assert!(!is_refused(&ledger, "a"));

    let mut ledger = stopped();
    assert!(ledger.refusal(&writer("a"), true).is_none());
    ledger.retain(at(2), &BTreeSet::new());
    assert!(!is_refused(&ledger, "a"));
}

#[test]
fn a_workload_with_data_is_named_early_and_never_stopped() {
    let mut ledger = Ledger::default();
    let named =
        |ledger: &Ledger| Vec::from_iter(ledger.ranking().fillers.keys().map(|writer| writer.name.clone()));
    step(&mut ledger, 0, 190, &[("db", 0), ("web", 0)]);

    step(&mut ledger, 1, 75, &[("db", 110), ("web", 5)]);
    assert_eq!(named(&ledger), ["db"]);

    for seconds in [2, 9000] {
        assert!(step(&mut ledger, seconds, 0, &[("db", 185), ("web", 5)]).is_empty());
        assert_eq!(named(&ledger), ["db"]);
    }

    step(&mut ledger, 9001, 75, &[("db", 0), ("web", 5)]);
    assert!(named(&ledger).is_empty());
}

#[test]
fn a_launch_with_data_ends_a_refusal() {
    let mut ledger = Ledger::default();
    step(&mut ledger, 0, 99, &[("a", 0)]);
    assert_eq!(step(&mut ledger, 1, 39, &[("a", 60)]), ["a"]);

    let launch = Reading { has_data: true, ..reading("a", 0, at(2)) };
    ledger.on_launch(&launch, Some(Path::new("sandbox")), &[]);

    assert!(step(&mut ledger, 3, 0, &[("a", 99)]).is_empty());
    assert!(ledger.stops().is_empty());
}

#[test]
fn a_grace_period_ends_when_another_quarter_of_the_free_space_is_gone() {
    let mut ledger = Ledger::default();
    step(&mut ledger, 0, 99, &[("a", 0)]);
    assert_eq!(step(&mut ledger, 1, 40, &[("a", 59)]), ["a"]);

    for (free, is_over) in [(40, false), (30, false), (29, true)] {
        step(&mut ledger, 2, free, &[]);
        assert_eq!(ledger.is_out_of_grace(&writer("a")), is_over, "{free} free");
    }
}

#[test]
fn the_ranking_includes_data_outside() {
    let mut ledger = Ledger::default();
    step(&mut ledger, 0, 190, &[("db", 600), ("log", 0)]);
    step(&mut ledger, 1, 150, &[("db", 601), ("log", 39)]);
    assert_eq!(ledger.ranking().largest, Some(("db".to_owned(), 601)));
    assert_eq!(ledger.ranking().fastest, Some(("log".to_owned(), 39)));
    assert_eq!(ledger.ranking().place, Some(("db".into(), root())));

    step(&mut ledger, 2, 70, &[("db", 601), ("log", 39)]);
    assert_eq!(ledger.ranking().fastest, Some((OUTSIDE.to_owned(), 80)));
    step(&mut ledger, 100, 70, &[("db", 601), ("log", 39)]);
    assert_eq!(ledger.ranking().fastest, None);
}

#[test]
fn tasks_of_an_app_pod_or_job_are_one_workload() {
    let uuid = "30313233-3435-3637-3839-616263646566";
    assert_eq!(writer_at("/shop/web", &format!("shop_web.{uuid}")).name, "/shop/web");
    assert_eq!(writer_at("/shop/web", &format!("instance-shop_web.{uuid}")).name, "/shop/web");
    assert_eq!(writer_at("/instance-a", &format!("instance-a.{uuid}")).name, "/instance-a");
    assert_eq!(writer_at("/dump", "ct:1700000000000:0:dump:").name, "dump");
    assert_ne!(writer_at("/spark", "1"), writer_at("/spark", "2"));
}
