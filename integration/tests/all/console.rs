//! The web console in a real browser against real processes, and requests that reach agents through the master.

use std::fs;
use std::net::SocketAddr;

use integration::client::{self, Request};
use integration::process::pdeathsig_command;
use integration::third_party::{ThirdPartyClient, installed, script};
use integration::{Chronos, Cluster, Marathon, Options, OrFail, Proxy, eventually, needs};

/// Follows a browser's script until it is done, and requires that its pages are accessible.
pub fn follow_to_end(browser: &mut ThirdPartyClient) {
    follow_with_shell(browser, &|line| panic!("this test has no shell for {line}"));
}

/// Like [`follow_to_end`], and answers each event `shell` with the output of its line.
pub fn follow_with_shell(browser: &mut ThirdPartyClient, shell: &dyn Fn(&str) -> String) {
    // Each step has its own timeout, since a busy machine needs long for all of them.
    let mut line = serde_json::Value::Null;
    while line["event"] != "done" {
        line = browser.wait_for(&format!("the step after {line}"), |line| Some(line.clone()));
        let event = line["event"].as_str().unwrap_or_default();
        let is_bad = ["foreign request", "dialog", "page error", "failed"].contains(&event);
        assert!(!is_bad, "{line}\n{}", browser.transcript());
        if event == "shell" {
            browser.send_command(shell(line["line"].as_str().or_fail("a line")).into());
        }
        if event == "page" {
            assert_eq!(
                line["faults"],
                serde_json::json!([]),
                "{} is hard to use for some people",
                line["name"]
            );
        }
    }
}

/// The text of a page that the script has reported.
pub fn page_text(browser: &ThirdPartyClient, name: &str) -> String {
    let page = browser.events.iter().find(|line| line["name"] == name).or_fail(name);
    page["text"].as_str().unwrap_or_default().to_owned()
}

#[test]
#[ignore = "needs root, chromium"]
fn cluster_can_be_viewed_and_changed_in_a_browser() {
    needs!("node", "chromium");
    let clients = installed();
    // The master gets the addresses of proxies, whose targets are set when Marathon and Chronos run.
    let [apps, jobs] = [(); 2].map(|()| Proxy::to(SocketAddr::from(([127, 0, 0, 1], 1))));
    let options = Options::default()
        .master(&format!("--marathon={}", apps.address()))
        .master(&format!("--chronos={}", jobs.address()))
        .agent("--host_path_volume_dirs=/var/tmp");
    let cluster = Cluster::start_with(options);
    let (marathon, chronos) = (Marathon::start(&cluster, &[]), Chronos::start(&cluster, &[]));
    apps.redirect(marathon.address());
    jobs.redirect(chronos.address());
    let mut command = pdeathsig_command("node");
    command.arg(script("browser/console.js")).arg(clients.join("browser"));
    command.arg(format!("http://{}", cluster.master())).arg(format!("http://{}", marathon.address()));
    let site = cluster.path("site");
    fs::create_dir(&site).or_fail("a directory for a volume");
    fs::write(site.join("index.html"), "hello").or_fail("a page in it");
    command.arg(site);
    let mut browser = ThirdPartyClient::start(&mut command, &cluster);
    follow_to_end(&mut browser);
    let text = |name: &str| page_text(&browser, name);
    assert!(text("cluster").contains("Everything runs as it should"), "{}", text("cluster"));
    assert!(text("task").contains("web-1 on ") && text("task").contains("<script>"), "{}", text("task"));
    assert!(
        text("stack").contains("1 of 1 instance") && text("stack").contains("/shop/web"),
        "{}",
        text("stack")
    );
    browser.end();
    // Rules for the ports of containers outlive a killed agent, and this one shares its network with other tests.
    marathon.send("DELETE", "/v2/apps/shop/web?force=true", &serde_json::Value::Null).expect(200);
    eventually("its containers have ended", || {
        cluster.agent_state("/containers").as_array()?.is_empty().then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn the_root_redirects_only_browsers() {
    needs!();
    let cluster = Cluster::start();
    let root = client::get(cluster.master(), "/").expect(200);
    assert!(root.text().contains("tepui master"), "{}", root.text());
    let page = Request::new("GET", "/").header("accept", "text/html,*/*").send(cluster.master()).or_fail("/");
    assert_eq!(page.status, 303);
    let shown = client::get(cluster.master(), "/ui/cluster").expect(200);
    let policy = shown.header("content-security-policy").unwrap_or_default();
    assert!(policy.contains("default-src 'none'"), "{policy}");
}

/// The master needs no login, since only its own host reaches it. Clients that reach Marathon must not get to the
/// master through it.
#[test]
#[ignore = "needs root"]
fn console_requires_its_servers_credentials() {
    needs!();
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &["--http_credentials=ops:secret".to_owned()]);
    let terminal = format!("/ui/terminal/{}/container/shell", cluster.agent_id());
    for (method, path) in [("GET", "/ui/cluster"), ("GET", "/ui/frameworks"), ("PUT", terminal.as_str())] {
        let status = |request: Request<'_>| request.send(marathon.address()).or_fail(path).status;
        assert_eq!(status(Request::new(method, path)), 401, "{path}");
        // base64 of ops:secret
        let known = Request::new(method, path).header("authorization", "Basic b3BzOnNlY3JldA==");
        assert_ne!(status(known), 401, "{path}");
    }
    let page = Request::new("GET", "/ui/cluster").header("accept", "text/html");
    let page = page.send(marathon.address()).or_fail("the way to sign in");
    assert_eq!((page.status, page.header("location")), (303, Some("/ui/sign-in?next=%2Fui%2Fcluster")));
    assert!(client::get(marathon.address(), "/ui/sign-in").expect(200).text().contains("Secret"));
}

/// The agent's own port requires a login that clients don't have. They send requests through the master.
#[test]
#[ignore = "needs root"]
fn console_proxies_agent_requests_without_user_credentials() {
    needs!();
    let file = |login: &str| {
        let file = tempfile::NamedTempFile::new().or_fail("a file");
        fs::write(file.path(), login).or_fail("a login");
        file
    };
    let (logins, agent_logins) = (file("ops secret\n"), file("nobody else\n"));
    let path = logins.path().display();
    let options = Options::default()
        .master(&format!("--credentials={path}"))
        .master("--authenticate_http_readwrite")
        .agent(&format!("--http_credentials={}", agent_logins.path().display()))
        .agent("--authenticate_http_readwrite");
    let cluster = Cluster::start_with(options);
    let agent_path = format!("/agent/{}/files/debug", cluster.agent_id());
    let status = |login: Option<&str>| {
        let request = Request::new("GET", &agent_path);
        let request =
            login.into_iter().fold(request, |request, login| request.header("authorization", login));
        request.send(cluster.master()).or_fail("an answer").status
    };
    // base64 of ops:secret
    assert_eq!((status(None), status(Some("Basic b3BzOnNlY3JldA=="))), (401, 200));
    // Otherwise the console page could start apps at a Marathon that requires no login.
    client::get(cluster.master(), "/ui/new").expect(401);
    let unknown =
        Request::new("GET", "/agent/nobody/state").header("authorization", "Basic b3BzOnNlY3JldA==");
    assert_eq!(unknown.send(cluster.master()).or_fail("an answer").status, 404);

    let login = format!("--credential={path}");
    let login = login.as_str();
    let run = cluster.run(&[login, "--", "echo", "through the master"]);
    assert_eq!(run.expect(0).stdout, "through the master\n");
    // Streams in both directions also go through the master.
    cluster.run(&[login, "-d", "--name=sleeper", "--", "sleep", "1000"]).expect(0);
    let input = cluster.path("input");
    fs::write(&input, "to the task and back\n").or_fail("an input");
    let input = fs::File::open(&input).or_fail("the input");
    let command = cluster.cli_with_stdin(&["exec", login, "-i", "sleeper", "cat"], input);
    assert_eq!(command.wait().expect(0).stdout, "to the task and back\n");
    cluster.cli(&["stop", login, "sleeper"]).wait().expect(0);
}
