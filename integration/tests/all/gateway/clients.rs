//! Other people's clients at the gateway: dcoscli, and a browser with a page that has a WebSocket.

use std::fs;
use std::path::{Path, PathBuf};

use integration::process::pdeathsig_command;
use integration::third_party::{ThirdPartyClient, installed, python, script};
use integration::{CommandOutput, OrFail, TestCommand, eventually, needs};
use serde_json::{Value, json};

use super::{LOGIN, OperatorFixture, start_apps};

/// The command `dcos` with a configuration of its own.
struct Dcos {
    clients: PathBuf,
    dir: PathBuf,
}

impl Dcos {
    #[track_caller]
    fn run(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = python(&self.clients, "python/dcos_command.py");
        command.args(arguments).current_dir(&self.dir).env("DCOS_DIR", self.dir.join("dcos"));
        TestCommand::start(&mut command, &self.dir).wait()
    }

    /// The output of a command with `--json`.
    #[track_caller]
    fn json(&self, arguments: &[&str]) -> Value {
        let printed = self.run(&[arguments, &["--json"]].concat()).expect(0).stdout;
        serde_json::from_str(&printed).or_fail(printed)
    }
}

/// Writes a definition into a new file and returns the file's name.
fn write_file(dir: &Path, name: &str, content: &Value) -> String {
    let file = dir.join(name);
    fs::write(&file, content.to_string()).or_fail(file.display());
    file.display().to_string()
}

#[test]
#[ignore = "needs root"]
fn dcoscli_logs_in_and_manages_apps() {
    needs!("python3");
    let clients = installed();
    let fixture = OperatorFixture::start();
    let dcos = Dcos { clients, dir: fixture.cluster.path("") };
    let (url, [user, password]) = (format!("http://{}", fixture.gateway.address()), LOGIN);
    let setup = |password: &str| {
        let login = [format!("--username={user}"), format!("--password={password}")];
        dcos.run(&["cluster", "setup", &url, &login[0], &login[1]])
    };
    setup("wrong").expect(1);
    setup(password).expect(0);
    let clusters = dcos.json(&["cluster", "list"]);
    let [url_shown, status] = ["url", "status"].map(|name| clusters[0][name].clone());
    assert_eq!((url_shown, status), (json!(url), json!("AVAILABLE")), "{clusters}");

    let app = json!({"id": "/shop/web", "cmd": "echo hello; exec sleep 1000", "cpus": 0.1, "mem": 16});
    dcos.run(&["marathon", "app", "add", &write_file(&dcos.dir, "app.json", &app)]).expect(0);
    fixture.marathon.wait_running("shop/web", 1);
    let apps = dcos.json(&["marathon", "app", "list"]);
    assert_eq!((&apps[0]["id"], &apps[0]["tasksRunning"]), (&json!("/shop/web"), &json!(1)), "{apps}");
    let log = eventually("the task's output", || {
        Some(dcos.run(&["task", "log", "web"])).filter(|log| log.code == 0)
    });
    assert!(log.stdout.contains("hello"), "{}", log.stdout);
    dcos.run(&["marathon", "app", "update", "/shop/web", "instances=2"]).expect(0);
    fixture.marathon.wait_running("shop/web", 2);
    for (arguments, count) in [
        (&["marathon", "task", "list"][..], 2),
        (&["task"], 2),
        // The master and the agent.
        (&["node"], 2),
        (&["service"], 1),
        (&["marathon", "deployment", "list"], 0),
    ] {
        let list = dcos.json(arguments);
        assert_eq!(list.as_array().map(Vec::len), Some(count), "{arguments:?}: {list}");
    }
    dcos.run(&["marathon", "app", "remove", "/shop/web"]).expect(0);
    eventually("the app is gone", || (dcos.json(&["marathon", "app", "list"]) == json!([])).then_some(()));
}

#[test]
#[ignore = "needs root, chromium"]
fn app_page_works_on_both_ports_without_the_operators_session() {
    needs!("chromium", "node", "python3");
    let clients = installed();
    let fixture = OperatorFixture::start();
    let labels = json!({
        "DCOS_SERVICE_NAME": "echo", "DCOS_SERVICE_SCHEME": "http", "DCOS_SERVICE_PORT_INDEX": "0",
        "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "echo.example",
    });
    start_apps(&fixture.marathon, &[("echo", labels)]);
    fixture.wait_for("/service/echo/");
    let (operators, [ingress, _]) = (fixture.gateway.address(), fixture.gateway.ingress_addresses());
    let mut command = pdeathsig_command("node");
    command.arg(script("browser/websocket.js")).arg(clients.join("browser"));
    command.arg(format!("MAP echo.example {}", ingress.ip())).args(LOGIN);
    command.arg(format!("http://{operators}/service/echo/page"));
    command.arg(format!("http://echo.example:{}/page", ingress.port()));
    let mut browser = ThirdPartyClient::start(&mut command, &fixture.cluster);
    browser.wait_for_event("done");
    let failed = browser
        .events
        .iter()
        .find(|line| ["page error", "failed"].contains(&line["event"].as_str().unwrap_or_default()));
    assert!(failed.is_none(), "{}", browser.transcript());
    browser.end();
}
