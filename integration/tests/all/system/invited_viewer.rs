//! The console of `tepui server` in a real browser: invitations, forms, and the pages that mirror `list` commands.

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
      traefik.http.routers.storefront.rule: Host(`store.example`)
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
    // A second release, so that there is one to return to.
    user.run("echo '  idle: {build: ., command: [/bin/true], deploy: {replicas: 0}}' >>shop/compose.yaml");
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
        ("stack", &["://store.example", "Releases", "2 deployed now"]),
        ("app", &[user.run("tepui compose -p shop ps --format=json web | jq -r .Name").as_str()]),
        ("secrets-result", &["/shop/typed"]),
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
    check_menu_and_commands(&browser);
    check_refusals(site, server);
    check_results(site, server, &browser);

    let page = Https::get(user, &format!("https://{}:8000/ui/apps", server.network.ip));
    let page = page.with("--cookie", session["cookie"].as_str().or_fail("a cookie"));
    assert_eq!(page.send().status, 200);
    user.run(
        "tepui token revoke --context=dora $(tepui token list --context=vera | awk 'NR == 2 {print $1}')",
    );
    eventually("the revoked login is sent to the sign-in page", || (page.send().status == 303).then_some(()));
}

fn check_menu_and_commands(browser: &ThirdPartyClient) {
    // The pages for signing in have no menu.
    let mut menus: Vec<_> = browser
        .events
        .iter()
        .filter_map(|event| event["menu"].as_array())
        .filter(|menu| !menu.is_empty())
        .collect();
    menus.dedup();
    assert!(menus.len() == 1 && menus[0].len() <= 8, "{menus:?}");
    for (list, action) in [
        ("Secrets", "Set a secret"),
        ("Users", "Invite a user"),
        ("Tokens", "Create a CI token"),
        ("Teams", "tepui team create"),
        ("Images", "tepui apply"),
    ] {
        let is_shown =
            ["admin", "vera"].map(|name| page_text(browser, &format!("{list}-{name}")).contains(action));
        assert_eq!(is_shown, [true, false], "{action}");
    }
    assert!(!page_text(browser, "stack").contains("Roll back"));
}

/// A form that the user of a context submits.
fn form(site: &Site, server: &FreshHost, context: &str, path: &str, body: &str) -> Https {
    let token = site.user.run(&format!("tepui context token --context={context}"));
    Https::get(&site.user, &format!("https://{}:8000/ui/{path}", server.network.ip))
        .with("--oauth2-bearer", &token)
        .with("--data", body)
}

/// The path of the form that revokes the token of a name.
fn revocation(site: &Site, name: &str) -> String {
    format!("revoke/{}", site.user.run(&format!("tepui token list | grep -w {name} | cut -d' ' -f1")))
}

fn check_refusals(site: &Site, server: &FreshHost) {
    let state = || site.user.run("(tepui token list; tepui secret list) | cut -d' ' -f1");
    let before = state();
    let body = "name=eve&role=view&path=/shop/eve&value=hunter7";
    for (path, status) in
        [("set-secret", 403), ("invite", 403), ("new-token", 403), (&revocation(site, "pipeline"), 404)]
    {
        let reply = form(site, server, "vera", path, body).send();
        assert!(reply.status == status && !reply.text.contains("hunter7"), "{path}: {}", reply.text);
        for header in ["Origin: https://other.example", "Sec-Fetch-Site: same-site"] {
            let reply = form(site, server, "default", path, body).with("--header", header).send();
            assert!(reply.status == 403 && reply.text.contains("a web page from"), "{path}: {}", reply.text);
        }
    }
    for path in ["set-secret", "invite", "new-token"] {
        for (target, status) in [("/bank/eve", 403), ("", 422)] {
            let reply = form(site, server, "dora", path, &body.replace("/shop/eve", target)).send();
            assert!(reply.status == status && !reply.text.contains("hunter7"), "{path}: {}", reply.text);
        }
    }
    for (path, body, cause) in [
        ("invite", "name=admin&role=view&path=/shop", "the user admin exists"),
        ("invite", "name=vera&role=edit&path=/shop", "the user vera exists"),
        ("new-token", "name=pipeline&role=view&path=/shop", "its other tokens lose"),
        ("invite", "name=admin&role=&path=/shop", "the user admin exists"),
        ("invite", "name=ines&role=admin&path=/", "has an open invitation"),
        ("set-secret", "path=/shop&value=hunter7", "is a team"),
        ("set-secret", "path=/shop/&value=hunter7", "with a name"),
    ] {
        let reply = form(site, server, "default", path, body).send();
        assert!(reply.status == 422 && reply.text.contains(cause), "{body}: {}", reply.text);
    }
    let foreign =
        form(site, server, "default", "invite", body).with("--header", "Origin: https://other.example");
    let shown = foreign.with("--header", "Sec-Fetch-Mode: navigate").send().text;
    assert!(shown.starts_with("Refused"), "{shown}");
    // A policy for the invitee would restrict this app too, so nobody could accept the invitation.
    site.user.run("tepui app create --id=/loose/app --cpus=0.01 --mem=32 --command='exec sleep 999'");
    let reply = form(site, server, "default", "invite", "name=eve&role=edit&path=/loose").send();
    assert!(reply.status == 409 && reply.text.contains("has no workload policy"), "{}", reply.text);
    site.user.run("tepui app delete /loose/app");
    assert_eq!(state(), before);
}

/// Uses what the admin has created in the browser, and revokes tokens.
fn check_results(site: &Site, server: &FreshHost, browser: &ThirdPartyClient) {
    let user = &site.user;
    let event = browser.events.iter().find(|event| event["event"] == "copied").or_fail("copied texts");
    let copied = |name: &str| event[name].as_str().or_fail(name);
    assert!(!json!(browser.events).to_string().contains("hunter7") && !server.log().contains("hunter7"));
    server.try_run("grep -rqF --include='*.log' hunter7 /var/lib/tepui").expect(1);
    user.run(&format!(
        "tepui login --join='{}' --context=ines && tepui context use default",
        copied("invitation")
    ));
    let run =
        format!("tepui run --context=ines --quiet --secret_env=V=typed oci:{}", user.path("image").display());
    let value = user.run(&format!("{run} sh -c 'echo \"<$V>\"'"));
    assert_eq!(value, "<hunter7 +&ü\nb\n>");

    assert_eq!(user.run("tepui token list | grep -c pipeline"), "1", "the page was reloaded");
    let pipeline = format!("TEPUI_TOKEN={} tepui app list", copied("token"));
    assert_contains(&user.run(&pipeline), &["/shop/web"]);
    let unused = user.run("tepui token create user --name=unwanted --role=view --path=/shop");
    for name in ["pipeline", "unwanted"] {
        assert_eq!(form(site, server, "default", &revocation(site, name), "").send().status, 303);
    }
    site.wait_for(&pipeline, |output| output.code == 1);
    user.try_run(&format!("tepui login --join={unused} --context=unwanted")).expect(1);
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
