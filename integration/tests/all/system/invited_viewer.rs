//! The console of `tepui server` in a real browser: invitation links, and the pages that mirror `list` commands.

use std::fs;

use integration::process::pdeathsig_command;
use integration::third_party::{ThirdPartyClient, installed, script};
use integration::{FreshHost, OrFail, eventually, needs};
use serde_json::json;

use crate::app_commands::assert_contains;
use crate::console::{follow_to_end, page_text};
use crate::server::site::Site;
use crate::server::traffic::Https;

/// After its first line, the service writes as much as ten lines a second would be in ten minutes.
const COMPOSE: &str = r#"services:
  web:
    build: .
    mem_limit: 32m
    command: [sh, -c, 'echo "payment 4711 failed <b>"; sleep 2; i=0; while [ $$i -lt 6000 ]; do echo "GET /cart 200, request $$((i += 1))"; done; sleep 9999']
    labels:
      org.opencontainers.image.revision: 0123456789abcdef0123456789abcdef01234567
      traefik.http.services.storefront.loadbalancer.server.port: "8080"
"#;
/// Moves the time of the first line ten minutes back, in place.
const BACKDATE: &str = "file=$(find /var/lib/tepui -path '*shop_web*' -name .output_times); read time rest <$file; \
                        printf $((time - 600000)) | dd of=$file conv=notrunc status=none";
const LISTS: [(&str, &str); 5] = [
    ("Teams", "team list"),
    ("Users", "user list"),
    ("Tokens", "token list"),
    ("Images", "image list --cluster"),
    ("Secrets", "secret list"),
];

/// Needs the teams `shop` and `bank`, each with the secret `pw`, and `dora` as an admin of the first.
pub(super) fn check_console(site: &Site, server: &FreshHost) {
    needs!("node", "chromium");
    let user = &site.user;
    let expired = user.run("tepui token create user --name=late --valid=1secs --json | jq -r .link");
    user.run("tepui login --join=$(tepui token create user --name=dora --link) --context=dora");
    user.run("tepui context use default && tepui image push oci:image tepui.internal/bank/tool:1");
    user.run("echo x | tepui secret set /shop/production/password-of-the-database-for-the-monthly-reports");
    super::builds::write_project(user);
    fs::write(user.path("shop/compose.yaml"), COMPOSE).or_fail("compose.yaml");
    user.run("TEPUI_BUILDER=buildah tepui apply -f shop --context=dora");
    site.wait_for("tepui app logs /shop/web | tail -n 1", |output| output.stdout.contains("request 6000"));
    server.run(BACKDATE);
    let link = user.run("tepui token create user --name=vera --role=view --link --context=dora");

    let mut command = pdeathsig_command("node");
    command.arg(script("browser/invitation.js")).arg(installed().join("browser"));
    command.args([&link, &expired, &user.run("tepui context token")]);
    let mut browser = ThirdPartyClient::start_in(&mut command, &user.path(""));
    follow_to_end(&mut browser);
    browser.end();
    let address = user.network.ip.to_string();
    for (page, expected) in [
        ("accepted", &["Signed in as vera"][..]),
        ("app", &["request 6000", "web@sha256:", "traefik.http"]),
        ("Tokens-vera", &["vera within /shop", "dora", &address, "current"]),
        ("team-shop", &["dora", "vera view /shop"]),
        ("team-bank", &["There is no such team"]),
        ("used", &["the invitation is used up"]),
        ("expired", &["the invitation has expired"]),
        ("incomplete", &["link is incomplete"]),
    ] {
        assert_contains(&page_text(&browser, page), expected);
    }
    assert!(!page_text(&browser, "app").contains("payment 4711 failed <b>\n"));
    assert!(browser.events.contains(&json!({"event": "log", "lines": ["payment 4711 failed <b>"]})));
    let secret = link.rsplit('.').next().or_fail("the link's secret");
    assert!(!server.log().contains(secret));
    server.try_run(&format!("grep -rqF --include='*.log' -e {secret} /var/lib/tepui")).expect(1);

    let session = browser.events.iter().find(|event| event["event"] == "session").or_fail("a session");
    fs::write(user.path("saved"), session["token"].as_str().or_fail("a token")).or_fail("saved");
    let login = "tepui login --ssl_ca_file=.config/tepui/contexts/default/ca.pem --token_file=saved";
    user.run(&format!("{login} --server={} --context=vera && tepui context use default", server.network.ip));
    compare_lists(user, &browser);

    let page = Https::get(user, &format!("https://{}:8000/ui/apps", server.network.ip));
    let page = page.with("--cookie", session["cookie"].as_str().or_fail("a cookie"));
    assert_eq!(page.send().status, 200);
    user.run(
        "tepui token revoke --context=dora $(tepui token list --context=vera | awk 'NR == 2 {print $1}')",
    );
    eventually("the revoked login is sent to the sign-in page", || (page.send().status == 303).then_some(()));
}

/// Requires that each page has had the rows that its command prints for the same user.
fn compare_lists(user: &FreshHost, browser: &ThirdPartyClient) {
    for (name, context) in [("vera", "vera"), ("admin", "default")] {
        for (list, command) in LISTS {
            let printed =
                user.run(&format!("tepui {command} --context={context} | awk 'NR > 1 {{print $1}}'"));
            let shown = browser.events.iter().find(|event| event["list"] == list && event["user"] == name);
            assert_eq!(
                shown.or_fail(list)["rows"],
                json!(Vec::from_iter(printed.lines())),
                "{list} of {name}"
            );
            let text = page_text(browser, &format!("{list}-{name}"));
            assert!(
                list == "Tokens" || text.contains("bank") == (name == "admin"),
                "{list} of {name}: {text}"
            );
        }
    }
}
