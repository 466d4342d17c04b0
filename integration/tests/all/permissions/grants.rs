//! `tepui access`, and the effect of grants on schedulers, streams, shells and tokens.

use integration::client::{Next, Request, Stream};
use integration::eventually::default_timeout;
use integration::scheduler::PATH as SCHEDULER;
use integration::task::framework;
use integration::{Cluster, Masters, Options, OrFail, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{HIDDEN, Shop};
use crate::authentication::{file, login, send_request};

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "'{part}' is not in: {text}");
}

/// The next event that is no heartbeat.
#[track_caller]
fn next_event(stream: &Stream) -> Option<Value> {
    loop {
        match stream.next(default_timeout()) {
            Next::Record(event) if event["type"] == "HEARTBEAT" => {}
            Next::Record(event) => return Some(event),
            Next::End => return None,
            Next::Timeout => panic!("no event arrived"),
        }
    }
}

#[test]
#[ignore = "needs root"]
fn enabling_rbac_does_not_lock_out_admins_or_frameworks() {
    needs!("openssl");
    let mut shop = Shop::open(&[], &[]);
    let copy =
        |shop: &Shop| Request::new("GET", "/access?after=").send(shop.cluster.master()).or_fail("grants");
    assert_has(&shop.access("nora", "revoke everyone").expect(1).stderr, "tepui access grant NAME admin");
    assert_has(&shop.access("ops", "grant anna boss /shop").expect(2).stderr, "view, edit and admin");
    shop.grant_roles();
    let first = json!([{"who": "everyone", "role": "admin", "path": "/"}]);
    assert_eq!(copy(&shop).expect(200).json(), json!({"version": 5, "grants": first, "teams": {}}));
    assert_has(&shop.access("ops", "revoke everyone").expect(1).stderr, "schedulers without credentials");
    shop.close();
    copy(&shop).expect(401);
    shop.get("vera", "/access?after=").expect(403);
    assert_has(&shop.access("ed", "grant nora view /shop").expect(1).stderr, "the role admin at /shop");
    let checked = shop.access("ops", "check ed edit /shop/web").expect(0).stdout;
    assert_eq!(checked, "yes: the grant 'team:shop edit /shop' allows it\n");
    assert_has(&shop.access("ops", "check vera edit /shop").expect(1).stdout, "no: this needs the role edit");

    // A framework that has lost its rights keeps its tasks, but not its subscription.
    eventually("the subscription ends", || {
        matches!(shop.scheduler.next(default_timeout()), Next::End).then_some(())
    });
    assert_has(&shop.command("ops", "task list").expect(0).stdout, "web");
    let mut info = framework();
    info["principal"] = "ops".into();
    let call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}});
    let (_, stream) = Request::post(SCHEDULER, &call).stream(shop.cluster.master()).or_fail("SUBSCRIBE");
    let error = next_event(&stream.or_fail("a stream")).or_fail("an event");
    assert_has(error["error"]["message"].as_str().or_fail(&error), "--authenticate_http_frameworks");

    // The agent keeps its copy without a master, and the master its record.
    eventually("the agent has saved the grants", || {
        let saved = std::fs::read_to_string(shop.cluster.work_dir().join("meta/grants.json")).ok()?;
        (!saved.contains("everyone")).then_some(())
    });
    shop.cluster.kill_master();
    shop.cluster.kill_agent();
    shop.cluster.launch_agent();
    shop.wait_for_agent_status("vera", 200);
    shop.wait_for_agent_status("nora", 403);
    shop.cluster.start_master();
    eventually("the master refuses nora", || (shop.get("nora", "/state").status == 403).then_some(()));

    // A master that has lost its registry gets the grants back from the agent. Only a reset opens the cluster.
    shop.cluster.kill_master();
    std::fs::remove_dir_all(shop.cluster.path("master")).or_fail("the registry");
    shop.cluster.start_master();
    eventually("the master refuses nora", || (shop.get("nora", "/state").status == 403).then_some(()));
    shop.wait_for_agent_status("nora", 403);
    assert_has(&shop.cluster.master_process().log(), "tepui registry reset-access");
    // The answer comes after the restored grants are written, too.
    shop.access("ops", "grant nora view /new").expect(0);
    shop.access("ops", "revoke nora /new").expect(0);
    shop.cluster.kill_master();
    let work_dir = format!("--work_dir={}", shop.cluster.path("master").display());
    shop.cluster.tepui(&["registry", "reset-access", &work_dir]).wait().expect(0);
    shop.cluster.start_master();
    shop.wait_for_agent_status("nora", 200);
    assert_has(&shop.access("nora", "list").expect(0).stdout, "team:shop");
}

#[test]
#[ignore = "needs root"]
fn shells_logs_and_tokens_obey_rbac() {
    needs!("openssl");
    let shop = Shop::closed();
    let tasks = shop.command("vera", "task list --all").expect(0).stdout;
    assert!(tasks.contains("web") && !tasks.contains("t-hidden"), "{tasks}");
    assert_has(&shop.command("vera", "task logs web").expect(0).stdout, "output of /shop/web");
    let refused = shop.command("vera", "task exec web -- true");
    assert_ne!(refused.code, 0);
    assert_has(&refused.stderr, "this needs the role edit at /shop/web");
    let refused = shop.command("vera", "port-forward web 0:80").expect(1);
    assert_has(&refused.stderr, "this needs the role edit at /shop/web");
    assert_eq!(shop.command("ed", "task exec web -- echo in").expect(0).stdout, "in\n");

    let token = file(&shop.cluster, "token", &shop.access("ops", "token ci edit /shop").expect(0).stdout);
    assert_has(&shop.access("ops", "token vera edit /shop").expect(1).stderr, "a name of its own");
    // The token stays limited to its path when its name gets more.
    shop.access("ops", "grant ci admin").expect(0);
    let token = format!("--token_file={}", token.display());
    assert!(!shop.cluster.cli(&["task", "list", &token]).wait().expect(0).stdout.contains("t-hidden"));
    let bearer = format!("Bearer {}", std::fs::read_to_string(shop.cluster.path("token")).unwrap().trim());
    let path = format!("/agent/{}/files/browse?path={}", shop.agent, shop.sandbox("t-hidden"));
    let request = Request::new("GET", &path).header("Authorization", bearer);
    request.send(shop.cluster.master()).or_fail(&path).expect(403);

    // An open shell ends with its grant.
    shop.access("ops", "revoke ci").expect(0);
    let shell = shop.cluster.cli(&["task", "exec", "web", &token, "--", "sh", "-c", "echo in; sleep 1000"]);
    eventually("the shell runs", || shell.stdout().contains("in").then_some(()));
    shop.access("ops", "revoke ci /shop").expect(0);
    assert_ne!(shell.wait().code, 0);
    assert_has(&shop.cluster.cli(&["task", "list", &token]).wait().expect(1).stderr, "ci is not allowed");
}

#[test]
#[ignore = "needs root"]
fn event_streams_show_only_a_clients_own_paths() {
    needs!("openssl");
    let mut shop = Shop::closed();
    shop.access("ops", "grant nora view /new").expect(0);
    let subscribe = |name| {
        let request = Request::post("/api/v1", &json!({"type": "SUBSCRIBE"}));
        let (_, stream) =
            request.header("Authorization", shop.login(name)).stream(shop.cluster.master()).unwrap();
        stream.or_fail("a stream")
    };
    let (vera, nora) = (subscribe("vera"), subscribe("nora"));
    let state = next_event(&vera).or_fail("the state").to_string();
    assert!(state.contains("/shop/web") && !state.contains(HIDDEN), "{state}");
    assert!(!next_event(&nora).or_fail("the state").to_string().contains(shop.scheduler.id()));
    shop.scheduler.kill("t-hidden");
    shop.scheduler.wait_for_end("t-hidden");
    shop.other_scheduler.send(json!({"type": "TEARDOWN"}));
    shop.scheduler.kill("web");
    let event = next_event(&vera).or_fail("an event");
    assert_eq!(event["task_updated"]["status"]["task_id"]["value"], "web", "{event}");

    // A request that waits for a change gets it, and streams whose rights have changed end.
    let version = shop.get("ops", "/access").expect(200).json()["version"].as_u64().or_fail("a version");
    std::thread::scope(|scope| {
        let (master, login) = (shop.cluster.master(), shop.login("ops"));
        let waiting = scope.spawn(move || {
            let path = format!("/access?after={version}");
            let request = Request::new("GET", &path).header("Authorization", login);
            request.timeout(2 * default_timeout()).send(master).or_fail(&path)
        });
        shop.access("ops", "revoke nora /new").expect(0);
        assert_eq!(waiting.join().unwrap().expect(200).json()["version"], version + 1);
    });
    shop.scheduler.send(json!({"type": "TEARDOWN"}));
    assert_eq!(next_event(&nora), None);
    while next_event(&vera).or_fail("an event")["type"] != "FRAMEWORK_REMOVED" {}
}

#[test]
#[ignore = "needs root"]
fn editor_can_reserve_only_for_roles_under_their_path() {
    needs!("openssl");
    let shop = Shop::closed();
    let disk = |role: &str, principal: &str, size: u32| {
        let reservations = json!([{"type": "DYNAMIC", "role": role, "principal": principal}]);
        json!([{"name": "disk", "type": "SCALAR", "scalar": {"value": size}, "reservations": reservations}])
    };
    let reserve = |name: &str, resources: Value, source: Value| {
        let reserve = json!({"agent_id": {"value": shop.agent}, "resources": resources, "source": source});
        let call = json!({"type": "RESERVE_RESOURCES", "reserve_resources": reserve});
        shop.send(name, shop.cluster.master(), Request::post("/api/v1", &call))
    };
    reserve("ops", disk(HIDDEN, "ops", 10), json!([])).expect(202);
    reserve("ed", disk("shop/db", "ed", 10), json!([])).expect(202);
    reserve("ed", disk(HIDDEN, "ed", 10), json!([])).expect(403);
    reserve("ed", disk("shop", "ed", 10), disk(HIDDEN, "ops", 10)).expect(403);
    assert!(!reserve("ed", disk("shop", "ed", 5000), json!([])).expect(409).text().contains(HIDDEN));
}

#[test]
#[ignore = "needs root"]
fn standby_masters_obey_the_grants_and_a_new_leader_has_them() {
    needs!("java", "openssl");
    let files = Cluster::empty(Options::default());
    let logins = format!("--credentials={}", file(&files, "logins", "ops hush-1\nnora hush-2").display());
    let mut masters = Masters::start(2, &[&logins]);
    let (ops, nora) = (login("ops", "hush-1"), login("nora", "hush-2"));
    let leader = masters.leader();
    let standby = masters.address(1 - leader);
    let grant = json!({"grant": {"who": "ops", "role": "admin", "path": "/"}});
    for change in [grant, json!({"revoke": {"who": "everyone", "path": "/"}})] {
        let request = Request::post("/access", &change).header("Authorization", &ops);
        request.send(masters.address(leader)).or_fail("a change").expect(200);
    }
    let statuses = |path| {
        [Some(&*ops), Some(&*nora), None].map(|header| send_request(standby, "GET", path, header).status)
    };
    eventually("the standby master refuses all but ops", || {
        (statuses("/flags") == [200, 403, 401]).then_some(())
    });
    masters.signal(leader, Signal::TERM);
    masters.wait(leader);
    eventually("the new leader refuses all but ops", || {
        (statuses("/state") == [200, 403, 401]).then_some(())
    });
}
