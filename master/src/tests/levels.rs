//! Protocol levels of agents and commands.

use http::{Method, StatusCode};
use wire::link::{self, LEVEL, LEVEL_HEADER, from_master};

use super::agent::{self, Agent};
use super::client::{get, send};
use super::{config, start};

#[tokio::test]
async fn only_agents_of_neighbouring_levels_get_tunnels() {
    let master = start(config()).await;
    let to = master.address();

    for (level, release, is_compatible) in
        [(0, "", false), (0, "0.1.0", true), (2, "", true), (3, "0.3.0", true), (4, "0.4.0", false)]
    {
        let host = format!("a{level}-{release}");
        let address = format!("127.0.0.1:{}", 5051 + level * 10 + u32::from(is_compatible));
        let hello = link::Register { level, release: release.to_owned(), address, ..agent::register(&host) };
        let mut agent = Agent::registered(to, hello).await;

        let path = format!("/agent/{}/state", agent.id);
        if is_compatible {
            let request = tokio::spawn(async move { get(to, &path).await });
            let pick =
                |body| if let from_master::Body::OpenTunnel(tunnel) = body { Some(tunnel) } else { None };
            assert!(agent.wait_for(pick).await.may_share_connection, "level 1 reads this flag");
            request.abort();
        } else {
            let refusal = get(to, &path).await;
            assert_eq!(refusal.status, StatusCode::NOT_IMPLEMENTED);
            assert!(refusal.text().contains("`tepui status` says which to upgrade"), "{refusal:?}");
        }

        let list = get(to, "/overview/problems").await.json();
        let is_named = list["problems"].as_array().unwrap().iter().any(|problem| {
            problem["kind"] == "agent_incompatible" && problem["subject"]["name"] == host.as_str()
        });
        assert_eq!(is_named, !is_compatible, "{list}");
    }
    master.stop().await.unwrap();
}

#[tokio::test]
async fn only_commands_of_distant_levels_are_refused() {
    let master = start(config()).await;
    let to = master.address();
    assert_eq!(get(to, "/state").await.status, StatusCode::OK);

    let remedies = [Some("upgrade tepui on your machine"), None, None, None, Some("upgrade the cluster")];
    for (level, remedy) in (LEVEL - 2..).zip(remedies) {
        let answer = send(to, Method::GET, "/state", &[(LEVEL_HEADER, &level.to_string())], "").await;

        let status = if remedy.is_some() { StatusCode::PRECONDITION_FAILED } else { StatusCode::OK };
        assert_eq!(answer.status, status, "level {level}");
        assert!(answer.text().contains(remedy.unwrap_or_default()), "{answer:?}");
    }
    master.stop().await.unwrap();
}
