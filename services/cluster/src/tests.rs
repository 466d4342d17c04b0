//! Runs the service with hosts that join it over HTTPS. Each test has its own loopback addresses, since ports are fixed.

use std::net::IpAddr;

use coordination::{FencedStore as _, FileStore};
use http::StatusCode;
use sdk::http::HttpRequest;
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::host::json_request;
use crate::logic::Call;

struct Hosts {
    dir: TempDir,
    /// Distinguishes the tests of one process.
    test: u8,
}

impl Hosts {
    fn new(test: u8) -> Hosts {
        Hosts { dir: tempfile::tempdir().unwrap(), test }
    }

    fn ip(&self, host: u8) -> IpAddr {
        let [_, _, high, low] = std::process::id().to_be_bytes();
        [127, high | 128, low, self.test * 16 + host].into()
    }

    fn layout(&self, name: &str) -> Layout {
        Layout::new(self.dir.path().join(name))
    }

    fn options(&self, host: u8) -> HostOptions {
        HostOptions { ip: Some(self.ip(host)), names: Vec::new() }
    }

    async fn server(&self, host: u8, token: Option<&JoinToken>) -> Service {
        let layout = self.layout(&format!("server{host}"));
        let token = token.map(JoinToken::reveal);
        start(open_server(&layout, &self.options(host), token.as_deref()).await.unwrap()).await
    }

    fn copy(&self, from: &str, to: &str) {
        let status = std::process::Command::new("cp").args(["-a", from, to]).current_dir(&self.dir).status();
        assert!(status.unwrap().success());
    }

    async fn agent(&self, name: &str, host: u8, token: &JoinToken) -> Result<Membership, ClusterError> {
        open_agent(&self.layout(name), Some(self.ip(host)), Some(&token.reveal())).await
    }
}

async fn start(membership: Membership) -> Service {
    let has_store = membership.view.storage.embedded_server() == Some(membership.address);
    let store = has_store.then(|| FileStore::open(&membership.layout.cluster_store()).unwrap());
    let config = ServiceConfig {
        rate_limits: serving::client_limits::RateLimits::default(),
        membership,
        names: Vec::new(),
        routes: axum::Router::new(),
        audit: Default::default(),
        gateway_audit: Default::default(),
    };
    let mut service = Service::start(config).unwrap();
    service.set_backend(store.map_or(Backend::Forward, Backend::Embedded)).await;
    service
}

async fn soon<T>(work: impl Future<Output = T>) -> T {
    timeout(testkit::timeout_secs(60), work).await.expect("it happens in time")
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, ClusterError>, part: &str) {
    let why = result.unwrap_err().to_string();
    assert!(why.contains(part), "{why}");
}

#[tokio::test]
async fn hosts_join_through_any_server_and_track_membership() {
    let hosts = Hosts::new(1);
    let first = hosts.server(1, None).await;
    let token = first.handle().create_token(NewToken::agent()).await.unwrap();
    let agent = hosts.agent("a", 4, &token).await.unwrap();
    let mut follower = Follower::start(&agent).unwrap();

    let server_token = first.handle().create_token(NewToken::server(1)).await.unwrap();
    let mut second = hosts.server(2, Some(&server_token)).await;
    let has_both = |view: &ClusterView| view.servers.iter().filter(|server| server.has_started).count() == 2;
    soon(follower.view().wait_for(has_both)).await.unwrap();
    assert!(has_both(&Membership::read(&agent.layout).unwrap().unwrap().view));
    let secrets_key = |name| Keys::read(&hosts.layout(name)).unwrap().get(KeyFile::Secrets).to_owned();
    assert_eq!(secrets_key("server1"), secrets_key("server2"));

    // Two hosts claim one address at once, each at another server.
    let at_second = JoinToken { servers: vec![hosts.ip(2).into()], ..token.clone() };
    let (b, c) = tokio::join!(hosts.agent("b", 5, &token), hosts.agent("c", 5, &at_second));
    assert_ne!(b.is_ok(), c.is_ok());
    assert!(!hosts.agent("a", 4, &token).await.unwrap().is_new);
    authority::renew(&agent.layout.tls()).await.unwrap();

    assert_fails(first.handle().remove_host(hosts.ip(2)).await, "is running");
    second.handle().remove_host(hosts.ip(4)).await.unwrap();
    assert!(soon(follower.ended()).await.to_string().contains("was removed"));
    assert_fails(hosts.agent("a", 4, &token).await, "after the join token was created");
    let token = second.handle().create_token(NewToken::agent()).await.unwrap();
    assert!(hosts.agent("a", 4, &token).await.unwrap().is_new);

    second.stop().await;
    first.handle().remove_host(hosts.ip(2)).await.unwrap();
    second = hosts.server(2, Some(&server_token)).await;
    assert!(matches!(soon(second.ended()).await, ClusterError::ServerRemoved(_)));
}

#[tokio::test]
async fn a_clone_is_refused_at_any_server_until_its_original_has_stopped() {
    let hosts = Hosts::new(6);
    let first = hosts.server(1, None).await;
    let new_token = async |new| first.handle().create_token(new).await.unwrap();
    let agent = hosts.agent("a", 4, &new_token(NewToken::agent()).await).await.unwrap();
    hosts.copy("a", "clone");
    let token = new_token(NewToken::server(1)).await.reveal();
    let member = open_server(&hosts.layout("server2"), &hosts.options(2), Some(&token)).await.unwrap();
    hosts.copy("server2", "server3");
    let second = start(member).await;

    // The agent polls only one of the servers.
    let _follower = Follower::start(&agent).unwrap();
    for server in [1, 2] {
        let token =
            JoinToken { servers: vec![hosts.ip(server).into()], ..new_token(NewToken::agent()).await };
        assert_fails(hosts.agent("clone", 5, &token).await, "is running at");
        assert_fails(hosts.agent("clone", 5, &token).await, "clone.copy-of-");
    }

    let join_clone = async |token: &JoinToken| {
        open_server(&hosts.layout("server3"), &hosts.options(3), Some(&token.reveal())).await
    };
    let token = new_token(NewToken::server(1)).await;
    assert_fails(join_clone(&token).await, "is running at");
    second.stop().await;
    assert_fails(join_clone(&token).await, "has already joined as");
    let moved = join_clone(&new_token(NewToken::server(1)).await).await.unwrap();
    assert_eq!(moved.view.addresses(), [hosts.ip(1), hosts.ip(3)]);
}

#[tokio::test]
async fn an_agent_renews_a_due_certificate_when_it_connects() {
    let hosts = Hosts::new(5);
    let server = hosts.server(1, None).await;
    let token = server.handle().create_token(NewToken::agent()).await.unwrap();
    let agent = hosts.agent("a", 4, &token).await.unwrap();
    let dir = agent.layout.tls();
    let names = authority::Names::from(hosts.ip(4));
    let key = authority::HostKey::read(&dir).unwrap().public();
    let subject = authority::Subject { names: &names, key: &key, is_server: false };
    let signer = Keys::read(&hosts.layout("server1")).unwrap().signer().unwrap();
    let old = signer.issue(&subject, authority::now() - 61 * DAY, CERTIFICATE_LIFETIME).unwrap();
    std::fs::write(dir.join(security::tls::CERT_FILE), old).unwrap();
    assert!(authority::is_due(&dir));

    let _follower = Follower::start(&agent).unwrap();
    soon(async {
        while authority::is_due(&dir) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn each_failure_of_a_join_names_its_cause() {
    let hosts = Hosts::new(2);
    let server = hosts.server(1, None).await;
    let other = hosts.server(2, None).await;
    let token = server.handle().create_token(NewToken::agent()).await.unwrap();
    let join = async |token: JoinToken| hosts.agent("a", 4, &token).await;
    assert_fails(join(JoinToken { secret: "x".repeat(43), ..token.clone() }).await, "is unknown");
    assert_fails(
        join(JoinToken { servers: vec![hosts.ip(2).into()], ..token.clone() }).await,
        "different CA",
    );
    assert_fails(
        join(JoinToken { servers: vec![hosts.ip(3).into()], ..token.clone() }).await,
        "TCP port 5055",
    );
    assert_fails(
        join(JoinToken { kind: TokenKind::User, ..token.clone() }).await,
        "for `tepui login --join`",
    );
    join(token.clone()).await.unwrap();
    assert_fails(
        join(other.handle().create_token(NewToken::agent()).await.unwrap()).await,
        "another cluster",
    );
    assert_fails(hosts.agent("a", 5, &token).await, "give --join with a new token");
    let new_token = server.handle().create_token(NewToken::agent()).await.unwrap();
    assert_eq!(hosts.agent("a", 5, &new_token).await.unwrap().address, hosts.ip(5));
    assert_fails(hosts.agent("server1", 1, &token).await, "`tepui server`");
}

#[tokio::test]
async fn an_agent_certificate_gives_no_access_to_the_admin_api() {
    let hosts = Hosts::new(3);
    let server = hosts.server(1, None).await;
    let token = server.handle().create_token(NewToken::agent()).await.unwrap();
    let client = hosts.agent("a", 4, &token).await.unwrap().client().unwrap();
    let to = host_port(hosts.ip(1), CLUSTER_PORT);
    for request in [HttpRequest::get("/cluster/tokens"), json_request(messages::CALL_PATH, &Call::Tokens)] {
        assert_eq!(client.send_request(&to, &request).await.unwrap().status, StatusCode::UNAUTHORIZED);
        let forwarded = server.handle().client().forward(&to, &request).await.unwrap();
        assert_eq!(forwarded.status, StatusCode::UNAUTHORIZED);
        assert_eq!(
            server.handle().client().send_request(&to, &request).await.unwrap().status,
            StatusCode::OK
        );
    }
}

#[tokio::test]
async fn an_agent_cannot_pose_as_a_server() {
    let hosts = Hosts::new(12);
    let server = hosts.server(1, None).await;
    let token = server.handle().create_token(NewToken::agent()).await.unwrap();
    let agent = hosts.agent("a", 4, &token).await.unwrap();
    let mut flags = serving::HttpFlags::default();
    flags.address.http_address.set(agent.address);
    flags.tls.client.ssl_dir.set(agent.layout.tls().display());
    let settings = serving::HttpSettings::from_flags(&flags, 0, "test").unwrap();
    let tls = settings.tls.clone().unwrap();
    assert!(tls.is_certified_for(&agent.address.to_string()) && !tls.is_certified_for("a1"));
    let impostor = serving::HttpServer::start(settings, axum::Router::new()).unwrap();
    let to = host_port(agent.address, impostor.address().port());
    let error = server.handle().client().send_request(&to, &HttpRequest::get("/")).await.unwrap_err();
    assert!(model::error_chain(&error).contains("not belong to a server"), "{error:?}");

    let key = security::jwt::Key::read("key", &server.handle().layout().key(KeyFile::Jwt)).unwrap();
    let proof = security::AuthHeader::of_server(&key).header();
    let request =
        HttpRequest::get("/cluster/tokens").header(http::header::AUTHORIZATION, proof.to_str().unwrap());
    let response =
        agent.client().unwrap().send_request(&host_port(hosts.ip(1), CLUSTER_PORT), &request).await;
    assert_eq!(response.unwrap().status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn an_agent_finds_a_cluster_that_was_restored_at_another_address() {
    let hosts = Hosts::new(4);
    let layout = hosts.layout("server1");
    open_server(&layout, &hosts.options(1), None).await.unwrap();
    let backup = FileStore::open(&layout.cluster_store()).unwrap().read().await.unwrap().unwrap();
    let lost = hosts.server(1, None).await;
    hosts.agent("a", 4, &lost.handle().create_token(NewToken::agent()).await.unwrap()).await.unwrap();
    lost.stop().await;

    let keys = Keys::read(&layout).unwrap();
    assert_fails(
        restore(&layout, &hosts.options(1), &keys, &backup.records, None).await,
        "already has the data",
    );
    let server =
        start(restore(&hosts.layout("new"), &hosts.options(2), &keys, &backup.records, None).await.unwrap())
            .await;
    let agent =
        hosts.agent("a", 4, &server.handle().create_token(NewToken::agent()).await.unwrap()).await.unwrap();
    assert_eq!((agent.is_new, agent.view.addresses()), (false, vec![hosts.ip(2)]));
    assert_eq!(server.handle().hosts().await.unwrap().len(), 2);
}
