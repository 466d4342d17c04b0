//! Single sign-on with a real OpenID Connect provider and a real browser.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use integration::process::pdeathsig_command;
use integration::test_env::TestEnv;
use integration::third_party::{ThirdPartyClient, installed, script};
use integration::{Cluster, Options, OrFail, eventually, needs};
use serde_json::{Value, json};

use super::{TeamCluster, gateway_addresses, get, send};
use crate::authentication::KEY;

const CLIENT_SECRET: &str = "a secret+with:signs";
const CLARA: &str = "clara@shop.example+web";

fn flags(env: &TestEnv) -> Vec<String> {
    let secret = env.dir().join("secret");
    fs::write(&secret, format!("\u{feff}{CLIENT_SECRET}\r\n")).or_fail("the secret");
    vec![
        format!("--oidc_issuer=http://{}/", env.socket(0)),
        "--oidc_client_id=tepui".to_owned(),
        format!("--oidc_client_secret_file={}", secret.display()),
        "--oidc_allow=@shop.example".to_owned(),
    ]
}

/// Signs in from a page, and returns the address and the text of the page at which that ends.
fn sign_in(browser: &mut ThirdPartyClient, open: &str, click: &str, login: &str) -> [String; 2] {
    browser.send_command(json!({"open": open, "click": click, "login": login}));
    let page = browser.wait_for_event("page");
    ["address", "text"].map(|name| page[name].as_str().unwrap_or_default().to_owned())
}

#[test]
#[ignore = "needs root, chromium"]
fn people_sign_in_to_consoles_and_commands_with_their_groups() {
    needs!("node", "chromium");
    let clients = installed();
    let provider = TestEnv::new();
    let teams = TeamCluster::start(gateway_addresses(), &flags(&provider));
    teams.change_grants(&json!({"grant": {"who": "team:web", "role": "view", "path": "/shop"}}));
    for id in ["/shop/web", "/vault/db"] {
        let app = json!({"id": id, "cmd": "true", "instances": 0});
        send("ops", teams.marathon.address(), "POST", "/v2/apps", &app).expect(201);
    }
    let servers = [teams.cluster.master(), teams.marathon.address(), teams.gateway.address()];
    let mut command = pdeathsig_command("node");
    command.arg(script("oidc/sign_in.js")).arg(clients).arg(format!("http://{}", provider.socket(0)));
    command.arg(CLIENT_SECRET).args(servers.map(|server| format!("http://{server}/ui/sign-in/oidc")));
    let mut browser = ThirdPartyClient::start(&mut command, &teams.cluster);
    browser.wait_for_event("ready");

    let [master, marathon, gateway] = servers;
    for page in [format!("http://{marathon}/ui/apps?q=b"), format!("http://{gateway}/ui/apps?q=b")] {
        let [address, text] = sign_in(&mut browser, &page, "#single-sign-on", CLARA);
        assert!(
            address == page && text.contains("/shop/web") && !text.contains("vault"),
            "{address}: {text}"
        );
    }
    let page = format!("http://{master}/ui/frameworks");
    let [address, text] = sign_in(&mut browser, &page, "#single-sign-on", CLARA);
    assert!(address == page && text.contains("clara@shop.example"), "{address}: {text}");
    let [_, text] = sign_in(&mut browser, &page, "#single-sign-on", "eve@other.example+web");
    assert!(text.contains("eve@other.example may not sign in to this cluster"), "{text}");
    let unasked = get("anna", master, "/ui/sign-in/oidc?code=a&state=b").expect(403);
    assert!(unasked.text().contains("started in this browser") && unasked.header("set-cookie").is_none());

    let file = teams.cluster.path("tokens/mine");
    let token_file = format!("--token_file={}", file.display());
    let login = teams.cluster.cli(&["login", &token_file]);
    let page = eventually("the command shows a page", || {
        login.stderr().split_whitespace().find(|word| word.starts_with("http://")).map(str::to_owned)
    });
    sign_in(&mut browser, &page, "button[form='op.deviceConfirmForm'][autofocus]", CLARA);
    let output = login.wait().expect(0);
    assert!(
        output.stderr.contains("signed in as clara@shop.example (teams: web) for 12 hours"),
        "{}",
        output.stderr
    );
    assert_eq!(output.stdout, format!("export TEPUI_TOKEN_FILE={}\n", file.display()));
    assert_eq!(fs::metadata(&file).or_fail("the token").permissions().mode() & 0o777, 0o600);
    let list =
        teams.cluster.tepui(&["app", "list", "--json", &token_file, &format!("--marathon={marathon}")]);
    let list = list.wait().expect(0).stdout;
    assert!(list.contains("/shop/web") && !list.contains("vault"), "{list}");
    browser.end();
}

#[test]
#[ignore = "needs ca-certificates"]
fn provider_outage_is_reported_and_affects_only_sso() {
    let (provider, mut cluster) = (TestEnv::new(), Cluster::empty(Options::default()));
    let login = |cluster: &Cluster| cluster.cli(&["login", "--token_file=token"]).wait().expect(1).stderr;
    cluster.start_master();
    assert!(login(&cluster).contains("has no single sign-on; start it with --oidc_issuer"));
    cluster.kill_master();
    fs::write(cluster.path("key"), KEY).or_fail("the key");
    let key = format!("--jwt_secret_key={}", cluster.path("key").display());
    cluster.options().master = [flags(&provider), vec![key]].concat();
    // An issuer without TLS needs no CA certificates.
    cluster.options().master_env =
        ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(|name| (name.to_owned(), "/dev/null".to_owned())).into();
    cluster.start_master();
    let error = login(&cluster);
    let expected = format!("Single sign-on with http://{} has failed", provider.socket(0));
    assert!(error.contains(&expected) && error.contains("refused"), "{error}");
    assert_ne!(cluster.state("/flags")["flags"], Value::Null);
}
