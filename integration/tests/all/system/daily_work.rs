//! A project's daily work on `tepui server`: its services by name in the CLI, and rollbacks and restores in a browser.

use std::fs;

use integration::images::busybox;
use integration::process::pdeathsig_command;
use integration::third_party::{ThirdPartyClient, installed, script};
use integration::{FreshHost, OrFail, needs};

use crate::app_commands::assert_contains;
use crate::console::{follow_with_shell, page_text};
use crate::server::site::{Site, Size, start_first_server};

/// Each service has a warning about a variable.
const COMPOSE: &str = r#"services:
  web:
    image: tepui.internal/shop/base:1
    restart: always
    mem_limit: 32m
    stop_grace_period: 0s
    environment: {RELEASE: "${RELEASE}", THEME: "${UNSET_THEME}"}
    command: [sh, -c, 'test ! -e /data/breaks-$$RELEASE -a ! -e /files/breaks-$$RELEASE && exec httpd -f -p 8080']
    volumes: [data:/data, files:/files]
    labels:
      traefik.http.routers.web.rule: Host(`shop.example`)
      traefik.http.services.web.loadbalancer.server.port: "8080"
  sales_report:
    image: tepui.internal/shop/base:1
    mem_limit: 32m
    environment: {FORMAT: "${UNSET_FORMAT}"}
    command: [echo, report sent]
    x-tepui-schedule: {cron: '30 2 1 1 *'}
volumes:
  data: {x-tepui-backup: {every: 24h}}
  files: {x-tepui-backup: {every: 24h}}
"#;
const COMMIT: &str = "git -c user.name=Dana -c user.email=dana@shop.example commit --quiet --allow-empty -m";

#[test]
#[ignore = "needs root, chromium"]
fn services_have_one_name_and_an_editor_has_buttons_for_a_bad_night() {
    needs!("node", "chromium", "restic", "git");
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    let line = "TEPUI_READY_DELAY=0secs TEPUI_DRAIN_DELAY=0secs tepui server --agent";
    user.run(&start_first_server(&mut server, line).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });

    let target = server.path("target").display().to_string();
    server.run("mkdir target");
    user.run(&format!("echo a-passphrase >key && tepui volume target set {target} --passphrase_file=key"));
    busybox().write(&user.path("image"));
    user.run("tepui team create shop && tepui image push oci:image tepui.internal/shop/base:1");
    user.run("git init --quiet shop");
    fs::write(user.path("shop/compose.yaml"), COMPOSE).or_fail("compose.yaml");
    let shell = |line: &str| user.run(&format!("cd shop && export RELEASE=any && ({line})"));

    check_warnings(&shell);
    check_names(user, &shell);

    let token = |name: &str, role: &str| {
        let invitation = format!("tepui token create user --name={name} --role={role}");
        user.run(&format!(
            "tepui login --join=$({invitation}) --context={name} && tepui context use default"
        ));
        user.run(&format!("tepui context token --context={name}"))
    };
    let mut command = pdeathsig_command("node");
    command.arg(script("browser/buttons.js")).arg(installed().join("browser"));
    command.arg(format!("https://{}:8000", server.network.ip));
    command.args([token("dana", "edit"), token("vera", "view")]);
    let mut browser = ThirdPartyClient::start_in(&mut command, &user.path(""));
    follow_with_shell(&mut browser, &shell);
    browser.end();

    assert_contains(&page_text(&browser, "overview"), &["://shop.example", "In use on each host", " CPU"]);
    assert_contains(&page_text(&browser, "stack"), &["sales_report", "Show <b>prices</b>"]);
    assert_eq!(shell("tepui compose history | grep -c 'dana.*rolled back to'"), "3");
    for path in ["/stacks", "/v2/apps", "/volumes"] {
        assert_contains(
            &user.run(&format!("tepui audit dana {path} --json")),
            &[&user.network.ip.to_string()],
        );
    }
}

/// Deploys the releases `one` and `two`.
fn check_warnings(shell: &dyn Fn(&str) -> String) {
    let warned = |line: &str| {
        let output = shell(&format!("{line} 2>&1 || true"));
        ["UNSET_THEME", "UNSET_FORMAT"].map(|name| output.lines().any(|line| line.contains(name)))
    };
    shell(&format!("git add . && {COMMIT} 'Open the shop'"));
    assert_eq!(warned("RELEASE=one tepui apply"), [true, true]);
    assert_eq!(warned("RELEASE=one tepui apply"), [false, false]);
    for command in ["apply --dry_run", "apply --strict", "diff"] {
        assert_eq!(warned(&format!("RELEASE=one tepui {command}")), [true, true], "{command}");
    }

    shell(&format!("{COMMIT} 'Show <b>prices</b>'"));
    let output = shell("RELEASE=two tepui apply --rollback 2>&1");
    assert_contains(&output, &["UNSET_THEME", "/shop/web: too few requests to judge it by"]);
    assert!(!output.contains("UNSET_FORMAT") && !output.contains("fail"), "{output}");
}

fn check_names(user: &FreshHost, shell: &dyn Fn(&str) -> String) {
    let failure = |line: &str| shell(&format!("! {line} 2>&1"));
    assert_contains(&failure("tepui logs sales_report"), &["the service sales_report has not run yet"]);
    assert_eq!(shell("tepui job run sales_report"), "sales_report: succeeded");
    for command in ["logs", "job logs"] {
        assert_eq!(shell(&format!("tepui {command} sales_report")), "report sent", "{command}");
    }
    assert_contains(&failure("tepui exec sales_report true"), &["`tepui compose run sales_report COMMAND`"]);
    assert_contains(&failure("tepui job run web"), &["the service web is not a job"]);
    assert_eq!(shell("tepui stats web --interval=1ms | grep -c shop_web"), "1");
    assert_eq!(shell("tepui stats sales_report --interval=1ms | wc -l"), "1");

    // A job of that very name wins. Outside of the project's directory, only ids count.
    user.try_run("tepui job logs sales_report").expect(1);
    shell("tepui job create --name=sales_report --schedule=@yearly --command='echo another'");
    assert_eq!(shell("tepui job run sales_report >/dev/null && tepui job logs sales_report"), "another");
    shell("tepui job delete sales_report");
}
