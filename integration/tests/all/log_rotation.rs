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
    cluster.kill_agent();
    release(&cluster, "second");
    eventually("the keeper rotates", || {
        fs::read_to_string(sandbox.join("stdout")).ok()?.ends_with("\n60000\n").then_some(())
    });
    cluster.start_agent();
    wait_for_line(60000);
    release(&cluster, "third");
    wait_for_line(90000);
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
