//! Asks an agent about paths of its host.

use std::collections::{BTreeMap, BTreeSet};

use model::stacks::HostPath;
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::{AgentClient, escape, json_request, parse};

impl AgentClient {
    /// What the agent has at those of these paths that the `stack` may mount. `count` is `entries` or `files`: what a
    /// directory must have to be present.
    pub async fn locate_paths(
        &self,
        stack: &str,
        paths: &BTreeSet<&str>,
        count: &str,
    ) -> Result<BTreeMap<String, HostPath>> {
        let route = format!("/api/volumes?action=locate&count={count}&stack={}", escape(stack));
        self.ask_about_paths(&route, &json!(paths)).await
    }

    /// Whether the agent has the directory with this [id](api::directory_id) at `path`, and the `stack` may mount it.
    pub async fn has_directory(&self, stack: &str, path: &str, id: &str) -> Result<bool> {
        let route = format!("/api/volumes?action=identify&id={}&stack={}", escape(id), escape(stack));
        Ok(!self.ask_about_paths(&route, &json!([path])).await?.is_empty())
    }

    async fn ask_about_paths(&self, route: &str, paths: &Value) -> Result<BTreeMap<String, HostPath>> {
        let reply = self.send(&json_request(route, paths)).await?;
        if !reply.status.is_success() {
            return Err(Error::refused(&reply, format!("{} {}", reply.status, reply.message())));
        }
        parse(&reply.body).map_err(|why| Error::unexpected(route, why))
    }
}
