//! The console for members of a team: forms that stay open during a deploy, masked passwords, and menus.

use integration::client::Reply;
use integration::{OrFail, needs};
use serde_json::{Value, json};
use wire::query::encode;

use super::{TeamCluster, gateway_addresses, get, request, send};

const APP: &str = "/v2/apps/shop/web";
const APP_FORM: &str = "/ui/edit/shop/web";
const JOB: &str = "/v1/scheduler/job/report";
const JOB_FORM: &str = "/ui/edit-job/report";

/// A cluster with an app without instances and a job.
fn start() -> TeamCluster {
    let teams = TeamCluster::start(gateway_addresses(), &[]);
    let env = json!({"RELEASE": "1", "DB_PASSWORD": "hunter1"});
    let labels = json!({"backup": "s3://me:hunter0@store/"});
    let app = json!({"id": "/shop/web", "cmd": "db -a hunter1", "instances": 0, "mem": 32, "env": env, "labels": labels});
    send("ops", teams.marathon.address(), "POST", "/v2/apps", &app).expect(201);
    deploy_job(&teams, "1");
    teams
}

fn deploy_app(teams: &TeamCluster, fields: &Value) {
    send("ops", teams.marathon.address(), "PUT", &format!("{APP}?force=true"), fields).expect(200);
}

fn deploy_job(teams: &TeamCluster, release: &str) {
    let env = json!([{"name": "RELEASE", "value": release}, {"name": "TOKEN", "value": "hunter3"}]);
    let job = json!({
        "name": "report", "group": "/shop", "command": "report hunter3", "schedule": "30 2 1 1 *",
        "environmentVariables": env,
    });
    send("ops", teams.chronos.address(), "POST", "/v1/scheduler/iso8601", &job).expect(204);
}

fn page(teams: &TeamCluster, user: &str, path: &str) -> String {
    get(user, teams.gateway.address(), path).expect(200).text()
}

fn hidden_input(page: &str, name: &str) -> String {
    let rest = page.split_once(&format!("name=\"{name}\" value=\"")).or_fail(format!("{name} in {page}")).1;
    rest.split('"').next().unwrap_or_default().replace("&#34;", "\"")
}

fn post(teams: &TeamCluster, user: &str, path: &str, inputs: &[(&str, &str)]) -> Reply {
    let pairs: Vec<String> = inputs.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    let form = request(user, "POST", path, &Value::Null).body(pairs.join("&"));
    form.header("Content-Type", "application/x-www-form-urlencoded")
        .send(teams.gateway.address())
        .or_fail(path)
}

/// Submits the hidden inputs of a page, and those that the editor has changed.
fn submit(teams: &TeamCluster, path: &str, page: &str, inputs: &[(&str, &str)]) -> Reply {
    let [base, opened] = ["base", "opened"].map(|name| hidden_input(page, name));
    post(teams, "ben", path, &[&[("base", base.as_str()), ("opened", &opened)], inputs].concat())
}

#[test]
#[ignore = "needs root"]
fn open_forms_change_only_what_was_edited() {
    needs!();
    let teams = start();
    let app = || get("ops", teams.marathon.address(), APP).expect(200).json()["app"].take();
    let form = page(&teams, "ben", APP_FORM);
    deploy_app(&teams, &json!({"env": {"RELEASE": "2"}}));
    let editor = submit(&teams, APP_FORM, &form, &[("mem", "96"), ("do", "json")]).expect(200).text();
    let json = hidden_input(&editor, "base").replace("\"RELEASE\"", "\"NEW\":\"a\",\"RELEASE\"");
    let review = submit(&teams, APP_FORM, &editor, &[("json", &json), ("do", "review")]).expect(200).text();
    assert!(review.contains("Variable NEW") && !review.contains("Variable RELEASE"), "{review}");
    deploy_app(&teams, &json!({"cmd": "newer"}));
    submit(&teams, APP_FORM, &review, &[("do", "save")]).expect(303);
    let saved = app();
    assert_eq!((saved["mem"].as_f64(), &saved["cmd"]), (Some(96.0), &json!("newer")));
    assert_eq!(saved["env"], json!({"NEW": "a", "RELEASE": "2"}));

    let conflict = submit(&teams, APP_FORM, &form, &[("cmd", "mine"), ("do", "save")]).expect(422).text();
    assert!(conflict.contains("cmd has changed since you opened this form, and is now newer"), "{conflict}");
    assert_eq!(app()["cmd"], "newer");
    submit(&teams, APP_FORM, &conflict, &[("do", "save")]).expect(303);
    assert_eq!((&app()["cmd"], &app()["env"]), (&json!("mine"), &saved["env"]));

    let scale = [("action", "scale"), ("opened", "3"), ("instances", "4")];
    assert!(post(&teams, "ben", "/ui/app/shop/web", &scale).expect(409).text().contains("from 3 to 0"));

    let form = page(&teams, "ben", JOB_FORM);
    deploy_job(&teams, "2");
    submit(&teams, JOB_FORM, &form, &[("env", "RELEASE=1\nNEW=a")]).expect(303);
    let job = get("ops", teams.chronos.address(), JOB).expect(200).json();
    assert_eq!(
        job["environmentVariables"],
        json!([{"name": "NEW", "value": "a"}, {"name": "RELEASE", "value": "2"}])
    );
    // A form doesn't bring back what was deleted.
    send("ops", teams.chronos.address(), "DELETE", JOB, &Value::Null).expect(204);
    submit(&teams, JOB_FORM, &form, &[("mem", "64")]).expect(422);
    get("ops", teams.chronos.address(), JOB).expect(400);
}

#[test]
#[ignore = "needs root"]
fn viewers_see_no_passwords_and_members_no_mesos_menus() {
    needs!();
    let teams = start();
    let first = get("anna", teams.marathon.address(), APP).expect(200).json()["app"].take();
    deploy_app(&teams, &json!({"cmd": "db -a hunter2", "env": {"DB_PASSWORD": "hunter2"}}));
    let version = format!("{APP_FORM}?version={}", encode(first["version"].as_str().or_fail("a version")));
    let rollback = format!("{version}&review=1");
    for path in ["/ui/app/shop/web", APP_FORM, &version, &rollback, "/ui/job/report", JOB_FORM] {
        let shown = page(&teams, "anna", path);
        assert!(!shown.contains("hunter") && shown.contains("(not shown)"), "{path}: {shown}");
        assert!(page(&teams, "ben", path).contains("hunter"), "{path}");
    }
    assert!(page(&teams, "anna", &version).contains("RELEASE"));
    let inputs = [("base", r#"{"id": "/shop/web"}"#), ("cmd", "mine"), ("do", "review")];
    let refused = post(&teams, "anna", APP_FORM, &inputs).expect(422).text();
    assert!(refused.contains("but not change it") && !refused.contains("hunter"), "{refused}");

    for (user, has_menus) in [("ops", true), ("ben", false), ("anna", false)] {
        let shown = page(&teams, user, "/ui/cluster");
        assert_eq!(
            ["/ui/frameworks", "/ui/roles"].map(|link| shown.contains(link)),
            [has_menus; 2],
            "{user}"
        );
    }
}
