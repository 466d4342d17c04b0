//! `tepui job`: every command, against a cluster of `tepui dev`.

use integration::{OrFail, eventually, needs};
use serde_json::{Value, json};

use crate::app_commands::{Dev, assert_contains};

/// Runs a command, requires success and returns its output.
#[track_caller]
fn run_job(dev: &Dev, arguments: &[&str]) -> String {
    dev.start_job_command(arguments).wait().expect(0).stdout
}

/// The JSON output of a command.
#[track_caller]
fn run_for_json(dev: &Dev, arguments: &[&str]) -> Value {
    serde_json::from_str(&run_job(dev, arguments)).or_fail("JSON")
}

/// Runs a command that must fail, and returns its error message.
#[track_caller]
fn run_refused(dev: &Dev, arguments: &[&str], code: i32) -> String {
    dev.start_job_command(arguments).wait().expect(code).stderr
}

#[test]
#[ignore = "needs root"]
fn a_job_is_managed_with_commands() {
    needs!();
    let dev = Dev::start();
    let line = "--command=echo run of $WORD; echo oops >&2";
    let create = ["create", "--name=nightly", "--schedule=30 2 * * *", "--time_zone=Europe/Berlin", line];
    let created =
        run_job(&dev, &[&create[..], &["--env=WORD=berlin", "--mem=32", "--epsilon=10mins"]].concat());
    assert_contains(&created, &["nightly: next run at 20", ":30:00.000Z"]);
    let report = ["create", "--name=report", "--parents=nightly", "--mem=32", "--", "echo", "a  b"];
    assert_contains(&run_job(&dev, &report), &["report: runs after its parents"]);
    assert_contains(&run_job(&dev, &["list"]), &["nightly  idle", "30 2 * * *", "after nightly"]);

    assert_contains(&run_job(&dev, &["run", "nightly"]), &["nightly: succeeded"]);
    assert_eq!(run_job(&dev, &["logs", "nightly"]), "run of berlin\n");
    assert_eq!(run_job(&dev, &["logs", "nightly", "--stderr"]), "oops\n");
    assert_contains(&run_job(&dev, &["history", "nightly"]), &["succeeded", "ct:"]);
    eventually("the other job has run after it", || {
        run_job(&dev, &["history", "report"]).contains("succeeded").then_some(())
    });
    assert_eq!(run_job(&dev, &["logs", "report"]), "a  b\n");
    let ran = run_for_json(&dev, &["run", "report", "--json", "--", "c  d", "e"]);
    assert_eq!((&ran["outcome"], &ran["requested"]), (&json!("succeeded"), &json!(true)), "{ran}");
    assert_eq!(run_job(&dev, &["logs", "report"]), "c  d e\n");

    let schedule = "R/2099-01-01T00:00:00Z/P1D";
    let failing = json!({"name": "failing", "command": "exit 7", "retries": 0, "schedule": schedule});
    run_job(&dev, &["create", &dev.file("failing.json", &failing)]);
    let why = run_refused(&dev, &["run", "failing"], 1);
    assert_contains(&why, &["failing: failed: ", "status 7", "`tepui job logs failing`"]);

    // The listed JSON can be imported into another Chronos, or back into this one.
    let listed = run_for_json(&dev, &["list", "--json"]);
    assert_eq!(listed.as_array().map(Vec::len), Some(3));
    let all = dev.file("all.json", &listed);
    let again = run_job(&dev, &["create", &all]);
    assert_eq!(again.lines().count(), 3, "{again}");
    let again = run_for_json(&dev, &["create", &all, "--json"]);
    let next = |run_job: usize| &again["jobs"][run_job]["next"];
    assert_eq!((next(0), next(2)), (&json!("2099-01-01T00:00:00.000Z"), &Value::Null), "{again}");

    assert_eq!(dev.completions(&["job", "run", "n"]), "nightly\n");
    assert_contains(&run_job(&dev, &["delete", "nightly"]), &["nightly: deleted"]);
    assert_eq!(run_for_json(&dev, &["delete", "--json", "report"]), json!({"deleted": "report"}));
    assert_contains(&run_job(&dev, &["list"]), &["failing"]);
}

#[test]
#[ignore = "needs root"]
fn job_command_errors_are_reported() {
    needs!();
    let dev = Dev::start();
    for (arguments, code, expect) in [
        (&["create", "--name=a", "--command=true"][..], 2, "--schedule="),
        (&["create", "--schedule=@daily", "--command=true"], 2, "--name is missing"),
        (&["create", "--name=a", "--schedule=@daily"], 2, "nothing to run"),
        (
            &["create", "--name=a", "--schedule=tomorrow", "--command=true"],
            1,
            "not a valid repeating interval",
        ),
        (&["create", "--name=a", "--schedule=@daily", "--command=true", "--epsilon=soon"], 2, "=soon"),
        (&["run", "a"], 1, "`tepui job list` shows all"),
        (&["logs", "a/b"], 2, "'/'"),
    ] {
        assert_contains(&run_refused(&dev, arguments, code), &[expect]);
    }
}
