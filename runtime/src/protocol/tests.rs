//! Tests the encoding of every message, and reading unknown ones.
use std::fmt::Write;

use expect_test::expect;
use proptest::prelude::*;

use super::*;
use crate::checks::{Finding, Health};
use crate::outcome::{Exit, FailureKind, Stage};

fn text<M: Serialize>(message: &M) -> String {
    String::from_utf8(encode(message).unwrap()[4..].to_vec()).unwrap()
}

/// Encodes one line per message, marked with its direction.
fn lines(commands: &[Command], reports: &[Report]) -> String {
    let mut all = String::new();
    for command in commands {
        writeln!(all, "> {}", text(command)).unwrap();
    }
    for report in reports {
        writeln!(all, "< {}", text(report)).unwrap();
    }
    all
}

/// Version 1. A change here that is not an addition breaks running keepers.
#[test]
fn protocol_v1_matches_golden_frames() {
    let record = ExitRecord {
        shortage: None,
        status: Exit::Code(7),
        oom_kills: 0,
        memory_peak_bytes: None,
        killed_by_us: Some(KillReason::Requested),
        forced: false,
        unhealthy: false,
        pid: 12,
        started_at_ms: 1,
        finished_at_ms: 2,
        left_behind: vec!["x".into()],
    };
    let failure = Failure::new(Stage::Exec, FailureKind::ProgramNotFound, "no such program");
    let commands = [
        Command::Kill { grace_ms: None, why: None },
        Command::Kill { grace_ms: Some(500), why: None },
        Command::Statistics {},
    ];
    let reports = [
        Report::Hello { version: 1, keeper_pid: 3 },
        Report::Started { pid: 12, at_ms: 5 },
        Report::Failed(failure),
        Report::Killing { reason: KillReason::CompletionTime, grace_ms: 3000 },
        Report::Exited(record),
        Report::Statistics { at_ms: 9, usage: Statistics { pids_current: Some(2), ..Statistics::default() } },
    ];
    expect![[r#"
        > {"kill":{"grace_ms":null}}
        > {"kill":{"grace_ms":500}}
        > {"statistics":{}}
        < {"hello":{"version":1,"keeper_pid":3}}
        < {"started":{"pid":12,"at_ms":5}}
        < {"failed":{"stage":"exec","kind":"program_not_found","message":"no such program"}}
        < {"killing":{"reason":"completion_time","grace_ms":3000}}
        < {"exited":{"status":{"code":7},"oom_kills":0,"killed_by_us":"requested","forced":false,"pid":12,"started_at_ms":1,"finished_at_ms":2,"left_behind":["x"]}}
        < {"statistics":{"at_ms":9,"usage":{"cpu_user_us":null,"cpu_system_us":null,"cpu_periods":null,"cpu_throttled_periods":null,"cpu_throttled_us":null,"memory_current_bytes":null,"memory_and_swap_bytes":null,"memory_limit_bytes":null,"memory_low_bytes":null,"memory_anon_bytes":null,"memory_file_bytes":null,"memory_mapped_bytes":null,"memory_kernel_bytes":null,"memory_sock_bytes":null,"memory_unevictable_bytes":null,"swap_bytes":null,"pressure_low":null,"pressure_medium":null,"pressure_critical":null,"pids_current":2,"pids_limit":null,"processes":null,"threads":null,"oom_kills":null,"io":null,"psi_cpu":null,"psi_memory":null,"psi_io":null}}}
    "#]]
    .assert_eq(&lines(&commands, &reports));
}

/// Messages that version 2 added.
#[test]
fn protocol_v2_matches_golden_frames() {
    let whole = JoinRequest {
        may_change_user: false,
        privileged: false,
        argv: vec!["sh".into()],
        program: Some("/bin/sh".into()),
        env: vec![("A".into(), "b".into())],
        cwd: Some("/tmp".into()),
        user: Some("web".into()),
        forbidden_users: Vec::new(),
        terminal: Some(WindowSize { rows: 24, columns: 80 }),
        detach: false,
    };
    let commands = [
        Command::Join(JoinRequest { argv: vec!["id".into()], ..JoinRequest::default() }),
        Command::Join(whole.clone()),
        Command::Signal { signal: 15 },
        Command::Attach {},
        Command::CloseInput {},
    ];
    let failure = Failure::new(Stage::Prepare, FailureKind::Refused, "no");
    let reports = [
        Report::Joined { pid: 12 },
        Report::Left { status: Exit::Signal(9) },
        Report::Attached { terminal: true },
        Report::Refused(failure),
    ];
    expect![[r#"
        > {"join":{"argv":["id"]}}
        > {"join":{"argv":["sh"],"program":"/bin/sh","env":[["A","b"]],"cwd":"/tmp","user":"web","terminal":{"rows":24,"columns":80}}}
        > {"signal":{"signal":15}}
        > {"attach":{}}
        > {"close_input":{}}
        < {"joined":{"pid":12}}
        < {"left":{"status":{"signal":9}}}
        < {"attached":{"terminal":true}}
        < {"refused":{"stage":"prepare","kind":"refused","message":"no"}}
    "#]]
    .assert_eq(&lines(&commands, &reports));
    let mut decoder = Decoder::default();
    decoder.feed(&encode(&commands[1]).unwrap());
    assert_eq!(decoder.next::<Command>().unwrap(), Some(Command::Join(whole)));
}

/// Messages that version 3 added.
#[test]
fn protocol_v3_matches_golden_frames() {
    let unhealthy = Health::Unhealthy { failures: 3, why: "no answer".into(), kills: true };
    let mut all = String::new();
    for results in [
        CheckResults { health: Some(Health::Healthy), ..CheckResults::default() },
        CheckResults {
            health: Some(unhealthy),
            finding: Some(Finding::HttpStatus(503)),
            ..CheckResults::default()
        },
        CheckResults { finding: Some(Finding::ExitCode(1)), ..CheckResults::default() },
        CheckResults { finding: Some(Finding::Connected(false)), ..CheckResults::default() },
    ] {
        let report = Report::Checked(results);
        writeln!(all, "< {}", text(&report)).unwrap();
        let mut decoder = Decoder::default();
        decoder.feed(&encode(&report).unwrap());
        assert_eq!(decoder.next::<Report>().unwrap(), Some(report));
    }
    expect![[r#"
        < {"checked":{"health":"healthy"}}
        < {"checked":{"health":{"unhealthy":{"failures":3,"why":"no answer","kills":true}},"finding":{"http_status":503}}}
        < {"checked":{"finding":{"exit_code":1}}}
        < {"checked":{"finding":{"connected":false}}}
    "#]]
    .assert_eq(&all);
}

/// Messages that version 4 added.
#[test]
fn protocol_v4_matches_golden_frames() {
    let limits =
        Limits { cpu_limit_milli: Some(500), memory_limit_bytes: Some(1 << 25), ..Limits::default() };
    let commands = [Command::Resize(limits)];
    expect![[r#"
        > {"resize":{"cpu_request_milli":null,"cpu_limit_milli":500,"memory_request_bytes":null,"memory_limit_bytes":33554432,"pids_max":4096,"cpuset_cpus":null,"cpuset_mems":null,"io_weight":null,"io_max":[],"hugetlb":[]}}
        < {"resized":{}}
    "#]]
    .assert_eq(&lines(&commands, &[Report::Resized {}]));
    let mut decoder = Decoder::default();
    decoder.feed(&encode(&commands[0]).unwrap());
    assert_eq!(decoder.next::<Command>().unwrap().as_ref(), Some(&commands[0]));
}

/// Messages that version 5 added.
#[test]
fn protocol_v5_matches_golden_frames() {
    expect![[r#"
        < {"signalled":{}}
    "#]]
    .assert_eq(&lines(&[], &[Report::Signalled {}]));
}

/// Messages that version 7 added.
#[test]
fn protocol_v7_matches_golden_frames() {
    let commands = [Command::Pause { limit_ms: 5 }, Command::Resume {}];
    expect![[r#"
        > {"pause":{"limit_ms":5}}
        > {"resume":{}}
        < {"paused":{}}
        < {"resumed":{"was_paused":true}}
    "#]]
    .assert_eq(&lines(&commands, &[Report::Paused {}, Report::Resumed { was_paused: true }]));
}

#[test]
fn unknown_messages_and_fields_are_accepted() {
    let mut decoder = Decoder::default();
    for body in [r#"{"checkpoint":{"to":"x"}}"#, r#"{"kill":{"grace_ms":5,"why":"upgrade"}}"#] {
        decoder.feed(&u32::try_from(body.len()).unwrap().to_be_bytes());
        decoder.feed(body.as_bytes());
    }
    assert_eq!(decoder.next::<Command>().unwrap(), Some(Command::Unknown(Newer)));
    assert_eq!(decoder.next::<Command>().unwrap(), Some(Command::Kill { grace_ms: Some(5), why: None }));
    assert_eq!(decoder.next::<Command>().unwrap(), None);
}

#[test]
fn long_frames_are_refused_before_they_are_buffered() {
    let mut decoder = Decoder::default();
    decoder.feed(&u32::MAX.to_be_bytes());
    assert!(matches!(decoder.next::<Command>(), Err(ProtocolError::TooLong(_))));
}

proptest! {
    #[test]
    fn fragmented_messages_are_decoded(cuts in prop::collection::vec(1usize..9, 1..60)) {
        let sent: Vec<Report> =
            (0..4).map(|pid| Report::Started { pid, at_ms: u64::from(pid) * 1000 }).collect();
        let bytes: Vec<u8> = sent.iter().flat_map(|r| encode(r).unwrap()).collect();
        let (mut decoder, mut got, mut at) = (Decoder::default(), Vec::new(), 0);
        for cut in cuts.iter().cycle() {
            let end = (at + cut).min(bytes.len());
            decoder.feed(&bytes[at..end]);
            while let Some(report) = decoder.next::<Report>().unwrap() {
                got.push(report);
            }
            at = end;
            if at == bytes.len() { break }
        }
        prop_assert_eq!(got, sent);
    }

    #[test]
    fn decoder_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut decoder = Decoder::default();
        decoder.feed(&bytes);
        while let Ok(Some(_)) = decoder.next::<Command>() {}
    }
}
