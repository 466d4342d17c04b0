//! `/ui/networks`: overlay networks, with the addresses that agents have in them.

use askama::Template;
use axum::response::Response;
use http::StatusCode;

use super::agent_link;
use crate::data::{NamedNetwork, Networks};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::session::PageRequest;

/// Most rows with the addresses of an agent.
const MAX_SHARES: usize = 200;

/// Addresses of an agent in a network.
struct Share {
    network: String,
    agent: String,
    href: String,
    blocks: String,
    chosen: String,
}

#[derive(Template)]
#[template(path = "networks.html")]
pub struct NetworksPage {
    frame: Frame,
    networks: Vec<NamedNetwork>,
    shares: Vec<Share>,
    /// Number of further shares.
    more: usize,
    /// Names of the networks in the configuration of CNI plugins.
    cni: String,
}

pub async fn show(request: PageRequest) -> Response {
    match request.master().get::<Networks>("/networks").await {
        Ok(networks) => {
            let data = "GET /networks".to_owned();
            let frame = Frame::load(&request, NavItem::Networks, "Networks", data).await;
            page(StatusCode::OK, &NetworksPage::new(frame, networks))
        }
        Err(why) => error_page(&request, NavItem::Networks, "list of networks", &why),
    }
}

impl NetworksPage {
    pub fn new(frame: Frame, Networks { networks, cni }: Networks) -> NetworksPage {
        let shares = networks.iter().flat_map(|network| {
            network.agents.iter().map(|agent| Share {
                network: network.name.clone(),
                agent: agent.hostname.clone(),
                href: agent_link(&agent.id),
                blocks: agent.blocks.join(", "),
                chosen: agent.chosen.join(", "),
            })
        });
        let shares: Vec<Share> = shares.take(MAX_SHARES).collect();
        let all: usize = networks.iter().map(|network| network.agents.len()).sum();
        NetworksPage { frame, more: all - shares.len(), shares, networks, cni: cni.join(", ") }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::frame::tests::frame;

    fn shown(networks: Value) -> String {
        NetworksPage::new(frame(), serde_json::from_value(networks).unwrap()).render().unwrap()
    }

    #[test]
    fn networks_have_the_addresses_of_their_agents() {
        let evil = "<script>alert(1)</script>";
        let agent =
            |at: usize| json!({"id": format!("S{at}"), "hostname": evil, "blocks": ["10.0.0.2-10.0.0.9"]});
        let vnet1 = json!({
            "name": "vnet1", "subnet": "10.0.0.0/24", "gateway": "10.0.0.1", "range": "10.0.0.2-10.0.0.254", "vni": 7,
            "agents": (0..1000).map(agent).collect::<Vec<_>>(),
        });
        let html = shown(json!({"networks": [vnet1], "cni": ["blue", evil]}));
        for text in ["10.0.0.0/24", "10.0.0.2-10.0.0.9", "/ui/agent/S199", "And 800 more.", "blue, "] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains(evil) && !html.contains("/ui/agent/S200") && html.len() < 100_000);
    }

    #[test]
    fn without_networks_the_page_says_how_to_create_one() {
        let html = shown(json!({}));
        assert!(html.contains("tepui network create vnet1 --subnet=10.0.0.0/24") && !html.contains("<table"));
    }
}
