//! `tepui chronos` runs jobs when they are due, even if it is restarted or replaced.

use std::net::TcpListener;
use std::process::Command;

use integration::client::{Request, get};
use integration::ensemble::session_timeout_flag;
use integration::images::busybox;
use integration::webhook::Webhook;
use integration::{Chronos, Cluster, Ensemble, OrFail, Proxy, eventually, needs};
use rustix::process::Signal;
use scheduling::time::parse_millis;
use serde_json::{Value, json};

/// A date far in the future: such a job runs only on request.
const FAR_FUTURE: &str = "R/2099-01-01T00:00:00Z/P1D";

/// A job that is due every two seconds.
fn frequent_job() -> Value {
    json!({"name": "clock", "command": "true", "schedule": "R//PT2S", "epsilon": "PT1M", "mem": 32})
}

/// The times in milliseconds at which the runs in a history were due. One entry may stand for several missed runs.
fn due_times(runs: &[Value]) -> Vec<i64> {
    let times_of_run = |run: &Value| {
        let first = run["due"].as_str().and_then(parse_millis).or_fail(run);
        let count = run["runs"].as_i64().or_fail(run);
        (0..count).map(move |number| first + number * 2000)
    };
    let mut all: Vec<i64> = runs.iter().flat_map(times_of_run).collect();
    all.sort_unstable();
    all
}

/// Checks that each due run of that job happened once.
#[track_caller]
fn assert_complete(runs: &[Value]) {
    assert!(due_times(runs).windows(2).all(|pair| pair[1] - pair[0] == 2000), "{runs:#?}");
}

#[test]
#[ignore = "needs root"]
fn each_due_run_starts_once_or_is_reported_although_the_scheduler_is_killed() {
    needs!();
    let cluster = Cluster::start();
    let mut chronos = Chronos::start(&cluster, &[]);
    chronos.put(&frequent_job());
    for killed in 1..=3 {
        chronos.wait_for_runs("clock", 2 * killed, "succeeded");
        chronos.kill();
        chronos.resume();
    }
    chronos.wait_for_runs("clock", 8, "succeeded");
    chronos.put(&json!({"name": "clock", "command": "true", "schedule": FAR_FUTURE}));
    eventually("the last run has ended", || {
        chronos.runs("clock").iter().all(|run| run["outcome"] != "running").then_some(())
    });

    let runs = chronos.runs("clock");
    assert_complete(&runs);
    // The master knows which tasks really ran. Their ids are `ct:<due>:<attempt>:<job>:<number>`.
    let tasks = cluster.state("/tasks?limit=-1")["tasks"].clone();
    let has_run = |task: &&Value| task["name"] == "ChronosTask:clock" && task["state"] == "TASK_FINISHED";
    let tasks = tasks.as_array().into_iter().flatten().filter(has_run);
    let due = |task: &Value| task["id"].as_str()?.split(':').nth(1)?.parse::<i64>().ok();
    let mut started: Vec<i64> = tasks.filter_map(due).collect();
    started.sort_unstable();
    let succeeded: Vec<Value> = runs.into_iter().filter(|run| run["outcome"] == "succeeded").collect();
    assert_eq!(started, due_times(&succeeded), "reported runs and started tasks differ");
}

#[test]
#[ignore = "needs root"]
fn failed_runs_are_retried_and_reported() {
    needs!();
    let cluster = Cluster::start();
    let webhook = Webhook::default();
    let webhook_address = webhook.listen(0);
    // A receiver that accepts connections and never responds. It must not delay the others.
    let silent = TcpListener::bind("127.0.0.1:0").or_fail("an address");
    let flags = [
        format!("--http_notification_url=http://{webhook_address}/jobs"),
        format!("--slack_url=http://{}", silent.local_addr().or_fail("an address")),
        format!("--mattermost_url=http://{webhook_address}/chat"),
        "--cluster_name=test".to_owned(),
        "--failure_retry=200".to_owned(),
    ];
    let chronos = Chronos::start(&cluster, &flags);
    let line = "echo attempt $CHRONOS_JOB_RUN_ATTEMPT; exit 3";
    chronos.put(&json!({
        "name": "bad", "command": line, "schedule": "R1//P1D", "retries": 2, "owner": "me@example.org",
    }));
    let failed = chronos.wait_for_runs("bad", 1, "failed").remove(0);
    assert_eq!(failed["attempts"], 3);
    assert!(failed["message"].as_str().is_some_and(|message| message.contains("status 3")), "{failed}");
    let [message, chat] = ["POST /jobs", "POST /chat"].map(|line| {
        eventually(line, || webhook.requests().into_iter().find(|request| request.line == line)).body
    });
    assert_eq!(message["subject"], "[test] [Chronos] job 'bad' failed!");
    assert!(chat["text"].as_str().is_some_and(|text| text.starts_with("[test] [Chronos] job")), "{chat}");
    assert_eq!((&message["to"], &message["errorCount"]), (&json!("me@example.org"), &json!("1")));
}

#[test]
#[ignore = "needs root"]
fn image_job_works_through_all_api_versions() {
    needs!("curl");
    let cluster = Cluster::start();
    let layout = cluster.path("layout");
    busybox().config("User", json!("web")).write(&layout);
    let chronos = Chronos::start(&cluster, &[]);
    let at = chronos.address();
    let curl = |arguments: &[&str]| {
        let mut command = Command::new("curl");
        let output = command.args(["-s", "-w", " %{http_code}"]).args(arguments).output().or_fail("curl");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let job = json!({
        "name": "image", "command": "test $GREETING-$(id -u) = hello-33", "schedule": FAR_FUTURE, "mem": 32,
        "environmentVariables": [{"name": "GREETING", "value": "hello"}],
        "container": {"type": "DOCKER", "image": format!("oci:{}", layout.display())},
    });
    let path = |path: &str| format!("http://{at}{path}");
    let json = ["-H", "Content-Type: application/json", "-d"];
    let created = curl(&[&json[..], &[&job.to_string(), &path("/scheduler/iso8601")]].concat());
    assert_eq!(created, " 204");
    // The image's user survives a round trip.
    chronos.put(&get(at, "/v1/scheduler/job/image").expect(200).json());
    let after = json!({"name": "after", "command": "true", "parents": ["image"], "mem": 32}).to_string();
    let created = curl(&[&json[..], &[&after, &path("/v1/scheduler/dependency")]].concat());
    assert_eq!(created, " 204");
    assert_eq!(curl(&["-L", "-X", "PUT", &path("/scheduler/job/image")]), " 204");
    chronos.wait_for_runs("image", 1, "succeeded");
    chronos.wait_for_runs("after", 1, "succeeded");
    let page = curl(&["-L", "-H", "Accept: text/html", &path("/")]);
    assert!(page.contains("/ui/job/after") && page.ends_with(" 200"), "{page}");
    assert_eq!(get(at, "/").expect(302).header("location"), Some("/v1/scheduler/jobs"));
    let graph = get(at, "/scheduler/graph/csv").expect(200);
    assert_eq!(graph.text(), "node,after,success,idle\nnode,image,success,idle\nlink,image,after\n");
    assert_eq!(get(at, "/v1/scheduler/jobs").expect(200).text().lines().count(), 1);
    let unknown = Request::new("DELETE", "/v1/scheduler/job/other").send(at).or_fail("an answer");
    let refused = json!({"message": "Job 'other' not found", "status": "Bad Request"});
    assert_eq!(unknown.expect(400).json(), refused);
    assert_eq!(curl(&["-X", "DELETE", &path("/v1/scheduler/task/kill/image")]), " 204");
    assert_eq!(curl(&["-X", "DELETE", &path("/v1/scheduler/job/image")]), " 204");
    let left = get(at, "/v1/scheduler/job/after").expect(200).json();
    assert_eq!(left["schedule"], "R/2099-01-01T00:00:00.000Z/P1D", "it takes the place of its parent");
}

#[test]
#[ignore = "needs root"]
fn standby_process_takes_over_the_jobs() {
    needs!("java");
    let (ensemble, cluster) = (Ensemble::shared(), Cluster::start());
    let flags = [format!("--zk={}", ensemble.url("/chronos")), session_timeout_flag()];
    let proxy = Proxy::to(cluster.master());
    let second = Chronos::start(&cluster, &[&flags[..], &[format!("--master={}", proxy.address())]].concat());
    second.wait_until_it_leads();
    let mut first = Chronos::start(&cluster, &flags);

    // A leader that is cut off from the master becomes the standby.
    proxy.stall();
    first.wait_until_it_leads();
    proxy.release();
    eventually("both know the same leader", || (second.leader()? == first.leader()?).then_some(()));

    // The standby forwards requests to the leader.
    second.put(&frequent_job());
    first.wait_for_runs("clock", 2, "succeeded");
    first.process().signal(Signal::KILL);
    second.wait_until_it_leads();
    let before = second.runs("clock").iter().filter(|run| run["outcome"] == "succeeded").count();
    second.wait_for_runs("clock", before + 2, "succeeded");
    assert_complete(&second.runs("clock"));
}
