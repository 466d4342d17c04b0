//! `--container_logger=rotate` with all readers of a task's output.

use std::fs;
use std::ops::RangeInclusive;

use integration::client::get;
use integration::task::{shell, task};
use integration::{Cluster, Options, OrFail, eventually, needs};
use rustix::process::Signal;

/// Keeps between 256 and 320 KB of standard output.
fn rotating_cluster() -> Cluster {
    Cluster::start_with(Options::default().agent("--container_logger=rotate").agent("--max_stdout_size=64KB"))
}

/// The output of `seq`.
fn numbers(range: RangeInclusive<u32>) -> String {
    range.map(|number| number.to_string() + "\n").collect()
}

/// A shell command that waits for [`release`].
fn gate(cluster: &Cluster, name: &str) -> String {
    format!("until test -e {}; do sleep 0.02; done", cluster.path(name).display())
}

fn release(cluster: &Cluster, name: &str) {
    fs::write(cluster.path(name), "").or_fail(name);
}

#[test]
#[ignore = "needs root"]
fn offsets_and_timestamps_survive_rotations_and_agent_restarts() {
    needs!();
    let mut cluster = rotating_cluster();
    let mut scheduler = cluster.scheduler();
    let [second, third] = ["second", "third"].map(|name| gate(&cluster, name));
    let script = format!(
        "echo early >&2; seq 30000; {second}; seq 30001 60000; {third}; sleep 3; seq 60001 90000; exec sleep 1000"
    );
    scheduler.start(|offer| task("counter", offer, shell(&script)));
    scheduler.wait_for("counter", "TASK_RUNNING");
    let sandbox = cluster.sandbox(scheduler.id(), "counter");
    let follower = cluster.cli(&["logs", "-f", "counter"]);
    let wait_for_line = |last| {
        let expected = numbers(1..=last);
        eventually("each line is printed once", || (follower.stdout() == expected).then_some(()));
    };
    wait_for_line(30000);
    let matches = cluster.cli(&["logs", "-f", "-n1", "--grep=0000", "counter"]);
    eventually("the last stored match is printed", || (matches.stdout() == "30000\n").then_some(()));
    cluster.kill_agent();
    release(&cluster, "second");
    eventually("the keeper rotates", || {
        fs::read_to_string(sandbox.join("stdout")).ok()?.ends_with("\n60000\n").then_some(())
    });
    cluster.start_agent();
    wait_for_line(60000);
    let wait_for_match = |last: u32| {
        let expected: String = (3..=last).map(|digit| format!("{digit}0000\n")).collect();
        eventually("new matches are printed", || (matches.stdout() == expected).then_some(()));
    };
    wait_for_match(6);

    // The task writes again some seconds after its release, so the wait is woken.
    let wait = format!("/files/wait?path=/frameworks/{}/executors/counter/runs/latest", scheduler.id());
    let has_changed =
        |size: usize| get(cluster.agent(), &format!("{wait}&stdout={size}")).json()["changed"] == true;
    let size = numbers(1..=60000).len();
    assert!(has_changed(size - 1) && !has_changed(size));
    release(&cluster, "third");
    eventually("the wait ends with the new output", || has_changed(size).then_some(()));
    wait_for_line(90000);
    wait_for_match(9);
    assert_eq!(sandbox.join("stdout.rotated").read_dir().unwrap().count(), 4);

    let logs = |flag: &str| cluster.cli(&["logs", flag, "counter"]).wait().expect(0);
    let kept = logs("--tail=1000000").stdout;
    let first: u32 = kept.lines().next().unwrap().parse().unwrap();
    assert!(first > 30000 && kept == numbers(first..=90000), "{first}");
    assert!(logs("--tail=25000").stdout == numbers(65001..=90000));
    let timed = logs("--timestamps");
    assert!(timed.stderr.contains("Z early\n") && timed.stderr.contains("log rotation"), "{}", timed.stderr);
    assert_eq!(timed.stdout.matches("Z ").count(), kept.lines().count());
    let time = timed.stdout.lines().find_map(|line| line.strip_suffix(" 60001")).unwrap();
    assert!(logs(&format!("--since={time}")).stdout == numbers(60001..=90000));
    check_search(&cluster, scheduler.id(), time);

    let framework = scheduler.id();
    let path = format!("/files/read?path=/frameworks/{framework}/executors/counter/runs/latest/stdout");
    let read = |offset: usize| get(cluster.agent(), &format!("{path}&offset={offset}&length=6"));
    assert_eq!(read(numbers(1..=60000).len()).json()["data"], "60001\n");
    read(0).expect(410);
    let page = format!("/ui/task/{framework}/counter");
    assert!(get(cluster.master(), &page).expect(200).text().contains("89999"));
    let part = get(cluster.master(), &format!("{page}/log?offset=0")).expect(200).json();
    let notice = format!("\n[log rotation removed {} bytes]\n{first}\n", numbers(1..=first - 1).len());
    assert!(part["data"].as_str().unwrap().starts_with(&notice));
    assert!(get(cluster.agent(), &path.replace("/read?", "/download?")).expect(200).text() == kept);
    assert!(get(cluster.master(), &format!("{page}/download?file=stdout")).expect(200).text() == kept);
}

/// Searches and pages the rotated output of `counter`, which wrote the line 60001 at `time`.
fn check_search(cluster: &Cluster, framework: &str, time: &str) {
    let grep = |flags: &[&str]| cluster.cli(&[&["logs", "counter"], flags].concat()).wait().expect(0);
    assert_eq!(grep(&["--grep=0000"]).stdout, "50000\n60000\n70000\n80000\n90000\n");
    assert_eq!(grep(&["--grep=0000", &format!("--since={time}")]).stdout, "70000\n80000\n90000\n");
    assert_eq!(grep(&["--grep=60001", "-t"]).stdout, format!("{time} 60001\n"));
    assert_eq!(grep(&["--grep=EARLY", "--stderr"]).stdout, "early\n");
    let with_context = grep(&["--grep=0000", "-n2", "-B1"]).stdout;
    assert_eq!(with_context, "79999\n80000\n--\n89999\n90000\n");
    // The task slept before it wrote 60001.
    let until = model::since::parse(time, 0).or_fail("a time") / 1000 - 1;
    let until_flag = format!("--until={until}");
    assert_eq!(grep(&["--grep=0000", &until_flag]).stdout, "50000\n60000\n");
    assert_eq!(grep(&["-n2", &until_flag]).stdout, "59999\n60000\n");
    let earlier = grep(&[&until_flag]);
    assert!(
        earlier.stdout.ends_with("\n60000\n") && earlier.stderr.contains("log rotation"),
        "{}",
        earlier.stderr
    );
    let limited = grep(&["--grep=8"]);
    assert_eq!(limited.stdout.lines().count(), 10_000);
    assert!(limited.stderr.contains("stopped at its limit of 10000 matching lines"), "{}", limited.stderr);

    let page = |path: &str| get(cluster.master(), path).expect(200).text();
    let has_line = |html: &str, line: u32| html.contains(&format!(">{line}</span>"));
    let older = |html: &str| {
        let (before, _) = html.split_once("#log\">Older").or_fail("a link to older lines");
        page(&before.rsplit('"').next().unwrap_or_default().replace("&#38;", "&"))
    };
    let latest = format!("/ui/task/{framework}/counter");
    let found = page(&format!("{latest}?grep=5000"));
    assert!(has_line(&found, 55000) && !has_line(&found, 90000) && !found.contains(">Older"), "{found}");
    let found = page(&format!("{latest}?grep=0000&context=2&until={until}"));
    assert_eq!([49997, 49998, 60000, 60001].map(|line| has_line(&found, line)), [false, true, true, false]);
    let second = older(&page(&latest));
    assert_eq!([89001, 89000, 88701, 88700].map(|line| has_line(&second, line)), [false, true, true, false]);
    let third = older(&second);
    assert_eq!([88701, 88700].map(|line| has_line(&third, line)), [false, true]);
}

#[test]
#[ignore = "needs root"]
fn run_prints_all_output_or_reports_the_gap() {
    needs!();
    let cluster = rotating_cluster();
    assert!(cluster.run(&["--command=seq 40000"]).expect(0).stdout == numbers(1..=40000));
    let at_terminal = cluster.run(&["-t", "--command=seq 30000; sleep 1"]).expect(0).stdout;
    assert!(at_terminal.replace('\r', "") == numbers(1..=30000));

    let run_stalled = |name: &str, variable: &str| {
        let done = cluster.path(&format!("{name}-done"));
        let command =
            format!("--command=echo 0; {}; seq 200000; : >{}", gate(&cluster, name), done.display());
        let run = cluster.cli(&["run", "-e", variable, &command]);
        eventually("the task runs", || (run.stdout() == "0\n").then_some(()));
        run.signal(Signal::STOP);
        release(&cluster, name);
        eventually("the task has written everything", || done.exists().then_some(()));
        run.signal(Signal::CONT);
        run.wait()
    };
    let all = numbers(0..=200_000);
    let remedy = "CONTAINER_LOGGER_MAX_STDOUT_SIZE=10GB";
    let overtaken = run_stalled("overtaken", "CONTAINER_LOGGER_LOGROTATE_STDOUT_OPTIONS=rotate 4").expect(1);
    let missing = format!("{} bytes of stdout are missing", all.len() - overtaken.stdout.len());
    assert!(overtaken.stderr.contains(&missing) && overtaken.stderr.contains(remedy), "{}", overtaken.stderr);
    assert!(run_stalled("complete", "A=1").expect(0).stdout == all);
}

#[test]
#[ignore = "needs root"]
fn a_follower_that_rotation_has_overtaken_names_the_gap_and_goes_on() {
    needs!();
    let mut cluster = rotating_cluster();
    let mut scheduler = cluster.scheduler();
    let [flood, last] = ["flood", "last"].map(|name| gate(&cluster, name));
    let script = format!("echo 0; {flood}; seq 200000; {last}; echo last; exec sleep 1000");
    scheduler.start(|offer| task("counter", offer, shell(&script)));
    scheduler.wait_for("counter", "TASK_RUNNING");
    let follower = cluster.cli(&["logs", "-f", "counter"]);
    eventually("the first line is printed", || (follower.stdout() == "0\n").then_some(()));

    follower.signal(Signal::STOP);
    release(&cluster, "flood");
    let stdout = cluster.sandbox(scheduler.id(), "counter").join("stdout");
    eventually("all is written", || fs::read_to_string(&stdout).ok()?.ends_with("\n200000\n").then_some(()));
    follower.signal(Signal::CONT);
    eventually("the follower catches up", || follower.stdout().ends_with("\n200000\n").then_some(()));
    assert!(follower.stderr().contains("log rotation has removed"), "{}", follower.stderr());

    release(&cluster, "last");
    eventually("it goes on", || follower.stdout().ends_with("\n199999\n200000\nlast\n").then_some(()));

    cluster.kill_agent();
    eventually("it names the silence", || follower.stderr().contains("still trying to read").then_some(()));
    cluster.start_agent();
}
