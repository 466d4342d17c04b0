//! Logins, tokens and signing keys are renewed while they are in use.

use std::fs;
use std::path::Path;

use integration::{Cluster, Options, OrFail, eventually, needs};

use crate::authentication::{KEY, file, login, send_request, token};

/// Replaces a file by renaming a new one, as tools that renew secrets do.
fn replace(path: &Path, content: &str) {
    let new = path.with_extension("new");
    fs::write(&new, content).or_fail(new.display());
    fs::rename(&new, path).or_fail(path.display());
}

#[test]
#[ignore = "needs root"]
fn rotated_credentials_replace_the_old_ones() {
    needs!("openssl");
    let mut cluster = Cluster::empty(Options::default());
    let logins = file(&cluster, "logins", "ops hush-1\nagents hush-3\n");
    let agent_credential = file(&cluster, "own", "agents hush-3");
    cluster.options().master = vec![
        format!("--credentials={}", logins.display()),
        "--authenticate_http_readwrite".to_owned(),
        "--authenticate_agents".to_owned(),
    ];
    cluster.options().agent = vec![format!("--credential={}", agent_credential.display())];
    cluster.start_master();
    cluster.start_agent();
    let id = cluster.agent_id();
    let at = cluster.master();
    let status = |secret: &str| send_request(at, "POST", "/api/v1", Some(&login("ops", secret))).status;
    assert_eq!((status("hush-1"), status("hush-7")), (400, 401));
    replace(&logins, "ops hush-7\nagents hush-8\n");
    eventually("the new secret counts", || (status("hush-7") == 400).then_some(()));
    assert_eq!(status("hush-1"), 401);
    // An invalid file changes nothing.
    replace(&logins, "hush");
    let log = cluster.path("master.log");
    eventually("the master logs that", || {
        let log = fs::read_to_string(&log).unwrap_or_default();
        log.contains("can't load the new credentials; the old ones stay in use").then_some(())
    });
    assert_eq!(status("hush-7"), 400);
    // The agent reregisters with the new content of its file.
    replace(&agent_credential, "agents hush-8");
    let agent_log = cluster.path("agent.log");
    eventually("the agent has read it", || {
        fs::read_to_string(&agent_log)
            .unwrap_or_default()
            .contains("client credentials were reloaded")
            .then_some(())
    });
    replace(&logins, "ops hush-7\nagents hush-8\n");
    cluster.kill_master();
    cluster.start_master();
    assert_eq!(cluster.agent_id(), id);
    assert!(!cluster.master_process().log().contains("hush"));
}

#[test]
#[ignore = "needs root"]
fn a_run_continues_with_a_renewed_token() {
    needs!("openssl");
    let mut cluster = Cluster::empty(Options::default());
    let key = file(&cluster, "key", KEY);
    cluster.options().master =
        vec![format!("--jwt_secret_key={}", key.display()), "--authenticate_http_frameworks".to_owned()];
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    let signed = |key: &str| token(r#"{"alg":"HS256"}"#, r#"{"sub":"ops","exp":4000000000}"#, key);
    let token_file = file(&cluster, "token", &signed(KEY));
    let go = cluster.path("go");
    let script = format!("echo up; while [ ! -e {} ]; do sleep 0.1; done; echo late", go.display());
    let run =
        cluster.cli(&["run", &format!("--token_file={}", token_file.display()), "--", "sh", "-c", &script]);
    eventually("the task runs", || run.stdout().contains("up").then_some(()));
    let other = "hush-5 0123456789abcdef0123456789abcdef";
    replace(&key, other);
    replace(&token_file, &signed(other));
    let at = cluster.master();
    let is_accepted = |key: &str| {
        let reply =
            send_request(at, "POST", integration::scheduler::PATH, Some(&format!("Bearer {}", signed(key))));
        reply.status != 401
    };
    eventually("only the new key counts", || (is_accepted(other) && !is_accepted(KEY)).then_some(()));
    // The master is restarted, too: the session continues, and ending it at the end needs the new token.
    cluster.kill_master();
    cluster.start_master();
    // The master responds once its agents have reregistered.
    cluster.agent_id();
    eventually("the framework is back", || {
        let state = cluster.state("/frameworks");
        (state["frameworks"][0]["active"] == true).then_some(())
    });
    fs::write(&go, "").or_fail(go.display());
    assert_eq!(run.wait().expect(0).stdout, "up\nlate\n");
    let is_completed = || cluster.state("/frameworks")["completed_frameworks"][0]["principal"] == "ops";
    eventually("the framework is ended", || is_completed().then_some(()));
}
