//! `/ui/networks`: overlay networks, and the addresses that each agent has in them.

use askama::Template;
use axum::response::Response;
use http::StatusCode;
use model::overview::{NetworkAgent, Networks, OverlayNetwork};

use super::agent_link;
use crate::frame::{Frame, NavItem, error_page, page};
use crate::session::PageRequest;

/// Maximum number of rows in the table of addresses by agent.
const MAX_SHARES: usize = 200;

#[derive(Template)]
#[template(path = "networks.html")]
pub struct NetworksPage {
    frame: Frame,
    all: Networks,
}

pub async fn show(request: PageRequest) -> Response {
    match request.master().get::<Networks>("/networks").await {
        Ok(networks) => {
            let data = "GET /networks".to_owned();
            let frame = Frame::load(&request, NavItem::Networks, "Networks", data).await;
            page(StatusCode::OK, &NetworksPage { frame, all: networks })
        }
        Err(why) => error_page(&request, NavItem::Networks, "list of networks", &why),
    }
}

impl NetworksPage {
    /// Each network with each agent that has addresses in it.
    fn shares(&self) -> impl Iterator<Item = (&OverlayNetwork, &NetworkAgent)> {
        self.all.networks.iter().flat_map(|network| network.agents.iter().map(move |agent| (network, agent)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::frame::tests::frame;

    fn shown(networks: Value) -> String {
        NetworksPage { frame: frame(), all: serde_json::from_value(networks).unwrap() }.render().unwrap()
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
        assert!(html.contains("tepui network create vnet1") && !html.contains("<table"));
    }
}
