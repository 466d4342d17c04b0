//! Tests of the order in which names get their certificates, and of back-offs.

use super::*;

const HOUR: u64 = 3600;
const DAY: u64 = 86_400;
const NOW: u64 = 1000 * DAY;

fn new_name(name: &str) -> HostName<'_> {
    HostName { name, certificate: None, wildcard: None }
}

/// A certificate for 90 days from the ACME server.
fn with_days_left(days: u64) -> HeldCertificate {
    let until = NOW + days * DAY;
    HeldCertificate { validity: Validity { from: until - 90 * DAY, until }, is_own: true }
}

fn due_renewal(name: &str) -> HostName<'_> {
    HostName { certificate: Some(with_days_left(20)), ..new_name(name) }
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{number}.example")).collect()
}

fn report(outcome: Outcome) -> Report {
    let is_sent = !matches!(outcome, Outcome::Deferred | Outcome::Unsupported | Outcome::ServerFailed);
    Report { outcome, orders: usize::from(is_sent), retry_at: None }
}

/// Starts all attempts that may start now, and returns their names.
fn start_all(schedule: &mut Schedule, now: u64, names: &[HostName<'_>]) -> Vec<String> {
    let names = schedule.uncovered(now, names.to_vec());
    let mut started = Vec::new();
    loop {
        match schedule.next(now, &names) {
            Step::Order(name) => started.push(name),
            Step::FetchWindow(name, validity) => schedule.set_window(now, &name, validity, None),
            Step::Wait(_) => return started,
        }
    }
}

/// Lets every attempt fail after `duration`, from `NOW` for `seconds`. Returns the number of attempts.
fn fail_all(
    schedule: &mut Schedule,
    names: &[HostName<'_>],
    failure: Report,
    duration: u64,
    seconds: u64,
) -> usize {
    let mut running = VecDeque::<(u64, String)>::new();
    let mut attempts = 0;
    for now in NOW..NOW + seconds {
        for name in start_all(schedule, now, names) {
            attempts += 1;
            running.push_back((now + duration, name));
        }
        while running.front().is_some_and(|(end, _)| *end <= now) {
            let (_, name) = running.pop_front().unwrap();
            schedule.finish(now, &name, failure);
        }
    }
    attempts
}

#[test]
fn certificates_are_renewed_in_time() {
    let is_ordered = |days, is_own| {
        let certificate = Some(HeldCertificate { is_own, ..with_days_left(days) });
        !start_all(&mut Schedule::default(), NOW, &[HostName { certificate, ..new_name("a") }]).is_empty()
    };
    assert_eq!([is_ordered(31, true), is_ordered(30, true), is_ordered(0, true)], [false, true, true]);
    assert_eq!([is_ordered(30, false), is_ordered(1, false), is_ordered(0, false)], [false, false, true]);
    let certificate = Some(HeldCertificate { is_own: false, ..with_days_left(0) });
    let step = Schedule::default().next(NOW - 7, &[HostName { certificate, ..new_name("a") }]);
    assert_eq!(step, Step::Wait(Duration::from_secs(7)));
}

#[test]
fn failed_name_backs_off_alone() {
    for (outcome, pauses) in [
        (Outcome::Refused, [600, 1200]),
        (Outcome::Unclear, [60, 120]),
        (Outcome::Limited, [HOUR, 2 * HOUR]),
        (Outcome::Unsupported, [DAY, DAY]),
    ] {
        let schedule = &mut Schedule::default();
        let mut now = NOW;
        for (pause, other) in pauses.into_iter().zip(["b", "c"]) {
            assert_eq!(start_all(schedule, now, &[new_name("a")]), ["a"]);
            assert_eq!(schedule.finish(now, "a", report(outcome)), now + pause, "{outcome:?}");
            assert_eq!(start_all(schedule, now, &[new_name("a"), new_name(other)]), [other]);
            now += pause;
            assert!(start_all(schedule, now - 1, &[new_name("a")]).is_empty());
        }
    }
}

#[test]
fn dozens_of_stuck_names_delay_no_other_name() {
    let stuck = numbered(48);
    let stuck: Vec<HostName<'_>> = stuck.iter().map(|name| new_name(name)).collect();
    let all = [&stuck[..], &[new_name("new"), due_renewal("renewed")]].concat();
    let both_challenges = Report { orders: 2, ..report(Outcome::Refused) };
    let limited = Report { retry_at: Some(NOW + DAY), ..report(Outcome::Limited) };
    for (failure, duration) in [(report(Outcome::Unclear), 0), (both_challenges, 600), (limited, 0)] {
        for seconds in [15, 700, 3 * HOUR - 60] {
            let schedule = &mut Schedule::default();
            fail_all(schedule, &stuck, failure, duration, seconds);
            assert_eq!(start_all(schedule, NOW + seconds, &all)[..2], ["renewed", "new"], "{failure:?}");
        }
    }
}

#[test]
fn broken_names_delay_no_first_retry_and_no_retry_of_a_renewal_or_restarted_app() {
    let broken = numbered(8);
    let broken: Vec<HostName<'_>> = broken.iter().map(|name| new_name(name)).collect();
    for (host, failures, is_restarted) in
        [(new_name("a"), 1, false), (due_renewal("a"), 3, false), (new_name("a"), 3, true)]
    {
        let schedule = &mut Schedule::default();
        fail_all(schedule, &broken, report(Outcome::Unclear), 0, 600);
        let now = NOW + 600;
        assert!(schedule.opening(Lane::Retry) > now);
        schedule.pauses.insert("a".to_owned(), NextAttempt { failures, until: now, is_skipped: false });
        if is_restarted {
            schedule.skip_backoff(now, "a");
        }
        assert_eq!(start_all(schedule, now, &[&broken[..], &[host]].concat()), ["a"], "{host:?}");
    }
}

#[test]
fn outage_or_limit_of_the_account_causes_few_orders() {
    let names = numbered(200);
    let names: Vec<HostName<'_>> = names.iter().map(|name| new_name(name)).collect();
    let attempts = |failure| fail_all(&mut Schedule::default(), &names, failure, 0, 600);
    assert_eq!(attempts(report(Outcome::ServerFailed)), 9);
    assert_eq!(attempts(report(Outcome::Busy)), 9);
    assert_eq!(attempts(Report { retry_at: Some(NOW + HOUR), ..report(Outcome::AccountBlocked) }), 4);
    assert!(attempts(report(Outcome::Unclear)) <= OUTAGE.count + 20);
}

#[test]
fn pause_of_all_orders_ends_with_the_first_answer_after_it() {
    let schedule = &mut Schedule::default();
    let names = ["a", "b", "c", "d", "e"].map(new_name);
    assert_eq!(start_all(schedule, NOW, &names[..2]), ["a", "b"]);
    assert_eq!(schedule.finish(NOW, "a", report(Outcome::Busy)), NOW + 60);
    schedule.finish(NOW, "b", report(Outcome::Issued));
    assert!(start_all(schedule, NOW + 9, &names).is_empty());
    assert_eq!(start_all(schedule, NOW + 10, &names), ["c"]);
    schedule.finish(NOW + 11, "c", report(Outcome::Issued));
    assert_eq!(start_all(schedule, NOW + 11, &names), ["d", "e"]);
    // A name that gets 503 again no longer pauses the others.
    assert_eq!(start_all(schedule, NOW + 60, &names[..1]), ["a"]);
    schedule.finish(NOW + 60, "a", report(Outcome::Busy));
    assert_eq!(start_all(schedule, NOW + 60, &[new_name("f")]), ["f"]);
}

#[test]
fn new_names_leave_a_share_of_the_rate_limit_to_renewals() {
    let names = numbered(300);
    let names: Vec<HostName<'_>> = names.iter().map(|name| new_name(name)).collect();
    let schedule = &mut Schedule::default();
    assert_eq!(fail_all(schedule, &names, report(Outcome::Refused), 0, 100), ORDERS_EXCEPT_RENEWALS.count);
    let later = [new_name("new"), due_renewal("renewed")];
    assert_eq!(start_all(schedule, NOW + HOUR, &later), ["renewed"]);
    assert_eq!(start_all(schedule, NOW + 3 * HOUR, &later), ["new"]);
    assert_eq!(fail_all(&mut Schedule::default(), &names, report(Outcome::Refused), HOUR, 100), MAX_RUNNING);
}

#[test]
fn locked_names_use_up_no_limit() {
    let names = numbered(8);
    let names: Vec<HostName<'_>> = names.iter().map(|name| new_name(name)).collect();
    let schedule = &mut Schedule::default();
    assert!(fail_all(schedule, &names, report(Outcome::Deferred), 0, 300) > ALL_ORDERS.count);
    assert_eq!(start_all(schedule, NOW + 300, &[&names[..], &[new_name("new")]].concat())[0], "new");
}

#[test]
fn backoff_is_skipped_twice_an_hour() {
    let schedule = &mut Schedule::default();
    let is_ordered = [0, 1, 2, 3600].map(|seconds| {
        let now = NOW + seconds;
        schedule.finish(now, "a", report(Outcome::Refused));
        schedule.skip_backoff(now, "a");
        !start_all(schedule, now, &[new_name("a")]).is_empty()
    });
    assert_eq!(is_ordered, [true, true, false, true]);
}

#[test]
fn wildcard_replaces_the_orders_of_its_names_until_it_fails() {
    let schedule = &mut Schedule::default();
    let names = ["*.shop.example", "a.b.shop.example", "shop.example", "www.shop.example"].map(new_name);
    // The domain waits for the TXT record that it shares with the wildcard.
    assert_eq!(start_all(schedule, NOW, &names), ["*.shop.example", "a.b.shop.example"]);
    schedule.finish(NOW, "*.shop.example", report(Outcome::Refused));
    assert_eq!(start_all(schedule, NOW + 1, &names), ["shop.example", "www.shop.example"]);

    let is_covered = |days, has_route: bool| {
        let wildcard = Some(with_days_left(days));
        let mut names = vec![HostName { wildcard, ..due_renewal("www.shop.example") }];
        if has_route {
            names.push(HostName { certificate: wildcard, ..new_name("*.shop.example") });
        }
        schedule.uncovered(NOW, names).iter().all(|host| host.name != "www.shop.example")
    };
    assert_eq!([is_covered(16, true), is_covered(15, true)], [true, false]);
    assert_eq!([is_covered(31, false), is_covered(30, false)], [true, false]);
}

#[test]
fn server_hints_set_renewal_and_retry_times() {
    let mut schedule = Schedule::default();
    let certificate = with_days_left(90);
    let validity = certificate.validity;
    let names = [HostName { certificate: Some(certificate), ..new_name("a") }];
    let fetch = Step::FetchWindow("a".to_owned(), validity);
    let longest_wait = Step::Wait(Duration::from_secs(MAX_WAIT));
    assert_eq!(schedule.next(NOW, &names), fetch);
    assert_eq!(schedule.next(NOW, &names), longest_wait);
    schedule.set_window(NOW, "a", validity, None);
    assert_eq!(schedule.next(NOW, &names), longest_wait);
    let now = NOW + WINDOW_INTERVAL;
    assert_eq!(schedule.next(now, &names), fetch);
    // As before a revocation.
    schedule.set_window(now, "a", validity, Some(RenewalWindow { start: NOW, end: now, retry_at: None }));
    assert_eq!(schedule.next(now, &names), Step::Order("a".to_owned()));
    let limited = Report { retry_at: Some(now + 7200), ..report(Outcome::Limited) };
    assert_eq!(schedule.finish(now, "a", limited), now + 7200);
    assert_eq!(schedule.next(now + 7199, &names), Step::Wait(Duration::from_secs(1)));
}
