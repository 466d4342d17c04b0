//! No daemon starts with a setting that it would silently drop.

use std::fs;
use std::process::Command;

use integration::cluster::binary;
use integration::process::{Daemon, pdeathsig_command};
use integration::test_env::TestEnv;
use integration::{TestCommand, eventually, needs};

/// Each daemon with an argument on which it fails later, so that none ever listens, then a variable and its flag.
const DAEMONS: [(&str, &str, &str); 11] = [
    ("server --ip=none", "TEPUI_VISITORS_ADDRESS", "ingress_address"),
    ("server --ip=none", "TEPUI_GATEWAY_INGRES_ADDRESS", "ingress_address"),
    ("agent --ip=none", "TEPUI_FIREWALL_RULE", "firewall_rules"),
    ("dev --agents=none", "TEPUI_VISITORS_PORT", "ingress_port"),
    ("master --ip=none", "TEPUI_ACLS_FILE", "acls"),
    ("gateway --ip=none", "TEPUI_INGRES_ADDRESS", "ingress_address"),
    ("dns --port=none", "TEPUI_HTTP_CREDENTIAL", "http_credentials"),
    ("marathon --http_port=none", "MARATHON_HTTP_CREDENTIAL", "http_credentials"),
    ("chronos --http_port=none", "TEPUI_HTTP_PASSWORD", "http_credentials"),
    ("ensemble --client_port=none", "TEPUI_CLIENT_ADRESS", "client_address"),
    ("ca --port=none", "TEPUI_WORKDIR", "work_dir"),
];

/// Variables of other commands, of tasks, of this repository's tests and scripts, and of a user.
const FOREIGN: [&str; 23] = [
    "CHRONOS_JOB_NAME",
    "LIBPROCESS_PORT",
    "MARATHON_APP_ID",
    "MARATHON_APP_LABEL_TEPUI_DRAIN_DELAY",
    "MESOS_AGENT_ENDPOINT",
    "MESOS_CONTAINER_IP",
    "MESOS_EXECUTOR_AUTHENTICATION_TOKEN",
    "MESOS_SANDBOX",
    "MESOS_TASK_ID",
    "TEPUI_BIN",
    "TEPUI_BUILDER",
    "TEPUI_COMMIT",
    "TEPUI_KEEP",
    "TEPUI_OLD_CHRONOS",
    "TEPUI_OLD_MARATHON",
    "TEPUI_SETTLE",
    "TEPUI_TEST",
    "TEPUI_TEST_BOMBS",
    "TEPUI_TEST_CANARY",
    "TEPUI_TEST_CHILD",
    "TEPUI_TEST_STORES",
    "TEPUI_TOKEN",
    "TEPUI_VERSION",
];

fn tepui(env: &TestEnv, line: &str) -> Command {
    let mut command = pdeathsig_command(binary());
    command.args(line.split(' ')).env("TEPUI_WORK_DIR", env.dir().join("work"));
    command.envs(FOREIGN.map(|name| (name, "1")));
    command
}

fn refusal(env: &TestEnv, command: &mut Command) -> String {
    TestCommand::start(command, env.dir()).wait().expect(2).stderr
}

#[test]
fn every_daemon_refuses_a_misspelt_variable_and_no_foreign_one() {
    let env = TestEnv::new();
    for (line, variable, flag) in DAEMONS {
        let text = refusal(&env, tepui(&env, line).env(variable, "127.0.0.1"));
        assert!(text.contains(variable) && text.contains(&format!("'{flag}'")), "{line}: {text}");
        assert_eq!(text.matches("there is no flag").count(), 1, "{line}: {text}");
    }

    let text = refusal(&env, tepui(&env, "server --ip=none").env("TEPUI_MASTER_WORK_DIR", "/x"));
    assert!(text.contains("TEPUI_MASTER_WORK_DIR: --master.work_dir can't be given"), "{text}");
}

#[test]
fn a_gateway_starts_only_once_its_ingress_address_is_spelt_right() {
    let env = TestEnv::new();
    let (operators, ingress) = (env.socket(0), env.socket(1));
    let line = format!(
        "gateway --master={} --ip={} --http_port={}",
        env.socket(2),
        operators.ip(),
        operators.port()
    );
    let ip = ingress.ip().to_string();

    fs::create_dir(env.dir().join("flags")).unwrap();
    fs::write(env.dir().join("flags/visitors_address"), &ip).unwrap();
    let refusals = [
        refusal(&env, tepui(&env, &line).env("TEPUI_VISITORS_ADDRESS", &ip)),
        refusal(&env, tepui(&env, &line).env("MESOS_VISITORS_ADDRESS", &ip)),
        refusal(&env, tepui(&env, &line).arg("--config_dir").arg(env.dir().join("flags"))),
    ];
    for text in refusals {
        assert!(text.contains("visitors_address'") && text.contains("ingress_address'"), "{text}");
    }
    let text = refusal(&env, tepui(&env, &line).arg(format!("--visitors_address={ip}")));
    assert!(text.contains("unexpected argument '--visitors_address'"), "{text}");

    let mut command = tepui(&env, &format!("{line} --ingress_http_port={}", ingress.port()));
    // `tepui dev` reads the second one.
    command.env("TEPUI_INGRESS_ADDRESS", &ip).env("TEPUI_INGRESS_PORT", "1").env_remove("TEPUI_TOKEN");
    let mut gateway = Daemon::start("tepui gateway", &mut command, &env.dir().join("log"));
    gateway.wait_until_listening(ingress);
    assert!(gateway.runs(), "{}", gateway.log());
}

#[test]
fn a_master_starts_with_any_variable_of_mesos_but_names_a_misspelt_protection() {
    let env = TestEnv::new();
    let address = env.socket(0);
    let mut command = tepui(&env, &format!("master --ip={} --port={}", address.ip(), address.port()));
    let mut master = Daemon::start("tepui master", command.env("MESOS_ACL", "{}"), &env.dir().join("log"));

    master.wait_until_listening(address);
    assert!(master.runs(), "{}", master.log());
    eventually("the log names the flag", || master.log().contains("did you mean 'acls'?").then_some(()));
}

#[test]
#[ignore = "needs root"]
fn a_unit_does_not_start_if_systemd_has_skipped_a_protection_in_its_environment_file() {
    needs!();
    let env = TestEnv::new();
    let etc = env.dir().join("etc");
    fs::create_dir_all(etc.join("tepui/gateway")).unwrap();
    fs::create_dir(etc.join("default")).unwrap();
    fs::write(etc.join("default/tepui-gateway"), "export TEPUI_INGRESS_ADDRESS=127.0.0.1\n").unwrap();

    let script = r#"mount --bind "$1" /etc && exec "$2" gateway --config_dir=/etc/tepui/gateway --ip=none"#;
    let mut command = pdeathsig_command("unshare");
    command.args(["--mount", "sh", "-c", script, "sh"]).arg(&etc).arg(binary()).env("INVOCATION_ID", "1");
    let text = refusal(&env, &mut command);
    assert!(text.contains("--ingress_address would be dropped"), "{text}");

    let text = refusal(&env, command.env("TEPUI_INGRESS_ADDRESS", "127.0.0.1"));
    assert!(text.contains("--ip=none"), "{text}");
}
